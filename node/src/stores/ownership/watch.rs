//! Watches the marker, and answers calls, while a node with metadata runs.

use super::{
    Ownership,
    call::Line,
    rules::{Found, steps_back},
    standing::{displaced, look, place_of, unmarked},
};
use crate::{
    lifecycle::Lifecycle,
    raft::{RaftStore, offline::Aside},
    stores::{
        archive::lineage::Lineage,
        marker::{Kind, Marker},
    },
};
use flotilla_proto::wire::metadata as wire;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info, warn};

/// Time between two reads of the marker.
const WATCH: Duration = Duration::from_secs(3);
/// The same if requests cost money.
const WATCH_BILLED: Duration = Duration::from_secs(6);
/// The same while the leader watches for this node. Every change passes the fence of the leader.
const WATCH_RELIEVED: Duration = Duration::from_secs(30);
/// The same after a read that did not find this cluster's marker.
const WATCH_AGAIN: Duration = Duration::from_secs(1);
/// Time between two looks for the record of the store, until the node has one.
const POLL: Duration = Duration::from_millis(100);
/// Time within which a running node notices that another cluster owns the store. From then on, it changes and deletes nothing.
pub(crate) const NOTICE: Duration = Duration::from_secs(10);
/// Time after which a second read begins if the first one has not ended.
pub(super) const HEDGE: Duration = Duration::from_secs(3);
/// Time after its last call for which a caller is reported.
const CALLED: Duration = Duration::from_secs(20);

/// Findings of a running node.
#[derive(Default)]
pub(super) struct Watched {
    /// Start of the read of the marker that is under way.
    reading: Option<Instant>,
    /// Problem that the last two reads have found.
    trouble: Option<String>,
    /// True once the marker was that of this cluster.
    has_owned: bool,
    /// Reason why the last look for calls has failed.
    unanswered: Option<String>,
    /// The last caller, and the time of its call.
    caller: Option<(String, Instant)>,
}

impl Watched {
    fn failure(&self) -> Option<String> {
        let hangs = self.reading.is_some_and(|since| since.elapsed() > HEDGE * 2);
        if hangs { Some(away("it does not answer")) } else { self.trouble.clone() }
    }
}

impl Ownership {
    /// True while the marker is missing, or cannot be read.
    pub(crate) fn is_troubled(&self) -> bool {
        self.seen().watched.failure().is_some()
    }

    /// True once the marker was that of this cluster.
    pub(crate) fn has_owned(&self) -> bool {
        self.seen().watched.has_owned
    }

    /// The first of the current problems.
    pub fn problem(&self) -> Option<String> {
        self.problems().into_iter().next()
    }

    /// Problem of the store or its marker, and the process that asks for the store.
    pub(crate) fn problems(&self) -> Vec<String> {
        let watched = &self.seen().watched;
        let Watched { caller, unanswered, .. } = watched;
        let caller = caller.as_ref().filter(|(_, at)| at.elapsed() < CALLED);
        let failure = watched.failure().or_else(|| unanswered.clone());
        failure.into_iter().chain(caller.map(|(who, _)| asks(who))).collect()
    }

    /// Runs while the node does, and never returns. `fence` gets a reason when another cluster owns the store, and `None` when the
    /// marker is ours again.
    pub async fn watch(&self, raft: &RaftStore, lifecycle: &Lifecycle, fence: impl Fn(Option<String>) + Send + Sync) {
        let store = loop {
            match raft.store_record() {
                Some(store) => break store,
                None => sleep(POLL).await,
            }
        };
        let called = |who: &str| {
            let before = self.seen().watched.caller.replace((who.to_owned(), Instant::now()));
            if before.is_none_or(|(before, at)| before != who || at.elapsed() >= CALLED) {
                warn!("{}", asks(who));
            }
        };
        let line = Line { store: self.blobs(), place: place_of(&store) };
        // Where requests cost money, the leader does the work of its followers.
        let is_relieved = || self.blobs().is_billed() && raft.has_sound_leader();
        // As the problem of a leader, this makes its followers answer.
        let failed = |failure: Option<String>| match failure {
            Some(failure) if !self.blobs().is_billed() => debug!("{failure}"),
            failure => self.seen().watched.unanswered = failure,
        };
        let step_back = async {
            // A node that serves reads nothing more from the store for this.
            while !(raft.obstacle().is_some() && self.step_back(raft, &store, lifecycle).await) {
                sleep(WATCH_AGAIN).await;
            }
        };
        let answer = async {
            // Before Raft starts, the node may call to find out if it is a copy. And nothing is written to a wrong store.
            while raft.cluster_id().is_none() || !self.has_owned() {
                sleep(POLL).await;
            }
            line.answer(false, is_relieved, called, failed).await;
        };
        tokio::join!(answer, self.watch_marker(&store, is_relieved, fence), step_back);
    }

    /// Closes the fence after two reads that found the marker of another cluster. A marker that is missing, outdated or cannot be
    /// read changes nothing: an outage of the store must not stop changes of the metadata.
    async fn watch_marker(
        &self,
        store: &wire::Store,
        is_relieved: impl Fn() -> bool + Send,
        fence: impl Fn(Option<String>) + Send,
    ) {
        let (mut is_foreign, mut is_closed, mut trouble) = (false, false, None::<String>);
        loop {
            self.seen().watched.reading = Some(Instant::now());
            let found = hedged(|| look(self.blobs(), store)).await;
            let now = match &found {
                Ok((Found::Ours | Found::Foreign, _)) => None,
                Ok((Found::Earlier | Found::Missing, marker)) => {
                    Some(unmarked(&self.blobs().describe(), marker.as_ref(), &store.cluster_id))
                }
                Err(error) => Some(away(&format!("{error:#}"))),
            };
            match found {
                Ok((Found::Ours, _)) => {
                    self.seen().watched.has_owned = true;
                    if is_closed {
                        info!("the blob store belongs to this cluster again: accepting changes");
                        fence(None);
                    }
                    (is_foreign, is_closed) = (false, false);
                }
                Ok((Found::Foreign, Some(other))) => {
                    if is_foreign && !is_closed {
                        let reason = displaced(&other.cluster_id);
                        error!("refusing all changes: {reason}");
                        fence(Some(reason));
                        is_closed = true;
                    }
                    is_foreign = true;
                }
                _ => {}
            }
            if let (None, Some(now)) = (&trouble, &now) {
                warn!("{now}");
            }
            {
                let watched = &mut self.seen().watched;
                (watched.reading, watched.trouble) = (None, trouble.and(now.clone()));
            }
            trouble = now;
            if is_foreign || trouble.is_some() {
                sleep(WATCH_AGAIN).await;
                continue;
            }
            let read = Instant::now();
            sleep(if self.blobs().is_billed() { WATCH_BILLED } else { WATCH }).await;
            while is_relieved() && read.elapsed() < WATCH_RELIEVED {
                sleep(POLL).await;
            }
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
        // `watch_marker` reports a store that fails.
        kind == Kind::Ephemeral && step.await.unwrap_or(false)
    }
}

fn asks(who: &str) -> String {
    format!(
        "{who} asks for the blob store of this cluster: unless it is to replace this cluster, stop it and correct its storage"
    )
}

fn away(cause: &str) -> String {
    format!("cannot read the marker flotilla.json of the blob store, so pushes and pulls of blobs can fail: {cause}")
}

/// Result of `read`. If it takes long, a second read begins, and the first result counts: after a failure of the network, a
/// request on an old connection may hang.
async fn hedged<T, F: Future<Output = T>>(read: impl Fn() -> F) -> T {
    let mut first = std::pin::pin!(read());
    match tokio::time::timeout(HEDGE, &mut first).await {
        Ok(result) => result,
        Err(_) => tokio::select! {
            result = first => result,
            result = read() => result,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        blobstore::{BlobStore as _, memory::Memory},
        raft::tests::cluster::config_of,
        stores::archive::lineage,
    };
    use bytes::Bytes;
    use std::{cell::Cell, sync::Arc};
    use tokio::sync::mpsc;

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
    async fn a_read_that_hangs_does_not_delay_the_next_one() {
        let reads = Cell::new(0);
        let read = || {
            let number = reads.replace(reads.get() + 1);
            async move {
                if number == 0 {
                    std::future::pending::<()>().await;
                }
                number
            }
        };
        let begun = Instant::now();
        assert_eq!(hedged(read).await, 1);
        assert!(begun.elapsed() < HEDGE * 2);
    }

    #[tokio::test(start_paused = true)]
    async fn the_fence_closes_after_two_reads_of_a_foreign_marker_and_opens_again() {
        let blobs = Arc::new(Memory::new());
        let ownership = Ownership::new(&config_of("/nowhere".into(), None), blobs.clone(), None);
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
        let watching = ownership.watch_marker(&store, || false, move |reason| sender.try_send(reason).expect("room"));
        let scene = async {
            sleep(WATCH * 2).await;
            assert_eq!(ownership.problem(), None);
            blobs.write_marker(Bytes::from_static(b"damaged")).await.expect("written");
            sleep(WATCH * 3).await;
            assert!(fences.try_recv().is_err(), "an unreadable marker closes nothing");
            assert!(ownership.problem().is_some_and(|problem| problem.contains("is missing or damaged")));
            old.write(&*blobs).await.expect("written");
            sleep(WATCH * 3).await;
            assert!(fences.try_recv().is_err(), "nor does that from before the recovery");
            assert!(ownership.problem().is_some_and(|problem| problem.contains("names the earlier cluster old")));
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
            lineage::note_replaced(&*blobs, &(&old).into(), &(&ours).into()).await.expect("written");
            old.write(&*blobs).await.expect("written");
            assert!(fences.recv().await.flatten().is_some_and(|reason| reason.contains("belongs to cluster old")));
        };
        tokio::select! {
            () = watching => {}
            () = scene => {}
        }
    }
}
