//! The policy, robots, people and workloads on real nodes. `deploy::workloads` has those of Kubernetes.

mod clients;
mod defaults;
mod issuers;
mod nodes;
pub mod people;
mod revocations;
mod tools;
pub mod users;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_tests::{
    cluster::{Builder, Cluster, Node},
    http::{Client, Response, empty, full},
    identity::{AUDIENCE, GITHUB, GITLAB, Signer},
    mock::{Mock, reply},
    wait_for,
};
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);
const POLICY: &str = r#"
rules:
  - {repositories: ["{project}/**"], users: ["@ci:acme/{project}:refs/heads/main"], rights: [push]}
"#;

/// Stands in for GitHub and for GitLab.
struct Issuer {
    signer: Signer,
    /// The keys that it publishes; without any, it answers 503.
    keys: Arc<Mutex<Vec<Value>>>,
    server: Mock,
    dir: TempDir,
}

impl Issuer {
    async fn start() -> Self {
        let (signer, dir) = (Signer::rsa("first"), TempDir::new().unwrap());
        let keys = Arc::new(Mutex::new(vec![signer.jwk()]));
        let (published, ca) = (keys.clone(), dir.path().join("ca.crt"));
        let server = Mock::self_signed(&ca, move |asked| {
            let host =
                asked.uri().authority().map_or(flotilla_tests::mock::header(&asked, "host"), |host| host.as_str());
            let discovery = |issuer: &str| json!({"issuer": issuer, "jwks_uri": format!("https://{host}/keys")});
            let keys = published.lock().clone();
            let answer = match asked.uri().path() {
                _ if keys.is_empty() => reply(503, &[], ""),
                "/keys" => reply(200, &[], json!({ "keys": keys }).to_string()),
                path => reply(200, &[], discovery(if path == "/gitlab" { GITLAB } else { GITHUB }).to_string()),
            };
            async move { answer }
        });
        Self { signer, keys, server: server.await.unwrap(), dir }
    }

    /// A source whose keys come from this server.
    fn adopt(&self, mut source: Value) -> Value {
        let path = if source["issuer"] == GITLAB { "gitlab" } else { "github" };
        source["discovery"] = json!(format!("{}/{path}", self.server.url));
        source["ca"] = json!(self.dir.path().join("ca.crt"));
        source
    }

    /// The source `ci`.
    fn source(&self) -> Value {
        let source = json!({"name": "ci", "issuer": GITHUB, "audience": AUDIENCE, "claims": {"repository_owner": "acme"},
            "groups": ["{repository}:{ref}"]});
        self.adopt(source)
    }

    /// A cluster with the source `ci`.
    fn cluster(&self) -> Builder {
        Cluster::builder().sections(&format!("auth: {}\n", json!({"workloads": [self.source()]})))
    }
}

pub fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

pub async fn get(node: &Node, authorization: &str, path: &str) -> Response {
    let fields = [("authorization", authorization)];
    node.client()
        .send_body(Method::GET, path, &fields[..usize::from(!authorization.is_empty())], empty())
        .await
        .unwrap()
}

/// False if the node refuses a pull from `pay/api`, which need not exist.
async fn may_pull(node: &Node, authorization: &str) -> bool {
    let answer = get(node, authorization, "/v2/pay/api/tags/list").await;
    assert!([200, 401, 404].contains(&answer.status.as_u16()), "{:?}", answer.body);
    answer.status != 401
}

/// The answer to `docker login`, with a token for `pay/api`.
async fn login(node: &Node, authorization: &str) -> Value {
    let answer = get(node, authorization, "/auth/token?offline_token=true&scope=repository:pay/api:pull").await;
    serde_json::from_slice(&answer.expect(200).unwrap().body).unwrap()
}

async fn refresh(client: &Client, login: &Value) -> Response {
    let form = format!("grant_type=refresh_token&refresh_token={}", login["refresh_token"].as_str().unwrap());
    client.send_body(Method::POST, "/auth/token", &[], full(form.into())).await.unwrap()
}

fn is_refused(result: anyhow::Result<impl std::fmt::Debug>) -> String {
    let text = format!("{:#}", result.unwrap_err()).to_lowercase();
    assert!(["unauthorized", "denied", "invalid username", "401"].iter().any(|word| text.contains(word)), "{text}");
    text
}

async fn ask_json(node: &Node, arguments: &[&str]) -> Value {
    serde_json::from_str(&node.ask(&[arguments, &["--json"]].concat()).await).unwrap()
}

pub async fn apply(node: &Node, policy: impl AsRef<[u8]>) -> String {
    let file = node.config.with_extension("policy");
    std::fs::write(&file, policy).unwrap();
    node.ask(&["policy", "apply", &file.display().to_string()]).await
}

/// Creates a robot for `pay`, and returns its credentials.
pub async fn robot(node: &Node, name: &str) -> String {
    let created = ask_json(node, &["robot", "create", name, "--allow", "pay/**:pull,push"]).await;
    basic(created["name"].as_str().unwrap(), created["secret"].as_str().unwrap())
}
