use crate::{
    cluster::Storage,
    http::Client,
    ports,
    process::{Process, run},
    program, wait_for,
};
use anyhow::Result;
use std::{process::Command, time::Duration};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(30);

/// Debian's `docker-registry` with an empty directory.
pub struct Debian {
    /// `host:port`
    pub listen: String,
    // Declared before the folder, so that the process ends before the folder is removed.
    _process: Process,
    dir: TempDir,
}

impl Debian {
    /// Starts a registry with further sections in its configuration.
    pub async fn start(sections: &str) -> Result<Self> {
        Self::start_on(None, sections).await
    }

    /// Like [`Self::start`], but with another storage than the directory.
    pub async fn start_on(storage: Option<Storage>, sections: &str) -> Result<Self> {
        let (dir, listen) = (TempDir::new()?, ports::address());
        let config = dir.path().join("config.yml");
        let storage = storage.unwrap_or_else(|| Storage::Directory(dir.path().join("data")));
        let text = format!(
            "version: 0.1\nlog: {{level: error, accesslog: {{disabled: true}}}}\nhttp: {{addr: '{listen}'}}\n\
             {}{sections}",
            storage.yaml()
        );
        std::fs::write(&config, text)?;
        let mut command = Command::new(program("docker-registry"));
        // Its S3 driver panics if this is set.
        command.env_remove("AWS_CA_BUNDLE");
        let process = Process::start("docker-registry", command.arg("serve").arg(&config), &dir.path().join("log"))?;
        let client = Client::new([listen.clone()]);
        wait_for("docker-registry", LIMIT, || async { client.get("/v2/").await.ok() }).await;
        Ok(Self { listen, _process: process, dir })
    }

    /// Runs its `garbage-collect` with these flags.
    pub async fn collect(&self, flags: &[&str]) -> Result<String> {
        let mut command = Command::new("docker-registry");
        command.env_remove("AWS_CA_BUNDLE").arg("garbage-collect").args(flags);
        run(command.arg(self.dir.path().join("config.yml")), LIMIT).await
    }

    /// Its address as a URL.
    pub fn url(&self) -> String {
        format!("http://{}", self.listen)
    }
}
