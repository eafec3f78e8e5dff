//! What the nodes of both registries have in common: the configuration, TLS, and their use of CPU and memory.

use super::{
    bucket::Bucket,
    server::{Server, free_port},
};
use crate::process;
use anyhow::{Context as _, Result};
use flotilla_client::{Registry, http::Settings, registry::Credentials};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// Nodes of each registry.
pub(super) const NODES: usize = 3;
const PING_MAX: Duration = Duration::from_secs(5);

/// A self-signed certificate for 127.0.0.1.
pub(super) struct Certificate {
    pem: String,
    file: PathBuf,
    key_file: PathBuf,
}

impl Certificate {
    pub(super) fn generate(directory: &Path) -> Result<Self> {
        let generated = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        let certificate =
            Self { pem: generated.cert.pem(), file: directory.join("tls.crt"), key_file: directory.join("tls.key") };

        fs::write(&certificate.file, &certificate.pem)?;
        fs::write(&certificate.key_file, generated.signing_key.serialize_pem())?;
        Ok(certificate)
    }
}

pub(super) struct Node {
    pub directory: PathBuf,
    /// Port of the registry API.
    pub port: u16,
    pub client: Registry,
    /// The configuration for the next start.
    pub config: Value,
    state: State,
}

enum State {
    Stopped,
    Running(Server),
    /// With its last figures, which the kernel no longer has.
    Killed(ProcessUsage),
}

#[derive(Clone, Copy, Default)]
pub(super) struct ProcessUsage {
    /// Since the start of the process.
    pub cpu: Duration,
    /// Since [`Node::reset_peak_memory`].
    pub peak_memory_bytes: u64,
}

impl Node {
    /// A stopped node with a configuration that both registries accept.
    pub(super) fn new(directory: PathBuf, bucket: &Bucket, certificate: &Certificate) -> Result<Self> {
        fs::create_dir_all(&directory)?;
        let port = free_port()?;
        let config = json!({
            "version": 0.1,
            "log": {"level": "info", "formatter": "text"},
            "http": {
                "addr": format!("127.0.0.1:{port}"),
                "secret": "shared",
                "tls": {"certificate": certificate.file, "key": certificate.key_file},
            },
            "storage": bucket.storage_config(),
        });

        let authorities = Some(certificate.pem.clone().into_bytes());
        let settings = Settings { authorities, proxies: None, ..Settings::default() };
        let client = Registry::with(&format!("https://127.0.0.1:{port}"), Credentials::Anonymous, settings)?;
        Ok(Self { directory, port, client, config, state: State::Stopped })
    }

    /// Writes the configuration, and returns its path. JSON is valid YAML.
    pub(super) fn write_config(&self) -> Result<PathBuf> {
        let path = self.directory.join("config.yml");
        fs::write(&path, serde_json::to_string_pretty(&self.config)?)?;
        Ok(path)
    }

    /// Runs `<command> serve <configuration>`, and waits until the registry API responds.
    pub(super) async fn start(&mut self, mut command: Command) -> Result<()> {
        command.arg("serve").arg(self.write_config()?);
        let mut server = Server::start(command, &self.directory.join("node.log"))?;

        let ping = async || Ok(tokio::time::timeout(PING_MAX, self.client.ping()).await??);
        server.wait_for("the registry API", ping).await?;
        self.state = State::Running(server);
        Ok(())
    }

    pub(super) fn server(&mut self) -> Result<&mut Server> {
        let server = match &mut self.state {
            State::Running(server) => Some(server),
            State::Stopped | State::Killed(_) => None,
        };
        server.context("the node is not running")
    }

    pub(super) fn shut_down(&mut self) {
        if let State::Running(server) = std::mem::replace(&mut self.state, State::Stopped) {
            drop(server.with_graceful_shutdown());
        }
    }

    /// Sends SIGKILL.
    pub(super) fn kill(&mut self) -> Result<()> {
        self.state = State::Killed(self.usage()?);
        Ok(())
    }

    /// Fails if the node has crashed.
    pub(super) fn usage(&mut self) -> Result<ProcessUsage> {
        match &mut self.state {
            State::Stopped => Ok(ProcessUsage::default()),
            State::Killed(usage) => Ok(*usage),
            State::Running(server) => {
                server.ensure_running()?;
                let pid = server.pid();
                Ok(ProcessUsage { cpu: process::cpu_time(pid)?, peak_memory_bytes: process::peak_rss(pid)? })
            }
        }
    }

    pub(super) fn reset_peak_memory(&self) {
        if let State::Running(server) = &self.state {
            process::reset_peak(server.pid());
        }
    }
}
