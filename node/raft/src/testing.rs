//! For tests: clusters of real stores in one process, and waits for conditions.
#![allow(clippy::unwrap_used, reason = "only tests call this")]

use crate::{Options, RaftStore, Sources};
use bytes::Bytes;
use flotilla_base::{config, lifecycle::Lifecycle};
use flotilla_metadata::{Command, Error, MetadataStore as _, Outcome};
use flotilla_proto::wire::metadata as meta;
use prometheus_client::registry::Registry;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tempfile::TempDir;
use tokio::time::Instant;

/// Longest time to wait for a condition on a loaded machine.
pub const WAIT_MAX: Duration = Duration::from_secs(30);

pub fn soon() -> Instant {
    Instant::now() + WAIT_MAX
}

/// Nodes that keep their addresses when they restart. Some of them may be stopped.
pub struct Cluster {
    pub dir: TempDir,
    pub addresses: Vec<String>,
    pub stores: Vec<Option<Arc<RaftStore>>>,
    pub options: Options,
    pub sources: Sources,
    pub tls: Option<config::ClusterTls>,
    /// `cluster.bootstrapexpect`
    pub expect: usize,
    /// `cluster.deadafter`
    pub dead_after: Option<Duration>,
}

impl Cluster {
    /// `count` nodes, none running.
    pub fn new(count: usize) -> Self {
        let addresses = (0..count).map(|_| crate::ports::address()).collect();
        let (dir, stores) = (tempfile::tempdir().unwrap(), (0..count).map(|_| None).collect());
        let options = Options { tick: Duration::from_millis(200), ..Options::default() };
        Self {
            dir,
            addresses,
            stores,
            options,
            sources: Sources::default(),
            tls: None,
            expect: count,
            dead_after: None,
        }
    }

    /// Adds a node with an address of its own, not running. Returns its number.
    pub fn add(&mut self) -> usize {
        self.addresses.push(crate::ports::address());
        self.stores.push(None);
        self.stores.len() - 1
    }

    /// `count` nodes that have formed a cluster.
    pub async fn started(count: usize) -> Self {
        let mut cluster = Self::new(count);
        cluster.start_all().await;
        cluster
    }

    pub async fn start_all(&mut self) {
        for node in 0..self.addresses.len() {
            self.start(node).await;
        }
        for node in 0..self.addresses.len() {
            self.store(node).barrier(soon()).await.unwrap();
            // Until then, a node that is killed starts again as one that has only made a promise.
            let member = || self.store(node).host.identity.get().member.filter(|member| member.log_seen);
            until("the disk records the membership", member).await;
        }
    }

    pub fn data_dir(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("node-{node}"))
    }

    pub fn config(&self, node: usize) -> config::Config {
        let cluster = config::Cluster {
            strict_tags: false,
            voters: None,
            forget_after: None,
            zone: String::new(),
            name: "test".into(),
            addr: self.addresses[node].clone(),
            advertise: self.addresses[node].clone(),
            peers: self.addresses.clone(),
            bootstrap_expect: self.expect,
            dead_after: self.dead_after,
            auto_upgrade: false,
            tls: self.tls.clone(),
            new_store: false,
        };
        config_of(self.data_dir(node), Some(cluster))
    }

    pub async fn start(&mut self, node: usize) {
        let config = self.config(node);
        self.stores[node] = Some(start_from(&config, self.options.clone(), self.sources.clone()).await);
    }

    pub fn store(&self, node: usize) -> &Arc<RaftStore> {
        self.stores[node].as_ref().expect("the node runs")
    }

    /// Stops a node cleanly.
    pub async fn stop(&mut self, node: usize) {
        let store = self.stores[node].take().expect("the node runs");
        store.shutdown().await;
    }

    /// Stops a node without handing over leadership. This is the closest to `kill -9` within one process.
    pub async fn kill(&mut self, node: usize) {
        let store = self.stores[node].take().expect("the node runs");
        cut(&store).await;
    }

    pub async fn wipe(&mut self, node: usize) {
        std::fs::remove_dir_all(self.data_dir(node)).unwrap();
    }

    pub fn running(&self) -> Vec<usize> {
        (0..self.stores.len()).filter(|node| self.stores[*node].is_some()).collect()
    }

    /// Waits for a leader with a quorum and returns its number.
    pub async fn leader(&self) -> usize {
        until("a leader", || {
            self.running().into_iter().find(|node| {
                let store = self.store(*node);
                store.is_leader() && store.leaderless() < self.options.election_max
            })
        })
        .await
    }

    /// Waits until all running nodes have applied the same entries, and asserts that all their records are the same.
    pub async fn assert_same_state(&self) {
        let deadline = soon();
        loop {
            let mut hashes = Vec::new();
            for node in self.running() {
                hashes.push(self.store(node).state_hash().await.unwrap());
            }
            if hashes.iter().all(|hash| hash.0 == hashes[0].0) {
                assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
                return;
            }
            assert!(Instant::now() < deadline, "the nodes do not reach one index: {hashes:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// Ends a store without a clean stop. Waits for the thread of its state, which would otherwise outlive it in this process.
pub async fn cut(store: &RaftStore) {
    store.end_runtime().await;
    if let Some(parts) = store.host.parts() {
        parts.replica.state.shutdown().await.unwrap();
    }
}

pub fn config_of(data_dir: PathBuf, cluster: Option<config::Cluster>) -> config::Config {
    let text = serde_json::json!({"storage": {"filesystem": {"rootdirectory": data_dir}, "delete": {"enabled": true}}});
    let config::Loaded { config, .. } = config::from_yaml(&text.to_string(), []).unwrap();
    config::Config { cluster, data_dir, ..config }
}

pub async fn start(config: &config::Config, options: Options) -> Arc<RaftStore> {
    start_from(config, options, Sources::default()).await
}

/// Starts a store. Waits if a previous one, which is still stopping, holds the lock or the port.
pub async fn start_from(config: &config::Config, options: Options, sources: Sources) -> Arc<RaftStore> {
    let deadline = soon();
    loop {
        match RaftStore::start(config, &Lifecycle::new(), &mut Registry::default(), options.clone(), sources.clone())
            .await
        {
            Ok(store) => return store,
            Err(crate::Error::Locked(_) | crate::Error::Listen { .. }) if Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Err(error) => panic!("{error:?}"),
        }
    }
}

/// Polls until `condition` returns a value.
pub async fn until<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = soon();
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Command that opens an upload session, the simplest change that leaves a record.
pub fn open_session(id: u64) -> Command {
    let mut session_id = [0; 16];
    session_id[..8].copy_from_slice(&id.to_be_bytes());
    Command::OpenSession(meta::OpenSession {
        session_id: Bytes::copy_from_slice(&session_id),
        repository: "team/app".into(),
        algorithm: 1,
        idle_ms: 3_600_000,
        hard_ms: 7_200_000,
    })
}

pub async fn write(store: &RaftStore, id: u64) {
    match store.propose(open_session(id), soon()).await {
        Ok(Outcome::SessionOpened(_)) => {}
        other => panic!("{other:?}"),
    }
}

/// True if the session is in this node's state.
pub fn holds(store: &RaftStore, id: u64) -> bool {
    let mut session_id = [0; 16];
    session_id[..8].copy_from_slice(&id.to_be_bytes());
    store.view().unwrap().session(&session_id).unwrap().is_some()
}

pub fn is_no_quorum<T>(result: &Result<T, Error>) -> bool {
    matches!(result, Err(Error::NoQuorum(_)))
}

/// Three nodes that own a blob store. Node 0 has ten sessions, which are only in its log.
pub async fn owners() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.options.checkpoint_every = Duration::from_secs(3_600);
    cluster.start_all().await;
    let create = meta::CreateStore { cluster_id: "c".into(), incarnation: "i".into(), token: "t".into() };
    cluster.store(0).propose(Command::CreateStore(create), soon()).await.unwrap();
    for id in 0..10 {
        write(cluster.store(0), id).await;
    }
    cluster
}

/// True if the session was in the state before the recovery, which has ended it.
pub fn has_ended(store: &RaftStore, id: u64) -> bool {
    let mut session_id = [0; 16];
    session_id[..8].copy_from_slice(&id.to_be_bytes());
    store.view().unwrap().ended(&session_id).unwrap().is_some()
}
