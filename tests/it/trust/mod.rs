//! Trust rules with the real Trivy and cosign, and the examples of `docs/trust.md`.

mod engines;
mod events;
mod keyless;
mod messages;
mod scans;
mod signatures;

use crate::{
    access::apply,
    auth_docs::{Book, Place},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_tests::{
    cluster::{Cluster, Node, operator},
    http::{Client, Response, digest_of, full},
    ports, tool, wait_for,
};
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(120);
const OPEN: &str = "rules: [{repositories: '**', users: $all, rights: [push, delete]}]";

/// A cluster that everybody may use, and a shell that is logged in as the robot `ci`.
struct Site {
    cluster: Cluster,
    place: Place,
    book: Book,
}

impl Site {
    /// `program` is the real program that the test needs.
    async fn start(program: &str, nodes: usize) -> Self {
        let program = tool(program);
        let cluster = Cluster::builder().nodes(nodes).sections("audit: {enabled: true}\n").start().await.unwrap();
        let (node, place) = (&cluster.nodes[0], Place::new());
        apply(node, OPEN).await;
        let folders = [operator(), program].map(|program| program.parent().unwrap().display().to_string());
        place.stands_for("registry.example.com", &node.http);
        for (name, value) in [
            ("PATH", format!("{}:{}", folders.join(":"), std::env::var("PATH").unwrap())),
            ("FLOTILLA_DATA", node.data.display().to_string()),
            // A closed port, so that no program reaches a public host.
            ("HTTPS_PROXY", format!("http://{}", ports::address())),
            ("COSIGN_PASSWORD", String::new()),
            ("TRIVY_DB_REPOSITORY", format!("{}/scanner/trivy-db:2", node.http)),
            ("TRIVY_SKIP_JAVA_DB_UPDATE", "true".to_owned()),
            ("TRIVY_SEVERITY", "LOW".to_owned()), // must hide nothing
            ("TRIVY_OFFLINE_SCAN", "true".to_owned()),
            ("TMPDIR", place.path("run")),
        ] {
            place.set(name, &value);
        }
        let created = node.ask(&["robot", "create", "ci", "--allow", "**:push", "--json"]).await;
        let login = STANDARD
            .encode(format!("ci:{}", serde_json::from_str::<Value>(&created).unwrap()["secret"].as_str().unwrap()));
        std::fs::write(place.path("docker/config.json"), json!({"auths": {&node.http: {"auth": login}}}).to_string())
            .unwrap();
        Self { cluster, place, book: Book::chapter(&["trust.md"], "trust") }
    }

    async fn apply(&self, keys: &str) -> String {
        apply(&self.cluster.nodes[0], format!("{OPEN}\n{keys}")).await
    }

    /// Stores a blob, and returns its descriptor.
    async fn store(&self, repository: &str, kind: &str, bytes: Vec<u8>) -> Value {
        let (digest, size) = (digest_of(&bytes), bytes.len());
        self.cluster.client().push_blob(repository, &digest, full(bytes.into())).await.unwrap();
        json!({"mediaType": kind, "digest": digest, "size": size})
    }

    /// The refusal of an anonymous pull, on which all nodes must agree.
    async fn refusal(&self, repository: &str, reference: &str) -> Option<String> {
        let mut all = Vec::new();
        for node in &self.cluster.nodes {
            all.push(refusal(node, repository, reference).await);
        }
        assert!(all.iter().all(|one| one.is_some() == all[0].is_some()), "{all:?}");
        all.remove(0)
    }
}

async fn refusal(node: &Node, repository: &str, reference: &str) -> Option<String> {
    let answer = node.client().send(Method::GET, &format!("/v2/{repository}/manifests/{reference}")).await.unwrap();
    (answer.status != 200).then(|| json_of(answer.expect(403).unwrap())["errors"][0]["message"].to_string())
}

fn json_of(answer: Response) -> Value {
    serde_json::from_slice(&answer.body).unwrap()
}

async fn read(client: &Client, path: &str) -> Value {
    json_of(client.get(path).await.unwrap())
}
