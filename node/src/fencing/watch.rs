//! Guards the primary store while a node with metadata runs: answers calls, and closes the fence if another cluster takes it.

use super::{Fencing, call::Line, rules::steps_back, standing::displaced};
use crate::{
    backup::lineage::Lineage,
    storage::{
        marker::{Kind, Marker},
        monitor::{Found, INTERVAL_URGENT, Report, place_of},
    },
};
use flotilla_base::{lifecycle::Lifecycle, problems::Finding};
use flotilla_proto::{admin::Remedy, wire::metadata as wire};
use flotilla_raft::{ClusterState, RaftStore, offline::Aside};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

/// Time within which a running node notices that another cluster owns the store. From then on, it changes and deletes nothing.
pub(crate) const NOTICE: Duration = Duration::from_secs(10);
/// Time after its last call for which a caller is reported.
const CALLED: Duration = Duration::from_secs(20);

/// Findings of a running node.
#[derive(Default)]
pub(super) struct Watched {
    /// Reason why the last look for calls has failed.
    unanswered: Option<String>,
    /// The last caller, and the time of its call.
    caller: Option<(String, Instant)>,
}

impl Fencing {
    /// Problem of the store or its marker, and the process that asks for the store.
    pub(crate) fn problems(&self) -> Vec<Finding> {
        let monitors = &self.0.monitors;
        let trouble = monitors.primary_problem().map(|text| Finding::new(text, monitors.primary_remedies()));
        let Watched { caller, unanswered } = &self.seen().watched;
        let caller = caller.as_ref().filter(|(_, at)| at.elapsed() < CALLED);

        let unanswered = unanswered.clone().map(|text| Finding::new(text, [Remedy::FixFirstStore]));
        trouble.or(unanswered).into_iter().chain(caller.map(|(who, _)| asks(who).into())).collect()
    }

    /// Runs the monitors of the stores, and acts on their reports. Never returns. `fence` gets a reason when another cluster owns
    /// the store, and `None` when the marker is ours again.
    pub(crate) async fn watch(
        &self,
        raft: &RaftStore,
        lifecycle: &Lifecycle,
        fence: impl Fn(Option<String>) + Send + Sync,
    ) {
        let store = raft.wait_for_store_record().await;
        let step_back = async {
            loop {
                self.0.monitors.wait_for_primary(|report| report.found() == Some(Found::Foreign)).await;
                if raft.obstacle().is_some() && self.step_back(raft, &store, lifecycle).await {
                    return;
                }
                sleep(INTERVAL_URGENT).await;
            }
        };
        tokio::join!(self.0.monitors.run(raft), self.answer_calls(raft, &store), self.operate_fence(fence), step_back);
    }

    /// Closes the fence after two reads that found the marker of another cluster. A marker that is missing, outdated or cannot be
    /// read changes nothing: an outage of the store must not stop changes of the metadata.
    async fn operate_fence(&self, fence: impl Fn(Option<String>) + Send) {
        let is_taken = |report: &Report| {
            report.found.as_ref().is_some_and(|found| found.latest == Found::Foreign && found.length >= INTERVAL_URGENT)
        };
        loop {
            let owner = self.0.monitors.wait_for_primary(is_taken).await.marker;
            let reason = displaced(&owner.map(|owner| owner.cluster_id).unwrap_or_default());
            error!("refusing all changes: {reason}");
            fence(Some(reason));

            self.0.monitors.wait_for_primary(|report| report.found() == Some(Found::Ours)).await;
            info!("the blob store belongs to this cluster again: accepting changes");
            fence(None);
        }
    }

    /// Never returns.
    async fn answer_calls(&self, raft: &RaftStore, store: &wire::Store) {
        let worker = raft.problems().add_unreported_worker("store_calls");
        // Before Raft starts, the node may call to find out if it is a copy. And nothing is written to a wrong store.
        raft.wait_until(|cluster| cluster.has_started).await;
        self.0.monitors.wait_for_primary(|report| report.found() == Some(Found::Ours)).await;

        let line = Line { store: self.blobs(), place: place_of(store) };
        loop {
            let swaps = self.0.stores.roles().swaps;
            let is_billed = self.blobs().is_billed();
            // Where requests cost money, the leader answers for its followers. If that fails, its problem makes them answer.
            let is_relieved = |cluster: &ClusterState| is_billed && cluster.has_sound_leader;
            let record_failure = |failure: Option<String>| {
                worker.report(failure.clone());
                self.seen().watched.unanswered = failure.filter(|_| is_billed);
            };

            let was_relieved = is_relieved(&raft.cluster_state());
            self.seen().watched.unanswered = None;
            worker.stand_by();
            tokio::select! {
                () = line.answer(false, |who| self.record_caller(who), record_failure), if !was_relieved => {}
                _ = raft.wait_until(|cluster| is_relieved(cluster) != was_relieved) => {}
                // The other store has calls of its own.
                _ = self.0.stores.wait_until(|roles| roles.swaps != swaps) => {}
            }
        }
    }

    fn record_caller(&self, who: &str) {
        let before = self.seen().watched.caller.replace((who.to_owned(), Instant::now()));
        if before.is_none_or(|(before, at)| before != who || at.elapsed() >= CALLED) {
            warn!("{}", asks(who));
        }
    }

    /// Restarts a displaced node without a volume as an empty one, which takes the store again when it is free. True if it does.
    async fn step_back(&self, raft: &RaftStore, store: &wire::Store, lifecycle: &Lifecycle) -> bool {
        let kind = if raft.is_only_member() { self.0.kind } else { Kind::Durable };
        let step = async {
            let Some(owner) = Marker::read(self.blobs()).await?.filter(|owner| *owner != store.clone().into()) else {
                return Ok(false);
            };
            let is_continued = Lineage::read(self.blobs()).await?.continues(&(&owner).into(), &place_of(store));
            if !steps_back(kind, is_continued) {
                return Ok(false);
            }
            warn!(
                "cluster {} has continued this registry: this node waits until the blob store is free",
                owner.cluster_id
            );
            self.restart_empty(Aside::Displaced, lifecycle).await.map(|_| true)
        };
        // The monitor reports a store that fails.
        kind == Kind::Ephemeral && step.await.unwrap_or(false)
    }
}

fn asks(who: &str) -> String {
    format!(
        "{who} asks for the blob store of this cluster: unless it is to replace this cluster, stop it and correct its storage"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::lineage;
    use crate::storage::{monitor::Monitors, roles::Stores};
    use bytes::Bytes;
    use flotilla_blobstore::{BlobStore as _, memory::Memory};
    use flotilla_raft::testing::config_of;
    use std::sync::Arc;
    use tokio::sync::mpsc;

    const WATCH: Duration = Duration::from_secs(3);

    fn marker(cluster: &str) -> Marker {
        Marker {
            cluster_id: cluster.into(),
            incarnation: "i".into(),
            token: "t".into(),
            kind: None,
            role: Default::default(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_fence_closes_after_two_reads_of_a_foreign_marker_and_opens_again() {
        let blobs = Arc::new(Memory::new());
        let fencing =
            Fencing::new(&config_of("/nowhere".into(), None), Monitors::new(Stores::single(blobs.clone())), None);
        let (old, ours) = (marker("old"), marker("a"));
        let earlier = vec![wire::StorePlace { cluster_id: "old".into(), incarnation: "i".into() }];
        let store = wire::Store {
            cluster_id: "a".into(),
            incarnation: "i".into(),
            token: "t".into(),
            marked: true,
            earlier,
            generation: 0,
        };
        ours.write(&*blobs).await.expect("written");
        let (sender, mut fences) = mpsc::channel(8);
        let watching = fencing.operate_fence(move |reason| sender.try_send(reason).expect("room"));
        let cluster = ClusterState { store: Some(store), ..ClusterState::default() };
        let monitor = async {
            loop {
                fencing.0.monitors.check(fencing.0.stores.primary_id(), &cluster).await;
                sleep(INTERVAL_URGENT).await;
            }
        };
        let scene = async {
            sleep(WATCH * 2).await;
            assert_eq!(fencing.problems().first().map(|problem| &problem.text), None);
            blobs.write_marker(Bytes::from_static(b"damaged")).await.expect("written");
            sleep(WATCH * 3).await;
            assert!(fences.try_recv().is_err(), "an unreadable marker closes nothing");
            assert!(
                fencing
                    .problems()
                    .first()
                    .map(|problem| &problem.text)
                    .is_some_and(|problem| problem.contains("is missing or damaged"))
            );
            old.write(&*blobs).await.expect("written");
            sleep(WATCH * 3).await;
            assert!(fences.try_recv().is_err(), "nor does that from before the recovery");
            assert!(
                fencing
                    .problems()
                    .first()
                    .map(|problem| &problem.text)
                    .is_some_and(|problem| problem.contains("names the earlier cluster old"))
            );
            marker("b").write(&*blobs).await.expect("written");
            let begun = Instant::now();
            let reason = fences.recv().await.flatten().expect("closed");
            assert!(reason.contains("belongs to cluster b") && begun.elapsed() < WATCH * 2, "{reason}");
            blobs.write_marker(Bytes::from_static(b"damaged")).await.expect("written");
            sleep(WATCH * 3).await;
            assert!(fences.try_recv().is_err(), "an unreadable marker opens nothing");
            ours.write(&*blobs).await.expect("written");
            assert_eq!(fences.recv().await, Some(None));
            // The earlier cluster takes the store back.
            lineage::record_replaced(&*blobs, &(&old).into(), &(&ours).into()).await.expect("written");
            old.write(&*blobs).await.expect("written");
            assert!(fences.recv().await.flatten().is_some_and(|reason| reason.contains("belongs to cluster old")));
        };
        tokio::select! {
            () = watching => {}
            () = monitor => {}
            () = scene => {}
        }
    }
}
