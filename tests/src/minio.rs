//! MinIO on a loopback port (`tests/lib/store.sh`), which a test can stop and start again.

use crate::{
    cluster::Storage,
    http::Client,
    ports,
    process::Process,
    tool,
    wait::{PATIENCE, wait_for},
};
use anyhow::Result;
use std::{path::Path, process::Command};
use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lib/store.sh");
const BUCKET: &str = "images";

/// A server with one bucket.
pub struct Minio {
    port: u16,
    // Declared before the folder, so that the process ends before the folder is removed.
    process: Option<Process>,
    dir: TempDir,
}

impl Minio {
    /// Starts a server with an empty bucket.
    pub async fn start() -> Result<Self> {
        let mut minio = Self { port: ports::free(), process: None, dir: TempDir::new()? };
        minio.create_bucket(BUCKET)?;
        minio.restart().await?;
        Ok(minio)
    }

    /// Adds an empty bucket.
    pub fn create_bucket(&self, name: &str) -> Result<()> {
        Ok(std::fs::create_dir_all(self.dir.path().join("data").join(name))?)
    }

    /// The folder with all its files.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// `host:port` it listens on.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The bucket, for nodes that reach the server at `endpoint`.
    pub fn storage(endpoint: &str) -> Storage {
        Storage::S3 {
            endpoint: endpoint.to_owned(),
            bucket: BUCKET.to_owned(),
            access_key: "testkey".to_owned(),
            secret_key: "testsecret123".to_owned(),
        }
    }

    /// Kills the server. Its objects stay.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Starts the server anew, and waits until it serves.
    pub async fn restart(&mut self) -> Result<()> {
        self.kill();
        let mut command = Command::new("sh");
        command.args([SCRIPT, "serve", "minio"]).arg(self.dir.path()).arg(self.port.to_string());
        command.env("FLOTILLA_MINIO", tool("minio"));
        self.process = Some(Process::start("minio", &mut command, &self.dir.path().join("log"))?);
        let client = Client::new([self.address()]);
        wait_for("MinIO", PATIENCE, || async { client.get("/minio/health/cluster").await.ok() }).await;
        Ok(())
    }
}
