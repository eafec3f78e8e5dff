//! `flotillactl copy`, `export` and `import`.

use super::*;
use crate::access::apply;
use flotilla_tests::{dockerd::Dockerd, images::Layout};

/// The exit code and the summary of a command.
async fn summary(place: &Place, command: &str) -> (u64, Value) {
    let printed = place.sh(&format!("code=0; flotillactl {command} --json || code=$?; echo $code")).await.unwrap();
    let (json, code) = printed.trim_end().rsplit_once('\n').unwrap();
    (code.parse().unwrap(), serde_json::from_str(json).unwrap())
}

#[tokio::test]
async fn of_two_jobs_that_promote_at_once_one_wins_and_no_byte_moves() {
    let cluster = Cluster::builder().start().await.unwrap();
    let (node, client) = (&cluster.nodes[0], cluster.client());
    push_large(&client, "staging/api", "v1", 1, 2 << 20).await;
    push_large(&client, "staging/api", "v2", 2, 2 << 20).await;
    // With a rule for everybody, clients need tokens, and that of a mount must name both repositories.
    apply(node, "rules: [{repositories: [public/*], users: [$all], rights: [pull]}]").await;
    let robot: Value =
        serde_json::from_str(&node.ask(&["robot", "create", "ci", "--allow", "**:pull,push", "--json"]).await).unwrap();
    let line = Relay::start(&node.http).await.unwrap();
    let place = shell(&line.listen, "");
    let said = place.sh(book().block("promote")).await.unwrap_err().to_string();
    assert!(said.contains("run docker login"), "{said}");
    let login = base64::Engine::encode(
        &base64::engine::general_purpose::STANDARD,
        format!("ci:{}", robot["secret"].as_str().unwrap()),
    );
    std::fs::write(place.path("docker/config.json"), json!({"auths": {&line.listen: {"auth": login}}}).to_string())
        .unwrap();
    for _ in 0..2 {
        assert!(place.sh(book().block("promote")).await.unwrap().contains("sent 0 blobs"));
    }
    for round in 0..10 {
        let job = |tag| {
            format!("copy registry.example.com/staging/api:{tag} registry.example.com/prod/api:r{round} --if-absent")
        };
        let jobs = [job("v1"), job("v2")];
        let (one, two) = tokio::join!(summary(&place, &jobs[0]), summary(&place, &jobs[1]));
        assert_eq!(one.0 + two.0, 1, "{one:?} {two:?}");
        let winner = if one.0 == 0 { one.1 } else { two.1 };
        assert!(
            node.ask(&["inspect", &format!("prod/api:r{round}"), "--json"])
                .await
                .contains(winner["images"][0]["digest"].as_str().unwrap())
        );
    }
    assert!(line.bytes() < 1 << 20, "{} bytes", line.bytes());
}

#[tokio::test]
#[ignore = "needs root, cosign, docker, podman, skopeo"]
async fn an_export_is_read_by_all_clients_and_comes_back_whole() {
    let (here, there) = tokio::join!(alone(), alone());
    let (host, other) = (&here.nodes[0].http, &there.nodes[0].http);
    let (place, book) = (shell(host, other), book());
    let cosign = Cosign::new(place.dir.path()).await;
    let engine = Dockerd::start().await.unwrap();
    place.set("DOCKER_HOST", engine.host());
    let index = Layout::two_platforms(&place.dir.path().join("api"), 1).unwrap();
    let script = "docker import $(tar -cf root.tar password && echo root.tar) registry.example.com/prod/web:v1
        docker push -q registry.example.com/prod/web:v1; docker rmi registry.example.com/prod/web:v1";
    place.sh(script).await.unwrap();
    // Another tool's layout names only a tag.
    assert_eq!(summary(&place, "import api registry.example.com").await.0, 1);
    place.sh("flotillactl import api registry.example.com/built; flotillactl copy registry.example.com/built registry.example.com/prod/api:v1").await.unwrap();
    let platform = index.manifests.iter().find(|digest| **digest != index.digest).unwrap();
    for digest in [&index.digest, platform] {
        cosign.sign(&format!("{host}/prod/api@{digest}")).await;
    }

    place.sh(book.block("export")).await.unwrap();
    for repository in ["prod/api", "prod/web"] {
        assert_eq!(
            tags(&here.client(), repository).await,
            tags(&there.client(), &format!("vendor/{repository}")).await
        );
    }
    for digest in [&index.digest, platform] {
        cosign.verify(&format!("{other}/vendor/prod/api@{digest}")).await.unwrap();
    }
    let (code, again) = summary(&place, "import release.tar registry.internal/vendor").await;
    assert_eq!((code, &again["sent"], &again["bytes"], &again["attachments"]), (0, &json!(0), &json!(0), &json!(0)));
    let printed = place.sh(&format!("{}\ndocker images; podman images", book.block("readers"))).await.unwrap();
    assert!(printed.matches(&format!("Loaded image: {host}/prod/")).count() == 4, "{printed}");
    let raw = place.sh("skopeo inspect --raw oci-archive:release.tar:registry.example.com/prod/api:v1").await.unwrap();
    assert_eq!(digest_of(raw.as_bytes()), index.digest);

    // One bad image stops no other, and a folder takes only what is new.
    let (code, first) =
        summary(&place, "export registry.example.com/none:v1 registry.example.com/prod/api:v1 -o folder/").await;
    assert!(code == 1 && first["images"][0]["error"].is_string() && first["images"][1]["error"].is_null(), "{first}");
    let (code, second) =
        summary(&place, "export registry.example.com/prod/web:v1 registry.example.com/prod/api:v1 -o folder").await;
    assert_eq!((code, &second["sent"]), (0, &json!(2)));
    let layer = index.blobs.iter().max_by_key(|(_, size)| *size).unwrap().0.replace(':', "/");
    place.sh(&format!("printf x | dd of=folder/blobs/{layer} conv=notrunc; head -c 5000 release.tar > cut.tar; gzip -c release.tar > whole.gz; head -c 5000 whole.gz > cut.gz")).await.unwrap();
    let fresh = alone().await;
    let (code, damaged) = summary(&place, &format!("import folder {}", fresh.nodes[0].http)).await;
    assert_eq!(code, 1, "{damaged}");
    let arrived = [tags(&fresh.client(), "prod/api").await, tags(&fresh.client(), "prod/web").await];
    assert_eq!(arrived.map(|tags| tags.unwrap().contains_key("v1")), [false, true]);
    assert!(damaged.to_string().contains("or it is damaged there"), "{damaged}");
    let (code, mended) = summary(&place, "export registry.example.com/prod/api:v1 -o folder").await;
    assert_eq!((code, &mended["sent"]), (0, &json!(1)));
    assert_eq!(summary(&place, &format!("import folder {}", fresh.nodes[0].http)).await.0, 0);
    for (file, reason) in [("cut.tar", "cut off"), ("cut.gz", "cut off"), ("root.tar", "no index.json")] {
        let said = place.sh(&format!("flotillactl import {file} registry.internal")).await.unwrap_err().to_string();
        assert!(said.contains(reason), "{said}");
    }
    engine.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn unusual_names_lose_no_tag_and_change_no_image() {
    let debian = Debian::start("").await.unwrap();
    let rule = json!([{"name": "a", "to": format!("http://{}", debian.listen), "repositories": ["own"]}]);
    let cluster = with_rules(1, rule).start().await.unwrap();
    let (client, other, place) =
        (cluster.client(), Client::new([&debian.listen]), shell(&cluster.nodes[0].http, &debian.listen));
    let (first, second) = (
        client.push_image("app", "v1", "first").await.unwrap(),
        client.push_image("app", "v1", "second").await.unwrap(),
    );

    let pinned = format!("registry.example.com/app:v1@{first}");
    let script = format!(
        "flotillactl copy {pinned} registry.internal/copied; flotillactl export {pinned} -o folder/
        flotillactl import folder registry.internal/imported"
    );
    place.sh(&script).await.unwrap();
    for repository in ["copied", "imported/app"] {
        assert_eq!(tags(&other, repository).await.unwrap(), [("v1".to_owned(), first.clone())].into());
    }

    let path = place.dir.path().join("folder/index.json");
    let mut index: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    let mut twin = index["manifests"][0].clone();
    twin["digest"] = json!(second);
    index["manifests"].as_array_mut().unwrap().push(twin);
    std::fs::write(&path, index.to_string()).unwrap();
    for command in ["import folder registry.internal", "export registry.example.com/app:v1 -o folder"] {
        let said = place.sh(&format!("flotillactl {command}")).await.unwrap_err().to_string();
        assert!(said.contains("several images under the name"), "{said}");
    }

    // An index that is tagged with its own digest is no list of referrers.
    let index = Layout::two_platforms(&place.dir.path().join("api"), 1).unwrap().digest;
    let tag = index.replace(':', "-");
    let script = format!(
        "flotillactl import api registry.example.com/built; flotillactl copy registry.example.com/built registry.example.com/own:{tag}"
    );
    place.sh(&script).await.unwrap();
    let path = format!("/v2/own/manifests/{tag}");
    let read = || async { other.send_body(Method::GET, &path, &[ACCEPT], empty()).await.ok()?.expect(200).ok() };
    wait_for("the tag at registry:2", LIMIT, read).await;
    let subject = json!({"mediaType": "application/vnd.oci.image.index.v1+json", "digest": index, "size": 1});
    let mut referrer: Value = serde_json::from_str(&manifest(&digest_of(b"{}"), 2, &[])).unwrap();
    referrer["subject"] = subject;
    client.push_blob("built", &digest_of(b"{}"), full("{}".into())).await.unwrap();
    client.put_manifest("built", "note", referrer.to_string().as_bytes()).await.unwrap();
    let said = place.sh("flotillactl copy registry.example.com/built registry.internal/own").await.unwrap_err();
    assert!(said.to_string().contains("an image has it"), "{said}");
    assert_eq!(digest_of(&read().await.unwrap().body), index);
}
