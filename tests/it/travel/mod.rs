//! Replication, `copy`, `export` and `import`, with the examples of `docs/replication.md` and `docs/air-gap.md`.

mod archives;
mod conflicts;
mod failover;
mod files;
mod gate;
mod harbor;
mod healing;
mod homes;
mod hosts;
mod large_layers;
mod many_images;
mod mirrors;
mod rules;
mod selection;
mod services;
mod shapes;
mod sites;
mod standby_access;
mod takeover;

use crate::auth_docs::{Book, Place};
use flotilla_tests::{
    cluster::{Builder, Cluster, Node, operator},
    http::{Client, Noise, digest_of, empty, full, manifest},
    identity::with,
    mock::{Asked, Mock, Reply, forward, header, reply},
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
/// Writes `root.tar`, which can run `echo`.
const ROOT: &str = r#"for file in /bin/echo $(ldd /bin/echo | grep -o '/[^ ]*'); do install -D "$file" "root$file"; done
tar -C root -cf root.tar ."#;
const AS_TAG: &str = "--yes --key cosign.key --use-signing-config=false --new-bundle-format=false --tlog-upload=false";
const AS_REFERRER: &str = "--yes --key cosign.key --signing-config sc.json --trusted-root tr.json";

fn book() -> Book {
    Book::chapter(&["replication.md", "air-gap.md", "second-site.md"], "travel")
}

fn with_rules(nodes: usize, rules: Value) -> Builder {
    Cluster::builder().nodes(nodes).sections(&format!("replication: {}\n", json!({ "rules": rules })))
}

/// A rule for all repositories.
fn to(target: &str, more: Value) -> Value {
    json!([with(json!({"name": "west", "to": format!("http://{target}"), "repositories": ["**"]}), &more)])
}

/// A shell in which the manual's registries are these.
fn shell(example: &str, internal: &str) -> Place {
    let place = Place::new();
    place.stands_for("flotillactl", &operator().display().to_string());
    place.stands_for("registry.example.com", example);
    place.stands_for("registry.internal", internal);
    place
}

/// Applies a policy that is open to all, and confirms what it removes.
async fn keep(node: &Node, keys: Value) {
    let file = node.config.with_extension("policy").display().to_string();
    let open = json!({"rules": [{"repositories": ["**"], "users": ["$all"], "rights": ["push", "delete"]}]});
    std::fs::write(&file, with(open, &keys).to_string()).unwrap();
    let plan: Value = serde_json::from_str(&node.ask(&["policy", "plan", &file, "--json"]).await).unwrap();
    node.ask(&["policy", "apply", &file, "--remove", &plan["removals"]["number"].as_u64().unwrap_or(0).to_string()])
        .await;
}

async fn robot(node: &Node, name: &str, allow: &str) -> String {
    let robot: Value =
        serde_json::from_str(&node.ask(&["robot", "create", name, "--allow", allow, "--json"]).await).unwrap();
    robot["secret"].as_str().unwrap().to_owned()
}

/// The names of the tags. This is no pull.
async fn names(client: &Client, repository: &str) -> Vec<String> {
    let list: Value =
        serde_json::from_slice(&client.send(Method::GET, &format!("/v2/{repository}/tags/list")).await.unwrap().body)
            .unwrap();
    serde_json::from_value(list["tags"].clone()).unwrap_or_default()
}

async fn until_names(client: &Client, repository: &str, expected: &[&str]) {
    wait_for(&format!("the tags {expected:?}"), LIMIT, || async {
        (names(client, repository).await == expected).then_some(())
    })
    .await;
}

async fn pull(client: &Client, repository: &str, reference: &str) -> u16 {
    client.send(Method::GET, &format!("/v2/{repository}/manifests/{reference}")).await.unwrap().status.as_u16()
}

async fn begin_comparison(node: &Node) {
    until_rule(node, "the rule", |_| true).await;
    node.ask(&["replication", "run"]).await;
}

/// Waits for the end of a comparison that begins now.
async fn compared(node: &Node) -> Value {
    begin_comparison(node).await;
    until_idle(node).await
}

/// A node that looks like a foreign registry. `habit` may answer in its place.
async fn foreign(node: &Node, habit: impl Fn(&Asked) -> Option<Reply> + Send + Sync + 'static) -> Mock {
    let address = node.http.clone();
    let answer = move |mut asked: Asked| {
        let own = habit(&asked);
        asked.headers_mut().remove("flotilla-pushed");
        asked.headers_mut().remove("authorization");
        let forwarded = forward(address.clone(), asked);
        async {
            match own {
                Some(reply) => reply,
                None => forwarded.await,
            }
        }
    };
    Mock::start(answer).await.unwrap()
}

async fn alone() -> Cluster {
    Cluster::builder().nodes(1).start().await.unwrap()
}

/// The section `auth` for these users, whose password is `secret`.
fn users(dir: &Path, names: &[&str]) -> String {
    let file = dir.join("htpasswd");
    let hash = bcrypt::hash("secret", 4).unwrap();
    std::fs::write(&file, names.iter().map(|name| format!("{name}:{hash}\n")).collect::<String>()).unwrap();
    format!("auth: {}\n", json!({"htpasswd": {"realm": "tests", "path": file}}))
}

/// All that a command prints, whatever its exit code.
async fn printed(node: &Node, arguments: &str) -> String {
    let ended = node.operate(&Vec::from_iter(arguments.split(' ')), LIMIT).await.unwrap();
    let text = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    flotilla_tests::wait::saw(format_args!("{text}"));
    text
}

async fn until_printed(node: &Node, arguments: &str, wanted: &str) -> String {
    wait_for(wanted, LIMIT, || async { Some(printed(node, arguments).await).filter(|text| text.contains(wanted)) })
        .await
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

/// The state of the first rule, if the node reports one.
async fn first_rule(node: &Node) -> Option<Value> {
    let printed = node.operate(&["replication", "status", "--json"], LIMIT).await.ok()?;
    flotilla_tests::wait::saw(format_args!("{}", String::from_utf8_lossy(&printed.stdout)));
    serde_json::from_slice::<Value>(&printed.stdout).ok()?["rules"].get(0).cloned()
}

/// Waits until the first rule has a state that passes the test, and returns it.
async fn until_rule(node: &Node, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
    wait_for(what, LIMIT, || async { first_rule(node).await.filter(&is_reached) }).await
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
