//! A data directory that does not keep what a running node has written to it.

use super::{Images, LIMIT};
use flotilla_tests::{
    cluster::Cluster,
    http::{digest_of, full, manifest},
    process::run,
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::symlink, path::PathBuf, process::Command};
use tempfile::TempDir;

/// ext4 on a thinly provisioned disk. While its pool is full, writes to new blocks succeed, but their sync fails.
struct ThinDisk(TempDir);

impl ThinDisk {
    const MOUNT: &str = "mount -o loop,noinit_itable pool/image mount";

    async fn create() -> Self {
        let disk = Self(TempDir::new().unwrap());
        disk.sh("mkdir pool mount; mount -t tmpfs -o size=100m pool pool").await;
        disk.sh("truncate -s 1G pool/image; mkfs.ext4 -q -N 512 -J size=8 pool/image").await;

        // The metadata and the journal get their space in advance, so that ext4 itself keeps working.
        disk.sh("fallocate -l 16M pool/image; fallocate -o 512M -l 9M pool/image").await;
        disk.sh(Self::MOUNT).await;
        disk
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("mount")
    }

    async fn fill_pool(&self) {
        self.sh("sync -f mount; ! head -c 200M /dev/zero >pool/ballast").await;
    }

    async fn free_pool(&self) {
        self.sh("rm pool/ballast").await;
    }

    /// Empties the page cache, like a clean reboot.
    async fn remount(&self) {
        self.sh("umount mount").await;
        self.sh(Self::MOUNT).await;
    }

    async fn sh(&self, script: &str) {
        run(Command::new("sh").args(["-euc", script]).current_dir(self.0.path()), LIMIT).await.unwrap();
    }
}

impl Drop for ThinDisk {
    fn drop(&mut self) {
        _ = Command::new("umount").args(["--lazy", "mount", "pool"]).current_dir(self.0.path()).output();
    }
}

/// A manifest whose log entry needs several new blocks.
fn large_manifest(config: &str) -> Vec<u8> {
    let mut image: Value =
        serde_json::from_str(&manifest(&digest_of(config.as_bytes()), config.len() as u64, &[])).unwrap();
    let noise: String = (0..1000).map(|_| rand::random::<u64>().to_string()).collect();
    image["annotations"] = json!({"noise": noise});
    serde_json::to_vec(&image).unwrap()
}

#[tokio::test]
#[ignore = "needs root, mkfs.ext4"]
async fn pushes_after_a_failed_sync_survive_a_reboot() {
    let disk = ThinDisk::create().await;
    let mut cluster = Cluster::builder().nodes(1).prepare().unwrap();
    let data = disk.path().join("data");
    fs::create_dir(&data).unwrap();
    fs::remove_dir(&cluster.nodes[0].data).unwrap();
    symlink(&data, &cluster.nodes[0].data).unwrap();
    cluster.restart(0).await.unwrap();

    let client = cluster.client();
    let mut images = Images::default();
    images.push(&client, 1).await;
    client.push_blob("team/app", &digest_of(b"{}"), full("{}".into())).await.unwrap();

    disk.fill_pool().await;
    client.put_manifest("team/app", "fails", &large_manifest("{}")).await.unwrap_err();
    assert!(!cluster.nodes[0].process().wait(LIMIT).await.unwrap().success());
    assert!(!data.join("state-synced").exists(), "a failed sync is no clean stop");

    // A service manager restarts the node before anybody has made room, and that must not hide the failure.
    cluster.nodes[0].start().unwrap();
    assert!(!cluster.nodes[0].process().wait(LIMIT).await.unwrap().success());

    disk.free_pool().await;
    cluster.restart(0).await.unwrap();
    images.push(&cluster.client(), 1).await;
    cluster.nodes[0].stop().await.unwrap();
    assert!(data.join("state-synced").exists());

    disk.remount().await;
    cluster.restart(0).await.unwrap();
    images.check(&cluster.nodes).await;
    assert!(!data.join("damaged-state").exists(), "the state had to be rebuilt");
}

#[tokio::test]
async fn a_node_stops_when_its_log_is_deleted_and_a_repair_keeps_its_images() {
    let mut cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let mut images = Images::default();
    images.push(&cluster.client(), 2).await;

    let node = &mut cluster.nodes[0];
    fs::remove_dir_all(node.data.join("log")).unwrap();
    assert!(!node.process().wait(LIMIT).await.unwrap().success());
    assert!(node.log_text().contains("the log was deleted"), "{}", node.log_text());

    let (code, page) = node.command("repair", &["--accept-loss"]).await;
    assert_eq!(code, 0, "{page}");

    cluster.restart(0).await.unwrap();
    images.check(&cluster.nodes).await;
}
