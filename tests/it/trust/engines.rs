//! The real docker, containerd and podman: a trust rule blocks every manifest that one of them runs.

use super::{OPEN, refusal};
use crate::{
    access::apply,
    auth_docs::{Book, Place, hosts},
};
use flotilla_tests::{
    cluster::{Cluster, Node},
    containerd::Containerd,
    dockerd::Dockerd,
    http::{Client, OCI_MANIFEST as OCI, digest_of, full},
};
use http::Method;
use serde_json::{Value, json};

const REPOSITORY: &str = "prod/app";
const DOCKER: &str = "application/vnd.docker.distribution.manifest.v2+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
const EMPTY: &str = "application/vnd.oci.empty.v1+json";
const CHART: &str = "application/vnd.cncf.helm.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const DOCKER_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";
const MODEL: &str = "application/vnd.ollama.image.model";
const SIGNATURE: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";
pub(super) const FLUX: &str = "application/vnd.cncf.flux.config.v1+json";
pub(super) const FLUX_LAYER: &str = "application/vnd.cncf.flux.content.v1.tar+gzip";
pub(super) const TIMONI: &str = "application/vnd.timoni.config.v1+json";
pub(super) const TIMONI_LAYER: &str = "application/vnd.timoni.content.v1.tar+gzip";
const IN_TOTO: &str = "application/vnd.in-toto+json";

/// Writes the files that the rows use as layers. The archives can run `echo`. The digest of `chain` is the chain ID of two of them.
const FILES: &str = r#"
for file in /bin/echo $(ldd /bin/echo | grep -o '/[^ ]*'); do install -D "$file" "root$file"; done
tar -C root -cf tar .; tar -C root --format=v7 -cf v7 .; gzip -1 <tar >gzip
echo '{"critical": {}}' >json; { echo GGUF; seq 1000; } >weights; touch empty
printf 'sha256:%s sha256:%s' $(sha256sum tar v7 | cut -c-64) >chain
"#;
/// Commands that pull and start `$image`. containerd keeps its layers between the rows, as on a machine in use.
const ENGINES: [&str; 3] = [
    "docker run --rm --network none $image /bin/echo started",
    "ctr image pull --plain-http --snapshotter=native $image >/dev/null
     ctr run --rm --null-io --snapshotter=native --cgroup= $image engines-$$ /bin/echo && echo started",
    "podman() { command podman --root $PWD/podman/root --tmpdir $PWD/libpod --cgroup-manager cgroupfs --events-backend none \"$@\"; }
     echo '{}' >docker/config.json
     podman rmi --all --force >/dev/null
     podman run --rm --tls-verify=false --network none --ulimit nofile=1024 --ulimit nproc=1024 $image /bin/echo started",
];

/// A manifest of the table.
struct Row {
    kind: &'static str,
    config_type: &'static str,
    /// Content of the config; by default, that of an image with `diff_ids`.
    config: Option<&'static str>,
    /// Media type and file of each layer.
    layers: Vec<(&'static str, &'static str)>,
    /// The files whose digests the config lists.
    diff_ids: Vec<&'static str>,
    /// Further fields of the manifest.
    fields: Value,
}

fn row(kind: &'static str, config_type: &'static str, layers: &[(&'static str, &'static str)]) -> Row {
    let diff_ids = layers.iter().map(|(_, file)| if *file == "gzip" { "tar" } else { file }).collect();
    Row { kind, config_type, config: None, layers: layers.to_vec(), diff_ids, fields: json!({}) }
}

impl Row {
    fn config(self, content: &'static str) -> Self {
        Self { config: Some(content), ..self }
    }

    fn with(mut self, field: &str, value: Value) -> Self {
        self.fields[field] = value;
        self
    }

    fn with_subject(self) -> Self {
        self.with("subject", json!({"mediaType": OCI, "digest": digest_of(b"image"), "size": 5}))
    }

    /// Pushes the blobs, and returns the manifest.
    async fn manifest(&self, client: &Client, place: &Place, tag: &str) -> Value {
        let read = |file: &str| std::fs::read(place.path(file)).unwrap();
        let diff_ids: Vec<_> = self.diff_ids.iter().map(|file| digest_of(&read(file))).collect();
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let rootfs = json!({"type": "layers", "diff_ids": diff_ids});
        // The author gives each row its own image ID.
        let image = json!({"architecture": architecture, "os": "linux", "author": tag, "config": {}, "rootfs": rootfs});
        let config = self.config.map_or_else(|| image.to_string(), str::to_owned);
        let mut layers = Vec::new();
        for (kind, file) in &self.layers {
            layers.push(store(client, kind, read(file)).await);
        }
        let mut manifest = self.fields.clone();
        manifest["schemaVersion"] = 2.into();
        manifest["mediaType"] = self.kind.into();
        manifest["config"] = store(client, self.config_type, config.into()).await;
        manifest["layers"] = layers.into();
        manifest
    }
}

/// Images that all engines run.
fn images() -> Vec<(&'static str, Row)> {
    vec![
        ("oci", row(OCI, CONFIG, &[(LAYER, "gzip")])),
        ("docker", row(DOCKER, DOCKER_CONFIG, &[(DOCKER_LAYER, "gzip")])),
        ("two-layers", row(OCI, CONFIG, &[(LAYER, "gzip"), ("application/vnd.oci.image.layer.v1.tar", "v7")])),
    ]
}

/// Images with misleading labels, which some engines run.
fn disguises() -> Vec<(&'static str, Row)> {
    let with_config = |kind| row(OCI, kind, &[(LAYER, "gzip")]);
    let with_layer = |kind, file| row(OCI, CONFIG, &[(kind, file)]);
    vec![
        ("subject", with_config(CONFIG).with_subject()),
        ("artifact-type", with_config(CONFIG).with("artifactType", BUNDLE.into()).with_subject()),
        ("annotated", with_config(CONFIG).with("annotations", json!({"dev.sigstore.bundle.predicateType": "spdx"}))),
        ("config-json", with_config("application/json")),
        ("config-html", with_config("text/html")),
        ("config-bytes", with_config("application/octet-stream")),
        ("config-untyped", with_config("")),
        ("config-chart", with_config(CHART)),
        ("config-empty", with_config(CONFIG).config("{}")),
        ("config-null", with_layer(MODEL, "tar").config("null")),
        ("docker-chart", row(DOCKER, CHART, &[(DOCKER_LAYER, "gzip")])),
        ("docker-empty", row(DOCKER, EMPTY, &[(DOCKER_LAYER, "gzip")]).config("{}")),
        ("layer-json", with_layer("application/vnd.oci.image.layer.v1.tar+json", "tar")),
        ("layer-foreign", with_layer("application/vnd.oci.image.layer.nondistributable.v1.tar+gzip", "gzip")),
        ("layer-untyped", with_layer("", "gzip")),
        ("layer-model", with_layer(MODEL, "tar")),
        ("layer-signature", with_layer(SIGNATURE, "v7")),
        ("layer-attestation", with_layer(IN_TOTO, "gzip").config("{}")),
        ("layer-empty", row(OCI, CONFIG, &[(SIGNATURE, "empty"), (SIGNATURE, "tar")])),
        ("layers-mixed", row(OCI, CONFIG, &[(SIGNATURE, "json"), (LAYER, "gzip")])),
        ("layers-none", row(OCI, CONFIG, &[])),
        ("borrowed-layer", Row { diff_ids: vec!["tar"], ..with_layer(SIGNATURE, "json") }),
        ("config-flux", with_config(FLUX)),
        ("flux", row(OCI, FLUX, &[(FLUX_LAYER, "gzip")])),
        ("timoni", row(OCI, TIMONI, &[(TIMONI_LAYER, "gzip")])),
        ("borrowed-chain", with_layer(SIGNATURE, "chain")),
    ]
}

/// Artifacts in the shapes that their tools give them.
fn artifacts() -> Vec<(&'static str, Row)> {
    let chart = [("application/vnd.cncf.helm.chart.content.v1.tar+gzip", "gzip")];
    let database = [("application/vnd.aquasec.trivy.db.layer.v1.tar+gzip", "gzip")];
    let gguf = [("application/vnd.docker.ai.gguf.v3", "weights")];
    let jws = [("application/jose+json", "json")];
    let archive = [(LAYER, "gzip")];
    vec![
        ("chart", row(OCI, CHART, &chart).config(r#"{"name": "app"}"#)),
        ("ollama", row(DOCKER, DOCKER_CONFIG, &[(MODEL, "weights"), ("application/vnd.ollama.image.params", "json")])),
        ("docker-model", row(OCI, "application/vnd.docker.ai.model.config.v0.1+json", &gguf)),
        ("oras", row(OCI, EMPTY, &archive).config("{}").with("artifactType", "text/plain".into())),
        ("trivy", row(OCI, "application/vnd.aquasec.trivy.config.v1+json", &database).config("{}")),
        ("build-cache", row(OCI, "application/vnd.buildkit.cacheconfig.v0", &archive).config(r#"{"layers": []}"#)),
        ("provenance", row(OCI, CONFIG, &[(IN_TOTO, "json")])),
        ("cosign-sig", row(OCI, CONFIG, &[(SIGNATURE, "json")])),
        ("cosign-att", row(OCI, CONFIG, &[("application/vnd.dsse.envelope.v1+json", "json")])),
        ("cosign-sbom", row(OCI, CONFIG, &[("text/spdx+json", "json")])),
        ("bundle", row(OCI, EMPTY, &[(BUNDLE, "json")]).config("{}").with_subject()),
        ("notation", row(OCI, "application/vnd.cncf.notary.signature", &jws).config("{}").with_subject()),
    ]
}

#[tokio::test]
#[ignore = "needs root, containerd, docker, openssl, podman, runc"]
async fn a_rule_blocks_all_that_an_engine_runs_and_no_usual_artifact() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let node = &cluster.nodes[0];
    let client = node.client();
    let dockerd = Dockerd::start().await.unwrap();
    let containerd = Containerd::start().await.unwrap();
    let place = Place::new();
    place.set("DOCKER_HOST", dockerd.host());
    place.set("CONTAINERD_ADDRESS", &containerd.socket());
    place.sh(FILES).await.unwrap();

    let mut table = Vec::new();
    for (tag, row) in images().into_iter().chain(disguises()).chain(artifacts()) {
        table.push((tag, row.manifest(&client, &place, tag).await));
    }
    table.push(("child-at-url", index_with_url(node, &place).await));
    let mut started = Vec::new();
    for (tag, manifest) in table {
        put(&client, tag, &manifest).await;
        let scripts = ENGINES.map(|engine| format!("image={}/{REPOSITORY}:{tag}\n{engine}", node.http));
        let results = futures_util::future::join_all(scripts.iter().map(|script| place.sh(script))).await;
        let runs: Vec<_> =
            results.iter().map(|result| result.as_ref().is_ok_and(|out| out.contains("started"))).collect();
        eprintln!("{tag}: docker, containerd, podman: {runs:?}");
        if images().iter().any(|(image, _)| *image == tag) {
            assert_eq!(runs, [true; 3], "{tag}: {results:?}");
        }
        if runs.contains(&true) {
            started.push(tag);
        }
    }

    demand_signatures(node, &place).await;
    for tag in started {
        assert!(refusal(node, REPOSITORY, tag).await.is_some(), "an engine runs {tag}, but it is served");
    }
    for (tag, _) in artifacts() {
        assert_eq!(refusal(node, REPOSITORY, tag).await, None, "{tag}");
    }
}

#[tokio::test]
#[ignore = "needs root, containerd, openssl"]
async fn containerd_cannot_go_around_a_cache_that_is_its_server() {
    let (upstream, cache) = upstream_and_cache().await;
    let origin = &upstream.nodes[0].http;
    let containerd = Containerd::start().await.unwrap();
    let book = Book::chapter(&["pull-through.md"], "closed");
    let place = Place::new();
    place.set("CONTAINERD_ADDRESS", &containerd.socket());
    place.stands_for("https://registry.example.com", &format!("http://{}", cache.nodes[0].http));
    let fetch = format!("ctr content fetch --hosts-dir /etc/containerd/certs.d {origin}/{REPOSITORY}:v1");
    hosts(&place, "_default", book.block("hosts-toml")).unwrap();
    place.sh(&fetch).await.unwrap();
    containerd.forget().await.unwrap();

    demand_signatures(&cache.nodes[0], &place).await;
    let error = place.sh(&fetch).await.unwrap_err().to_string();
    assert!(error.contains("403 Forbidden"), "{error}");

    // As a mirror, the cache does not stop the same pull.
    let mirror = format!("server = \"http://{origin}\"\n[host.\"https://registry.example.com\"]");
    hosts(&place, "_default", &mirror).unwrap();
    place.sh(&fetch).await.unwrap();
    book.close();
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn a_cache_passes_on_the_refusal_of_an_image_that_it_lacks() {
    let (upstream, cache) = upstream_and_cache().await;
    let node = &cache.nodes[0];
    let name = format!("{}/{REPOSITORY}", upstream.nodes[0].http.replace(':', "_"));
    assert_eq!(refusal(node, &name, "v1").await, None);
    demand_signatures(&upstream.nodes[0], &Place::new()).await;
    assert_eq!(refusal(node, &name, "v1").await, None);
    for tag in ["v2", "v1"] {
        upstream.client().push_image(REPOSITORY, tag, "newer").await.unwrap();
        let said = flotilla_tests::wait_for("the refusal", super::LIMIT, || refusal(node, &name, tag)).await;
        assert!(said.contains("trust rule 1 blocks this image"), "{said}");
    }
}

/// Starts a registry with the image `v1`, and a cache of it.
async fn upstream_and_cache() -> (Cluster, Cluster) {
    let upstream = Cluster::builder().nodes(1).start().await.unwrap();
    upstream.client().push_image(REPOSITORY, "v1", "v1").await.unwrap();
    let origin = &upstream.nodes[0].http;
    let section = format!("proxy: {{recheck: 1s, upstreams: [{{name: '{origin}', remoteurl: 'http://{origin}'}}]}}\n");
    let cache = Cluster::builder().nodes(1).sections(&section).start().await.unwrap();
    (upstream, cache)
}

/// Returns an index that tells containerd to fetch its child as a blob.
async fn index_with_url(node: &Node, place: &Place) -> Value {
    let client = node.client();
    let image = row(OCI, CONFIG, &[(LAYER, "gzip")]).manifest(&client, place, "child").await;
    put(&client, "child", &image).await;
    let mut child = store(&client, OCI, image.to_string().into()).await;
    child["urls"] =
        json!([format!("http://{}/v2/{REPOSITORY}/blobs/{}", node.http, child["digest"].as_str().unwrap())]);
    json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [child]})
}

async fn demand_signatures(node: &Node, place: &Place) {
    let key = place.sh("openssl ecparam -name prime256v1 -genkey -noout | openssl pkey -pubout").await.unwrap();
    let rule = "{repositories: '**', signedby: [release], exempt: 'robot:ci'}";
    apply(node, format!("{OPEN}\nkeys: {}\ntrust: [{rule}]", json!({"release": key}))).await;
}

/// Stores a blob, and returns its descriptor.
async fn store(client: &Client, kind: &str, bytes: Vec<u8>) -> Value {
    let digest = digest_of(&bytes);
    let size = bytes.len();
    client.push_blob(REPOSITORY, &digest, full(bytes.into())).await.unwrap();
    json!({"mediaType": kind, "digest": digest, "size": size})
}

async fn put(client: &Client, tag: &str, manifest: &Value) {
    let path = format!("/v2/{REPOSITORY}/manifests/{tag}");
    let headers = [("content-type", manifest["mediaType"].as_str().unwrap())];
    let answer = client.send_body(Method::PUT, &path, &headers, full(manifest.to_string().into())).await;
    answer.unwrap().expect(201).unwrap();
}
