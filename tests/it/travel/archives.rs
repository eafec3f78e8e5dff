//! The files that vendors send, and exports of a part.

use super::*;
use flotilla_tests::{containerd::Containerd, dockerd::Dockerd, images::Layout};

#[tokio::test]
#[ignore = "needs root, containerd, cosign, docker, podman, skopeo, zstd"]
async fn the_archive_of_each_tool_is_imported_and_runs() {
    let (vendor, inside) = tokio::join!(alone(), alone());
    let host = &vendor.nodes[0].http;
    let place = shell(host, &inside.nodes[0].http);
    let cosign = Cosign::new(place.dir.path()).await;
    let engine = Dockerd::start().await.unwrap();
    let containerd = Containerd::start().await.unwrap();
    place.set("DOCKER_HOST", engine.host());
    place.set("CONTAINERD_ADDRESS", &containerd.socket());
    place.sh(ROOT).await.unwrap();
    let native = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let runs = Layout::of_tar(&place.dir.path().join("native"), &place.dir.path().join("root.tar")).unwrap();
    let other = Layout::image(&place.dir.path().join("other"), 1, &[100]).unwrap();
    place
        .sh("for image in native other; do flotillactl import $image registry.example.com/app:$image; done")
        .await
        .unwrap();
    let entries = [(&runs, native), (&other, "s390x")].map(|(image, architecture)| {
        json!({
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "digest": image.digest,
            "size": image.read(&image.digest).unwrap().len(),
            "platform": {"os": "linux", "architecture": architecture},
        })
    });
    let kind = "application/vnd.oci.image.index.v1+json";
    let index = json!({"schemaVersion": 2, "mediaType": kind, "manifests": entries}).to_string();
    vendor
        .client()
        .send_body(Method::PUT, "/v2/app/manifests/v1", &[("content-type", kind)], full(index.into()))
        .await
        .unwrap()
        .expect(201)
        .unwrap();
    cosign.sign(&format!("{host}/app:v1")).await;
    cosign.run(&format!("save --dir cosign {host}/app:v1")).await.unwrap();

    let script = r#"image=registry.example.com/app:v1
        mkdir -p docker; echo '{}' >docker/config.json
        docker pull -q $image; docker save -o docker.tar $image
        podman pull -q --tls-verify=false $image; podman save -q -o podman.tar $image
        ctr image pull --plain-http --snapshotter=native $image; ctr images export ctr.tar $image
        skopeo --insecure-policy copy -q --all --src-tls-verify=false docker://$image dir:skopeo
        tar -C skopeo -cf skopeo.tar .; tar -C cosign -cf cosign.tar .
        flotillactl export $image -o ours.tar
        for tool in docker podman ctr skopeo cosign; do gzip -1k $tool.tar; zstd -q --long=28 <$tool.tar >$tool.tar.zst; done"#;
    place.sh(script).await.unwrap();
    let said = place.sh("flotillactl import skopeo registry.internal/unnamed 2>&1").await.unwrap();
    assert!(said.contains("gets no tag"), "{said}");
    let run = |image: &str| Containerd::start_command(image, "archives");
    for tool in ["docker", "podman", "ctr", "skopeo", "cosign"] {
        let mut digests = Vec::new();
        for file in ["", ".tar", ".tar.gz", ".tar.zst"].map(|ending| format!("{tool}{ending}")) {
            let has_name = !matches!(tool, "skopeo" | "cosign");
            if has_name && file == tool {
                continue;
            }
            place
                .sh(&format!(
                    "flotillactl import {file} registry.internal/{file}{}",
                    if has_name { "" } else { "/app:v1" }
                ))
                .await
                .unwrap();
            digests.push(tags(&inside.client(), &format!("{file}/app")).await.unwrap());
        }
        assert!(digests.iter().all(|tags| *tags == digests[0]), "{tool}: {digests:?}");
        containerd.forget().await.unwrap();
        let image = format!("registry.internal/{tool}.tar.zst/app:v1");
        assert_eq!(
            place
                .sh(&format!("ctr image pull --plain-http --snapshotter=native {image} >/dev/null; {}", run(&image)))
                .await
                .unwrap(),
            "started\n",
            "{tool}"
        );
    }
    cosign.verify(&format!("{}/cosign.tar.gz/app:v1", inside.nodes[0].http)).await.unwrap();
    containerd.forget().await.unwrap();
    let printed = place
        .sh(&format!("ctr images import --snapshotter=native ours.tar; {}", run("registry.example.com/app:v1")))
        .await
        .unwrap();
    assert!(printed.ends_with("started\n"), "{printed}");
    containerd.stop().await.unwrap();
    engine.stop().await.unwrap();
}

#[tokio::test]
async fn a_bad_archive_gets_a_clear_error_and_changes_nothing() {
    let inside = alone().await;
    let place = shell("", &inside.nodes[0].http);
    Layout::image(&place.dir.path().join("app"), 1, &[2 << 20]).unwrap();
    let script = r#"tar -C app -b 1 -cf app.tar .; gzip -1k app.tar
        head -c 100000 app.tar >middle.tar; head -c -1024 app.tar >end.tar; head -c -4 app.tar.gz >end.tar.gz; touch empty.tar
        tar -C app -Pcf parent.tar . ../password; tar -C app -Pcf absolute.tar . $PWD/password
        mkdir named linked; ln -s ../password linked/config; tar -cf link.tar -C app . -C ../linked config
        echo '[{"Config": "../password"}]' >named/manifest.json; echo '[{"Config": "config"}]' >linked/manifest.json"#;
    place.sh(script).await.unwrap();
    for (files, reason) in [
        (&["middle.tar", "end.tar", "end.tar.gz", "empty.tar"][..], "cut off"),
        (&["parent.tar", "absolute.tar", "link.tar", "named", "linked"], "outside of it"),
        (&["app.tar.gz --max-unpacked-mib 1"], "unpacks to more than 1"),
    ] {
        for file in files {
            let said =
                place.sh(&format!("flotillactl import {file} registry.internal/app")).await.unwrap_err().to_string();
            assert!(said.contains(reason), "{file}: {said}");
        }
    }
    assert!(!String::from_utf8_lossy(&inside.client().get("/v2/_catalog").await.unwrap().body).contains("app"));
    place.sh("flotillactl import app.tar.gz registry.internal/app").await.unwrap();
}

#[tokio::test]
async fn an_export_has_a_whole_repository_one_platform_or_only_what_is_missing() {
    let sparse = Cluster::builder().nodes(1).sections("validation: {manifests: {indexes: {platforms: none}}}\n");
    let (outside, inside) = tokio::join!(alone(), async { sparse.start().await.unwrap() });
    let place = shell(&outside.nodes[0].http, &inside.nodes[0].http);
    push_large(&outside.client(), "prod/api", "v1", 1, 8 << 20).await;
    place.sh(book().block("delta")).await.unwrap();
    let index = Layout::two_platforms(&place.dir.path().join("api"), 1).unwrap();
    place.sh("flotillactl import api registry.example.com/prod/api:v2").await.unwrap();
    place.sh(book().block("delta")).await.unwrap();
    assert!(std::fs::metadata(place.path("news.tar")).unwrap().len() < 8 << 20);
    assert_eq!(tags(&inside.client(), "vendor/prod/api").await, tags(&outside.client(), "prod/api").await);
    let mut absent = 0;
    for digest in &index.manifests {
        absent += u32::from(pull(&inside.client(), "vendor/prod/api", digest).await == 404);
    }
    assert_eq!(absent, 1);
    // This registry lacks the first delivery, and takes only complete indexes.
    let said = place.sh("flotillactl import news.tar registry.example.com/other").await.unwrap_err().to_string();
    assert!(said.contains("v1 failed") && said.contains("has the new digest"), "{said}");
    assert_eq!(names(&outside.client(), "other/prod/api").await, ["v2"]);
}
