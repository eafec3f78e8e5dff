//! The first marker of a cluster. Its leader writes it once, and every node reads it before it becomes ready. This detects
//! directories that are not shared, wrong buckets, lost metadata, and existing data of registry:2.

use super::{
    Fencing,
    call::{ANSWER_WAIT, Caller, Line},
    decisions::ensure_silent,
    standing::{self, displaced, no_marker, wrong_owner},
};
use crate::{
    backup::{
        format::{Place, SnapshotName},
        lineage,
    },
    storage::{
        marker::{Kind, Marker},
        monitor::{self, Found, HEDGE},
    },
};
use anyhow::{anyhow, bail, ensure};
use flotilla_blobstore::{BlobStore, Key, MARKER};
use flotilla_metadata::{self as metadata, MetadataStore};
use flotilla_proto::{admin::Refused, metadata::OLD_TREE, wire::metadata as wire};
use std::{path::Path, time::Duration};
use tokio::time::Instant;
use tracing::warn;
use uuid::Uuid;

/// Time between two checks of a marker that another node is about to write.
const POLL: Duration = Duration::from_millis(50);
/// Time between two attempts while the store is unavailable.
const POLL_STORE_AWAY: Duration = Duration::from_secs(1);
/// Longest wait for one change.
const CHANGE_MAX: Duration = Duration::from_secs(20);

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
        && found.is_earlier(store)
    {
        return Step::Outdated;
    }
    let marked = store.as_ref().is_some_and(|store| store.marked);
    match (store.map(Marker::from), found) {
        (None, Some(found)) if !new_store => Step::Refuse(format!(
            "the data directory has no metadata, but {place} belongs to cluster {}: start with the data directory of that \
             cluster (in a container, mount its volume), or use another store. To give that cluster up and begin an empty \
             registry in {place}, set cluster.newstore: true and cluster.datadir",
            found.cluster_id
        )),
        (None, _) if leads => Step::Create,
        (None, _) => Step::Wait,
        (Some(ours), Some(found)) if ours == found => match (marked, leads) {
            (true, _) => Step::Agreed,
            (false, true) => Step::Mark(ours),
            (false, false) => Step::Wait,
        },
        (Some(ours), Some(found)) if marked || !new_store => Step::Refuse(wrong_owner(place, &found, &ours)),
        (Some(ours), None) if marked => Step::Refuse(no_marker(place, &ours.cluster_id)),
        (Some(ours), _) if leads => Step::Write(ours),
        (Some(_), _) => Step::Wait,
    }
}

/// Refuses a directory with data of registry:2 that no cluster has adopted, before anything is written to it.
pub(crate) fn refuse_distribution(root: &Path) -> anyhow::Result<()> {
    match root.join(OLD_TREE).exists() && !root.join(MARKER).exists() {
        true => Err(distribution(&root.display().to_string())),
        false => Ok(()),
    }
}

/// Refusal of a store with data of registry:2.
pub(crate) fn distribution(place: &str) -> anyhow::Error {
    anyhow!(
        "{place} holds data of registry:2 ({OLD_TREE}). To take it over where it lies, set adopt.enabled: true \
         (REGISTRY_ADOPT_ENABLED=true). `flotilla adopt check CONFIG` shows what will come; see \
         docs/migrate-from-registry2.md"
    )
}

impl Fencing {
    /// Returns when metadata and store agree; fails if they do not belong together. Waits while the store is unavailable, and tells
    /// `say` why. `new_store` is `cluster.newstore`, and `adopts` is `adopt.enabled`.
    pub(crate) async fn establish(
        &self,
        metadata: &dyn MetadataStore,
        leads: &(dyn Fn() -> bool + Send + Sync),
        cluster_id: &str,
        (new_store, adopts): (bool, bool),
        say: &(dyn Fn(String) + Send + Sync),
    ) -> anyhow::Result<()> {
        let (blobs, place) = (self.blobs(), self.blobs().describe());
        let wait = async |reason: String| {
            warn!("{reason}");
            say(reason);
            tokio::time::sleep(POLL_STORE_AWAY).await;
        };
        let away = |verb: &str, error: anyhow::Error| {
            format!(
                "cannot {verb} the marker flotilla.json of {place}, will retry; nothing can be pushed until then: {error:#}"
            )
        };
        // The marker that this cluster may replace.
        let mut replaces = None;
        loop {
            let found = match look(blobs).await {
                Ok(Content::Marker(marker)) => marker,
                Ok(Content::Distribution) if adopts => None,
                Ok(Content::Distribution) => return Err(distribution(&place)),
                Err(error) => {
                    wait(away("read", error)).await;
                    continue;
                }
            };
            if again_later(metadata.barrier(Instant::now() + CHANGE_MAX).await)?.is_none() {
                tokio::time::sleep(POLL).await;
                continue;
            }
            let store = metadata.view()?.cluster()?.store;
            let is_new = !store.as_ref().is_some_and(|store| store.marked);
            let other = found.as_ref().filter(|found| is_new && found.cluster_id != cluster_id);
            if let Some(other) = other.filter(|other| replaces.as_ref() != Some(*other)) {
                match self.may_begin_anew(other, new_store).await {
                    Ok(may) => replaces = may.then(|| other.clone()),
                    Err(error) if error.is::<Refused>() => return Err(error),
                    Err(error) => {
                        wait(away("check", error)).await;
                        continue;
                    }
                }
            }
            match next(store.clone(), found.clone(), leads(), replaces.is_some() && replaces == found, &place) {
                Step::Agreed => {
                    // Rewritten only if the kind has changed: a node that takes the store at this moment is displaced again.
                    let is_stale = |found: &Marker| found.kind != Some(self.0.kind) && leads();
                    let Some(marker) = found.filter(is_stale) else { return Ok(()) };
                    let promises_too_much = marker.kind == Some(Kind::Ephemeral);
                    let rewrite = async {
                        let is_ours = Marker::read(blobs).await?.as_ref() == Some(&marker);
                        if is_ours { marker.of_kind(self.0.kind).write(blobs).await } else { Ok(()) }
                    };
                    match rewrite.await {
                        Ok(()) => return Ok(()),
                        Err(error) if promises_too_much => wait(away("write", error)).await,
                        // A store that is full, or refuses writes, still serves pulls.
                        Err(error) => {
                            warn!("cannot add the kind of this cluster to flotilla.json: {error:#}");
                            return Ok(());
                        }
                    }
                }
                // The metadata is read after the store: the leader may have written and recorded the marker in between.
                Step::Refuse(why) => match look(blobs).await {
                    Ok(Content::Marker(again)) if again != found => {}
                    Ok(_) if found.is_none() && self.0.stores.pair().is_some() => {
                        wait(format!("{why}. {}", standing::SWITCH)).await;
                    }
                    Ok(_) => bail!(why),
                    Err(error) => wait(away("read", error)).await,
                },
                Step::Wait => tokio::time::sleep(POLL).await,
                Step::Outdated => wait(monitor::unmarked(&place, found.as_ref(), &store.unwrap_or_default())).await,
                Step::Create => {
                    let id = || Uuid::new_v4().simple().to_string();
                    let create =
                        wire::CreateStore { cluster_id: cluster_id.to_owned(), incarnation: short(&id()), token: id() };
                    again_later(metadata.change(create).await)?;
                }
                Step::Write(marker) => {
                    warn!(
                        "creating a new registry in {place}. If you expected an existing one, stop this node, and check that \
                         its volumes are mounted"
                    );
                    let write = async {
                        if let Some(old) = found.as_ref().filter(|_| new_store) {
                            lineage::record_replaced(blobs, &(&marker).into(), &old.into()).await?;
                        }
                        marker.of_kind(self.0.kind).write(blobs).await
                    };
                    if let Err(error) = write.await {
                        wait(away("write", error)).await;
                    }
                }
                Step::Mark(marker) => {
                    let mark = wire::MarkStore { token: marker.token };
                    again_later(metadata.change(mark).await)?;
                }
            }
        }
    }

    /// True if a new, empty cluster may replace the marker of `owner`: with `cluster.newstore`, or if the owner ended before it stored
    /// anything. Fails with [`Refused`] if `cluster.newstore` must not be followed.
    pub(crate) async fn may_begin_anew(&self, owner: &Marker, new_store: bool) -> anyhow::Result<bool> {
        let (blobs, place) = (self.blobs(), Place::from(owner));
        if owner.role.is_copy() {
            return Ok(false);
        }
        if new_store {
            let read_only =
                "cluster.newstore is set, but a read-only node does not take the blob store of another cluster";
            ensure!(!self.0.is_read_only, Refused::Disabled(read_only.to_owned()));
            let advice =
                "cluster.newstore would end it. Use another bucket or root directory, or stop all its nodes first";
            return ensure_silent(blobs, [place].into(), &Caller::new("a node with cluster.newstore"), false, advice)
                .await
                .map(|()| true);
        }
        if !self.0.has_archive || self.0.is_read_only {
            return Ok(false);
        }
        // The whole store counts: a recovered cluster needs the objects of the earlier one.
        let mut page = blobs.list("", None).await?;
        if let Some(old) = page.objects.iter().position(|object| object.key.starts_with(OLD_TREE)) {
            // The content of registry:2 is adopted again.
            let rest = blobs.list("", Some(&format!("{OLD_TREE}~"))).await?;
            page.objects.splice(old.., rest.objects);
            page.more = rest.more;
        }
        let is_data = |key: &str| key.parse::<Key>().is_ok() || SnapshotName::parse(key).is_some_and(|(.., last)| last);
        let has_data = page.more || page.objects.iter().any(|object| is_data(&object.key));
        Ok(!has_data && !Line { store: blobs, place }.is_answered(&Caller::node(""), ANSWER_WAIT).await?)
    }
}

/// Id of the cluster that the marker names. `None` if there is none, or if it cannot be read soon: a node also starts during an
/// outage of the store.
pub(crate) async fn named_cluster(blobs: &dyn BlobStore) -> Option<String> {
    Some(tokio::time::timeout(HEDGE, Marker::read(blobs)).await.ok()?.ok()??.cluster_id)
}

/// Reason to close the fence of a starting node: the marker is that of another cluster.
pub(crate) struct Moved {
    /// Cause and next step.
    pub(crate) reason: String,
    /// True if this cluster has never used the store.
    pub(crate) is_wrong_store: bool,
}

/// Compares the marker with the one that this cluster has written. Fails if the marker or the state cannot be read.
pub(crate) async fn moved(metadata: &dyn MetadataStore, blobs: &dyn BlobStore) -> anyhow::Result<Option<Moved>> {
    let Some(store) = metadata.view()?.cluster()?.store.filter(|store| store.marked) else { return Ok(None) };
    let (Found::Foreign, Some(other)) = monitor::look(blobs, &store).await? else { return Ok(None) };
    Ok(Some(match standing::has_objects(blobs, &store).await? {
        true => Moved { reason: displaced(&other.cluster_id), is_wrong_store: false },
        false => Moved { reason: wrong_owner(&blobs.describe(), &other, &store.into()), is_wrong_store: true },
    }))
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

    fn store(cluster: &str, marked: bool) -> Option<wire::Store> {
        let (cluster_id, incarnation, token) = (cluster.into(), "i".into(), "t".into());
        Some(wire::Store { cluster_id, incarnation, token, marked, ..Default::default() })
    }

    fn marker(cluster: &str) -> Option<Marker> {
        Some(Marker {
            cluster_id: cluster.into(),
            incarnation: "i".into(),
            token: "t".into(),
            kind: None,
            role: Default::default(),
        })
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

    #[test]
    fn newstore_takes_a_store_over_once() {
        assert_eq!(next(None, marker("old"), true, true, "x"), Step::Create);
        assert_eq!(
            next(store("new", false), marker("old"), true, true, "x"),
            Step::Write(marker("new").expect("some"))
        );
    }
}
