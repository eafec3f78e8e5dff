//! The real Trivy, with a database that the registry serves.

use super::engines::{FLUX, FLUX_LAYER, TIMONI, TIMONI_LAYER};
use super::*;
use flotilla_proto::time::rfc3339;
use flotilla_tests::{
    containerd::Containerd, dockerd::Dockerd, http::empty, identity::now, images::Layout, trivy::write_database,
};
use std::time::Instant;

const OPENSSL: (&str, &str) = ("openssl", "CVE-2099-0001");
const ZLIB: (&str, &str) = ("zlib1g", "CVE-2099-0002");
/// `root PACKAGE` packs a Debian with an old version of one package, which can run `echo`.
const ROOT: &str = r#"
root() {
    mkdir -p "$1"/{etc,var/lib/dpkg}
    echo 12.5 >"$1/etc/debian_version"
    printf 'Package: %s\nStatus: install ok installed\nArchitecture: amd64\nVersion: 3.0.11-1\n\n' "$1" >"$1/var/lib/dpkg/status"
    for file in /bin/echo $(ldd /bin/echo | grep -o '/[^ ]*'); do install -D "$file" "$1$file"; done
    tar -C "$1" -cf "$1.tar" .
}
"#;

impl Site {
    /// Publishes a database. Trivy looks for one at most once an hour, so it gets a new cache.
    async fn publish(&self, made: &str, findings: &[(&str, &str)]) {
        write_database(self.place.dir.path(), made, findings).unwrap();
        self.place.sh("tar czf db.tar.gz trivy.db metadata.json").await.unwrap();
        let (name, packed) = ("scanner/trivy-db", std::fs::read(self.place.path("db.tar.gz")).unwrap());
        let mut layer = self.store(name, "application/vnd.aquasec.trivy.db.layer.v1.tar+gzip", packed).await;
        layer["annotations"] = json!({"org.opencontainers.image.title": "db.tar.gz"});
        let config = self.store(name, "application/vnd.aquasec.trivy.config.v1+json", b"{}".to_vec()).await;
        let manifest = json!({"schemaVersion": 2, "config": config, "layers": [layer]}).to_string();
        self.cluster.client().put_manifest(name, "2", manifest.as_bytes()).await.unwrap();
        self.place.set("TRIVY_CACHE_DIR", &self.place.path(&format!("cache-{}", findings.len())));
    }

    /// The command of the manual, which ends when nothing is due.
    fn scan_once(&self) -> &str {
        self.book.block("scan").strip_suffix(" --follow").unwrap()
    }
}

#[tokio::test]
#[ignore = "needs root, containerd, docker, jq, runc, trivy"]
async fn a_finding_blocks_new_pulls_on_all_nodes_and_no_restart() {
    let mut site = Site::start("trivy", 3).await;
    let engine = Dockerd::start().await.unwrap();
    let containerd = Containerd::start().await.unwrap();
    let (place, book, host) = (&site.place, &site.book, &site.cluster.nodes[0].http);
    place.set("DOCKER_HOST", engine.host());
    site.publish("2025-01-01T00:00:00Z", &[OPENSSL]).await;
    place.sh(book.block("robot")).await.unwrap();
    let rule = "trust: [{repositories: 'prod/**', severity: critical, fixable: true, newfindings: 15s}]";
    site.apply(rule).await;
    let script = format!(
        "{ROOT} for image in openssl:api zlib1g:web; do
            root ${{image%:*}}; name=registry.example.com/prod/${{image#*:}}:v1
            docker import ${{image%:*}}.tar $name; docker push -q $name; docker rmi $name
        done
        docker pull registry.example.com/prod/api:v1 >pulled 2>&1 &
        {}
        ! wait $! && cat pulled",
        site.scan_once()
    );
    let printed = place.sh(&script).await.unwrap();
    let sentence =
        "trust rule 1 blocks this image: CVE-2099-0001 (critical) in openssl 3.0.11-1, fixed in 3.0.99-1; see http://";
    let pulled = place.sh("! docker pull registry.example.com/prod/api:v1 2>&1").await.unwrap();
    assert!(printed.contains("  1 critical") && printed.contains("  no findings"), "{printed}");
    assert!(
        pulled.contains(&format!("Error response from daemon: unknown: {sentence}{host}/ui/prod/api@")),
        "{pulled}"
    );
    let why = place.sh(book.block("why")).await.unwrap_err().to_string();
    assert!(why.contains("1 image with CVE-2099-0001") && why.contains("trust rule 1 blocks: CVE-2099-0001"), "{why}");

    let web = format!("{host}/prod/web:v1");
    let start = async || {
        containerd.ctr(&["image", "pull", "--plain-http", "--snapshotter=native", &web]).await?;
        // It exits with the code of the container.
        containerd
            .ctr(&["run", "--rm", "--null-io", "--snapshotter=native", "--cgroup=", &web, "web", "/bin/echo"])
            .await
    };
    start().await.unwrap();
    let (began, end) = (Instant::now(), now() + 15);
    let exception = format!(
        "{{repositories: prod/api, finding: CVE-2099-0001, until: '{}', reason: unused}}",
        rfc3339(end * 1_000)
    );
    site.apply(&format!("{rule}\nexceptions: [{exception}]")).await;
    let passes = site.refusal("prod/api", "v1").await.is_none();
    assert!(passes || now() >= end);
    site.publish("2025-02-01T00:00:00Z", &[OPENSSL, ZLIB]).await;
    assert_eq!(place.sh(site.scan_once()).await.unwrap().matches("  1 critical").count(), 2);
    let node = &site.cluster.nodes[1];
    assert!(wait_for("the new finding", LIMIT, || refusal(node, "prod/web", "v1")).await.contains("CVE-2099-0002"));
    // The replicated time may lag by a tick when the result arrives.
    assert!(began.elapsed() > Duration::from_secs(10));
    wait_for("the end of the exception", LIMIT, || refusal(node, "prod/api", "v1")).await;
    assert!(now() >= end && site.refusal("prod/api", "v1").await.is_some());
    start().await.unwrap();
    containerd.forget().await.unwrap();
    assert!(start().await.unwrap_err().to_string().contains("403"));
    node.wait_log(r#""event":"blocked""#).await;

    let digest =
        read(&site.cluster.client(), "/api/v1/images/prod/api:v1").await["digest"].as_str().unwrap().to_owned();
    site.cluster.wait_equal_hash().await;
    site.cluster.nodes[..2].iter_mut().for_each(Node::kill);
    let client = site.cluster.nodes[2].client();
    let path = format!("/v2/prod/api/manifests/{digest}");
    let is_alone = || async {
        client.send(Method::HEAD, &path).await.ok().filter(|it| !it.header("flotilla-degraded-read").is_empty())
    };
    wait_for("a read without a leader", LIMIT, is_alone).await;
    for path in [path.clone(), format!("/ui/-/download/prod/api@{digest}")] {
        client.send_body(Method::GET, &path, &[("range", "bytes=1-")], empty()).await.unwrap().expect(403).unwrap();
    }
    containerd.stop().await.unwrap();
    engine.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "needs jq, trivy"]
async fn a_scanner_that_hangs_or_dies_loses_no_work() {
    let site = Site::start("trivy", 1).await;
    let place = &site.place;
    site.publish("2025-01-01T00:00:00Z", &[OPENSSL]).await;
    place.sh(&format!("{}{ROOT} root openssl", site.book.block("robot"))).await.unwrap();
    Layout::of_tar(&place.dir.path().join("image"), &place.dir.path().join("openssl.tar")).unwrap();
    let script = format!(
        r#"trap 'kill $(jobs -p) 2>/dev/null || true' EXIT
        await() {{ timeout 45 sh -c "until [ -s $1 ]; do sleep 0.1; done"; }}
        flotillactl import image registry.example.com/prod/api
        printf '#!/bin/sh\ncase $* in *@sha256:*) touch $TMPDIR/unpacked-$$; echo $$ >hung; exec sleep 100;; esac\nexec trivy "$@"\n' >slow; chmod +x slow
        {0} --follow --trivy ./slow & await hung
        kill -9 $! $(cat hung); rm hung
        if {0} --trivy ./slow --limit 5s; then exit 1; fi
        [ -z "$(find run -name unpacked-$(cat hung))" ]
        if TRIVY_SERVER=http://registry.example.com {0} 2>&1; then exit 1; fi
        flotillactl trust why prod/api
        {0} --follow >output & await output
        kill $!; wait $!; cat output; ls run | grep -c flotilla-scan"#,
        site.scan_once()
    );
    let printed = place.sh(&script).await.unwrap();
    assert!(printed.contains("the last scan has failed: trivy has not ended within 5 s"), "{printed}");
    assert!(printed.contains("TRIVY_SERVER is not supported"), "{printed}");
    // Only the killed one has left its folder.
    assert!(printed.trim().ends_with("  1 critical\n1"), "{printed}");
}

#[tokio::test]
#[ignore = "needs jq, trivy"]
async fn trivy_names_systems_that_it_cannot_judge_and_links_its_findings() {
    let site = Site::start("trivy", 1).await;
    let place = &site.place;
    site.publish("2025-01-01T00:00:00Z", &[OPENSSL]).await;
    place.sh(site.book.block("robot")).await.unwrap();
    let images = [
        ("old", "echo 8.11 >etc/debian_version", "served, end of life"),
        ("fedora", "rm -r etc/* var; echo 'Fedora release 40 (Forty)' >etc/fedora-release", "served, not covered"),
        ("testing", "echo forky/sid >etc/debian_version", "served, not covered"),
        ("bare", "rm -r etc var", "served, not covered"),
        ("stripped", "rm -r var", "served, not covered"),
        ("new", "echo 99.1 >etc/debian_version", "served, no findings"),
        ("openssl", "true", "served, 1 critical"),
    ];
    for (name, change, _) in images {
        place.sh(&format!("{ROOT} root {name}; cd {name}; {change}; tar -cf ../{name}.tar .")).await.unwrap();
        let dir = place.dir.path();
        Layout::of_tar(&dir.join(format!("{name}.oci")), &dir.join(format!("{name}.tar"))).unwrap();
        place.sh(&format!("flotillactl import {name}.oci registry.example.com/prod/{name}")).await.unwrap();
    }
    place.sh(site.scan_once()).await.unwrap();
    for (name, _, state) in images {
        for command in ["tags", "inspect"] {
            let printed = site.cluster.nodes[0].ask(&[command, &format!("prod/{name}")]).await;
            assert!(printed.contains(state), "{name}: {printed}");
        }
    }
    let client = site.cluster.client();
    let testing = &read(&client, "/api/v1/images/prod/testing").await["digest"];
    let csv = client.get(&format!("/api/v1/reports/prod/testing@{}?format=csv", testing.as_str().unwrap())).await;
    assert!(String::from_utf8_lossy(&csv.unwrap().body).contains("does not cover debian forky/sid"));
    let found = read(&client, "/api/v1/findings/openssl").await;
    let digest = found["images"][0]["image"]["digest"].as_str().unwrap();
    let report = read(&client, &format!("/api/v1/reports/prod/openssl@{digest}")).await;
    assert!(report["findings"][0]["link"].as_str().unwrap().ends_with("cve-2099-0001"), "{report}");
}

#[tokio::test]
#[ignore = "needs jq, trivy"]
async fn artifacts_of_flux_and_timoni_are_served_and_no_image_hides_behind_their_types() {
    let site = Site::start("trivy", 1).await;
    let place = &site.place;
    site.publish("2025-01-01T00:00:00Z", &[OPENSSL]).await;
    site.apply("trust: [{repositories: 'prod/**', severity: critical}]").await;
    let archives = "root openssl; echo 'kind: Pod' >pod.yaml; tar -cf yaml.tar pod.yaml; gzip -1k yaml.tar openssl.tar";
    place.sh(&format!("{}{ROOT}{archives}", site.book.block("robot"))).await.unwrap();

    // Each has its layer, the file that its config lists, and its state.
    let artifacts = [
        ("flux", [FLUX, FLUX_LAYER], "yaml.tar.gz", "yaml.tar", "served, not covered"),
        ("timoni", [TIMONI, TIMONI_LAYER], "yaml.tar.gz", "yaml.tar", "served, not covered"),
        ("static", [FLUX, FLUX_LAYER], "yaml.tar.gz", "yaml.tar.gz", "served, not covered"),
        ("disguised", [FLUX, FLUX_LAYER], "openssl.tar.gz", "openssl.tar", "blocked, 1 critical"),
        ("borrowed", [FLUX, FLUX_LAYER], "yaml.tar.gz", "openssl.tar", "blocked, scan failed"),
    ];
    let content = |file: &str| std::fs::read(place.path(file)).unwrap();
    for (name, [config_type, layer_type], layer, listed, _) in artifacts {
        let repository = format!("prod/{name}");
        let rootfs = json!({"type": "layers", "diff_ids": [digest_of(&content(listed))]});
        let config = json!({"architecture": "", "os": "", "config": {}, "rootfs": rootfs}).to_string();
        let manifest = json!({
            "schemaVersion": 2,
            "config": site.store(&repository, config_type, config.into()).await,
            "layers": [site.store(&repository, layer_type, content(layer)).await],
        });
        site.cluster.client().put_manifest(&repository, "v1", manifest.to_string().as_bytes()).await.unwrap();
    }

    let scanned = place.sh(&format!("! {}", site.scan_once())).await.unwrap();
    for (name, .., state) in artifacts {
        let printed = site.cluster.nodes[0].ask(&["tags", &format!("prod/{name}")]).await;
        assert!(printed.contains(state), "{name}: {printed}\n{scanned}");
    }
}
