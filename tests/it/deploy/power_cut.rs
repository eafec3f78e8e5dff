//! A power cut under Garage, with the durability settings of `deploy/compose/setup.sh` and with its defaults.

use super::DEPLOY;
use crate::clients::check_tag;
use anyhow::Result;
use flotilla_tests::{
    cluster::{Cluster, Node, Storage},
    dockerd::{Dockerd, clis},
    garage::Garage,
    http::Noise,
    process::run,
    wait_in_time,
};
use std::{fs, path::PathBuf, process::Command, time::Duration};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(30);

/// An ext4 file system on a loop device. Its image file holds only what has left the file system's page cache.
struct Disk(TempDir);

impl Disk {
    async fn mount() -> Self {
        let disk = Self(TempDir::new().unwrap());

        // Background initialisation and periodic journal commits would change the image while it is copied.
        disk.sh("truncate -s 64M disk.img; mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 disk.img").await;
        disk.sh("mkdir mount; mount -o loop,commit=300 disk.img mount").await;
        disk
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("mount")
    }

    /// Discards unsynced writes. The image is copied first, because unmounting flushes them.
    async fn cut_power(&self) {
        self.sh("cp disk.img survived.img; umount mount; mount -o loop survived.img mount").await;
    }

    async fn sh(&self, script: &str) {
        run(Command::new("sh").args(["-euc", script]).current_dir(self.0.path()), LIMIT).await.unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        _ = Command::new("umount").arg("--lazy").arg(self.path()).output();
    }
}

fn shipped_settings() -> String {
    let script = fs::read_to_string(format!("{DEPLOY}/compose/setup.sh")).unwrap();
    let keys = ["db_engine", "metadata_fsync", "data_fsync"];
    let settings: Vec<&str> = script.lines().filter(|line| keys.iter().any(|key| line.starts_with(key))).collect();
    settings.join("\n")
}

/// Sends a signed S3 request, with further arguments for curl.
async fn s3(garage: &Garage, path: &str, arguments: &[&str]) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*"]);
    curl.args(["--aws-sigv4", "aws:amz:garage:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
    curl.arg("--user").arg(format!("{}:{}", garage.access_key, garage.secret_key));
    run(curl.args(arguments).arg(format!("http://{}/{path}", garage.s3)), LIMIT).await
}

/// Too large for Garage to store it inline in its database.
fn content(path: &str) -> String {
    path.repeat(1_000)
}

/// Writes `count` objects, cuts the power, and returns those that cannot be read back.
async fn lost_objects(settings: &str, count: usize) -> Vec<String> {
    let disk = Disk::mount().await;
    let mut garage = Garage::start_on(&disk.path(), settings).await.unwrap();
    let bucket = garage.bucket().await.unwrap();
    // Like setup.sh, for the node key and the cluster layout.
    disk.sh("sync -f mount").await;

    let paths: Vec<String> = (0..count).map(|number| format!("{bucket}/layer-{number}")).collect();
    for path in &paths {
        s3(&garage, path, &["-X", "PUT", "--data-binary", &content(path)]).await.unwrap();
    }
    // LMDB's latest commit becomes durable with the next one, so the very last write is not guaranteed to survive.
    s3(&garage, &format!("{bucket}/last"), &["-X", "PUT", "--data-binary", "last"]).await.unwrap();

    garage.process().kill();
    disk.cut_power().await;
    garage.restart().await.unwrap();

    let mut lost = Vec::new();
    for path in paths {
        let is_intact = s3(&garage, &path, &[]).await.is_ok_and(|body| body == content(&path));
        if !is_intact {
            lost.push(path);
        }
    }
    lost
}

#[tokio::test]
#[ignore = "needs root, curl, garage, mkfs.ext4"]
async fn the_shipped_settings_keep_the_objects_that_sqlite_loses() {
    let shipped = shipped_settings();
    let with_sqlite = shipped.replace("lmdb", "sqlite");

    // SQLite loses nothing right after a checkpoint, so cut the power at several points.
    let mut lost_with_sqlite = 0;
    for count in [3, 6, 10] {
        let lost = lost_objects(&shipped, count).await;
        assert!(lost.is_empty(), "lost {lost:?} with:\n{shipped}");
        lost_with_sqlite += lost_objects(&with_sqlite, count).await.len();
    }
    assert!(lost_with_sqlite > 0, "the simulated power cut discards nothing");
}

/// Imports an image with one layer of its own.
async fn import_image(dockerd: &Dockerd, name: &str, seed: u64) {
    let folder = TempDir::new().unwrap();
    let mut noise = Noise::new(seed, 300_000);
    let content: Vec<u8> = std::iter::from_fn(|| noise.take()).flatten().collect();
    fs::write(folder.path().join("file"), content).unwrap();
    run(Command::new("tar").args(["-cf", "layer.tar", "file"]).current_dir(folder.path()), LIMIT).await.unwrap();

    let tar = folder.path().join("layer.tar");
    dockerd.docker(&clis()[0].0, &["import", tar.to_str().unwrap(), name]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, docker, garage, mkfs.ext4"]
async fn with_garages_defaults_the_lost_images_are_named_and_docker_repairs_them() {
    let disk = Disk::mount().await;
    let mut garage = Garage::start_on(&disk.path(), "").await.unwrap();
    let storage = Storage::garage(&garage).await.unwrap();
    let settings = "gc: {scrub: 1}\nblobcache: {disk: 'off', memory: 'off'}\n";
    let mut cluster = Cluster::builder().storage(storage).sections(settings).start().await.unwrap();

    let dockerd = Dockerd::start().await.unwrap();
    let registry = cluster.nodes[0].http.clone();
    let name = |tag: &str| format!("{registry}/team/app:{tag}");
    let push = async |tag: &str| dockerd.docker(&clis()[0].0, &["push", &name(tag)]).await.unwrap();
    let tags = ["synced", "v1", "v2", "v3"];
    for (seed, tag) in (1..).zip(tags) {
        import_image(&dockerd, &name(tag), seed).await;
    }

    push(tags[0]).await;
    disk.sh("sync -f mount").await;
    for tag in &tags[1..] {
        push(tag).await;
    }

    cluster.nodes.iter_mut().for_each(Node::kill);
    garage.process().kill();
    disk.cut_power().await;
    garage.restart().await.unwrap();
    cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());

    // No pull may help to find the damage.
    let node = &cluster.nodes[0];
    let status = wait_in_time("the names of the lost images", Duration::from_secs(60), || async {
        let status = String::from_utf8(node.operate(&["status"], LIMIT).await.ok()?.stdout).ok()?;
        tags[1..].iter().all(|tag| status.contains(&format!("team/app:{tag}"))).then_some(status)
    })
    .await;
    assert!(!status.contains("team/app:synced"), "{status}");

    cluster.wait_ready().await;
    for tag in tags {
        push(tag).await;
        check_tag("team/app", tag, &cluster.addresses()).await.unwrap();
    }
    cluster.nodes[0].wait_healthy().await;
    dockerd.stop().await.unwrap();
}
