//! Ties the metadata to one blob store: the marker `flotilla.json` in the store's root names the cluster that owns the store.
//!
//! The leader of a new cluster writes the marker once, and every node reads it before it becomes ready. This detects directories
//! that are not shared, wrong buckets, lost metadata, and existing data of registry:2.
//!
//! A recovery (`command::recover`) replaces the marker. Running nodes of the old cluster notice it and refuse changes ([`watch`]).

use crate::{
    blobstore::BlobStore,
    metadata::{self, MetadataStore},
};
use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use serde::{Deserialize, Serialize};
use std::{path::Path, sync::Arc, time::Duration};
use tokio::time::Instant;
use tracing::{error, info, warn};
use uuid::Uuid;

/// Time between two checks of a marker that another node is about to write.
const POLL: Duration = Duration::from_millis(50);
/// Time between two attempts while the store is unavailable.
const POLL_STORE_AWAY: Duration = Duration::from_secs(1);
/// Time between two reads of the marker by a running node.
const WATCH: Duration = Duration::from_secs(3);
/// The same after a read that found the marker of another cluster.
const WATCH_FOREIGN: Duration = Duration::from_secs(1);
/// Time within which a running node notices that another cluster owns the store. From then on, it changes and deletes nothing.
pub(crate) const NOTICE: Duration = Duration::from_secs(10);
/// Time after which a second read begins if the first one has not ended.
const HEDGE: Duration = Duration::from_secs(3);
/// Longest wait for one change.
const PATIENCE: Duration = Duration::from_secs(20);

/// The content of `flotilla.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) cluster_id: String,
    pub(crate) incarnation: String,
    pub(crate) token: String,
}

impl Marker {
    /// Reads the marker of a store. `None` if there is none.
    pub(crate) async fn read(blobs: &dyn BlobStore) -> anyhow::Result<Option<Self>> {
        let text = blobs.read_marker().await?;
        text.map(|text| serde_json::from_slice(&text).context("flotilla.json is damaged")).transpose()
    }

    /// Writes the marker to a store and replaces the present one.
    pub(crate) async fn write(&self, blobs: &dyn BlobStore) -> anyhow::Result<()> {
        let text = serde_json::to_vec_pretty(self).context("marker")?;
        Ok(blobs.write_marker(Bytes::from(text)).await?)
    }

    /// True if the cluster that owns `store` has replaced this marker in a recovery. Some stores still return it for a while.
    fn is_outdated(&self, store: &wire::Store) -> bool {
        let mut earlier = store.earlier.iter();
        earlier.any(|place| place.cluster_id == self.cluster_id && place.incarnation == self.incarnation)
    }
}

impl From<wire::Store> for Marker {
    fn from(store: wire::Store) -> Self {
        Self { cluster_id: store.cluster_id, incarnation: store.incarnation, token: store.token }
    }
}

/// Next step of a node that compares the marker with the metadata.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// The leader creates the store's identity (incarnation and token) through the log.
    Create,
    /// The leader writes this marker to the store.
    Write(Marker),
    /// The leader records that the marker is in place.
    Mark(Marker),
    /// Another node has to act first.
    Wait,
    /// The store has to return the marker that a recovery has written.
    Outdated,
    /// Metadata and store agree.
    Agreed,
    /// Metadata and store do not belong together, for this reason.
    Refuse(String),
}

/// Decides the next step, without any effects.
fn next(store: Option<wire::Store>, found: Option<Marker>, leads: bool, new_store: bool, place: &str) -> Step {
    if let (Some(store), Some(found)) = (&store, &found)
        && found.is_outdated(store)
    {
        return Step::Outdated;
    }
    let marked = store.as_ref().is_some_and(|store| store.marked);
    match (store.map(Marker::from), found) {
        (None, Some(found)) if !new_store => Step::Refuse(format!(
            "the data directory has no metadata, but {place} belongs to cluster {}: start with the data directory of that \
             cluster (in a container, mount its volume). To begin an empty registry in {place} instead, set cluster.newstore: \
             true and cluster.datadir",
            found.cluster_id
        )),
        (None, _) if leads => Step::Create,
        (None, _) => Step::Wait,
        (Some(ours), Some(found)) if ours == found => match (marked, leads) {
            (true, _) => Step::Agreed,
            (false, true) => Step::Mark(ours),
            (false, false) => Step::Wait,
        },
        (Some(ours), Some(found)) if marked || !new_store => Step::Refuse(format!(
            "{place} belongs to cluster {} (incarnation {}), the metadata to cluster {} (incarnation {}): point storage at \
             the right bucket or directory. If that is this cluster after its recovery, empty the data directory and start \
             this node again",
            found.cluster_id, found.incarnation, ours.cluster_id, ours.incarnation
        )),
        (Some(ours), None) if marked => Step::Refuse(format!(
            "{place} has no marker flotilla.json, but cluster {} has written one: every node must see the same bucket or \
             shared directory",
            ours.cluster_id
        )),
        (Some(ours), _) if leads => Step::Write(ours),
        (Some(_), _) => Step::Wait,
    }
}

/// Refuses a directory with data of registry:2, before anything is written to it.
pub(super) fn refuse_distribution(root: &Path) -> anyhow::Result<()> {
    match root.join("docker/registry/v2").exists() {
        true => Err(distribution(&root.display().to_string())),
        false => Ok(()),
    }
}

fn distribution(place: &str) -> anyhow::Error {
    anyhow!(
        "{place} holds a registry:2 layout (docker/registry/v2): use another root directory and copy the \
         images, see docs/migrate-from-registry2.md"
    )
}

/// Returns when metadata and store agree; fails if they do not belong together. Waits while the store is unavailable.
pub(super) async fn establish(
    metadata: &dyn MetadataStore,
    blobs: &dyn BlobStore,
    leads: &(dyn Fn() -> bool + Send + Sync),
    cluster_id: &str,
    new_store: bool,
) -> anyhow::Result<()> {
    let place = blobs.describe();
    loop {
        let found = match look(blobs).await {
            Ok(found) => found,
            Err(error) => {
                warn!("cannot read the marker flotilla.json of {place}, will retry: {error:#}");
                tokio::time::sleep(POLL_STORE_AWAY).await;
                continue;
            }
        };
        if again_later(metadata.barrier(Instant::now() + PATIENCE).await)?.is_none() {
            tokio::time::sleep(POLL).await;
            continue;
        }
        let store = metadata.view()?.cluster()?.store;
        let found = match found {
            Content::Distribution => return Err(distribution(&place)),
            Content::Marker(marker) => marker,
        };
        match next(store, found.clone(), leads(), new_store, &place) {
            Step::Agreed => return Ok(()),
            // The metadata is read after the store: the leader may have written and recorded the marker in between.
            Step::Refuse(why) => match look(blobs).await {
                Ok(Content::Marker(again)) if again != found => {}
                Ok(_) => bail!(why),
                Err(error) => {
                    warn!("cannot read the marker flotilla.json of {place} a second time, will retry: {error:#}");
                    tokio::time::sleep(POLL_STORE_AWAY).await;
                }
            },
            Step::Wait => tokio::time::sleep(POLL).await,
            Step::Outdated => {
                warn!("{place} still returns the flotilla.json from before the recovery of this cluster, will retry");
                tokio::time::sleep(POLL_STORE_AWAY).await;
            }
            Step::Create => {
                let id = || Uuid::new_v4().simple().to_string();
                let create =
                    wire::CreateStore { cluster_id: cluster_id.to_owned(), incarnation: short(&id()), token: id() };
                again_later(metadata.change(create).await)?;
            }
            Step::Write(marker) => {
                info!("writing the marker flotilla.json of {place}");
                if let Err(error) = marker.write(blobs).await {
                    warn!("cannot write the marker flotilla.json of {place}, will retry: {error:#}");
                    tokio::time::sleep(POLL_STORE_AWAY).await;
                }
            }
            Step::Mark(marker) => {
                let mark = wire::MarkStore { token: marker.token };
                again_later(metadata.change(mark).await)?;
            }
        }
    }
}

/// Watches the marker while the node runs, and never returns. `fence` gets a reason after two reads that found the marker of
/// another cluster, and `None` when the marker is ours again. A marker that is missing, outdated or cannot be read changes
/// nothing: an outage of the store must not stop changes of the metadata.
pub(super) async fn watch(
    metadata: Arc<dyn MetadataStore>,
    blobs: Arc<dyn BlobStore>,
    fence: impl Fn(Option<String>) + Send,
) {
    let (metadata, blobs) = (&*metadata, &*blobs);
    let (mut is_foreign, mut is_closed, mut is_unknown) = (false, false, false);
    loop {
        match hedged(|| owner(metadata, blobs)).await {
            Ok(None) => {
                if is_closed {
                    info!("the blob store belongs to this cluster again: accepting changes");
                    fence(None);
                }
                (is_foreign, is_closed, is_unknown) = (false, false, false);
            }
            Ok(Some(other)) => {
                if is_foreign && !is_closed {
                    let reason = moved_to(&other);
                    error!("refusing all changes: {reason}");
                    fence(Some(reason));
                    is_closed = true;
                }
                (is_foreign, is_unknown) = (true, false);
            }
            Err(error) => {
                if !is_unknown {
                    warn!("cannot check to which cluster the blob store belongs: {error:#}");
                }
                is_unknown = true;
            }
        }
        tokio::time::sleep(if is_foreign { WATCH_FOREIGN } else { WATCH }).await;
    }
}

/// Id of the cluster that the marker names. `None` if there is none, or if it cannot be read soon: a node also starts during an
/// outage of the store.
pub(super) async fn named_cluster(blobs: &dyn BlobStore) -> Option<String> {
    Some(tokio::time::timeout(HEDGE, Marker::read(blobs)).await.ok()?.ok()??.cluster_id)
}

/// Reason to close the fence of a starting node: another cluster has replaced the marker that this one has written. Fails if the
/// marker or the state cannot be read.
pub(super) async fn moved(metadata: &dyn MetadataStore, blobs: &dyn BlobStore) -> anyhow::Result<Option<String>> {
    let Some(found) = Marker::read(blobs).await? else { return Ok(None) };
    let store = metadata.view()?.cluster()?.store.filter(|store| store.marked && !found.is_outdated(store));
    Ok(store.is_some_and(|store| Marker::from(store) != found).then(|| moved_to(&found.cluster_id)))
}

fn moved_to(other: &str) -> String {
    format!(
        "the blob store now belongs to cluster {other}; if that is this cluster after its recovery, stop this node, empty its \
         data directory and start it again; otherwise check that storage names the right bucket or directory; see docs/damage.md"
    )
}

/// Id of the cluster that owns the store; `None` if it is this one.
async fn owner(metadata: &dyn MetadataStore, blobs: &dyn BlobStore) -> anyhow::Result<Option<String>> {
    let found = Marker::read(blobs).await?.context("it has no marker flotilla.json")?;
    let store = metadata.view()?.cluster()?.store.context("this cluster has no blob store yet")?;
    anyhow::ensure!(!found.is_outdated(&store), "it still returns the marker from before the recovery of this cluster");
    Ok((Marker::from(store) != found).then_some(found.cluster_id))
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

/// `None` if the cluster cannot answer at the moment: a starting node tries again. Proposals are safe to repeat, because the
/// state accepts only the first of each kind.
fn again_later<T>(answer: Result<T, metadata::Error>) -> Result<Option<T>, metadata::Error> {
    match answer {
        Err(error @ (metadata::Error::NoQuorum(_) | metadata::Error::Overloaded)) => {
            warn!("waiting for the cluster before the store's marker can be checked: {error}");
            Ok(None)
        }
        answer => answer.map(Some),
    }
}

/// Content of the store's root.
enum Content {
    Marker(Option<Marker>),
    Distribution,
}

async fn look(blobs: &dyn BlobStore) -> anyhow::Result<Content> {
    match Marker::read(blobs).await? {
        Some(marker) => Ok(Content::Marker(Some(marker))),
        None if blobs.holds_distribution_layout().await? => Ok(Content::Distribution),
        None => Ok(Content::Marker(None)),
    }
}

/// First eight characters: enough to tell the incarnations of a cluster apart, and short, because every object key contains them.
fn short(id: &str) -> String {
    id.chars().take(8).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        blobstore::memory::Memory,
        metadata::{Command, local::LocalStore, state::hand_over},
    };
    use std::cell::Cell;
    use tokio::sync::mpsc;

    fn store(cluster: &str, marked: bool) -> Option<wire::Store> {
        let (cluster_id, incarnation, token) = (cluster.into(), "i".into(), "t".into());
        Some(wire::Store { cluster_id, incarnation, token, marked, earlier: vec![] })
    }

    fn marker(cluster: &str) -> Option<Marker> {
        Some(Marker { cluster_id: cluster.into(), incarnation: "i".into(), token: "t".into() })
    }

    #[test]
    fn a_new_cluster_founds_an_empty_store_and_only_its_leader_writes() {
        assert_eq!(next(None, None, true, false, "x"), Step::Create);
        assert_eq!(next(None, None, false, false, "x"), Step::Wait);
        assert_eq!(next(store("a", false), None, true, false, "x"), Step::Write(marker("a").expect("some")));
        assert_eq!(next(store("a", false), None, false, false, "x"), Step::Wait);
        assert_eq!(next(store("a", false), marker("a"), true, false, "x"), Step::Mark(marker("a").expect("some")));
        assert_eq!(next(store("a", false), marker("a"), false, false, "x"), Step::Wait);
        assert_eq!(next(store("a", true), marker("a"), false, false, "x"), Step::Agreed);
    }

    #[test]
    fn metadata_and_store_that_do_not_belong_together_are_refused() {
        let refused = |store: Option<wire::Store>, found: Option<Marker>, new_store| {
            let step = |leads| next(store.clone(), found.clone(), leads, new_store, "x");
            [true, false].into_iter().all(|leads| matches!(step(leads), Step::Refuse(_)))
        };
        assert!(refused(None, marker("a"), false), "lost metadata");
        assert!(refused(store("a", true), marker("b"), false), "wrong bucket");
        assert!(refused(store("a", true), marker("b"), true), "wrong bucket, newstore left in the file");
        assert!(refused(store("a", false), marker("b"), false), "another cluster was faster");
        assert!(refused(store("a", true), None, false), "unshared directory");
        assert!(refused(store("a", true), None, true), "unshared directory, newstore left in the file");
    }

    #[test]
    fn a_recovered_cluster_waits_while_the_store_returns_the_old_marker() {
        let place = wire::StorePlace { cluster_id: "old".into(), incarnation: "i".into() };
        let recovered = store("a", true).map(|store| wire::Store { earlier: vec![place], ..store });
        for leads in [true, false] {
            assert_eq!(next(recovered.clone(), marker("old"), leads, false, "x"), Step::Outdated);
            assert_eq!(next(recovered.clone(), marker("a"), leads, false, "x"), Step::Agreed);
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
        let (metadata, blobs) = (Arc::new(LocalStore::new()), Arc::new(Memory::new()));
        let (old, ours) = (marker("old").expect("some"), marker("a").expect("some"));
        let Marker { cluster_id, incarnation, token } = old.clone();
        metadata.apply(Command::CreateStore(wire::CreateStore { cluster_id, incarnation, token })).expect("applied");
        metadata.corrupt(|tables| hand_over(tables, 1, store("a", true).expect("some")).expect("recovered"));
        ours.write(&*blobs).await.expect("written");
        let (sender, mut fences) = mpsc::channel(8);
        let watching = watch(metadata, blobs.clone(), move |reason| sender.try_send(reason).expect("room"));
        let scene = async {
            tokio::time::sleep(WATCH * 2).await;
            blobs.write_marker(Bytes::from_static(b"damaged")).await.expect("written");
            tokio::time::sleep(WATCH * 3).await;
            assert!(fences.try_recv().is_err(), "an unreadable marker closes nothing");
            old.write(&*blobs).await.expect("written");
            tokio::time::sleep(WATCH * 3).await;
            assert!(fences.try_recv().is_err(), "nor does that from before the recovery");
            marker("b").expect("some").write(&*blobs).await.expect("written");
            let begun = Instant::now();
            let reason = fences.recv().await.flatten().expect("closed");
            assert!(reason.contains("belongs to cluster b") && begun.elapsed() < WATCH * 2, "{reason}");
            blobs.write_marker(Bytes::from_static(b"damaged")).await.expect("written");
            tokio::time::sleep(WATCH * 3).await;
            assert!(fences.try_recv().is_err(), "an unreadable marker opens nothing");
            ours.write(&*blobs).await.expect("written");
            assert_eq!(fences.recv().await, Some(None));
        };
        tokio::select! {
            () = watching => {}
            () = scene => {}
        }
    }

    #[test]
    fn newstore_takes_a_store_over_once() {
        assert_eq!(next(None, marker("old"), true, true, "x"), Step::Create);
        assert_eq!(
            next(store("new", false), marker("old"), true, true, "x"),
            Step::Write(marker("new").expect("some"))
        );
    }
}
