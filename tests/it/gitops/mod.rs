//! A platform team runs the registry from files and scripts.

mod api;
mod files;
mod pullers;
mod remotes;
mod renames;
mod teams;

use crate::access::{basic, get};
use flotilla_tests::{
    cluster::{Cluster, Node},
    http::{Response, digest_of, full, manifest},
    wait::wait_for,
};
use http::Method;
use serde_json::{Value, json};
use std::{fs, path::PathBuf, time::Duration};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);
const POLICY: &str = "# Who runs the registry.
admins: [admin]
auditors: [auditor]
rules:
  - {repositories: ['base/**'], users: [$authenticated], rights: [pull]}
owners: {webhooks: [hooks.example.com]}
";
const PAY: &str = "owners: [ann]
quota: 1GiB
rules:
  - {repositories: ['pay/**'], users: [bob], rights: [pull]}
";

fn user(name: &str) -> String {
    basic(name, "secret")
}

/// A cluster with users, and a directory of files for it.
struct Site {
    cluster: Cluster,
    folder: TempDir,
}

/// The exit code of a command, and all that it has printed.
struct Ended {
    code: i32,
    stdout: String,
    stderr: String,
}

impl Site {
    /// It has no policy yet, and the directory is empty.
    async fn empty(nodes: usize, sections: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let hash = bcrypt::hash("secret", 4).unwrap();
        let users = folder.path().join("users");
        fs::write(&users, ["admin", "auditor", "ann", "bob", "carol"].map(|name| format!("{name}:{hash}\n")).concat())
            .unwrap();
        let sections = format!("auth: {}\n{sections}", json!({"htpasswd": {"realm": "tests", "path": users}}));
        Self { cluster: Cluster::builder().nodes(nodes).sections(&sections).start().await.unwrap(), folder }
    }

    /// With the team `pay`, which ann owns and bob may pull from.
    async fn with_team(nodes: usize) -> Self {
        let site = Self::empty(nodes, "").await;
        site.write("policy.yml", POLICY);
        site.write("teams/pay.yml", PAY);
        site.apply("").await;
        site
    }

    fn node(&self) -> &Node {
        &self.cluster.nodes[0]
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, file: &str, text: impl AsRef<[u8]>) {
        let path = self.path("registry").join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Runs `flotillactl` as an operator. A word that begins with `./` is a path in the folder of this site.
    async fn run(&self, command: &str) -> Ended {
        let word =
            |word: &str| word.strip_prefix("./").map_or(word.to_owned(), |name| self.path(name).display().to_string());
        let words = Vec::from_iter(command.split_whitespace().map(word));
        let output = self.node().operate(&Vec::from_iter(words.iter().map(String::as_str)), LIMIT).await.unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        Ended { code: output.status.code().unwrap(), stdout: text(output.stdout), stderr: text(output.stderr) }
    }

    async fn ok(&self, command: &str) -> String {
        let ended = self.run(command).await;
        assert_eq!(ended.code, 0, "{command}: {}{}", ended.stdout, ended.stderr);
        ended.stdout
    }

    async fn fails(&self, command: &str, expected: &str) {
        let ended = self.run(command).await;
        assert!(ended.code == 1 && ended.stderr.contains(expected), "{command}: {}{}", ended.stdout, ended.stderr);
    }

    async fn apply(&self, options: &str) -> String {
        self.ok(&format!("config apply ./registry --robot-secrets ./new {options}")).await
    }

    /// The login of a robot that an apply has created.
    fn robot(&self, name: &str) -> String {
        basic(name, &fs::read_to_string(self.path(&format!("new/{name}.secret"))).unwrap())
    }

    async fn send(&self, authorization: &str, method: Method, path: &str, media_type: &str, body: String) -> Response {
        let fields = [("authorization", authorization), ("content-type", media_type)];
        self.node().client().send_body(method, path, &fields, full(body.into())).await.unwrap()
    }

    /// The status and the JSON of an operation.
    async fn call(&self, name: &str, operation: &str, request: Value) -> (u16, Value) {
        let path = format!("/api/v1/operations/{operation}");
        let answer = self.send(&user(name), Method::POST, &path, "application/json", request.to_string()).await;
        (answer.status.as_u16(), serde_json::from_slice(&answer.body).unwrap())
    }

    async fn ask(&self, name: &str, operation: &str, request: Value) -> Value {
        let (status, answer) = self.call(name, operation, request).await;
        assert_eq!(status, 200, "{operation}: {answer}");
        answer
    }

    /// Pushes an image whose content depends on its tag. Returns its digest.
    async fn push(&self, authorization: &str, repository: &str, tag: &str) -> String {
        let config = json!({ "tag": tag }).to_string();
        let digest = digest_of(config.as_bytes());
        let image = manifest(&digest, config.len() as u64, &[]);
        let upload = format!("/v2/{repository}/blobs/uploads/?digest={digest}");
        self.send(authorization, Method::POST, &upload, "application/octet-stream", config).await.expect(201).unwrap();
        let (path, kind) = (format!("/v2/{repository}/manifests/{tag}"), "application/vnd.oci.image.manifest.v1+json");
        self.send(authorization, Method::PUT, &path, kind, image.clone()).await.expect(201).unwrap();
        digest_of(image.as_bytes())
    }

    async fn pull(&self, authorization: &str, repository: &str, reference: &str) -> u16 {
        get(self.node(), authorization, &format!("/v2/{repository}/manifests/{reference}")).await.status.as_u16()
    }
}
