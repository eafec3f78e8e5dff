//! A cluster of any version, as its clients and operators use it.

use super::*;
use crate::releases::start_all;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_tests::{
    cluster::{Cluster, Node},
    http::{Response, full},
    process::output,
};
use std::{
    path::PathBuf,
    process::{Command, Output},
};

pub(super) struct Registry {
    pub(super) cluster: Cluster,
}

impl Registry {
    /// Adds a section to the configuration.
    pub(super) fn configure(&self, section: &str, settings: &Value) {
        for node in &self.cluster.nodes {
            let before = fs::read_to_string(&node.config).unwrap();
            fs::write(&node.config, format!("{before}{section}: {settings}\n")).unwrap();
        }
    }

    pub(super) fn node(&self) -> &Node {
        &self.cluster.nodes[0]
    }

    /// Path for a file that is left out of the golden data.
    pub(super) fn scratch_file(&self, extension: &str) -> PathBuf {
        self.node().config.with_extension(extension)
    }

    pub(super) async fn start(&mut self) {
        start_all(&mut self.cluster).await;
    }

    pub(super) async fn stop(&mut self) {
        self.cluster.nodes[0].stop().await.unwrap();
    }

    /// Replaces the data directory with the content of the archive.
    pub(super) async fn restore(&self, arguments: &[&str]) {
        fs::remove_dir_all(&self.node().data).unwrap();
        let (code, printed) = self.node().command("restore", arguments).await;
        assert_eq!(code, 0, "{printed}");
    }

    /// Runs the `flotillactl` of the node's own version, in the folder of the cluster.
    async fn operate(&self, arguments: &str) -> Output {
        let mut command = Command::new(self.node().program.with_file_name("flotillactl").canonicalize().unwrap());
        command.args(arguments.split_whitespace()).args(["--json", "--data"]).arg(&self.node().data);
        output(command.current_dir(self.cluster.dir()), LIMIT).await.unwrap()
    }

    /// The JSON of a command of `flotillactl`. Some commands give their verdict as the exit code, so any code is accepted.
    pub(super) async fn ask(&self, arguments: &str) -> Value {
        let ended = self.operate(arguments).await;
        serde_json::from_slice(&ended.stdout).unwrap_or_else(|_| panic!("{arguments}: {ended:?}"))
    }

    /// Runs a command of `flotillactl` that must succeed.
    pub(super) async fn run(&self, arguments: &str) {
        let ended = self.operate(arguments).await;
        assert!(ended.status.success(), "{arguments}: {ended:?}");
    }

    /// Repeats a command until its JSON meets the condition.
    pub(super) async fn until(&self, arguments: &str, condition: impl Fn(&Value) -> bool) {
        let what = format!("the expected answer of `{arguments}`");
        wait_for(&what, LIMIT, || async { condition(&self.ask(arguments).await).then_some(()) }).await;
    }

    pub(super) async fn send(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> Response {
        self.node().client().send_body(method, path, headers, full(body.to_owned().into())).await.unwrap()
    }

    pub(super) async fn get(&self, path: &str) -> Response {
        self.send(Method::GET, path, &[], "").await
    }

    pub(super) async fn post(&self, authorization: &str, path: &str, body: &Value) -> Response {
        let headers = [("authorization", authorization), ("content-type", "application/json")];
        self.send(Method::POST, path, &headers, &body.to_string()).await
    }

    /// Pushes an image without credentials, and returns its digest.
    pub(super) async fn push(&self, repository: &str, tag: &str, label: &str) -> String {
        self.node().client().push_image(repository, tag, label).await.unwrap()
    }

    /// The label of an image, read from its config blob.
    pub(super) async fn pull(&self, repository: &str, tag: &str) -> Value {
        let manifest = json_of(self.get(&format!("/v2/{repository}/manifests/{tag}")).await);
        let config = manifest["config"]["digest"].as_str().unwrap();
        json_of(self.get(&format!("/v2/{repository}/blobs/{config}")).await)["label"].take()
    }

    pub(super) async fn tags(&self, repository: &str) -> Value {
        json_of(self.get(&format!("/v2/{repository}/tags/list")).await)["tags"].take()
    }

    /// Begins an upload, which needs the right `push`.
    pub(super) async fn begin_upload(&self, authorization: &str, repository: &str) -> Response {
        self.send(Method::POST, &format!("/v2/{repository}/blobs/uploads/"), &[("authorization", authorization)], "")
            .await
    }

    /// Asserts that the credentials allow a push to `pay`, and none to another team.
    pub(super) async fn assert_pushes_only_to_pay(&self, authorization: &str) {
        self.begin_upload(authorization, "pay/api").await.expect(202).unwrap();
        self.begin_upload(authorization, "shop/api").await.expect(401).unwrap();
    }
}

/// Value of the header `Authorization`.
pub(super) fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

/// The body of a response that must have this status.
pub(super) fn text_of(response: Response, status: u16) -> String {
    String::from_utf8_lossy(&response.expect(status).unwrap().body).into_owned()
}

pub(super) fn json_of(response: Response) -> Value {
    serde_json::from_str(&text_of(response, 200)).unwrap()
}
