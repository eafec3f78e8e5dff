//! Reads archives. Nothing is taken from a damaged object.

use super::format::{self, LogName, Object, Place, SnapshotName, Unusable};
use crate::storage::diagnosis::diagnose;
use bytes::{Bytes, BytesMut};
use flotilla_blobstore::{self as blobstore, BlobStore, Key, Listed};
use flotilla_client::progress::{Done, Progress};
use flotilla_metadata::clock;
use flotilla_proto::wire::{cluster as wire, metadata as meta};
use futures_util::{StreamExt as _, TryStreamExt as _, stream, stream::BoxStream};
use prost::Message as _;
use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
};

/// Number of objects that are read at the same time.
const READS: usize = 16;
/// Milliseconds by which an archived time may be ahead of this machine's clock.
const FUTURE_MS: u64 = 10 * 60_000;

/// Errors of reading an archive.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The store cannot be read.
    #[error("cannot read the archive")]
    Store(#[from] blobstore::Error),
    /// No object has these log entries, but there are later ones.
    #[error("the archive lacks the log entries {first} to {last}")]
    Gap {
        /// Index of the first missing entry.
        first: u64,
        /// Index of the last missing entry.
        last: u64,
    },
    /// A part of a snapshot is missing.
    #[error("the archive lacks part {number} of the snapshot at entry {index}")]
    PartMissing {
        /// Index of the snapshot.
        index: u64,
        /// Number of the part.
        number: u32,
    },
    /// The archive of a restored cluster has log entries, but no snapshot that they could follow.
    #[error(
        "{prefix} has lost its snapshots; `flotilla restore --cluster {parent}` restores the last moment before this cluster \
         began"
    )]
    SnapshotMissing {
        /// Prefix of the snapshots.
        prefix: String,
        /// Id of the cluster that this one was restored from.
        parent: String,
    },
    /// An object is damaged, or of a newer version.
    #[error("cannot use {key}: {reason}")]
    Unusable {
        /// Key of the object in the store.
        key: Key,
        /// Reason.
        reason: Unusable,
    },
    /// Two objects have different entries with the same index. One of them was written by a node that had lost data.
    #[error("{key} has another log entry {index} than an earlier object")]
    Conflict {
        /// Key of the later object.
        key: Key,
        /// Index of the entry.
        index: u64,
    },
}

/// A moment in the history of a cluster. The index decides; the time is that of the proposing nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Point {
    /// Index of the last log entry.
    pub index: u64,
    /// Latest time of a proposal up to this entry, in Unix milliseconds.
    pub wall_ms: u64,
}

impl Point {
    /// True if the cluster whose archive ends here may still run.
    pub(crate) fn is_recent(self) -> bool {
        clock::wall_ms().saturating_sub(self.wall_ms) < clock::millis(super::SILENCE)
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "index {} ({})", self.index, clock::rfc3339(self.wall_ms))
    }
}

/// The moment to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    /// The last one.
    Newest,
    /// After the entry with this index.
    Index(u64),
    /// After the last entry before the first one that is later than this time, in Unix milliseconds.
    Time(u64),
}

impl Moment {
    /// True if the history up to this moment contains `point`.
    pub(crate) fn includes(self, point: Point) -> bool {
        match self {
            Self::Newest => true,
            Self::Index(index) => point.index <= index,
            Self::Time(wall_ms) => point.wall_ms <= wall_ms,
        }
    }
}

/// Moments that can be restored without a gap. The archive also has moments before the window of the backup (`backup.window`), for
/// which blobs may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    /// The first moment.
    pub from: Point,
    /// The last moment.
    pub to: Point,
}

/// Archive of one incarnation of a cluster.
#[derive(Clone)]
pub(crate) struct Archive {
    pub(super) store: Arc<dyn BlobStore>,
    /// Cluster and incarnation.
    pub place: Place,
    /// Complete snapshots, oldest first.
    pub snapshots: Vec<Snapshot>,
}

/// A log entry.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    /// Its index, and the latest time so far.
    pub point: Point,
    /// The entry as in the log. Secrets are overwritten with zeros.
    pub entry: wire::Entry,
}

impl Archive {
    /// The archives of all clusters and incarnations in `store`. The one with the newest entry is the last.
    pub(crate) async fn list(store: &Arc<dyn BlobStore>) -> Result<Vec<Self>, Error> {
        let mut archives = Vec::new();
        for place in places(&**store).await? {
            let archive = Self::open(store, place).await?;
            archives.push((archive.newest().await?.map(|newest| newest.wall_ms), archive));
        }
        archives.sort_by_key(|(newest, _)| *newest);
        Ok(archives.into_iter().map(|(_, archive)| archive).collect())
    }

    /// The archive of `place`, which may be empty.
    pub(crate) async fn open(store: &Arc<dyn BlobStore>, place: Place) -> Result<Self, Error> {
        let mut found: BTreeMap<SnapshotName, (BTreeMap<u32, Object>, Option<u32>)> = BTreeMap::new();
        each(&**store, &place.snapshots(), None, |listed| {
            let name = SnapshotName::parse(&listed.key);
            if let (Some(object), Some((name, number, is_last))) = (Object::new(&listed), name) {
                let (parts, last) = found.entry(name).or_default();
                parts.insert(number, object);
                *last = last.or(is_last.then_some(number));
            }
        })
        .await?;
        let whole = |(name, (parts, last)): (SnapshotName, (_, Option<u32>))| {
            Some(Snapshot { store: store.clone(), name, parts, last: last? })
        };
        let snapshots = found.into_iter().filter_map(whole).collect();
        Ok(Self { store: store.clone(), place, snapshots })
    }

    /// The last moment that can be restored; `None` if there is no complete snapshot.
    pub(crate) async fn newest(&self) -> Result<Option<Point>, Error> {
        let Some(snapshot) = self.snapshots.last().map(Snapshot::point) else { return Ok(None) };
        let mut log = Ranges::default();
        self.each_log(snapshot.index, |name, _| log.add(&name)).await?;
        Ok(Some(log.end(snapshot)))
    }

    /// True if it has this entry, or a later one.
    pub(crate) async fn reaches(&self, index: u64) -> Result<bool, Error> {
        let mut is_reached = self.snapshots.last().is_some_and(|snapshot| snapshot.name.index >= index);
        self.each_log(index.saturating_sub(1), |name, _| is_reached |= name.last >= index).await?;
        Ok(is_reached)
    }

    /// The last archived entry, even if it cannot be restored. Parts of its id that cannot be read are 0. `None` if there is none.
    pub(crate) async fn end(&self) -> Result<Option<wire::LogId>, Error> {
        let snapshot =
            self.snapshots.last().map(|last| wire::LogId { term: last.name.term, node_id: 0, index: last.name.index });
        let mut newest = None;
        self.each_log(snapshot.map_or(0, |id| id.index), |name, object| newest = Some((name.last, object))).await?;
        let Some((index, object)) = newest else { return Ok(snapshot) };
        let last = match messages(&*self.store, &object).await {
            Ok(mut messages) => messages.pop().and_then(|last| wire::Entry::decode(last).ok()?.log_id),
            Err(error @ Error::Store(_)) => return Err(error),
            Err(_) => None,
        };
        Ok(last.or(Some(wire::LogId { index, ..wire::LogId::default() })))
    }

    /// All moments that can be restored, oldest first. Between two spans there is a hole. Lists the whole archive.
    pub(crate) async fn spans(&self) -> Result<Vec<Span>, Error> {
        let Some(first) = self.snapshots.first() else { return Ok(Vec::new()) };
        let mut log = Ranges::default();
        self.each_log(first.point().index, |name, _| log.add(&name)).await?;
        let mut spans: Vec<Span> = Vec::new();
        for from in self.snapshots.iter().map(Snapshot::point) {
            if spans.last().is_none_or(|span| span.to.index < from.index) {
                spans.push(Span { from, to: log.end(from) });
            }
        }
        Ok(spans)
    }

    /// The newest complete snapshot that `moment` includes.
    #[cfg(test)]
    pub(crate) fn snapshot_before(&self, moment: Moment) -> Option<&Snapshot> {
        self.snapshots.iter().rev().find(|snapshot| moment.includes(snapshot.point()))
    }

    /// The log entries after the one with index `after`, in order and without gaps. Ends after the first error.
    pub(crate) fn entries(&self, after: u64) -> BoxStream<'static, Result<Entry, Error>> {
        let archive = self.clone();
        let objects = async move {
            let mut objects = Vec::new();
            archive.each_log(after, |name, object| objects.push((name, object))).await?;
            objects.sort_by_key(|(name, _)| (name.first, name.last));
            let store = archive.store;
            let read = move |(name, object): (LogName, Object)| {
                let store = store.clone();
                async move {
                    let messages = messages(&*store, &object).await?;
                    Ok::<_, Error>((name, object.key, messages))
                }
            };
            Ok::<_, Error>(stream::iter(objects).map(read).buffered(READS))
        };
        let mut merge = Merge { last: after, ..Merge::default() };
        let merged = stream::once(objects).try_flatten().map(move |object| {
            let (name, key, messages) = object?;
            Ok::<_, Error>(stream::iter(merge.add(name, &key, messages)?.into_iter().map(Ok::<_, Error>)))
        });
        until_error(merged.try_flatten().boxed())
    }

    /// Lists the objects that have entries after `after`, by their last entry.
    pub(super) async fn each_log(&self, after: u64, mut take: impl FnMut(LogName, Object)) -> Result<(), Error> {
        let start = self.place.logs_after(after);
        each(&*self.store, &self.place.logs(), Some(start), |listed| {
            if let (Some(object), Some(name)) = (Object::new(&listed), LogName::parse(&listed.key)) {
                take(name, object);
            }
        })
        .await
    }
}

/// A complete snapshot of the state.
#[derive(Clone)]
pub(crate) struct Snapshot {
    store: Arc<dyn BlobStore>,
    /// Index, term and times of the state.
    pub name: SnapshotName,
    parts: BTreeMap<u32, Object>,
    /// Number of the last part.
    last: u32,
}

impl Snapshot {
    /// The moment of the state.
    pub(crate) fn point(&self) -> Point {
        Point { index: self.name.index, wall_ms: self.name.wall_ms }
    }

    /// True if no part is missing or empty.
    pub(crate) fn is_whole(&self) -> bool {
        (0..=self.last).all(|number| self.parts.get(&number).is_some_and(|part| part.length > 0))
    }

    /// Fails unless the part that was written last is intact. A store that loses power damages that one first.
    pub(super) async fn check_last_part(&self) -> Result<(), Error> {
        let part =
            self.parts.get(&self.last).ok_or(Error::PartMissing { index: self.name.index, number: self.last })?;
        messages(&*self.store, part).await.map(drop)
    }

    /// Total length of its objects in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.parts.values().map(|part| part.length).sum()
    }

    /// Header, frames and footer, as nodes send them to each other. Only the objects are checked here; `raft::storage::snapshot::Staging`
    /// checks the content. Ends after the first error. Reports each part that it begins to `progress`.
    pub(crate) fn chunks(&self, progress: Progress) -> BoxStream<'static, Result<wire::SnapshotChunk, Error>> {
        let Self { store, name, parts, last } = self.clone();
        let read = move |number: u32| {
            progress.set("loading the snapshot", Done::Items(number.into(), u64::from(last) + 1, "part"));
            let (store, part, index) = (store.clone(), parts.get(&number).cloned(), name.index);
            async move {
                let object = part.ok_or(Error::PartMissing { index, number })?;
                let chunks = messages(&*store, &object)
                    .await?
                    .into_iter()
                    .map(move |message| wire::SnapshotChunk::decode(message).map_err(|_| damaged(&object.key)));
                Ok::<_, Error>(stream::iter(chunks))
            }
        };
        until_error(stream::iter(0..=last).map(read).buffered(2).try_flatten().boxed())
    }
}

/// Places of all archives in `store`.
pub(crate) async fn places(store: &dyn BlobStore) -> Result<Vec<Place>, Error> {
    let (mut places, mut after) = (Vec::new(), None::<String>);
    while let Some(first) = store.list(Key::ARCHIVE, after.as_deref()).await?.objects.into_iter().next() {
        let place = Place::of(&first.key);
        // The next place: no name in this one sorts after it.
        after = Some(place.as_ref().map_or(first.key, |place| format!("{}~", place.prefix())));
        places.extend(place);
    }
    Ok(places)
}

/// Ends a stream after its first error.
fn until_error<T: Send + 'static>(
    stream: BoxStream<'static, Result<T, Error>>,
) -> BoxStream<'static, Result<T, Error>> {
    let next = |stream: Option<BoxStream<'static, Result<T, Error>>>| async move {
        let mut stream = stream?;
        let item = stream.next().await?;
        let rest = item.is_ok().then_some(stream);
        Some((item, rest))
    };
    stream::unfold(Some(stream), next).boxed()
}

/// Calls `take` for each object under `prefix` that sorts after `after`.
pub(crate) async fn each(
    store: &dyn BlobStore,
    prefix: &str,
    mut after: Option<String>,
    mut take: impl FnMut(Listed),
) -> Result<(), Error> {
    loop {
        let page = store.list(prefix, after.as_deref()).await?;
        after = page.objects.last().map(|last| last.key.clone());
        page.objects.into_iter().for_each(&mut take);
        if !page.more || after.is_none() {
            return Ok(());
        }
    }
}

/// Messages of an object.
pub(crate) async fn messages(store: &dyn BlobStore, object: &Object) -> Result<Vec<Bytes>, Error> {
    let bytes = match content(store, object).await {
        Ok(bytes) => bytes,
        // It has expired since it was listed, so the caller has to list again.
        Err(error @ blobstore::Error::NotFound { .. }) => return Err(error.into()),
        Err(error) => {
            diagnose(store, &[(object.key.clone(), object.length)], error).await?;
            return Err(damaged(&object.key));
        }
    };
    let unusable = |reason| Error::Unusable { key: object.key.clone(), reason };
    format::messages(&object.key, &bytes).map_err(unusable)
}

async fn content(store: &dyn BlobStore, object: &Object) -> Result<Bytes, blobstore::Error> {
    let mut bytes = BytesMut::with_capacity(usize::try_from(object.length).unwrap_or(0).min(format::OBJECT_BYTES * 4));
    let mut pieces = store.read(&object.key, 0..object.length).await?;
    while let Some(piece) = pieces.try_next().await? {
        bytes.extend_from_slice(&piece);
    }
    if (bytes.len() as u64) < object.length {
        let context = format!("it has returned only {} of the {} bytes of {}", bytes.len(), object.length, object.key);
        return Err(blobstore::Error::unavailable(context));
    }
    Ok(bytes.freeze())
}

fn damaged(key: &Key) -> Error {
    Error::Unusable { key: key.clone(), reason: Unusable::Damaged }
}

/// Commands in a log entry.
pub(crate) fn operations(entry: &wire::Entry) -> Vec<meta::Operation> {
    let Some(wire::entry::Payload::Normal(batch)) = &entry.payload else { return Vec::new() };
    // The state machine refuses a damaged batch.
    meta::Batch::decode(batch.clone()).unwrap_or_default().operations
}

/// Latest time of a proposal, in Unix milliseconds; 0 if there is none.
pub(crate) fn wall_ms(operations: &[meta::Operation]) -> u64 {
    operations.iter().map(|operation| operation.proposed_wall).max().unwrap_or(0)
}

/// A time, or 0 if it is in the future. Such a time is that of a wrong clock, and would hide all later ones.
pub(super) fn past(wall_ms: u64) -> u64 {
    if wall_ms > clock::wall_ms().saturating_add(FUTURE_MS) { 0 } else { wall_ms }
}

/// Ranges of log entries without gaps, in ascending order.
#[derive(Debug, Default)]
pub(super) struct Ranges(Vec<LogName>);

impl Ranges {
    /// Adds a range. It must not end before an earlier one.
    pub(super) fn add(&mut self, name: &LogName) {
        let mut range = LogName { wall_ms: past(name.wall_ms), ..*name };
        while let Some(before) = self.0.pop_if(|before| before.last + 1 >= range.first) {
            range.first = range.first.min(before.first);
            range.wall_ms = range.wall_ms.max(before.wall_ms);
        }
        self.0.push(range);
    }

    /// The last moment that can be reached from a state at `from`.
    pub(super) fn end(&self, from: Point) -> Point {
        let next = self.0.iter().find(|range| range.first <= from.index + 1 && from.index < range.last);
        next.map_or(from, |range| Point { index: range.last, wall_ms: range.wall_ms.max(from.wall_ms) })
    }
}

/// Joins objects that are sorted by their first entry, and may overlap.
#[derive(Default)]
struct Merge {
    /// Index of the last entry so far.
    last: u64,
    /// Its term, once it is known.
    term: Option<u64>,
    wall_ms: u64,
    /// The last entries up to `last`, as encoded, to compare them with those of the next object.
    seen: VecDeque<Bytes>,
}

impl Merge {
    /// Returns the new entries of an object.
    fn add(&mut self, name: LogName, key: &Key, messages: Vec<Bytes>) -> Result<Vec<Entry>, Error> {
        let LogName { first, last, term_before, .. } = name;
        if first > self.last + 1 {
            return Err(Error::Gap { first: self.last + 1, last: first - 1 });
        }
        let is_next = first == self.last + 1 && term_before != 0;
        if is_next && self.term.is_some_and(|term| term != term_before) {
            return Err(Error::Conflict { key: key.clone(), index: self.last });
        }
        if messages.len() as u64 != last - first + 1 {
            return Err(damaged(key));
        }
        // No later object begins before this one.
        let seen_first = self.last + 1 - self.seen.len() as u64;
        let passed = first.saturating_sub(seen_first).min(self.seen.len() as u64);
        self.seen.drain(..passed as usize);
        let seen_first = seen_first + passed;
        let mut entries = Vec::new();
        for (index, message) in (first..=last).zip(messages) {
            let entry = wire::Entry::decode(message.clone()).map_err(|_| damaged(key))?;
            let log_id = entry.log_id.filter(|id| id.index == index).ok_or_else(|| damaged(key))?;
            if index > self.last {
                (self.last, self.term) = (index, Some(log_id.term));
                self.wall_ms = self.wall_ms.max(past(wall_ms(&operations(&entry))));
                self.seen.push_back(message);
                entries.push(Entry { point: Point { index, wall_ms: self.wall_ms }, entry });
            } else if let Some(at) = index.checked_sub(seen_first)
                && self.seen.get(at as usize).is_some_and(|seen| *seen != message)
            {
                return Err(Error::Conflict { key: key.clone(), index });
            }
        }
        Ok(entries)
    }
}
