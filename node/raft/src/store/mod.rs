//! [`RaftStore`]: the metadata store used by the rest of the node.

mod activity;
mod archive;
mod members;
mod outage;
pub(crate) mod shrink;
mod status;
mod transfer;
pub(super) mod watch;

pub use outage::Members;
pub use status::{Measured, Vitals};

use super::{
    error::{Error, Failure, not_yet},
    handlers::Answerer,
    host::{Host, Parts, Sources},
    metrics::Metrics,
    net::{peers::Peers, tls::Tls},
    offline,
    options::Options,
    port::accept,
    replica::{STALLED_MAX, handover},
    start::{addresses, bootstrap, disk_check},
    status::Status,
    storage::{identity::IdentityFile, state_machine::files},
    types::LogId,
};
use async_trait::async_trait;
use flotilla_base::{
    config,
    files::tls,
    lifecycle::Lifecycle,
    problems::{Problems, kinds},
    step,
};
use flotilla_metadata::{self as metadata, Command, MetadataStore, Outcome, RequestInfo, View};
use flotilla_proto::wire::metadata as meta;
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use std::{
    sync::{Arc, OnceLock, atomic::Ordering},
    time::Duration,
};
use tokio::{
    runtime::{Handle, Runtime},
    sync::watch::Receiver,
    time::Instant,
};
use tracing::Instrument as _;

/// Number of ticks for which an agreement on the history is valid.
pub(super) const AGREEMENT_TICKS: u32 = 4;
/// Time without a leader after which a node stops waiting for another one to send it archived entries.
const STRANDED: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Metadata store replicated with Raft.
pub struct RaftStore {
    pub(super) host: Arc<Host>,
    /// Runtime for Raft and the cluster port, unless they use the caller's.
    runtime: Mutex<Option<Runtime>>,
    cluster_states: OnceLock<Receiver<watch::ClusterState>>,
}

/// Health of a node, as it sees itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Time since the start of the last read that a leader confirmed.
    pub unread_for: Duration,
    /// Time for which operations on its disk have been waiting without progress.
    pub stalled_for: Duration,
    /// True if other nodes are running but none of them can reach this one.
    pub is_cut_off: bool,
    /// True if a leader has recently confirmed a read of another node.
    pub others_serve: bool,
    /// True if there are other nodes and none of their addresses responds, not even with a refused connection.
    pub hears_nobody: bool,
}

impl RaftStore {
    /// Opens the data directory and the cluster port. Then joins, forms or rejoins a cluster in the background. Proposals and
    /// barriers wait until that is done.
    ///
    /// The future is boxed so that it is compiled with this library and not again with each program that awaits it.
    pub fn start<'a>(
        config: &'a config::Config,
        lifecycle: &'a Lifecycle,
        registry: &'a mut Registry,
        options: Options,
        sources: Sources,
    ) -> LocalBoxFuture<'a, Result<Arc<Self>, Error>> {
        Box::pin(Self::open(config, lifecycle, registry, options, sources))
    }

    async fn open(
        config: &config::Config,
        lifecycle: &Lifecycle,
        registry: &mut Registry,
        options: Options,
        sources: Sources,
    ) -> Result<Arc<Self>, Error> {
        let dir = config.data_dir.clone();
        let identity = IdentityFile::open_or_format_1(&dir)?;
        offline::ensure_whole(&dir)?;
        offline::discard(&dir)?;
        let section = config.cluster.as_ref().and_then(|cluster| cluster.tls.as_ref());
        let advertise = config.cluster.as_ref().map(|cluster| cluster.advertise.as_str());
        let tls =
            section.map(|section| Tls::open(section, advertise, tls::Metrics::new(registry, "flotilla_cluster_tls")));
        let (tls, reloader) = tls.transpose()?.unzip();
        let runtime = options.threads.runtime();
        let runtime = runtime.map_err(|error| Error::Io("the raft runtime could not be started", error))?;
        let handle = runtime.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone());
        let host = Arc::new(Host {
            dir,
            cluster: config.cluster.clone(),
            settings: Arc::new(config.fingerprints.clone().into()),
            started: Instant::now(),
            identity,
            peers: Arc::new(Peers::new(options.link.clone(), tls.clone(), handle.clone())),
            options,
            sources,
            metrics: Arc::new(Metrics::register(registry)),
            runtime: handle.clone(),
            outside: Handle::current(),
            tasks: Default::default(),
            stopping: lifecycle.stopping().child_token(),
            leaving: lifecycle.leaving().clone(),
            failed: Default::default(),
            turn: Default::default(),
            operators: Default::default(),
            transfers: Default::default(),
            proofs: Default::default(),
            admission: Default::default(),
            rewriting: Default::default(),
            store_state: Default::default(),
            second_store: Default::default(),
            drills: Default::default(),
            has_clients_until: Default::default(),
            early_agreement: Default::default(),
            opened: Default::default(),
            damage: Default::default(),
            fence: Default::default(),
            conflict: Default::default(),
            wait: Default::default(),
            peer_obstacle: Default::default(),
            problems: Default::default(),
            silent_peers: Default::default(),
            refusal: Default::default(),
            is_restoring: Default::default(),
            may_have_lost: true.into(),
            unconverted: Default::default(),
            refused_snapshot: Default::default(),
            parts: Default::default(),
        });
        let store =
            Arc::new(Self { host: host.clone(), runtime: Mutex::new(runtime), cluster_states: OnceLock::new() });
        if let (Some(owner), Some(member)) = (&host.sources.store_owner, host.identity.get().member)
            && *owner != member.cluster_id
        {
            store.set_fence(Some(format!("the blob store now belongs to cluster {owner}")));
        }
        if let Some(cluster) = &config.cluster {
            accept::listen(&host, cluster, tls).await?;
        }
        if let Some(reloader) = reloader {
            let refusal = reloader.refusal();
            host.problems.register(kinds::FILES, move || refusal.problem());
            host.spawn(reloader.run(host.stopping.clone()));
            let (peers, stopping) = (host.peers.clone(), host.stopping.clone());
            host.spawn(async move { _ = stopping.run_until_cancelled(peers.renew()).await });
        }
        let establish = async move {
            if let Err(error) = bootstrap::establish(host.clone()).await {
                if !host.stopping.is_cancelled() {
                    let lasts = error.lasts();
                    host.fail(format!("{:#}", anyhow::Error::new(error)), lasts);
                }
                return;
            }
            if host.cluster.is_some()
                && let Some(parts) = host.parts_by(Instant::now() + Duration::from_secs(3600)).await
            {
                addresses::announce(host.clone(), parts.replica.clone()).await;
            }
        };
        store.host.spawn(establish);
        Ok(store)
    }

    /// Waits for a fatal failure of the Raft part and returns it. The process must then exit and start again from disk. Never
    /// resolves if there is no such failure.
    pub async fn failed(&self) -> Failure {
        let mut failed = self.host.failed.subscribe();
        match failed.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone()) {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    /// This node's view of the cluster.
    pub fn status(&self) -> Status {
        super::status::of(&self.host)
    }

    /// Damage to this disk, while the node waits for a cluster that it can join as a new node.
    pub fn damage(&self) -> Option<String> {
        self.host.damage.get().map(|damage| damage.to_string())
    }

    /// Closes the fence with a reason, or opens it with `None`. While it is closed, proposals and barriers fail at once with this
    /// reason, and so do those that other nodes forward to this one.
    pub fn set_fence(&self, reason: Option<String>) {
        self.host.fence.store(reason.map(Arc::new));
    }

    /// Reason for which the fence is closed. `None` if it is open.
    pub fn fence(&self) -> Option<String> {
        self.host.fence()
    }

    /// Closes the fence until the next start, because the archive has another entry than this node at `index`, or a later one.
    pub fn set_diverged(&self, index: u64) {
        self.host.conflict.store(Some(Arc::new(disk_check::diverged(index))));
    }

    /// Sets the results of drills that this node passes on to the others.
    pub fn report_drills(&self, drills: Vec<flotilla_proto::wire::cluster::LastDrill>) {
        self.host.drills.store(Some(Arc::new(drills)));
    }

    /// The list in which the parts of this node register their problems.
    pub fn problems(&self) -> &Problems {
        &self.host.problems
    }

    /// Record of the blob store, if this node has metadata. It is known before Raft starts.
    pub fn store_record(&self) -> Option<meta::Store> {
        self.host.store_record()
    }

    /// True if the blob store or the archive has objected to this node or to another member, so that an operator may have to decide.
    pub fn has_objection(&self) -> bool {
        let has_seen = self.host.opened.get().is_some_and(|opened| opened.has_seen_held.load(Ordering::Relaxed));
        has_seen || self.host.is_held() || self.fence().is_some()
    }

    /// True if this node has waited in vain for archived entries from another one. Only a new start takes them from the archive.
    pub fn is_stranded(&self) -> bool {
        let lacks = |parts: &Parts| parts.replica.agreement.lacks_archived(self.status().last_log_index);
        self.leaderless() > STRANDED && self.host.parts().is_some_and(lacks)
    }

    /// True if this node has metadata, and its cluster has no other member.
    pub fn is_only_member(&self) -> bool {
        match self.host.parts() {
            Some(parts) => !parts.replica.has_others(),
            None => self.host.opened.get().is_some_and(|opened| opened.membership.nodes().count() == 1),
        }
    }

    fn check_fence(&self) -> Result<(), metadata::Error> {
        self.fence().map_or(Ok(()), |reason| Err(metadata::Error::NoQuorum(reason)))
    }

    /// Sets the handler for operator requests on the cluster port. Until then they are refused.
    pub fn serve_operators(&self, answerer: Answerer) {
        let _first_counts = self.host.operators.set(answerer);
    }

    /// Id of this node's cluster, once it belongs to one.
    pub fn cluster_id(&self) -> Option<String> {
        self.host.parts().map(|parts| parts.replica.me.cluster_id.clone())
    }

    /// True if this node believes that it is the leader. Use it to choose one node for a task; safety must not depend on it.
    pub fn is_leader(&self) -> bool {
        self.host.parts().is_some_and(|parts| parts.replica.is_leader())
    }

    /// Time since this node last heard of a leader with a quorum.
    pub fn leaderless(&self) -> Duration {
        self.host.parts().map_or(Duration::MAX, |parts| parts.replica.leaderless())
    }

    /// Index of the last applied entry in one view, and SHA-256 over all records of this view. Reads the whole state.
    pub async fn state_hash(&self) -> Result<(u64, [u8; 32]), metadata::Error> {
        let parts = self.host.parts().ok_or_else(not_yet)?;
        let state = parts.replica.state.clone();
        let hash = self.host.runtime.spawn(async move { state.hash().await });
        let hash = hash.await.map_err(|_| metadata::Error::Stopping)?;
        let (applied, hash) = hash.map_err(|error| metadata::Error::Storage(Arc::new(error)))?;
        Ok((applied.map_or(0, |id: LogId| id.index), hash))
    }

    /// Health of this node, for load balancers.
    pub fn health(&self) -> Health {
        let Some(parts) = self.host.parts() else { return Health::default() };
        let (replica, agreement) = (&parts.replica, &parts.replica.agreement);
        Health {
            unread_for: parts.barrier.fresh_age().unwrap_or_else(|| replica.elapsed()),
            stalled_for: replica.stalled(),
            is_cut_off: agreement.is_cut_off(),
            others_serve: agreement.others_serve(),
            hears_nobody: replica.has_others() && replica.elapsed() > STALLED_MAX && agreement.is_silent(),
        }
    }

    /// If this node is the leader, hands over to the voter with the most complete log and waits up to 2 s until that node leads.
    /// Returns `true` if this node is not, or no longer, the leader.
    pub async fn transfer_leadership(&self) -> bool {
        match self.host.parts() {
            Some(parts) => handover::hand_over(&parts.replica, |_| true).await,
            None => true,
        }
    }

    /// Hands over leadership, makes the state durable and stops.
    pub async fn shutdown(&self) {
        self.transfer_leadership().await;
        if let Some(parts) = self.host.parts() {
            let (raft, state) = (parts.replica.raft.clone(), parts.replica.state.clone());
            let stopping = self.host.stopping.clone();
            let state_dir = self.host.dir.join("state");
            let stop = self.host.runtime.spawn(async move {
                stopping.cancel();
                // The result only reports if openraft's task could be joined.
                let _ = raft.shutdown().await;
                if let Err(error) = state.shutdown().await.and_then(|()| files::mark_synced(&state_dir)) {
                    tracing::warn!(%error, "the last checkpoint failed; the next start replays the missing entries");
                }
            });
            if tokio::time::timeout(STOP_TIMEOUT, stop).await.is_err() {
                tracing::warn!("raft did not stop in time");
            } else if let Some(opened) = self.host.opened.get() {
                opened.set_running(false);
            }
        }
        self.host.stopping.cancel();
        self.host.tasks.close();
        if tokio::time::timeout(STOP_TIMEOUT, self.host.tasks.wait()).await.is_err() {
            tracing::warn!("the tasks of raft did not end in time");
        }
        self.end_runtime().await;
    }

    /// Stops the runtime and drops all tasks that are still running on it.
    pub(super) async fn end_runtime(&self) {
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            // Blocks until the remaining tasks are dropped, mostly connections.
            let stop = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(STOP_TIMEOUT));
            if stop.await.is_err() {
                tracing::warn!("the raft runtime did not stop cleanly");
            }
        }
    }

    async fn parts_by(&self, deadline: Instant) -> Result<&Parts, metadata::Error> {
        match self.host.parts_by(deadline).await {
            Some(parts) => Ok(parts),
            None if self.host.stopping.is_cancelled() => Err(metadata::Error::Stopping),
            None => Err(not_yet()),
        }
    }
}

impl Drop for RaftStore {
    fn drop(&mut self) {
        self.host.stopping.cancel();
        if let Some(runtime) = self.runtime.get_mut().take() {
            runtime.shutdown_background();
        }
    }
}

#[async_trait]
impl MetadataStore for RaftStore {
    async fn propose_for(
        &self,
        request: Option<RequestInfo>,
        command: Command,
        deadline: Instant,
    ) -> Result<Outcome, metadata::Error> {
        self.check_fence()?;
        let proposal = self.parts_by(deadline).await?.proposer.propose(request, command, deadline);
        proposal.instrument(step!("propose")).await
    }

    async fn barrier(&self, deadline: Instant) -> Result<(), metadata::Error> {
        self.check_fence()?;
        self.parts_by(deadline).await?.barrier.pass(deadline).instrument(step!("barrier")).await
    }

    fn fresh_age(&self) -> Option<Duration> {
        self.host.parts()?.barrier.fresh_age()
    }

    fn record_client(&self) {
        self.host.record_client();
    }

    fn has_active_clients(&self) -> bool {
        self.host.has_clients() || self.host.parts().is_some_and(|parts| parts.replica.agreement.others_have_clients())
    }

    fn is_backlogged(&self) -> bool {
        let Some(Parts { replica, .. }) = self.host.parts() else { return false };
        replica.state.is_backlogged() || replica.agreement.others_are_backlogged()
    }

    fn is_agreed(&self) -> bool {
        let age = self.host.parts().and_then(|parts| parts.replica.agreement.age());
        age.is_some_and(|age| age <= self.host.options.tick * AGREEMENT_TICKS)
    }

    fn view(&self) -> Result<View, metadata::Error> {
        self.host.parts().ok_or_else(not_yet)?.replica.state.view()
    }
}
