//! Accidents of operators. Each ends in one of two ways: every acknowledged push is served, or the registry refuses with the cause
//! and a command that brings every acknowledged push back.

mod archive;
mod data_directory;
mod lost_store;
mod members;
mod no_leader;
mod old_disks;
mod pace;
mod problems;
mod rejected_writes;
mod returning_store;
mod second_process;

use crate::clients::check_tag;
use flotilla_tests::{
    cluster::{Cluster, Node, Storage},
    http::Client,
    wait_for,
};
use rustix::process::Signal;
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(90);
/// Makes a single node one without a volume.
const SYNC: &str = "backup:\n  sync: true\n";

/// Acknowledged images: tags and digests.
#[derive(Default)]
struct Images(Vec<(String, String)>);

impl Images {
    async fn push(&mut self, client: &Client, count: usize) {
        for _ in 0..count {
            let tag = format!("v{}", self.0.len());
            let digest = client.push_image("team/app", &tag, &tag).await.unwrap();
            self.0.push((tag, digest));
        }
    }

    /// Waits until the nodes are ready, and asserts that each serves all images.
    async fn check(&self, nodes: &[Node]) {
        for node in nodes {
            ready(node).await;
        }
        let addresses: Vec<String> = nodes.iter().map(|node| node.http.clone()).collect();
        for (tag, digest) in &self.0 {
            assert_eq!(check_tag("team/app", tag, &addresses).await.unwrap(), *digest, "{tag}");
        }
    }
}

async fn ready(node: &Node) {
    says(node, "readiness", "ready").await;
}

async fn status(node: &Node) -> Option<Value> {
    serde_json::from_slice(&node.operate(&["status", "--json"], LIMIT).await.ok()?.stdout).ok()
}

/// Waits until a field of the status contains `text`; for the readiness, until it is `text`. Returns the field.
async fn says(node: &Node, field: &str, text: &str) -> String {
    wait_for(&format!("{text:?} in the field {field}"), LIMIT, || async {
        let status = status(node).await.unwrap_or_default();
        let found = status[field].as_str().map_or_else(|| status[field].to_string(), str::to_owned);
        let is_said = if field == "readiness" { found == text } else { found.contains(text) };
        is_said.then_some(found)
    })
    .await
}

/// Waits until the node names a problem with `text`, and checks the exit codes of `status`. Returns the problem.
async fn problem(node: &Node, text: &str) -> String {
    let problem = says(node, "problem", text).await;
    assert_eq!((ctl(node, &["status", "--check"]).await.0, ctl(node, &["status"]).await.0), (1, 0));
    assert!(!problem.contains("empty"), "it may have the only copy: {problem}");
    problem
}

async fn healthy(node: &Node) {
    says(node, "problem", "null").await;
}

/// Runs `flotillactl`. Returns its exit code and everything that it printed.
async fn ctl(node: &Node, arguments: &[&str]) -> (i32, String) {
    let ended = node.operate(arguments, LIMIT).await.unwrap();
    (ended.status.code().unwrap(), String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned())
}

/// Makes a push, and waits until the archive has it and all changes before it.
pub async fn archived(node: &Node) {
    let label = format!("{}", rand::random::<u64>());
    node.client().push_image("team/other", "latest", &label).await.unwrap();
    let pushed = node.status().await.unwrap().applied_index;
    // The last entry may be the passing of time, which is only archived at once if a change follows it.
    node.client().open_upload("team/other").await.unwrap();
    wait_for("the archive", LIMIT, || async {
        let archive: Value = serde_json::from_str(&node.ask(&["backup", "status", "--json"]).await).ok()?;
        (archive["spans"].as_array()?.last()?["to"]["index"].as_u64()? >= pushed).then_some(())
    })
    .await;
}

fn directory(cluster: &Cluster) -> PathBuf {
    let Storage::Directory(store) = cluster.storage.clone() else { unreachable!("the default is a directory") };
    store
}

fn replace(from: &Path, to: &Path) {
    let _absent = std::fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Copies the data directories of all nodes, which run.
fn take_images(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.process().signal(Signal::STOP);
    }
    for node in &mut cluster.nodes {
        replace(&node.data, &node.data.with_extension("image"));
    }
    for node in &mut cluster.nodes {
        node.process().signal(Signal::CONT);
    }
}

/// Starts a stopped node with the copy of its data directory.
fn start_from_image(node: &mut Node) {
    replace(&node.data.with_extension("image"), &node.data);
    node.start().unwrap();
}

fn start_all(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());
}

fn kill_all(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Node::kill);
}

fn set(node: &mut Node, variable: &str, value: &str) {
    node.environment.push((variable.to_owned(), value.to_owned()));
}
