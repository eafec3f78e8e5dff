//! Today's clients on three nodes behind HAProxy, with rights, a quota, retention and a trust rule in force. `docs/clients.md`
//! lists them.

use flotilla_tests::{
    cluster::Cluster,
    dockerd::Dockerd,
    haproxy::Haproxy,
    http::digest_of,
    images::Layout,
    ports,
    process::{Process, run},
    tool, wait_for,
};
use serde_json::{Value, json};
use std::{fs, path::PathBuf, process::Command, time::Duration};

const LIMIT: Duration = Duration::from_secs(180);
/// No scanner runs, so only `ci` can pull images. ollama cannot log in.
const POLICY: &str = r#"
rules: [{repositories: ["ml/**"], users: [$all], rights: [push]}]
quotas: [{namespace: team, bytes: 9MiB}, {namespace: ml, bytes: 1GiB}]
immutable: [{repositories: ["**"], tags: ["v*"]}]
retention: [{repositories: ["**"], tags: ["pr-*"], last: 1}, {repositories: ["**"], untagged: 7d}]
trust: [{repositories: ["**"], severity: critical, exempt: ["robot:ci"]}]
"#;

struct Registry {
    cluster: Cluster,
    balancer: Haproxy,
    /// Folders with the programs of the test.
    path: Vec<PathBuf>,
}

impl Registry {
    /// Starts it, with the robots `ci`, which can push to `team/**`, and `deploy`, which can pull there.
    async fn start(path: &[PathBuf]) -> Self {
        let cluster = Cluster::builder().sections("api: {enabled: true}\n").start().await.unwrap();
        let node = &cluster.nodes[0];
        let file = cluster.dir().join("policy.yml");
        fs::write(&file, POLICY).unwrap();
        node.ask(&["policy", "apply", file.to_str().unwrap()]).await;
        for (name, rights) in [("ci", "team/**:push"), ("deploy", "team/**:pull")] {
            let robot = node.ask(&["robot", "create", name, "--allow", rights, "--json"]).await;
            let robot: Value = serde_json::from_str(&robot).unwrap();
            fs::write(cluster.dir().join(name), robot["secret"].as_str().unwrap()).unwrap();
        }
        Self { balancer: Haproxy::start_shipped(&cluster.nodes).await.unwrap(), cluster, path: path.to_vec() }
    }

    /// A shell in the folder of the test, which has the secret of each robot under its name. `$R` is the registry.
    fn command(&self, script: &str) -> Command {
        let path = std::env::join_paths(self.path.iter().cloned().chain(["/usr/bin", "/bin"].map(PathBuf::from)));
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", script]).current_dir(self.cluster.dir()).env_clear();
        command.env("PATH", path.unwrap()).env("HOME", self.cluster.dir()).env("R", &self.balancer.listen);
        // Go never uses a proxy for loopback, so this only stops calls to public hosts.
        command.envs(["HTTP_PROXY", "HTTPS_PROXY"].map(|name| (name, "http://127.0.0.1:9")));
        command
    }

    async fn sh(&self, script: &str) -> String {
        run(&mut self.command(script), LIMIT).await.unwrap()
    }

    /// The output of a script that must fail.
    async fn refusal(&self, script: &str) -> String {
        self.sh(&format!("if ({script}) 2>&1; then exit 1; fi")).await
    }

    /// Fails unless the script fails, and shows the `reason` to its user.
    async fn refuses(&self, script: &str, reason: &str) {
        let printed = self.refusal(script).await;
        assert!(printed.contains(reason), "{script}: {printed}");
    }

    /// Pushes `team/app:v1` with crane, which stays logged in as `ci`. Returns its digest.
    async fn push_image(&self) -> String {
        let image = Layout::image(&self.cluster.dir().join("image"), 57, &[40_000, 600_000]).unwrap();
        self.sh("crane auth login $R -u ci --password-stdin <ci; crane push image $R/team/app:v1").await;
        image.digest
    }
}

#[tokio::test]
#[ignore = "needs root, clients, engine, haproxy"]
async fn buildx_and_docker_with_the_image_store_of_containerd() {
    let registry = Registry::start(&[tool("clients")]).await;
    let engine = Dockerd::start_with_containerd_store(&tool("engine")).await.unwrap();
    let with_engine = |script: &str| format!("export DOCKER_HOST={}; {script}", engine.host());
    let build = "docker-buildx build --progress plain --platform linux/amd64,linux/arm64 --push --tag $R/team/app:main";
    let cache = "type=registry,ref=$R/team/cache:main";
    registry
        .sh(&with_engine(&format!(
            "docker login $R -u ci --password-stdin <ci
            mkdir context; printf 'FROM scratch\\nCOPY data /\\n' >context/Dockerfile
            # Together they are larger than the quota.
            for _ in 1 2 3 4 5 6; do
                head -c 2000000 /dev/urandom >context/data
                {build} --cache-to {cache},mode=max context
            done"
        )))
        .await;
    let forget = "docker image prune --all --force; docker-buildx prune --all --force";
    // An image has the time of its build, so only the cache gives the same digest again. buildx does not always print `CACHED`.
    let digests = "for cpu in amd64 arm64; do crane digest --platform linux/$cpu $R/team/app:main; done";
    let built = registry.sh(digests).await;
    let log = registry.sh(&with_engine(&format!("{forget}; {build} --cache-from {cache} context 2>&1"))).await;
    assert!(log.contains("importing cache manifest"), "{log}");
    assert_eq!(registry.sh(digests).await, built, "{log}");

    let index = registry.sh(&with_engine("docker-buildx imagetools inspect $R/team/app:main")).await;
    assert!(["linux/amd64", "linux/arm64", "attestation-manifest"].iter().all(|word| index.contains(word)), "{index}");
    registry
        .sh(&with_engine(&format!(
            "{forget}; docker pull $R/team/app:main
            docker cp $(docker create $R/team/app:main none):/data pulled; cmp pulled context/data
            docker pull --platform linux/arm64 $R/team/app:main
            docker-buildx imagetools create --tag $R/team/app:v1 $R/team/app:main"
        )))
        .await;
    assert!(registry.sh(&with_engine("docker search $R/cache")).await.contains("team/cache"));
    engine.stop().await.unwrap();

    // An engine that has the manifests would not ask for them again.
    let engine = Dockerd::start_with_containerd_store(&tool("engine")).await.unwrap();
    registry.sh(&format!("docker -H {} login $R -u deploy --password-stdin <deploy", engine.host())).await;
    let refusal = registry.refusal(&format!("docker -H {} pull $R/team/app:v1", engine.host())).await;
    // docker 28 shows the reason, and docker 26 only the status.
    assert!(refusal.contains("blocks this image") || refusal.contains("403 Forbidden"), "{refusal}");
    engine.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "needs clients, haproxy"]
async fn crane_copies_images_and_shows_each_refusal() {
    let registry = Registry::start(&[tool("clients")]).await;
    let digest = registry.push_image().await;
    let copy = "crane copy $R/team/app:v1 $R/team/copy:pr-1; crane pull --format oci $R/team/copy:pr-1 pulled";
    registry.sh(&format!("{copy}; diff -r image/blobs pulled/blobs")).await;
    assert_eq!(registry.sh("crane digest $R/team/copy:pr-1").await.trim(), digest);
    assert_eq!(registry.sh("crane catalog $R; crane ls $R/team/copy").await, "team/app\nteam/copy\npr-1\n");

    registry.refuses("crane mutate --label a=b $R/team/app:v1", "immutable").await;
    Layout::image(&registry.cluster.dir().join("large"), 58, &[10_000_000]).unwrap();
    registry.refuses("crane push large $R/team/large:1", "quota").await;
    registry.sh("crane auth login $R -u deploy --password-stdin <deploy").await;
    registry.refuses("crane pull $R/team/app:v1 app.tar", "trust rule 1 blocks this image").await;
}

#[tokio::test]
#[ignore = "needs clients, haproxy"]
async fn oras_stores_files_and_attaches_them_to_images() {
    let registry = Registry::start(&[tool("clients")]).await;
    registry.push_image().await;
    let found = registry
        .sh("oras login --plain-http $R -u ci --password-stdin <ci >&2
            head -c 100000 /dev/urandom >data.bin; echo '{}' >sbom.json
            oras push --plain-http $R/team/files:v1 --artifact-type application/vnd.example.data data.bin >&2
            oras attach --plain-http $R/team/app:v1 --artifact-type application/spdx+json sbom.json >&2
            oras copy --recursive --from-plain-http --to-plain-http $R/team/app:v1 $R/team/copy:v1 >&2
            oras discover --plain-http $R/team/copy:v1")
        .await;
    assert!(found.contains("application/spdx+json"), "{found}");
    registry
        .sh("oras login --plain-http $R -u deploy --password-stdin <deploy
            oras pull --plain-http $R/team/files:v1 --output pulled; cmp pulled/data.bin data.bin")
        .await;
}

#[tokio::test]
#[ignore = "needs haproxy, kubernetes"]
async fn helm_pushes_and_pulls_charts() {
    let registry = Registry::start(&[tool("kubernetes")]).await;
    registry
        .sh("helm registry login --plain-http $R -u ci --password-stdin <ci
            helm create web; helm package web --version 1.0.0+build
            helm push --plain-http web-1.0.0+build.tgz oci://$R/team/charts
            helm registry login --plain-http $R -u deploy --password-stdin <deploy
            mkdir pulled; helm pull --plain-http oci://$R/team/charts/web --version '^1' --destination pulled
            cmp pulled/*.tgz web-1.0.0+build.tgz")
        .await;
}

#[tokio::test]
#[ignore = "needs haproxy, ollama"]
async fn ollama_pushes_and_pulls_a_model_in_parts() {
    let registry = Registry::start(&[tool("ollama")]).await;
    let models = registry.cluster.dir().join(".ollama/models");
    let folder = models.join(format!("manifests/{}/ml/model", registry.balancer.listen));
    for path in [&folder, &models.join("blobs")] {
        fs::create_dir_all(path).unwrap();
    }
    let blob = |media_type: &str, content: &[u8]| {
        let digest = digest_of(content);
        fs::write(models.join("blobs").join(digest.replace(':', "-")), content).unwrap();
        json!({"mediaType": media_type, "digest": digest, "size": content.len()})
    };
    // The head of a GGUF file of version 3 without tensors and keys, and then more than the 100 MB of one part.
    let weights = [&b"GGUF\x03"[..], &[0; 19], &b"the weights of a made-up model".repeat(3_500_000)].concat();
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
        "config": blob("application/vnd.docker.container.image.v1+json", br#"{"model_format":"gguf"}"#),
        "layers": [blob("application/vnd.ollama.image.model", &weights)],
    });
    fs::write(folder.join("v1"), manifest.to_string()).unwrap();

    let ollama = format!("OLLAMA_HOST={} OLLAMA_NO_CLOUD=1 exec ollama", ports::address());
    let log = registry.cluster.dir().join("ollama.log");
    let _server = Process::start("ollama", &mut registry.command(&format!("{ollama} serve")), &log).unwrap();
    wait_for("ollama", LIMIT, || async { run(&mut registry.command(&format!("{ollama} ps")), LIMIT).await.ok() }).await;
    registry
        .sh(&format!(
            "({ollama} push --insecure $R/ml/model:v1)
            mv .ollama/models/blobs pushed; rm -r .ollama/models/manifests/*
            ({ollama} pull --insecure $R/ml/model:v1)
            diff -r pushed .ollama/models/blobs"
        ))
        .await;
}

#[tokio::test]
#[ignore = "needs clients, haproxy, notation"]
async fn notation_signs_and_verifies() {
    let registry = Registry::start(&[tool("clients"), tool("notation")]).await;
    let digest = registry.push_image().await;
    let policy = json!({"version": "1.0", "trustPolicies": [{
        "name": "all", "registryScopes": ["*"], "signatureVerification": {"level": "strict"},
        "trustStores": ["ca:team"], "trustedIdentities": ["*"],
    }]});
    let image = format!("--insecure-registry $R/team/app@{digest}");
    let printed = registry
        .sh(&format!(
            "notation cert generate-test --default team; echo '{policy}' >trust.json; notation policy import trust.json
            notation sign {image}; notation sign --force-referrers-tag=false {image}; notation verify {image}"
        ))
        .await;
    assert!(printed.contains("Successfully verified"), "{printed}");
    assert_eq!(registry.sh("crane ls $R/team/app").await, format!("{}\nv1\n", digest.replace(':', "-")));
}
