//! The processes of the story, their configuration, and the operator's commands.

use super::{cache, registry::USERS};
use anyhow::{Result, ensure};
use flotilla_tests::{
    cluster::{Cluster, Node},
    stateless::Stateless,
    wait::PATIENCE,
    wait_for,
};
use rcgen::KeyPair;
use serde_json::{Value, json};
use std::{cell::Cell, fs, time::Duration};
use tempfile::{NamedTempFile, TempDir};

/// `gc.grace`, and `gc.deleteuntagged`.
pub const GRACE: Duration = Duration::from_secs(6);
/// `gc.promise`: the time that a client has to complete a push.
pub const PUSH_TIME: Duration = Duration::from_secs(4);
/// `gc.breaker`. The usual images of a chapter together are much smaller.
pub const BREAKER_BYTES: usize = 256 * 1024;
pub const PASSWORD: &str = "secret";

pub struct Site {
    pub cluster: Cluster,
    /// They get every other request of a client.
    pub stateless: Stateless,
    /// The registry behind the pull-through cache.
    pub upstream: Cluster,
    /// The key that the trust rule asks for.
    pub key: KeyPair,
    /// Index of the node that is down.
    pub killed: Option<usize>,
    turn: Cell<usize>,
    requests: Cell<usize>,
    pub passwords: NamedTempFile,
    _second_store: TempDir,
}

impl Site {
    /// Configures the cluster, and starts only its upstream.
    pub async fn prepare() -> Self {
        let upstream = Cluster::builder().nodes(1).start().await.unwrap();
        let passwords = NamedTempFile::new().unwrap();
        let hash = bcrypt::hash(PASSWORD, 4).unwrap();
        fs::write(&passwords, USERS.map(|user| format!("{user}:{hash}\n")).concat()).unwrap();
        let upstream_url = format!("http://{}", upstream.nodes[0].http);
        let second_store = TempDir::new().unwrap();
        let sections = json!({
            "backup": {"store": {"filesystem": {"rootdirectory": second_store.path()}}, "deletedelay": seconds(GRACE * 4)},
            "auth": {"local": {"enabled": true}, "htpasswd": {"realm": "story", "path": passwords.path()}},
            "adopt": {"enabled": true},
            "audit": {"enabled": true},
            "events": {"enabled": true},
            "proxy": {"upstreams": [{"name": cache::UPSTREAM, "remoteurl": upstream_url}]},
            "gc": {
                "unsafedelays": true,
                "grace": seconds(GRACE),
                "promise": seconds(PUSH_TIME),
                "deletedelay": seconds(GRACE),
                "deleteuntagged": seconds(GRACE),
                "breaker": format!("1%,{}KiB", BREAKER_BYTES / 1024),
            },
        });
        let cluster = Cluster::builder().sections(&serde_yaml_ng::to_string(&sections).unwrap()).prepare().unwrap();
        let key = KeyPair::generate().unwrap();
        let stateless = Stateless::prepare(&cluster.addresses(), 2, |_| {}).unwrap();
        let turn = Cell::new(0);
        let requests = Cell::new(0);
        Self { cluster, stateless, upstream, key, killed: None, turn, requests, passwords, _second_store: second_store }
    }

    /// Starts all nodes, and waits until the cluster can lose one.
    pub async fn start(&mut self) {
        for node in &mut self.cluster.nodes {
            node.start().unwrap();
        }
        self.cluster.wait_ready().await;
        // They outlast a restore of the cluster, with their copies.
        if !self.stateless.nodes[0].is_running() {
            self.stateless.start_all().await.unwrap();
        }
        wait_for("three voters", PATIENCE, || async {
            let status = self.read("status").await;
            let voters = status["members"].as_array()?.iter().filter(|member| member["voter"] == true);
            (voters.count() == self.cluster.nodes.len()).then_some(())
        })
        .await;
    }

    /// The running nodes in turn, as behind a load balancer.
    pub fn next_node(&self) -> &Node {
        loop {
            self.turn.set((self.turn.get() + 1) % self.cluster.nodes.len());
            if self.killed != Some(self.turn.get()) {
                return &self.cluster.nodes[self.turn.get()];
            }
        }
    }

    /// The address for the next request of a client: a member or a stateless node, in turn.
    pub fn next_address(&self) -> &str {
        let number = self.requests.replace(self.requests.get() + 1);
        let stateless = &self.stateless.nodes;
        if number.is_multiple_of(2) { &self.next_node().http } else { &stateless[number / 2 % stateless.len()].http }
    }

    /// A node that has a leader and all earlier changes. `retention status` passes a read barrier, which `gc status` does not.
    pub async fn current_node(&self) -> &Node {
        wait_for("a node with a leader", PATIENCE, || async {
            let node = self.next_node();
            node.operate(&["retention", "status"], PATIENCE).await.ok()?.status.success().then_some(node)
        })
        .await
    }

    /// Runs `flotillactl` once. Returns its output, which is in the error if it fails.
    pub async fn operate(&self, command: &str) -> Result<String> {
        let arguments: Vec<_> = command.split_whitespace().collect();
        let ended = self.current_node().await.operate(&arguments, PATIENCE).await?;
        let printed = String::from_utf8_lossy(&ended.stdout).into_owned();
        ensure!(ended.status.success(), "`{command}`: {printed}{}", String::from_utf8_lossy(&ended.stderr).trim());
        Ok(printed)
    }

    /// The JSON of a command that changes nothing. Waits while the cluster has no leader.
    pub async fn read(&self, command: &str) -> Value {
        let command = format!("{command} --json");
        let printed = wait_for(&command, PATIENCE, || async { self.operate(&command).await.ok() }).await;
        serde_json::from_str(&printed).unwrap()
    }
}

/// A time as the configuration and the policy have it.
pub fn seconds(time: Duration) -> String {
    format!("{}s", time.as_secs())
}

/// The option that a command asks the operator to add, with its value: for example, `--remove 3`.
pub fn suggested_option(printed: &str, name: &str) -> Option<String> {
    let (_, rest) = printed.rsplit_once(&format!("{name} "))?;
    let value: String = rest.chars().take_while(char::is_ascii_alphanumeric).collect();
    Some(format!("{name} {value}"))
}
