//! A power cut under Garage, with the durability settings of `deploy/compose/setup.sh`.

use super::DEPLOY;
use anyhow::Result;
use flotilla_tests::{garage::Garage, process::run};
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
