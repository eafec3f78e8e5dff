//! The nodes and buckets of one history, and the record of what its clients were promised.

use super::{
    accidents::fault_flag,
    client::{self, Pulled, Pushed},
    history::{Access, Accident, BackupObject, DiskFault, History, Image, Step, Store, Topology},
};
use crate::disaster::{Bucket, LIMIT, bucket, start_with};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use flotilla_proto::admin::Status;
use flotilla_tests::{
    cluster::{Cluster, Node},
    http::{Client, digest_of, full},
    preload::Preload,
    wait_for,
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    time::Duration,
};

/// Limit of a request that may never get an answer because of an accident.
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
/// Delays with which the objects of a deleted image leave the first store after about 25 s. A push must take less than `grace`.
const SHORT_DELAYS: &str =
    "unsafedelays: true, grace: 12s, promise: 8s, deletedelay: 4s, sweepdelay: 4s, breaker: 'off'";

/// A client's expectation of an image, or of a revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expectation {
    /// Its push was acknowledged, and all stores have had it.
    BackedUp,
    /// Its push was acknowledged, but it may be within the lag of the backups.
    Acknowledged,
    /// Its push failed, it was deleted, or all copies of its metadata may be lost. Its tag may or may not exist.
    Optional,
}

pub(super) type Expectations = BTreeMap<Image, Expectation>;

/// A position in the log of a cluster. A restore starts a cluster with a new ID.
#[derive(Clone, Default)]
pub(super) struct LogPosition {
    cluster_id: String,
    index: u64,
}

pub(super) struct Snapshot {
    pub(super) first: bucket::Snapshot,
    pub(super) second: bucket::Snapshot,
    pub(super) images: Expectations,
    pub(super) revocations: BTreeMap<Access, Expectation>,
}

/// A bucket, and its section of the configuration.
struct Mount {
    bucket: Bucket,
    driver: Value,
}

impl Mount {
    async fn start(root: &str) -> Self {
        let bucket = Bucket::start().await;
        Self { driver: bucket.driver_with_root(root), bucket }
    }
}

pub(super) struct Site {
    pub(super) topology: Topology,
    pub(super) cluster: Cluster,
    /// The stores in their present roles. The second stays empty if the topology has none.
    first: Mount,
    second: Mount,
    pub(super) images: Expectations,
    /// The header `Authorization` of each caller; `None` for an anonymous one.
    pub(super) logins: BTreeMap<Access, Option<String>>,
    pub(super) revocations: BTreeMap<Access, Expectation>,
    /// The accidents since the last recovery.
    pub(super) accidents: Vec<Accident>,
    pub(super) snapshot: Option<Snapshot>,
    /// The numbers of the nodes that cannot be started until their machines are replaced.
    pub(super) lost_machines: BTreeSet<usize>,
    /// The store that the operator cannot bring back.
    pub(super) lost_store: Option<Store>,
    /// True if the next accident must not wait for the backups.
    pub(super) is_within_lag: bool,
    /// The position that all backups were last seen to have reached.
    backed_up: LogPosition,
}

impl Site {
    pub(super) async fn start(history: &History) -> Self {
        let topology = history.topology;

        // The slow scrub stands for a large registry, in which it takes hours. Without a cache, each pull needs a store.
        let delays = if topology.has_short_delays { SHORT_DELAYS } else { "" };
        let sections = format!(
            "gc: {{scrub: 1, {delays}}}\nblobcache: {{disk: 'off', memory: 'off'}}\nbackup: {{sync: {}}}\n",
            topology.has_sync_backup
        );
        let mut cluster = Cluster::builder().nodes(topology.nodes).redirects().sections(&sections).prepare().unwrap();

        if history.steps.iter().any(|step| matches!(step, Step::Accident(Accident::FailDisks(..)))) {
            let preload = Preload::build(cluster.dir()).unwrap();
            for node in &mut cluster.nodes {
                let [is_full, syncs_fail] = DiskFault::ALL.map(|fault| fault_flag(node, fault));
                preload.failing_disk(node, &is_full, &syncs_fail);
            }
        }

        let first = Mount::start("/a").await;
        let second = Mount::start("/b").await;
        start_with(&mut cluster, &first.driver, topology.has_second_store.then_some(&second.driver)).await;
        if topology.has_second_store {
            cluster.nodes[0].ask(&["store", "status", "--wait"]).await;
        }
        cluster.nodes[0].wait_healthy().await;

        Self {
            topology,
            cluster,
            first,
            second,
            images: Expectations::new(),
            logins: BTreeMap::new(),
            revocations: BTreeMap::new(),
            accidents: Vec::new(),
            snapshot: None,
            lost_machines: BTreeSet::new(),
            lost_store: None,
            is_within_lag: false,
            backed_up: LogPosition::default(),
        }
    }

    pub(super) fn stores(&self) -> &'static [Store] {
        if self.topology.has_second_store { &[Store::First, Store::Second] } else { &[Store::First] }
    }

    fn mount(&self, store: Store) -> &Mount {
        match store {
            Store::First => &self.first,
            Store::Second => &self.second,
        }
    }

    pub(super) fn bucket(&self, store: Store) -> &Bucket {
        &self.mount(store).bucket
    }

    pub(super) fn driver(&self, store: Store) -> &Value {
        &self.mount(store).driver
    }

    /// Notes that the cluster has made the second store the first one.
    pub(super) fn swap_stores(&mut self) {
        std::mem::swap(&mut self.first, &mut self.second);
        self.lost_store = self.lost_store.map(Store::other);
    }

    pub(super) async fn switch(&mut self) {
        self.node().ask(&["store", "status", "--wait"]).await;
        self.node().ask(&["store", "switch"]).await;
        self.swap_stores();
        self.node().wait_healthy().await;
    }

    /// The node that clients and the operator use: the first one that runs, if any does.
    pub(super) fn node(&mut self) -> &Node {
        let number = self.cluster.nodes.iter_mut().position(Node::is_running).unwrap_or(0);
        &self.cluster.nodes[number]
    }

    /// A client for changes. Outside of accidents they must succeed, so it waits longer.
    fn writer(&mut self) -> Client {
        if self.accidents.is_empty() { self.node().client() } else { impatient_client(&self.node().http) }
    }

    pub(super) fn start_stopped_nodes(&mut self) {
        let has_old_disks = self.accidents.iter().any(|accident| accident.rolls_back_all_disks());
        for number in 0..self.topology.nodes {
            let node = &mut self.cluster.nodes[number];
            if node.is_running() || self.lost_machines.contains(&number) {
                continue;
            }

            // A rollback can bring back a disk that the cluster has replaced since. Its node exits, and asks for an empty one.
            if has_old_disks && has_exited_as_removed(node) {
                node.kill();
                self.cluster.wipe(number).unwrap();
            }
            self.cluster.nodes[number].start().unwrap();
        }
    }

    pub(super) async fn status(&mut self) -> Result<Status> {
        status_of(self.node()).await
    }

    pub(super) async fn push(&mut self, image: Image) -> Result<Pushed> {
        self.images.entry(image).or_insert(Expectation::Optional);
        let pushed = client::push(&self.writer(), image).await?;
        self.images.insert(image, Expectation::Acknowledged);
        Ok(pushed)
    }

    pub(super) async fn pull(&self, address: &str, image: Image) -> Result<Pulled> {
        let bucket = impatient_client(&self.first.bucket.way.listen);
        client::pull(&impatient_client(address), &bucket, image).await.with_context(|| format!("pull of {image:?}"))
    }

    /// Returns false, and does nothing, if an earlier accident may have taken the image.
    pub(super) async fn delete(&mut self, image: Image) -> bool {
        if self.images.insert(image, Expectation::Optional) == Some(Expectation::Optional) {
            return false;
        }
        client::delete(&self.node().client(), image).await.unwrap();
        true
    }

    pub(super) async fn purge(&mut self, image: Image) {
        self.images.insert(image, Expectation::Optional);
        let name = format!("{}@{}", image.repository_name(), image.digest());
        self.node().ask(&["delete", "--purge", "--yes", &name]).await;
    }

    pub(super) async fn delete_and_collect(&mut self, image: Image) {
        let config = image.config();
        let before = self.objects_with(Store::First, &config);
        if !self.delete(image).await {
            return;
        }

        // Not all of them: a rollback can bring back objects that the metadata no longer records.
        wait_for("garbage collection", LIMIT, || {
            let now = self.objects_with(Store::First, &config);
            ready(before.iter().any(|name| !now.contains(name)).then_some(()))
        })
        .await;
    }

    /// The names of the objects with this content.
    pub(super) fn objects_with(&self, store: Store, content: &Bytes) -> Vec<String> {
        let objects = self.bucket(store).content.contents();
        objects.into_iter().filter(|(_, found)| found == content).map(|(name, _)| name).collect()
    }

    /// True if a node has stored a new blob.
    pub(super) async fn takes_pushes(&mut self) -> bool {
        let content = Bytes::from(format!("probe {}", rand::random::<u64>()));
        self.writer().push_blob("team/other", &digest_of(&content), full(content)).await.is_ok()
    }

    /// Returns the current end of the log, and makes sure that the backups will reach it.
    pub(super) async fn mark_log(&mut self) -> Result<LogPosition> {
        let status = self.status().await?;
        // The last entry may be a clock tick, which is only backed up at once if a change follows it.
        self.writer().open_upload("team/other").await?;
        Ok(LogPosition {
            cluster_id: status.cluster_id.context("the node has no cluster")?,
            index: status.applied_index,
        })
    }

    pub(super) fn ensure_backups_reach(&self, position: &LogPosition) -> Result<()> {
        for store in self.stores() {
            let newest = [BackupObject::NewestLog, BackupObject::NewestSnapshot]
                .map(|object| self.find_in_backup(*store, &position.cluster_id, object).map_or(0, |(index, _)| index));
            // A new cluster archives its log before its first snapshot, but nothing can be restored until then.
            let has_snapshot =
                self.find_in_backup(*store, &position.cluster_id, BackupObject::NewestSnapshot).is_some();
            ensure!(has_snapshot, "the backup in {store:?} has no snapshot");

            let has_reached = newest.iter().any(|index| *index >= position.index);
            ensure!(has_reached, "the backup in {store:?} ends at {newest:?}, before index {}", position.index);
        }
        Ok(())
    }

    /// Waits until all stores have all changes so far.
    pub(super) async fn wait_for_backups(&mut self) {
        let position = self.mark_log().await.unwrap();
        wait_for("the backups", LIMIT, || ready(self.ensure_backups_reach(&position).ok())).await;

        self.backed_up = position;
        let expectations = self.images.values_mut().chain(self.revocations.values_mut());
        for expectation in expectations.filter(|expectation| **expectation == Expectation::Acknowledged) {
            *expectation = Expectation::BackedUp;
        }
    }

    /// The name of an object in the backup of the current cluster, unless an accident has removed all of its kind.
    pub(super) fn backup_object(&self, store: Store, object: BackupObject) -> Option<String> {
        self.find_in_backup(store, &self.backed_up.cluster_id, object).map(|(_, name)| name)
    }

    /// The last log index that an object covers, and its name. `stores::archive::format` describes the names.
    fn find_in_backup(&self, store: Store, cluster_id: &str, object: BackupObject) -> Option<(u64, String)> {
        let index_in = |name: &str| {
            let (_, in_backup) = name.split_once(&format!("backup/{cluster_id}/"))?;
            let from_index = match object {
                BackupObject::NewestLog => in_backup.split_once("/log/")?.1.split_once('/')?.1,
                BackupObject::NewestSnapshot => in_backup.split_once("/snapshot/")?.1,
            };
            from_index.split_once('-')?.0.parse().ok()
        };
        self.bucket(store).content.objects().into_keys().filter_map(|name| Some((index_in(&name)?, name))).max()
    }

    pub(super) fn log_tails(&self) -> String {
        let tail = |node: &Node| {
            let log = node.log_text();
            let lines = Vec::from_iter(log.lines().filter(|line| line.contains(" flotilla_")));
            format!("end of the log of {}:\n{}\n", node.cluster, lines[lines.len().saturating_sub(25)..].join("\n"))
        };
        self.cluster.nodes.iter().map(tail).collect()
    }
}

pub(super) async fn status_of(node: &Node) -> Result<Status> {
    let output = node.operate(&["status", "--json"], LIMIT).await?;
    serde_json::from_slice(&output.stdout).with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

fn has_exited_as_removed(node: &Node) -> bool {
    const FIRST_MESSAGE: &str = "storing blobs in";

    let log = node.log_text();
    log.rsplit_once(FIRST_MESSAGE).is_some_and(|(_, last_run)| last_run.contains("to let it join as a new node"))
}

fn impatient_client(address: &str) -> Client {
    let mut client = Client::new([address]);
    client.limit = REQUEST_LIMIT;
    client
}
