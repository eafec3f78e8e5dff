//! The web page and its API.

mod api;
mod browser;
mod daily;
mod demo;
mod every_form;
mod foreign;
mod forms;
mod guidance;
mod hostile;
mod logins;
mod manual;
mod models;
mod namespaces;
mod neighbours;
mod operators;
mod resubmits;
mod search;
mod signatures;
mod users;
mod whole_images;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_tests::{
    cluster::{Builder, Cluster},
    http::{Client, OCI_MANIFEST, Response, digest_of, full},
    wait_for,
};
use http::Method;
use serde_json::{Value, json};
use std::{path::PathBuf, time::Duration};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
const OURS: (&str, &str) = ("sec-fetch-site", "same-origin");
/// Of the password `secret`.
const HASH: &str = "$2y$04$MJb58urEfiDvRMQWKv/QTuG4vERtHlhb8ecSip5225wGP.Pinni8K";
const READERS: &str = "    - {repositories: ['payments/**'], users: [$authenticated], rights: [pull]}\n";

/// A cluster in which ann may do everything, and all other users may pull some repositories.
pub struct Site {
    pub cluster: Cluster,
    /// Start of all paths at the nodes.
    prefix: &'static str,
    dir: TempDir,
}

impl Site {
    /// `sections` may begin with further lines of the section `access`.
    pub fn prepare(builder: Builder, sections: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let users = dir.path().join("htpasswd");
        std::fs::write(&users, ["ann", "bob", "eve", "kim"].map(|user| format!("{user}:{HASH}\n")).concat()).unwrap();
        let sections = format!(
            "auth: {{htpasswd: {{realm: tests, path: {}}}}}\naccess:\n  observers: [ann]\n  rules:\n    \
             - {{repositories: ['**'], users: [ann], rights: [push, delete]}}\n{READERS}{sections}",
            users.display()
        );
        Self { cluster: builder.sections(&sections).prepare().unwrap(), prefix: "", dir }
    }

    pub async fn start(mut self) -> Self {
        self.cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());
        self.cluster.wait_ready().await;
        self
    }

    async fn of(nodes: usize) -> Self {
        Self::prepare(Cluster::builder().nodes(nodes), "").start().await
    }

    fn users(&self) -> PathBuf {
        self.dir.path().join("htpasswd")
    }

    /// Sends a request with a user's password.
    async fn send(
        &self,
        user: &str,
        method: Method,
        path: &str,
        media_type: &str,
        body: impl Into<bytes::Bytes>,
    ) -> Response {
        let basic = format!("Basic {}", STANDARD.encode(format!("{user}:secret")));
        let (path, fields) =
            (format!("{}{path}", self.prefix), [("authorization", basic.as_str()), ("content-type", media_type)]);
        self.cluster.client().send_body(method, &path, &fields, full(body.into())).await.unwrap()
    }

    async fn api(&self, path: &str) -> Value {
        parse(self.send("ann", Method::GET, &format!("/api/v1/{path}"), "", "").await)
    }

    /// Deletes or undeletes. Returns the error of each reference.
    async fn change(&self, path: &str, references: &[&str]) -> Vec<Value> {
        let body = json!({"references": references}).to_string();
        let answer = parse(self.send("ann", Method::POST, &format!("/api/v1/{path}"), "application/json", body).await);
        answer["results"].as_array().unwrap().iter().map(|result| result["error"].clone()).collect()
    }

    /// Pushes a blob and returns its descriptor.
    async fn blob(&self, name: &str, media_type: &str, bytes: impl Into<Vec<u8>>) -> Value {
        let bytes = bytes.into();
        let (digest, size) = (digest_of(&bytes), bytes.len());
        self.send("ann", Method::POST, &format!("/v2/{name}/blobs/uploads/?digest={digest}"), "", bytes)
            .await
            .expect(201)
            .unwrap();
        json!({"mediaType": media_type, "digest": digest, "size": size})
    }

    /// Pushes a manifest, by digest if `tag` is empty, and returns its descriptor.
    async fn manifest(&self, name: &str, tag: &str, mut manifest: Value) -> Value {
        let media_type = if manifest["manifests"].is_null() { OCI_MANIFEST } else { INDEX };
        (manifest["schemaVersion"], manifest["mediaType"]) = (2.into(), media_type.into());
        let body = manifest.to_string();
        let (digest, size) = (digest_of(body.as_bytes()), body.len());
        let path = format!("/v2/{name}/manifests/{}", if tag.is_empty() { &digest } else { tag });
        self.send("ann", Method::PUT, &path, media_type, body).await.expect(201).unwrap();
        json!({"mediaType": media_type, "digest": digest, "size": size})
    }

    /// Pushes an image with a layer of 28,000 bytes that all images share, and one of `size` bytes.
    async fn image(&self, name: &str, tag: &str, architecture: &str, size: usize) -> Value {
        let config = json!({
            "os": "linux", "architecture": architecture,
            "config": {"Entrypoint": ["/usr/bin/api"], "Cmd": ["serve"], "Env": ["PATH=/usr/bin"], "ExposedPorts": {"8080/tcp": {}},
                "Labels": {"org.opencontainers.image.source": "https://git.example.com/payments/api"}},
            "history": [{"created_by": "ADD rootfs.tar /"}, {"created_by": "ENV A=1", "empty_layer": true}, {"created_by": "COPY api /usr/bin/"}],
        });
        let layers = [self.blob(name, LAYER, vec![1; 28_000]).await, self.blob(name, LAYER, vec![2; size]).await];
        let config = self.blob(name, CONFIG, config.to_string()).await;
        let mut descriptor = self.manifest(name, tag, json!({"config": config, "layers": layers})).await;
        descriptor["platform"] = json!({"os": "linux", "architecture": architecture});
        descriptor
    }

    /// Pushes one of everything. `payments/api:2.14.1` is an index with a signature, and also `latest`.
    async fn fill(&self) {
        let name = "payments/api";
        self.image("platform/ingress", "v1", "amd64", 900).await;
        let chart = self
            .blob("charts/api", "application/vnd.cncf.helm.config.v1+json", r#"{"name":"api","version":"1.0.0"}"#)
            .await;
        self.manifest("charts/api", "1.0.0", json!({"config": chart, "layers": []})).await;
        for (tag, size) in [("2.12.0", 41_000), ("2.13.7", 42_000), ("2.14.0", 43_000)] {
            self.image(name, tag, "amd64", size).await;
        }
        let index = json!({"manifests": [self.image(name, "", "amd64", 45_000).await, self.image(name, "", "arm64", 46_000).await]});
        self.manifest(name, "latest", index.clone()).await;
        let subject = self.manifest(name, "2.14.1", index).await;
        let empty = self.blob(name, "application/vnd.oci.empty.v1+json", "{}").await;
        let kind = "application/vnd.cncf.notary.signature";
        self.manifest(name, "", json!({"artifactType": kind, "config": empty, "layers": [empty], "subject": subject}))
            .await;
        assert_eq!(self.change("delete/payments/api", &["2.12.0"]).await, [Value::Null]);
    }

    /// Pushes 300 tags, `latest` first, to a repository with a name of 200 characters, and returns this name.
    async fn crowd(&self) -> String {
        let name = format!("crowd/{}", "n".repeat(194));
        let config = self.blob(&name, CONFIG, r#"{"os":"linux","architecture":"amd64"}"#).await;
        for number in 0..300 {
            let tag = if number == 0 { "latest".to_owned() } else { format!("PR-{number:03}") };
            self.manifest(&name, &tag, json!({"config": config, "layers": [], "annotations": {"tag": tag}})).await;
        }
        name
    }

    /// Signs in and returns the cookie.
    pub async fn sign_in(&self, user: &str) -> String {
        let form = full(format!("user={user}&password=secret").into());
        let answer = self.cluster.client().send_body(Method::POST, "/ui/-/sign-in", &[OURS], form).await.unwrap();
        answer.expect(303).unwrap().header("set-cookie").split(';').next().unwrap().to_owned()
    }
}

fn parse(answer: Response) -> Value {
    serde_json::from_slice(&answer.expect(200).unwrap().body).unwrap()
}

/// One field of each item of a list.
fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

/// Status and HTML of the page with this path after `/ui/`.
pub async fn page(client: &Client, cookie: &str, path: &str) -> (u16, String) {
    let answer =
        client.send_body(Method::GET, &format!("/ui/{path}"), &[("cookie", cookie)], full("".into())).await.unwrap();
    (answer.status.as_u16(), String::from_utf8(answer.body.into()).unwrap())
}

async fn until_page_has(client: &Client, cookie: &str, path: &str, text: &str) -> String {
    wait_for(text, LIMIT, || async { Some(page(client, cookie, path).await.1).filter(|html| html.contains(text)) })
        .await
}
