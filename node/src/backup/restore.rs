//! Restores the metadata of a cluster from its archive, in these steps:
//!
//! 1. [`Source::load`] reads the newest snapshot before the moment, and the log after it. Damage is found here, before
//!    anything changes.
//! 2. [`Successor::announce`] makes a new cluster the owner of the blob store. The old cluster notices this within
//!    seconds, and then refuses all changes (`fencing`).
//! 3. [`Source::advance`] reads what the old cluster has archived since.
//! 4. [`Successor::take`] hands the state to the new cluster, and begins its archive. After an interruption before the
//!    end of this step, the next restore finds the old archive through `lineage`.
//!
//! The leader reads the marker after each write to the archive. So if clients wait for the archive (`backup.sync`), the
//! old cluster confirms no change after step 2 that step 3 could miss. `metadata::state::recovery` changes the state in
//! step 4.
//!
//! `flotilla restore` runs these steps. So does a node with an empty data directory that would otherwise form a new
//! cluster, if it may take the store (`fencing::origin`).
//!
//! A missing object is detected by the gap before the next one, which is written about a second after the last change.

use super::{
    format::Place,
    lineage::{self, Lineage, Parent},
    read::{self, Archive, Entry, Moment, Point, Snapshot},
    write,
};
use crate::storage::marker::{Kind, Marker, Role};
use anyhow::{Context, ensure};
use flotilla_blobstore::{BlobStore, Key};
use flotilla_client::progress::{Done, Progress};
use flotilla_proto::wire::{cluster as wire, metadata as meta};
use flotilla_raft::{
    self as raft,
    offline::{Restored, new_store},
    types::NodeInfo,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use std::{collections::BTreeSet, path::Path, sync::Arc};
use tokio::{sync::mpsc, task::spawn_blocking};
use tokio_util::sync::CancellationToken;

/// Reason for which collection deletes nothing after a restore by an operator.
pub(crate) const HOLD: &str = "restored: check the images, then run `flotillactl gc resume`";
/// Advice after a loss of the last changes, which may have revoked something.
pub(crate) const CHECK_ACCESS: &str =
    "Run `flotillactl policy get` and `robot list`: a rule or a robot that you removed last may be back";
/// Size of the log entries that are applied in one step, in bytes.
const BATCH_BYTES: usize = 8 << 20;
/// Number of parts of a snapshot that are read before the disk has written the last one.
const CHUNKS_AHEAD: usize = 2;
/// Number of log entries after which the progress is reported again.
const SHOWN_EVERY: u64 = 64;
/// Number of places of earlier clusters that are looked at in parallel.
const LOOKS: usize = 16;

/// End of the history that is restored.
#[derive(Clone, Copy, Debug)]
struct End {
    moment: Moment,
    /// Last entry that belongs to the history; `None`: all do.
    last: Option<u64>,
}

impl End {
    fn includes(self, point: Point) -> bool {
        self.moment.includes(point) && self.last.is_none_or(|last| point.index <= last)
    }

    /// True if no later entry can belong to the history. Then later objects are not read: they may be damaged.
    fn is_at(self, point: Point) -> bool {
        let index = if let Moment::Index(index) = self.moment { Some(index) } else { None };
        [index, self.last].into_iter().flatten().any(|last| point.index >= last)
    }
}

/// Archive and moment to restore.
pub(crate) struct Source {
    /// The archive.
    pub archive: Archive,
    /// If `archive` is in the second store, the one in the first. The old cluster may still add entries to that.
    in_first_store: Option<Archive>,
    end: End,
    /// Shows how far the restore is.
    pub progress: Progress,
    /// Index of the last entry that is expected, for `progress`; 0 if it is unknown.
    expected: u64,
    /// True if damage in the log ends the history, instead of being an error.
    stops_at_damage: bool,
}

/// Restored metadata.
pub(crate) struct Loaded {
    /// The state.
    pub state: Restored,
    /// The last moment that it contains.
    pub reached: Point,
    /// Damage that was found, and did not prevent the restore.
    pub notes: Vec<String>,
    /// True if damage hides later entries; only `Source::to_last_readable` allows that.
    pub is_cut_short: bool,
}

impl Source {
    fn new(archive: Archive, end: End) -> Self {
        Self { archive, in_first_store: None, end, progress: Progress::default(), expected: 0, stops_at_damage: false }
    }

    /// The last moment of a history of which the second store has more than the first.
    pub(crate) fn in_both_stores(first: Archive, second: Archive) -> Self {
        Self { in_first_store: Some(first), ..Self::new(second, End { moment: Moment::Newest, last: None }) }
    }

    /// Finds `moment` in the history of the cluster at `place`. This history may begin in the archives of earlier clusters. `None`
    /// if it does not contain the moment.
    pub(crate) async fn find(
        store: &Arc<dyn BlobStore>,
        mut place: Place,
        moment: Moment,
    ) -> anyhow::Result<Option<Self>> {
        let mut end = End { moment, last: None };
        loop {
            let archive = Archive::open(store, place).await?;
            if archive.snapshots.iter().any(|snapshot| end.includes(snapshot.point())) {
                return Ok(Some(Self::new(archive, end)));
            }
            let Some(parent) = Parent::of(&**store, &archive.place).await? else { return Ok(None) };
            // An interrupted restore leaves no snapshot either, but then the cluster has never run.
            if archive.snapshots.is_empty() && !store.list(&archive.place.logs(), None).await?.objects.is_empty() {
                let (prefix, parent) = (archive.place.snapshots(), parent.place.cluster_id);
                return Err(read::Error::SnapshotMissing { prefix, parent }.into());
            }
            end.last = [end.last, parent.last].into_iter().flatten().min();
            place = parent.place;
        }
    }

    /// All of this archive that can be read, even if an interrupted restore has chosen an earlier moment.
    pub(super) fn to_last_readable(&self) -> Self {
        Self { stops_at_damage: true, ..Self::new(self.archive.clone(), End { moment: Moment::Newest, last: None }) }
    }

    /// Shows the progress on standard error.
    pub(crate) async fn shown(self) -> Self {
        // If the listing fails, so does the restore, which then says why.
        let last = self.archive.spans().await.ok().and_then(|spans| Some(spans.last()?.to.index));
        let wanted = if let Moment::Index(index) = self.end.moment { Some(index) } else { None };
        let expected = [last, wanted, self.end.last].into_iter().flatten().min().unwrap_or(0);
        Self { progress: Progress::shown(), expected, ..self }
    }

    /// True if an operator has chosen an earlier moment than the last one, in a restore that did not finish.
    pub(crate) fn was_chosen(&self) -> bool {
        self.end.last.is_some()
    }

    /// True for the last moment of an archive, unless a second one is read, too.
    pub(super) fn is_end_of_one_archive(&self) -> bool {
        self.end.moment == Moment::Newest && !self.was_chosen() && self.in_first_store.is_none()
    }

    /// Restores the metadata in the data directory `dir`, which stays empty otherwise.
    pub(crate) async fn load(&self, dir: &Path) -> anyhow::Result<Loaded> {
        let mut damage = Vec::new();
        for snapshot in self.archive.snapshots.iter().rev().filter(|snapshot| self.end.includes(snapshot.point())) {
            match load(dir, snapshot, &self.progress).await {
                Ok(state) => {
                    let notes = damage.iter().map(|damage| format!("{damage}; using the snapshot before it")).collect();
                    return self.advance(Loaded { state, reached: snapshot.point(), notes, is_cut_short: false }).await;
                }
                Err(error) if is_damage(&error) => damage.push(format!("{error:#}")),
                Err(error) => return Err(error),
            }
        }
        let prefix = self.archive.place.prefix();
        Err(raft::Error::Unrecoverable(format!("no snapshot in {prefix} can be used: {}", damage.join("; "))).into())
    }

    /// Applies the log entries after `loaded`, up to the moment to restore.
    pub(crate) async fn advance(&self, loaded: Loaded) -> anyhow::Result<Loaded> {
        let loaded = self.advance_in(&self.archive, loaded).await?;
        match &self.in_first_store {
            Some(archive) => self.advance_in(archive, loaded).await,
            None => Ok(loaded),
        }
    }

    async fn advance_in(&self, archive: &Archive, mut loaded: Loaded) -> anyhow::Result<Loaded> {
        let mut entries = archive.entries(loaded.reached.index);
        let (mut batch, mut bytes, mut last) = (Vec::new(), 0, loaded.reached);
        let (first, all) = (last.index, self.expected.saturating_sub(last.index));
        loop {
            if (last.index - first).is_multiple_of(SHOWN_EVERY) {
                self.progress.set("applying the log", Done::Items(last.index - first, all, "entry"));
            }
            let next = if self.end.is_at(last) { Ok(None) } else { entries.try_next().await };
            let next = next.map(|entry| entry.filter(|entry| self.end.includes(entry.point)));
            let is_end = !matches!(next, Ok(Some(_)));
            if bytes >= BATCH_BYTES || is_end && !batch.is_empty() {
                loaded = loaded.apply(std::mem::take(&mut batch), last).await?;
                bytes = 0;
            }
            match next {
                Ok(Some(Entry { point, entry })) => {
                    bytes += entry.encoded_len();
                    batch.push(entry);
                    last = Point { index: point.index, wall_ms: point.wall_ms.max(read::past(last.wall_ms)) };
                }
                Ok(None) => break,
                Err(error @ read::Error::Store(_)) => {
                    return Err(error).context("the blob store has failed before the end of the archive: try again");
                }
                Err(_) if self.stops_at_damage => return Ok(Loaded { is_cut_short: true, ..loaded }),
                Err(error) => return Err(error).with_context(|| last_good(loaded.reached)),
            }
        }
        if let Moment::Index(index) = self.end.moment {
            ensure!(loaded.reached.index == index, "the archive ends at {}, before index {index}", loaded.reached);
        }
        Ok(loaded)
    }
}

/// Advice if the archive cannot be used after a moment.
fn last_good(reached: Point) -> String {
    format!("nothing after {reached} can be restored; `flotilla restore --at {}` restores this moment", reached.index)
}

/// True if a part of the archive is missing or damaged.
pub(crate) fn is_damage(error: &anyhow::Error) -> bool {
    let is_missing = error.downcast_ref::<read::Error>().is_some_and(|error| !matches!(error, read::Error::Store(_)));
    is_missing || matches!(error.downcast_ref(), Some(raft::Error::Damaged { .. }))
}

/// True if [`Source::load`] has failed because of damage.
pub(crate) fn is_unrestorable(error: &anyhow::Error) -> bool {
    let has_no_usable_snapshot = matches!(error.downcast_ref(), Some(raft::Error::Unrecoverable(_)));
    has_no_usable_snapshot || is_damage(error)
}

/// Writes a snapshot to the data directory `dir`.
async fn load(dir: &Path, snapshot: &Snapshot, progress: &Progress) -> anyhow::Result<Restored> {
    let (parts, queue) = mpsc::channel(CHUNKS_AHEAD);
    let dir = dir.to_owned();
    let loading = spawn_blocking(move || {
        let state = Restored::load(&dir, queue)?;
        // Fails if a newer version has written it.
        state.position()?;
        anyhow::Ok(state)
    });
    let (mut chunks, mut failure) = (snapshot.chunks(progress.clone()), None);
    while let Some(chunk) = chunks.next().await {
        match chunk {
            Ok(chunk) => {
                if parts.send(chunk).await.is_err() {
                    break; // `loading` has failed
                }
            }
            Err(error) => failure = Some(error),
        }
    }
    drop(parts);
    let loaded = loading.await.context("the snapshot could not be restored")?;
    match failure {
        Some(error) => Err(error.into()),
        None => loaded,
    }
}

impl Loaded {
    /// Generation of the first store in this state.
    pub(crate) fn generation(&self) -> anyhow::Result<u64> {
        Ok(self.state.position()?.1.store.map_or(0, |store| store.generation))
    }

    /// Applies entries; `last` is the moment after them.
    async fn apply(self, entries: Vec<wire::Entry>, last: Point) -> anyhow::Result<Self> {
        let Self { state, reached, notes, is_cut_short } = self;
        // `position` fails if an entry has raised the feature level above that of this version.
        let apply = move || (state.apply(entries).and_then(|()| state.position().map(drop)), state);
        let applied = spawn_blocking(apply).await;
        let (applied, state) = applied.context("the archived log could not be applied")?;
        applied.with_context(|| format!("restored up to {reached}"))?;
        Ok(Self { state, reached: last, notes, is_cut_short })
    }
}

/// Places of the objects that were written after the history in the archive `restored`: by its successors up to `owner`, and by
/// earlier attempts to restore it. The restored state does not know them, and must still find their objects.
async fn later_places(
    blobs: &dyn BlobStore,
    owner: Option<&Marker>,
    restored: &Place,
) -> anyhow::Result<Vec<meta::StorePlace>> {
    let owner = owner.map(Place::from);
    if owner.as_ref() == Some(restored) {
        return Ok(Vec::new());
    }
    let lineage = Lineage::read(blobs).await?;
    let attempts = lineage.places().filter(|place| lineage.ancestors(place).any(|older| older == restored));
    let owners = owner.iter().flat_map(|owner| std::iter::once(owner).chain(lineage.ancestors(owner)));
    let later: BTreeSet<_> = owners.take_while(|place| *place != restored).chain(attempts).collect();
    let stored = |Place { cluster_id, incarnation }| meta::StorePlace { cluster_id, incarnation };
    Ok(later.into_iter().cloned().map(stored).collect())
}

/// Those of the `places` that have neither blobs nor an archive. The new state forgets them: a node without a volume adds a place at
/// each start, and the record of the cluster must not grow forever.
async fn empty_places(blobs: &dyn BlobStore, places: Vec<meta::StorePlace>) -> anyhow::Result<Vec<meta::StorePlace>> {
    let look = |place: meta::StorePlace| async move {
        let meta::StorePlace { cluster_id, incarnation } = place.clone();
        let data = Key::prefix(&cluster_id, &incarnation);
        let archive = Place { cluster_id, incarnation }.prefix();
        let is_empty = blobs.list(&archive, None).await?.objects.is_empty()
            && blobs.list(&data, None).await?.objects.is_empty()
            && blobs.uploads(&data).await?.is_empty();
        anyhow::Ok(is_empty.then_some(place))
    };
    let found: Vec<Option<_>> = stream::iter(places).map(look).buffer_unordered(LOOKS).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

/// Fails if the blob store has another marker than `owner`.
async fn ensure_owner(blobs: &dyn BlobStore, owner: Option<&Marker>) -> anyhow::Result<()> {
    let found = Marker::read(blobs).await?;
    ensure!(found.as_ref() == owner, "another cluster has taken {} in the meantime", blobs.describe());
    Ok(())
}

impl From<&Marker> for Place {
    fn from(owner: &Marker) -> Self {
        Self { cluster_id: owner.cluster_id.clone(), incarnation: owner.incarnation.clone() }
    }
}

/// New cluster that takes the place of an archived one.
pub(crate) struct Successor {
    store: meta::Store,
    kind: Kind,
    role: Role,
}

impl Successor {
    /// Makes a new cluster the owner of the blob store. `owner` is the present marker, and `kind` that of the new one.
    pub(crate) async fn announce(
        blobs: &dyn BlobStore,
        source: &Source,
        loaded: &Loaded,
        owner: Option<&Marker>,
        kind: Kind,
    ) -> anyhow::Result<Self> {
        Self::announce_as(blobs, source, loaded, owner, kind, Role::succeeding(owner, loaded.generation()?)).await
    }

    /// The same with another role for the store.
    pub(crate) async fn announce_as(
        blobs: &dyn BlobStore,
        source: &Source,
        loaded: &Loaded,
        owner: Option<&Marker>,
        kind: Kind,
        role: Role,
    ) -> anyhow::Result<Self> {
        let earlier = later_places(blobs, owner, &source.archive.place).await?;
        let new = Self { store: meta::Store { earlier, ..new_store() }, kind, role };
        let last = match source.end.moment {
            // The old cluster may still archive changes.
            Moment::Newest => source.end.last,
            Moment::Index(_) | Moment::Time(_) => Some(loaded.reached.index),
        };
        Parent { place: source.archive.place.clone(), last }.link(blobs, &new.place()).await?;
        if let Some(old) = owner.map(Place::from).filter(|old| *old != source.archive.place) {
            lineage::record_replaced(blobs, &new.place(), &old).await?;
        }
        ensure_owner(blobs, owner).await?;
        new.marker().write(blobs).await?;
        Ok(new)
    }

    /// Marker that the blob store has now.
    pub(crate) fn marker(&self) -> Marker {
        Marker { role: self.role.clone(), ..Marker::from(self.store.clone()).of_kind(self.kind) }
    }

    fn place(&self) -> Place {
        let meta::Store { cluster_id, incarnation, .. } = self.store.clone();
        Place { cluster_id, incarnation }
    }

    /// Makes `loaded` the state of the new cluster, with the only member `me`, and archives it. With `hold`, collection begins in
    /// mode `verify`, for this reason; otherwise it continues as before, and so do logins.
    pub(crate) async fn take(
        self,
        blobs: &dyn BlobStore,
        loaded: Loaded,
        me: NodeInfo,
        hold: Option<&'static str>,
    ) -> anyhow::Result<Restored> {
        let (place, marker, state) = (self.place(), self.marker(), loaded.state);
        let position = spawn_blocking(move || (state.position(), state)).await;
        let (position, mut state) = position.context("the restored state could not be read")?;
        let (_, meta::Cluster { gc, wall, store, access, .. }) = position?;
        let empty = empty_places(blobs, store.map(|store| store.earlier).unwrap_or_default()).await?;
        let held = hold.map(|reason| meta::Gc {
            mode: meta::GcMode::Verify.into(),
            reason: reason.to_owned(),
            breaker: false,
            mode_wall: wall,
            ..gc.clone().unwrap_or_default()
        });
        let finish = move |cluster: &mut meta::Cluster| {
            if held.is_none() {
                cluster.access = access;
            }
            cluster.gc = held.or(gc);
            if let Some(store) = &mut cluster.store {
                let mut seen = BTreeSet::new();
                store.earlier.retain(|place| {
                    !empty.contains(place) && seen.insert((place.cluster_id.clone(), place.incarnation.clone()))
                });
            }
        };
        let change = move || {
            state.hand_over(self.store, me, finish)?;
            anyhow::Ok((state.copy()?, state))
        };
        let (first, state) = spawn_blocking(change).await.context("the restored state could not be changed")??;
        write::snapshot(blobs, &place, first, None, &CancellationToken::new()).await?;
        ensure_owner(blobs, Some(&marker)).await?;
        Ok(state)
    }
}
