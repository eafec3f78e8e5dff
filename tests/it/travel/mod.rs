//! Replication, `copy`, `export` and `import`, with the examples of `docs/replication.md` and `docs/air-gap.md`.

mod files;
mod rules;
mod sites;

use crate::auth_docs::{Book, Place};
use flotilla_tests::{
    cluster::{Builder, Cluster, Node, operator},
    http::{Client, Noise, digest_of, empty, full, manifest},
    ports,
    process::output,
    relay::{Line, Relay},
    tool,
    upstream::Debian,
    wait_for,
};
use http::Method;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(180);
const ACCEPT: (&str, &str) = (
    "accept",
    "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json",
);
const AS_TAG: &str = "--yes --key cosign.key --use-signing-config=false --new-bundle-format=false --tlog-upload=false";
const AS_REFERRER: &str = "--yes --key cosign.key --signing-config sc.json --trusted-root tr.json";

fn book() -> Book {
    Book::chapter(&["replication.md", "air-gap.md"], "travel")
}

fn with_rules(nodes: usize, rules: Value) -> Builder {
    Cluster::builder().nodes(nodes).sections(&format!("replication: {}\n", json!({ "rules": rules })))
}

async fn alone() -> Cluster {
    Cluster::builder().nodes(1).start().await.unwrap()
}

/// The tags of a repository with their digests, without the fallback tags of referrers.
async fn tags(client: &Client, repository: &str) -> Option<BTreeMap<String, String>> {
    let list = client.send(Method::GET, &format!("/v2/{repository}/tags/list")).await.ok()?;
    let list: Value = serde_json::from_slice(&list.body).ok().filter(|_| [200, 404].contains(&list.status.as_u16()))?;
    let mut all = BTreeMap::new();
    for tag in list["tags"].as_array().into_iter().flatten().filter_map(Value::as_str).filter(|tag| tag.len() != 71) {
        let head = client
            .send_body(Method::HEAD, &format!("/v2/{repository}/manifests/{tag}"), &[ACCEPT], empty())
            .await
            .ok()?;
        all.insert(tag.to_owned(), head.expect(200).ok()?.header("docker-content-digest").to_owned());
    }
    Some(all)
}

/// Waits until the target's repository has the tags of the source's.
async fn until_same((source, from): (&Client, &str), (target, to): (&Client, &str)) {
    let is_same = || async { (tags(source, from).await? == tags(target, to).await?).then_some(()) };
    wait_for(&format!("the tags of {from} in {to}"), LIMIT, is_same).await;
}

/// Waits until the first rule has a state that passes the test, and returns it.
async fn until_rule(node: &Node, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
    let look = || async {
        let printed = node.operate(&["replication", "status", "--json"], LIMIT).await.ok()?;
        Some(serde_json::from_slice::<Value>(&printed.stdout).ok()?["rules"].get(0)?.clone()).filter(&is_reached)
    };
    wait_for(what, LIMIT, look).await
}

async fn until_idle(node: &Node) -> Value {
    until_rule(node, "an idle rule", |rule| rule["waiting"] == 0).await
}

/// Pushes an image with one layer. Returns the digest of the layer.
async fn push_large(client: &Client, repository: &str, tag: &str, seed: u64, size: u64) -> String {
    let (layer, config) = (Noise::new(seed, size).digest(), digest_of(b"{}"));
    client.push_blob(repository, &layer, Noise::new(seed, size).body()).await.unwrap();
    client.push_blob(repository, &config, full("{}".into())).await.unwrap();
    client.put_manifest(repository, tag, manifest(&config, 2, &[(layer.clone(), size)]).as_bytes()).await.unwrap();
    layer
}

async fn delete(client: &Client, repository: &str, reference: &str) {
    client.send(Method::DELETE, &format!("/v2/{repository}/manifests/{reference}")).await.unwrap().expect(202).unwrap();
}

/// The real cosign with a key. Its proxy is a closed port, so it reaches no public host.
struct Cosign {
    program: PathBuf,
    dir: PathBuf,
}

impl Cosign {
    async fn new(dir: &Path) -> Self {
        let program = tool("cosign");
        let cosign = Self { program, dir: dir.to_owned() };
        for arguments in
            ["generate-key-pair", "signing-config create --out sc.json", "trusted-root create --out tr.json"]
        {
            cosign.run(arguments).await.unwrap();
        }
        cosign
    }

    async fn run(&self, arguments: &str) -> Result<(), String> {
        let mut command = Command::new(&self.program);
        command
            .args(arguments.split(' '))
            .current_dir(&self.dir)
            .env_clear()
            .env("HOME", &self.dir)
            .env("COSIGN_PASSWORD", "");
        let ended = output(command.env("HTTPS_PROXY", format!("http://{}", ports::address())), LIMIT).await.unwrap();
        if ended.status.success() {
            Ok(())
        } else {
            Err(format!("cosign {arguments}: {}", String::from_utf8_lossy(&ended.stderr)))
        }
    }

    /// Signs in both of its forms.
    async fn sign(&self, image: &str) {
        for form in [AS_TAG, AS_REFERRER] {
            self.run(&format!("sign {form} {image}")).await.unwrap();
        }
    }

    async fn verify(&self, image: &str) -> Result<(), String> {
        for form in ["--new-bundle-format=false", "--trusted-root tr.json"] {
            self.run(&format!("verify --key cosign.pub --insecure-ignore-tlog {form} {image}")).await?;
        }
        // `verify` falls back to the older form.
        self.run(&format!("verify-attestation --key cosign.pub --insecure-ignore-tlog --trusted-root tr.json --type https://sigstore.dev/cosign/sign/v1 {image}")).await
    }
}
