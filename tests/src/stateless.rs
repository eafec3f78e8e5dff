//! Stateless nodes before a cluster. They are each other's peers.

use crate::{authority::Authority, cluster::Node, http::Client, wait::PATIENCE, wait_for};
use anyhow::Result;
use serde_json::{Value, json};
use tempfile::TempDir;

/// Some stateless nodes. The `data` of each is its directory for copies.
pub struct Stateless {
    /// The nodes.
    pub nodes: Vec<Node>,
    _dir: TempDir,
}

impl Stateless {
    /// Starts `count` nodes before the members with these addresses, without TLS, and waits until they are ready.
    pub async fn start(members: &[String], count: usize) -> Result<Self> {
        let mut stateless = Self::prepare(members, count, |_| {})?;
        stateless.start_all().await?;
        Ok(stateless)
    }

    /// The same with TLS, at these nodes and at the members.
    pub async fn start_with_tls(members: &[String], count: usize, authority: &Authority) -> Result<Self> {
        let members: Vec<String> = members.iter().map(|address| format!("https://{address}")).collect();
        let mut stateless = Self::prepare(&[], count, |config| {
            config["stateless"]["members"] = json!(members);
            config["stateless"]["ca"] = json!(authority.file("ca.crt"));
            config["http"]["tls"] = json!({"certificate": authority.file("tls.crt"), "key": authority.file("tls.key")});
        })?;
        stateless.start_all().await?;
        Ok(stateless)
    }

    /// Writes the configuration files, each after `change` has seen it. Starts no process.
    pub fn prepare(members: &[String], count: usize, change: impl Fn(&mut Value)) -> Result<Self> {
        let dir = TempDir::new()?;
        let nodes: Vec<Node> = (0..count).map(|number| Node::new(dir.path(), number)).collect();
        let peers: Vec<&str> = nodes.iter().map(|node| node.http.as_str()).collect();
        let members: Vec<String> = members.iter().map(|address| format!("http://{address}")).collect();

        for node in &nodes {
            let mut config = json!({
                "log": {"level": "info", "formatter": "json"},
                "http": {"addr": node.http, "debug": {"addr": node.ops}},
                "stateless": {"members": members, "peers": peers, "advertise": node.http, "directory": node.data},
            });
            change(&mut config);
            std::fs::write(&node.config, config.to_string())?;
        }
        Ok(Self { nodes, _dir: dir })
    }

    /// Starts all nodes, and waits until each is ready.
    pub async fn start_all(&mut self) -> Result<()> {
        self.nodes.iter_mut().try_for_each(Node::start)?;
        for node in &self.nodes {
            wait_for("a stateless node", PATIENCE, || async { node.is_ready().await.then_some(()) }).await;
        }
        Ok(())
    }

    /// The public addresses.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.http.clone()).collect()
    }

    /// A client of all nodes in turn.
    pub fn client(&self) -> Client {
        Client::new(self.addresses())
    }

    /// The bytes that all nodes together have got from `peer`, `bucket`, `member` or `relay`.
    pub async fn fetched(&self, source: &str) -> u64 {
        let mut bytes = 0.0;
        for node in &self.nodes {
            bytes += node.metric(&format!("flotilla_stateless_fetched_bytes_total{{source=\"{source}\"}}")).await;
        }
        bytes as u64
    }
}
