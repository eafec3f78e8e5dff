//! A simulated node: the metadata store of the product with its clients, and orders from `cluster`.

use crate::{bug::Bug, client, disk::Disk, network, world::World};
use flotilla_base::{
    config::{self, Config},
    lifecycle::Lifecycle,
};
use flotilla_metadata::MetadataStore as _;
use flotilla_raft::{Failure, NodeChange, Options, RaftStore, Threads, storage::log};
use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use serde_json::json;
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

const CLIENTS: usize = 2;
const ORDERS_MAX: usize = 16;
/// Interval at which a node reports.
const REPORT: Duration = Duration::from_millis(250);
/// Time after which a voter that does not answer loses its seat.
const DEAD_AFTER: Duration = Duration::from_secs(3);

/// An order to a running node.
#[derive(Clone, Copy, Debug)]
pub enum Order {
    /// Stops in order, as for an upgrade.
    Stop,
    /// Raises the feature level by one.
    Upgrade,
    /// Changes the members.
    Change(NodeChange),
    /// Checks that it serves clients and has lost nothing.
    Examine,
}

/// A node's view of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// True for voters, by node id.
    pub members: BTreeMap<u64, bool>,
    /// True if a leader has confirmed a read within the last second.
    pub serves: bool,
    /// Last applied entry and hash of the state, once the faults are over and all orders were carried out.
    pub state: Option<(u64, String)>,
    /// True after [`Order::Examine`].
    pub is_examined: bool,
}

/// A node, also while it does not run.
pub struct Node {
    /// Its host.
    pub name: String,
    /// Its disk.
    pub disk: Disk,
    config: Config,
    orders: Mutex<Option<mpsc::Sender<Order>>>,
    report: Mutex<Option<Report>>,
    is_removed: AtomicBool,
    /// True after [`Order::Examine`] was given.
    must_examine: AtomicBool,
    is_examined: AtomicBool,
    /// True while it carries out an order.
    is_busy: AtomicBool,
}

impl Node {
    /// A new node. `peers` are the names of the nodes that form the cluster.
    pub fn new(name: &str, dir: PathBuf, peers: &[String], bug: Option<Bug>) -> Self {
        let address = |name: &str| format!("{name}:{}", network::PORT);
        let text = json!({
            "storage": {"filesystem": {"rootdirectory": "/nowhere"}},
            "cluster": {
                "datadir": dir,
                "addr": address("127.0.0.1"),
                "advertise": address(name),
                "peers": peers.iter().map(|peer| address(peer)).collect::<Vec<_>>(),
                "bootstrapexpect": peers.len(),
            },
        });
        let mut config = config::from_yaml(&text.to_string(), []).unwrap().config;
        config.cluster.as_mut().unwrap().dead_after = Some(DEAD_AFTER);
        Self {
            name: name.to_owned(),
            disk: Disk::new(dir, bug),
            config,
            orders: Mutex::default(),
            report: Mutex::default(),
            is_removed: AtomicBool::new(false),
            must_examine: AtomicBool::new(false),
            is_examined: AtomicBool::new(false),
            is_busy: AtomicBool::new(false),
        }
    }

    /// Gives an order. It is lost if the node does not run, except for [`Order::Examine`].
    pub fn order(&self, order: Order) {
        self.must_examine.fetch_or(matches!(order, Order::Examine), Ordering::Relaxed);
        if let Some(orders) = &*self.orders.lock() {
            _ = orders.try_send(order);
        }
    }

    /// Latest report since the start.
    pub fn report(&self) -> Option<Report> {
        self.report.lock().clone()
    }

    /// True if the node has ended because it was removed from the cluster. Its disk must then be emptied.
    pub fn was_removed(&self) -> bool {
        self.is_removed.swap(false, Ordering::Relaxed)
    }

    fn options(&self, world: &Arc<World>) -> Options {
        let log = log::Config {
            flush_wait: Duration::ZERO,
            chunk_bytes_max: 64 << 10,
            keep_entries: 100,
            delay: Some(self.disk.start()),
            ..log::Config::default()
        };
        Options {
            tick: Duration::from_secs(1),
            checkpoint_every: Duration::from_millis(500),
            log,
            link: network::link(world),
            threads: Threads::Caller,
            first_level_max: flotilla_proto::metadata::MINIMUM_LEVEL,
            ..Options::default()
        }
    }

    /// Runs the node until it stops or fails.
    pub async fn run(self: Arc<Self>, world: Arc<World>) -> turmoil::Result {
        let (sender, orders) = mpsc::channel(ORDERS_MAX);
        *self.orders.lock() = Some(sender);
        *self.report.lock() = None;
        // A removal whose answer was lost can take effect during the examination. The emptied node is examined again.
        self.is_examined.store(false, Ordering::Relaxed);
        if self.must_examine.load(Ordering::Relaxed) {
            self.order(Order::Examine);
        }
        let (lifecycle, mut registry) = (Lifecycle::new(), Registry::default());
        let raft =
            RaftStore::start(&self.config, &lifecycle, &mut registry, self.options(&world), Default::default()).await?;
        let clients = join_all((0..CLIENTS).map(|_| client::run(world.clone(), raft.clone())));
        let clients = join(clients, client::keep_reading(world.clone(), raft.clone()));
        tokio::select! {
            failure = raft.failed() => self.on_failure(&world, &failure),
            () = self.obey(&world, &raft, orders) => {}
            _ = join(clients, self.keep_reporting(&world, &raft)) => {}
        }
        Ok(())
    }

    fn on_failure(&self, world: &World, failure: &Failure) {
        world.note(&format!("{} has ended: {failure}", self.name));
        assert!(failure.reason.contains("was removed from the cluster"), "{} has failed: {failure}", self.name);
        self.is_removed.store(true, Ordering::Relaxed);
    }

    /// Carries out orders. Returns when the node has stopped.
    async fn obey(&self, world: &World, raft: &Arc<RaftStore>, mut orders: mpsc::Receiver<Order>) {
        self.is_busy.store(false, Ordering::Relaxed);
        while let Some(order) = orders.recv().await {
            self.is_busy.store(true, Ordering::Relaxed);
            match order {
                Order::Stop => return raft.shutdown().await,
                Order::Upgrade => world.note(&format!("{} upgrades: {:?}", self.name, client::upgrade(raft).await)),
                Order::Change(change) => {
                    let changed = raft.change_nodes(change, Instant::now() + Duration::from_secs(3)).await;
                    world.note(&format!("{}: {change:?}: {changed:?}", self.name));
                }
                Order::Examine => {
                    client::examine(world, raft).await;
                    self.is_examined.store(true, Ordering::Relaxed);
                }
            }
            self.is_busy.store(false, Ordering::Relaxed);
        }
    }

    async fn keep_reporting(&self, world: &World, raft: &RaftStore) {
        loop {
            sleep(REPORT).await;
            let members = raft.status().nodes.iter().map(|node| (node.id, node.voter)).collect();
            let state = async {
                raft.barrier(Instant::now() + Duration::from_secs(1)).await.ok()?;
                let (applied, hash) = raft.state_hash().await.ok()?;
                Some((applied, hex::encode(hash)))
            };
            let state = if world.is_healing() && !self.is_busy.load(Ordering::Relaxed) { state.await } else { None };
            let serves = raft.fresh_age().is_some_and(|age| age < Duration::from_secs(1));
            let is_examined = self.is_examined.load(Ordering::Relaxed);
            *self.report.lock() = Some(Report { members, serves, state, is_examined });
        }
    }
}
