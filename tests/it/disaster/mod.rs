//! The second store, the move to it, and the loss of a store: `docs/second-store.md` and `docs/disaster-recovery.md`.

mod bucket;
mod copy;
mod healing;
mod losses;
mod lost_writes;
mod merges;
mod missed_switch;
mod moves;
mod overlaps;
mod random;
mod restores;
mod revocations;
mod verify;

use crate::clients::check_tag;
use bucket::Bucket;
use flotilla_tests::{
    bucket::Store,
    cluster::{Cluster, Node, Storage},
    gcs,
    http::{Client, Noise, digest_of, full, manifest},
    mock::Mock,
    wait_for,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs,
    future::ready,
    path::{Path, PathBuf},
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(120);
/// Delays with which the objects of a deleted image leave the first store after about 20 s.
const SHORT: &str =
    "gc: {unsafedelays: true, grace: 6s, promise: 4s, deletedelay: 4s, sweepdelay: 4s, breaker: 'off'}\n";

fn driver_of(storage: &Storage) -> Value {
    let mut driver = serde_yaml_ng::from_str::<Value>(&storage.yaml()).unwrap()["storage"].take();
    driver.as_object_mut().unwrap().retain(|key, _| key != "delete" && key != "redirect");
    driver
}

fn directory(path: &Path) -> Value {
    json!({"filesystem": {"rootdirectory": path}})
}

/// A new, empty folder beside the nodes.
fn folder(cluster: &Cluster, name: &str) -> PathBuf {
    let path = cluster.dir().join(name);
    fs::create_dir(&path).unwrap();
    path
}

fn empty(path: &Path) {
    fs::rename(path, path.with_extension(format!("{}", rand::random::<u32>()))).unwrap();
    fs::create_dir(path).unwrap();
}

/// The files of a store with their lengths.
async fn files(path: &Path) -> BTreeMap<String, u64> {
    let store = Store::Directory(path.to_owned());
    store.objects().await.unwrap().into_iter().chain(store.archive().await.unwrap()).collect()
}

/// The only object of this length outside of the archive, if there is one.
async fn object(store: &Path, length: u64) -> Option<PathBuf> {
    let objects = Store::Directory(store.to_owned()).objects().await.ok()?;
    let mut found = objects.iter().filter(|(key, found)| **found == length && !key.ends_with(".tmp"));
    let key = found.next()?.0;
    assert_eq!(found.next(), None);
    Some(store.join(key))
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Changes the configuration file of a node.
fn edit(node: &Node, change: impl FnOnce(&mut Value)) {
    let mut config: Value = serde_yaml_ng::from_str(&fs::read_to_string(&node.config).unwrap()).unwrap();
    change(&mut config);
    fs::write(&node.config, serde_yaml_ng::to_string(&config).unwrap()).unwrap();
}

/// Sets the drivers of `storage` and `backup.store`.
fn set_stores(node: &Node, first: &Value, second: Option<&Value>) {
    edit(node, |config| {
        let storage = config["storage"].as_object_mut().unwrap();
        storage.retain(|key, _| key == "delete" || key == "redirect");
        storage.extend(first.as_object().unwrap().clone());
        match second {
            Some(second) => config["backup"]["store"] = second.clone(),
            None => _ = config["backup"].as_object_mut().map(|backup| backup.remove("store")),
        }
    });
}

async fn start_with(cluster: &mut Cluster, first: &Value, second: Option<&Value>) {
    for node in &mut cluster.nodes {
        set_stores(node, first, second);
        node.start().unwrap();
    }
    cluster.wait_ready().await;
}

/// Runs `flotillactl`. Returns its exit code and everything that it printed.
async fn ctl(node: &Node, command: &str) -> (i32, String) {
    let ended = node.operate(&Vec::from_iter(command.split(' ')), LIMIT).await.unwrap();
    (ended.status.code().unwrap(), String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned())
}

/// Waits until the output of a command has `text`, and returns it.
async fn says(node: &Node, command: &str, text: &str) -> String {
    wait_for(&format!("{text:?} from `{command}`"), LIMIT, || async {
        Some(ctl(node, command).await.1).filter(|printed| printed.contains(text))
    })
    .await
}

async fn stores(node: &Node) -> Value {
    serde_json::from_str(&node.ask(&["store", "status", "--json"]).await).unwrap()
}

/// Waits until the second store has all changes so far.
async fn copied(node: &Node) {
    wait_for("the copy", LIMIT, || async { (stores(node).await["second"]["lag_ms"] == 0).then_some(()) }).await;
}

/// Pushes an image with one layer, whose `length` tells its object from others. Returns the path of that layer.
async fn push(client: &Client, tag: &str, length: u64) -> String {
    let layer = Noise::new(length, length);
    let digest = layer.digest();
    client.push_blob("team/app", &digest, layer.body()).await.unwrap();
    let config = format!(r#"{{"length": {length}}}"#);
    let config_digest = digest_of(config.as_bytes());
    client.push_blob("team/app", &config_digest, full(config.clone().into())).await.unwrap();
    let image = manifest(&config_digest, config.len() as u64, &[(digest.clone(), length)]);
    client.put_manifest("team/app", tag, image.as_bytes()).await.unwrap();
    format!("/v2/team/app/blobs/{digest}")
}

/// Fails unless the node itself sends the right bytes.
async fn pull(node: &Node, path: &str) -> anyhow::Result<()> {
    let body = node.client().get(path).await?.body;
    assert!(path.ends_with(&digest_of(&body)), "wrong bytes for {path}");
    Ok(())
}

async fn assert_served(cluster: &Cluster, tags: &[&str]) {
    for tag in tags {
        check_tag("team/app", tag, &cluster.addresses()).await.unwrap();
    }
}
