//! Typed reads over a consistent view of the state. The cost of a read depends on its result, not on the size of the registry.

mod access;
mod acme;
mod adoption;
mod attachments;
mod browse;
mod cached;
mod events;
mod foreign_layers;
mod namespaces;
mod pullers;
mod purge;
mod reachable;
mod remotes;
mod removed;
mod renames;
mod replication;
mod retention;
mod running;
mod scans;
mod space;
mod storage;
mod trash;
mod trash_rows;
mod undo;
mod untagged;

pub use trash_rows::TrashRows;

use super::Error;
use super::state::foreign_layers::is_foreign_layer;
use super::state::keys::{self, Table, key, prefix_end, queued, segment, split_timed, timed};
use super::state::records::{damaged, decode, get, scan};
use super::state::{self, Tables, TablesError, TokenKeyId};
use bytes::Bytes;
use flotilla_proto::metadata::{ENDED_MS, GC_DELAYS, secret::is_erased};
use flotilla_proto::oci::{Digest, RepositoryName, Tag};
use flotilla_proto::wire::metadata as wire;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use wire::manifest::Waits;

pub use access::Account;
pub use browse::Listed;
pub use events::{Endpoint, Gap};
pub use flotilla_proto::browse::Order;
pub use purge::{ScheduledPurge, StoredCopies};
pub use removed::{RemovalCursor, Removals};
pub use space::LiveObject;
pub use storage::{Breakdown, Footprint, Purpose};
pub use trash::Removed;

/// Maximum number of manifests that [`View::lost_blobs`] reads.
const LOOKS_MAX: usize = 10_000;
/// Number of session buckets read at a time.
const HOURS_PAGE: usize = 100;

/// Id of an upload session. Its segment list has the same id.
pub type SessionId = [u8; 16];

/// Id of a repository, returned by [`View::repository`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RepositoryId([u8; 16]);

impl RepositoryId {
    /// The id as used in commands.
    pub fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

/// A repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repository {
    /// Id; it never changes.
    pub id: RepositoryId,
    /// Creation time in Unix milliseconds.
    pub created_wall: u64,
    /// Time of the last push in Unix milliseconds.
    pub pushed_wall: u64,
    /// Actor of that push, if it is known.
    pub pushed_by: Option<wire::Actor>,
    /// Number of tags.
    pub tags: u64,
    /// Number of manifests.
    pub manifests: u64,
    /// Number of linked blobs.
    pub links: u64,
    /// Total size of the linked blobs and the manifest bodies in bytes.
    pub bytes: u64,
    /// True if all its manifests are copies of an upstream's.
    pub cached: bool,
}

/// A blob, looked up in one repository or in the whole registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob {
    /// Size in bytes.
    pub size: u64,
    /// True if an object of the blob is missing or damaged. The blob counts as absent until it is pushed again or found intact.
    pub suspect: bool,
    /// Id of the segment list, for [`View::segments`].
    pub segment_list: Bytes,
    /// Number of segments; 0 for the empty blob.
    pub segments: u32,
}

impl From<wire::Blob> for Blob {
    fn from(wire::Blob { size, suspect, segment_list, segments, .. }: wire::Blob) -> Self {
        Self { size, suspect, segment_list, segments }
    }
}

/// Target of a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tagged {
    /// Digest of the manifest.
    pub digest: Digest,
    /// Version of the tag: starts at 1 and grows with each write.
    pub version: u64,
    /// Time of the last write in Unix milliseconds.
    pub at_wall: u64,
    /// Its actor, if it is known.
    pub by: Option<wire::Actor>,
}

/// A condemned segment list: no blob uses it any more, but clients may still be reading its objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condemned {
    /// Id of the segment list, for [`View::segments`].
    pub segment_list: Bytes,
    /// Replicated time at which it was condemned.
    pub since: u64,
    /// Size of the removed blob in bytes; 0 if a new upload replaced its content, or below feature level 5 if it was cached.
    pub bytes: u64,
}

/// A manifest or tag that can be undeleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deleted<T> {
    /// Digest of the manifest, or name of the tag.
    pub item: T,
    /// Digest of the manifest, or of the target of the tag.
    pub digest: Digest,
    /// Replicated time at which the grace period ends.
    pub until: u64,
    /// Time of the deletion in Unix milliseconds.
    pub at_wall: u64,
    /// Its actor, if it is known.
    pub by: Option<wire::Actor>,
}

impl From<TablesError> for Error {
    fn from(error: TablesError) -> Self {
        Self::Storage(Arc::new(error))
    }
}

/// A consistent view of the state at one log index. Cloning is cheap. A view keeps old database pages alive, so hold it only
/// briefly.
///
/// All methods fail only with [`Error::Storage`]: a table could not be read, or a record could not be decoded.
#[derive(Clone)]
pub struct View {
    tables: Arc<dyn Tables + Send + Sync>,
    /// Set by [`View::searching`].
    searched: Option<Arc<str>>,
}

impl View {
    /// Wraps a snapshot of the tables.
    pub fn new(tables: Arc<dyn Tables + Send + Sync>) -> Self {
        Self { tables, searched: None }
    }

    /// Tables that the view reads.
    pub fn tables(&self) -> &(dyn Tables + Send + Sync) {
        &*self.tables
    }

    // ------------------------------------------------------------ cluster

    /// Cluster record: replicated time, identity of the blob store, and totals of the whole registry.
    pub fn cluster(&self) -> Result<wire::Cluster, Error> {
        Ok(get(self.tables(), &key(Table::Cluster, &[]))?.unwrap_or_default())
    }

    /// Replicated monotonic time in milliseconds.
    pub fn mono(&self) -> Result<u64, Error> {
        Ok(self.cluster()?.mono)
    }

    /// Signing keys of tokens, sorted by id; at most 8. They are secret: never log them or send them to a client. Keys from an
    /// archive have no secret, and are left out.
    pub fn token_keys(&self) -> Result<Vec<(TokenKeyId, wire::TokenKey)>, Error> {
        let mut keys = state::token_keys(self.tables())?;
        keys.retain(|(_, key)| !is_erased(&key.secret));
        Ok(keys)
    }

    /// Delays of garbage collection, and its mode with the reason.
    pub fn gc(&self) -> Result<(wire::GcDelays, wire::Gc), Error> {
        let gc = self.cluster()?.gc.unwrap_or_default();
        Ok((gc.delays.unwrap_or(GC_DELAYS), gc))
    }

    // ------------------------------------------------------------ leases

    /// Link between a repository and a blob. It contains the end of its lease if no manifest references the blob.
    pub fn link(&self, repository: RepositoryId, digest: &Digest) -> Result<Option<wire::Link>, Error> {
        Ok(get(self.tables(), &key(Table::Link, &[&repository.0, &digest.to_bytes()]))?)
    }

    /// True if the link's lease must be renewed (`TouchLinks`) before a client is told that the blob exists. Otherwise the blob
    /// could be collected within the promised time. `ahead` is the maximum by which the replicated time of other nodes is ahead
    /// of this node's.
    pub fn link_must_renew(&self, repository: RepositoryId, digest: &Digest, ahead: Duration) -> Result<bool, Error> {
        match self.link(repository, digest)?.filter(|link| link.references == 0) {
            Some(link) => self.must_renew(ahead, |_| link.eligible_mono),
            None => Ok(false),
        }
    }

    /// Like [`View::link_must_renew`], for a manifest (`TouchManifest`).
    pub fn manifest_must_renew(&self, manifest: &wire::Manifest, ahead: Duration) -> Result<bool, Error> {
        match manifest.waits {
            Some(Waits::LostMono(at)) => self.must_renew(ahead, |_| at),
            Some(Waits::UntaggedMono(since)) => self.must_renew(ahead, |delays| since.saturating_add(delays.grace_ms)),
            Some(Waits::UsedMono(_)) | None => Ok(false),
        }
    }

    fn must_renew(&self, ahead: Duration, end: impl Fn(&wire::GcDelays) -> u64) -> Result<bool, Error> {
        let cluster = self.cluster()?;
        let delays = cluster.gc.and_then(|gc| gc.delays).unwrap_or(GC_DELAYS);
        let ahead = u64::try_from(ahead.as_millis()).unwrap_or(u64::MAX);
        Ok(end(&delays) <= cluster.mono.saturating_add(delays.promise_ms).saturating_add(ahead))
    }

    /// True if the manifest, or a manifest below it, references a suspect blob. Reads only one record if there are no suspect
    /// blobs.
    pub fn needs_suspect(&self, repository: RepositoryId, digest: &Digest) -> Result<bool, Error> {
        if self.cluster()?.suspects == 0 {
            return Ok(false);
        }
        Ok(!self.lost_blobs(repository, digest, &BTreeSet::new())?.is_empty())
    }

    /// The blobs of the manifest, and of those below it, that are suspect or among the `lost` ones.
    pub fn lost_blobs(
        &self,
        repository: RepositoryId,
        digest: &Digest,
        lost: &BTreeSet<Digest>,
    ) -> Result<BTreeSet<Digest>, Error> {
        let mut found = BTreeSet::new();
        let mut seen = BTreeSet::new();
        let mut below = vec![Bytes::from(digest.to_bytes())];
        while let Some(next) = below.pop().filter(|_| seen.len() < LOOKS_MAX) {
            let manifest: Option<wire::Manifest> = get(self.tables(), &key(Table::Manifest, &[&repository.0, &next]))?;
            let Some(manifest) = manifest.filter(|_| seen.insert(next)) else { continue };
            for stored in &manifest.blobs {
                let Some(blob) = Digest::from_bytes(stored) else { continue };
                if is_foreign_layer(&manifest, stored) && self.link(repository, &blob)?.is_none() {
                    continue;
                }
                if lost.contains(&blob) || self.blob_anywhere(&blob)?.is_some_and(|blob| blob.suspect) {
                    found.insert(blob);
                }
            }
            below.extend(manifest.children);
        }
        Ok(found)
    }

    // ------------------------------------------------------------ items due for collection

    /// At most `limit` links that `Collect` would remove now, the longest due first.
    pub fn due_links(&self, limit: usize) -> Result<Vec<wire::LinkId>, Error> {
        let due = self.due(Table::LinkDue, self.mono()?, limit)?;
        due.iter().map(|entry| Ok(link_id(entry).ok_or_else(|| damaged("due link", entry))?)).collect()
    }

    /// At most `limit` manifests that `SweepManifests` would review now.
    pub fn due_manifests(&self, limit: usize) -> Result<Vec<wire::LinkId>, Error> {
        let (mono, (delays, _)) = (self.mono()?, self.gc()?);
        let mut due = self.due(Table::ManifestDue, mono, limit)?;
        let age = delays.untagged_ms.max(delays.grace_ms);
        if let Some(until) = mono.checked_sub(age).filter(|_| delays.untagged_ms > 0) {
            due.extend(self.due(Table::Untagged, until, limit - due.len())?);
        }
        due.iter().map(|entry| Ok(link_id(entry).ok_or_else(|| damaged("due manifest", entry))?)).collect()
    }

    /// True if `SweepManifests` has anything to do.
    pub fn manifests_wait(&self) -> Result<bool, Error> {
        let lost_subjects = !scan(self.tables(), Table::LostSubjects, &[], 1)?.is_empty();
        Ok(lost_subjects || !self.due_manifests(1)?.is_empty())
    }

    /// At most `limit` condemned lists that are old enough for `StartDelete`, oldest first.
    pub fn due_condemned(&self, limit: usize) -> Result<Vec<Condemned>, Error> {
        let (mono, (delays, _)) = (self.mono()?, self.gc()?);
        let Some(until) = mono.checked_sub(delays.delete_ms) else { return Ok(Vec::new()) };
        let end = timed(Table::Condemned, until.saturating_add(1), &[]);
        let due = self.tables.scan(&key(Table::Condemned, &[]), &end, limit)?;
        due.into_iter()
            .map(|(entry, value)| {
                let (since, list) = split_timed(&entry).ok_or_else(|| damaged("condemned list", &entry))?;
                let segment_list = Bytes::copy_from_slice(list);
                let list: wire::CondemnedList = decode(&entry, value)?;
                Ok(Condemned { segment_list, since, bytes: list.bytes })
            })
            .collect()
    }

    /// True if `StartDelete` may delete objects of condemned lists now.
    pub fn condemned_waits(&self) -> Result<bool, Error> {
        Ok(self.gc()?.1.mode() == wire::GcMode::On && !self.due_condemned(1)?.is_empty())
    }

    /// True if `PurgeTrash` has anything to do.
    pub fn trash_waits(&self) -> Result<bool, Error> {
        let mono = self.mono()?;
        Ok(!self.due(Table::TrashDue, mono, 1)?.is_empty() || !self.due(Table::TrashTagDue, mono, 1)?.is_empty())
    }

    /// At most `limit` session buckets that `HoursSwept` would remove now. Sweep their objects in the blob store first.
    pub fn due_hours(&self, limit: usize) -> Result<Vec<u64>, Error> {
        let (cluster, (delays, _)) = (self.cluster()?, self.gc()?);
        let end = key(Table::Hour, &[&cluster.hour.to_be_bytes()]);
        let mut hours = Vec::new();
        let mut start = key(Table::Hour, &[]);
        while hours.len() < limit {
            let page = self.tables.scan(&start, &end, HOURS_PAGE)?;
            let Some((last, _)) = page.last() else { break };
            start = keys::after(last.clone());
            for (entry, value) in page {
                let number = entry.get(1..).and_then(|number| number.try_into().ok()).map(u64::from_be_bytes);
                let number = number.ok_or_else(|| damaged("hour", &entry))?;
                let hour: wire::Hour = decode(&entry, value)?;
                if hour.open == 0 && hour.last_end_mono.saturating_add(delays.sweep_ms) <= cluster.mono {
                    hours.push(number);
                }
            }
        }
        hours.truncate(limit);
        Ok(hours)
    }

    /// At most `limit` entries of a queue that are due at `until`.
    fn due(&self, queue: Table, until: u64, limit: usize) -> Result<Vec<Vec<u8>>, Error> {
        let end = queued(queue, until.saturating_add(1), &[], &[]);
        Ok(self.tables.scan(&key(queue, &[]), &end, limit)?.into_iter().map(|(entry, _)| entry).collect())
    }

    // ------------------------------------------------------------ trash

    // ------------------------------------------------------------ repositories

    /// A repository by name; `None` if it does not exist. The first push or mount creates it.
    pub fn repository(&self, name: &RepositoryName) -> Result<Option<Repository>, Error> {
        let record = key(Table::Repository, &[name.as_str().as_bytes()]);
        let Some(stored) = get::<wire::Repository>(self.tables(), &record)? else { return Ok(None) };
        let id = stored.id.as_ref().try_into().map_err(|_| damaged("repository id", &record))?;
        let pushed_wall = state::pushes::last_push(&stored);
        let wire::Repository { created_wall, pushed_by, tags, manifests, links, bytes, cached, .. } = stored;
        Ok(Some(Repository {
            id: RepositoryId(id),
            created_wall,
            pushed_wall,
            pushed_by,
            tags,
            manifests,
            links,
            bytes,
            cached,
        }))
    }

    /// At most `limit` repository names after `after`, in byte order. `after` need not exist.
    pub fn repositories(&self, after: Option<&str>, limit: usize) -> Result<Vec<RepositoryName>, Error> {
        self.page(Table::Repository, &[], after.map(str::as_bytes), limit, |name| text(name)?.parse().ok())
    }

    // ------------------------------------------------------------ upload sessions

    /// An open upload session.
    pub fn session(&self, id: &SessionId) -> Result<Option<wire::Session>, Error> {
        Ok(get(self.tables(), &key(Table::Session, &[id]))?)
    }

    /// Result of an upload session that ended less than an hour of replicated time ago.
    pub fn ended(&self, id: &SessionId) -> Result<Option<wire::Ended>, Error> {
        let Some(ended) = get::<wire::Ended>(self.tables(), &key(Table::Ended, &[id]))? else { return Ok(None) };
        let remembered = self.mono()? < ended.at_mono.saturating_add(ENDED_MS);
        Ok(remembered.then_some(ended))
    }

    /// At most `limit` sessions that `ExpireSessions` would end now, the longest due first.
    pub fn due_sessions(&self, limit: usize) -> Result<Vec<SessionId>, Error> {
        let end = timed(Table::SessionDue, self.mono()?.saturating_add(1), &[]);
        let due = self.tables.scan(&key(Table::SessionDue, &[]), &end, limit)?;
        due.iter()
            .map(|(entry, _)| {
                let id = split_timed(entry).and_then(|(_, id)| id.try_into().ok());
                Ok(id.ok_or_else(|| damaged("due session", entry))?)
            })
            .collect()
    }

    // ------------------------------------------------------------ blobs and objects

    /// A blob that is linked to the repository; `None` if it is not, even if another repository has the blob.
    pub fn blob(&self, repository: RepositoryId, digest: &Digest) -> Result<Option<Blob>, Error> {
        if self.link(repository, digest)?.is_none_or(|link| state::purge::is_hidden(&link)) {
            return Ok(None);
        }
        self.blob_anywhere(digest)
    }

    /// A blob in any repository. Before a client learns about it, check separately that the client may see it.
    pub fn blob_anywhere(&self, digest: &Digest) -> Result<Option<Blob>, Error> {
        let blob: Option<wire::Blob> = get(self.tables(), &key(Table::Blob, &[&digest.to_bytes()]))?;
        Ok(blob.map(Blob::from))
    }

    /// Number of manifests in the repository that reference the blob; `None` if the blob is not linked there.
    pub fn references(&self, repository: RepositoryId, digest: &Digest) -> Result<Option<u64>, Error> {
        let link: Option<wire::Link> = get(self.tables(), &key(Table::Link, &[&repository.0, &digest.to_bytes()]))?;
        Ok(link.map(|link| link.references))
    }

    /// The first `count` segments of a list, in order; fewer if the list was deleted in the meantime.
    pub fn segments(&self, list: &[u8], count: u32) -> Result<Vec<wire::Segment>, Error> {
        if count == 0 {
            return Ok(Vec::new());
        }
        let pairs = self.tables.scan(&segment(list, 0), &segment(list, count), count as usize)?;
        pairs.into_iter().map(|(record, value)| Ok(decode(&record, value)?)).collect()
    }

    /// True if `StartDelete` has garbage to delete, that is segments that were never readable.
    pub fn garbage_waits(&self) -> Result<bool, Error> {
        Ok(!scan(self.tables(), Table::Garbage, &[], 1)?.is_empty())
    }

    /// At most `limit` object keys after `after` that must be deleted from the store, in byte order.
    pub fn deleting(&self, after: Option<&str>, limit: usize) -> Result<Vec<String>, Error> {
        self.page(Table::Deleting, &[], after.map(str::as_bytes), limit, |key| text(key).map(str::to_owned))
    }

    /// Record of an object key.
    pub fn object(&self, key_text: &str) -> Result<Option<wire::Object>, Error> {
        Ok(get(self.tables(), &key(Table::Object, &[key_text.as_bytes()]))?)
    }

    // ------------------------------------------------------------ manifests and tags

    /// A manifest without its body.
    pub fn manifest(&self, repository: RepositoryId, digest: &Digest) -> Result<Option<wire::Manifest>, Error> {
        Ok(get(self.tables(), &key(Table::Manifest, &[&repository.0, &digest.to_bytes()]))?)
    }

    /// Body of a manifest.
    pub fn manifest_body(&self, repository: RepositoryId, digest: &Digest) -> Result<Option<Bytes>, Error> {
        Ok(self.tables.get(&key(Table::ManifestBody, &[&repository.0, &digest.to_bytes()]))?.map(Bytes::from))
    }

    /// Body of a manifest, also if it is in the trash.
    pub fn kept_body(&self, repository: RepositoryId, digest: &Digest) -> Result<Option<Bytes>, Error> {
        if let Some(body) = self.manifest_body(repository, digest)? {
            return Ok(Some(body));
        }
        Ok(self.tables.get(&key(Table::TrashBody, &[&repository.0, &digest.to_bytes()]))?.map(Bytes::from))
    }

    /// Target of a tag.
    pub fn tag(&self, repository: RepositoryId, tag: &Tag) -> Result<Option<Tagged>, Error> {
        let record = key(Table::Tag, &[&repository.0, tag.as_str().as_bytes()]);
        let Some(stored) = get::<wire::Tag>(self.tables(), &record)? else { return Ok(None) };
        let digest = Digest::from_bytes(&stored.digest).ok_or_else(|| damaged("digest of a tag", &record))?;
        Ok(Some(Tagged { digest, version: stored.version, at_wall: stored.at_wall, by: stored.by }))
    }

    /// At most `limit` tags after `after`, in byte order. `after` need not exist.
    pub fn tags(&self, repository: RepositoryId, after: Option<&str>, limit: usize) -> Result<Vec<Tag>, Error> {
        self.page(Table::Tag, &[&repository.0], after.map(str::as_bytes), limit, |tag| text(tag)?.parse().ok())
    }

    /// At most `limit` tags after `after` that point to a manifest, in byte order.
    pub fn tags_of(
        &self,
        repository: RepositoryId,
        manifest: &Digest,
        after: Option<&Tag>,
        limit: usize,
    ) -> Result<Vec<Tag>, Error> {
        let after = after.map(|tag| tag.as_str().as_bytes());
        let fields: [&[u8]; 2] = [&repository.0, &manifest.to_bytes()];
        self.page(Table::TagOf, &fields, after, limit, |tag| text(tag)?.parse().ok())
    }

    /// At most `limit` manifests after `after` whose subject is `subject`, in digest order. The subject need not exist.
    pub fn referrers(
        &self,
        repository: RepositoryId,
        subject: &Digest,
        after: Option<&Digest>,
        limit: usize,
    ) -> Result<Vec<Digest>, Error> {
        let after = after.map(Digest::to_bytes);
        let fields: [&[u8]; 2] = [&repository.0, &subject.to_bytes()];
        self.page(Table::Referrer, &fields, after.as_deref(), limit, Digest::from_bytes)
    }

    /// At most `limit` indexes that list a manifest, in digest order.
    pub fn parents(&self, repository: RepositoryId, child: &Digest, limit: usize) -> Result<Vec<Digest>, Error> {
        self.page(Table::Parent, &[&repository.0, &child.to_bytes()], None, limit, Digest::from_bytes)
    }

    /// At most `limit` keys that start with `table` and `fields`. `parse` reads the rest of each key.
    fn page<T>(
        &self,
        table: Table,
        fields: &[&[u8]],
        after: Option<&[u8]>,
        limit: usize,
        parse: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        let prefix = key(table, fields);
        let start = match after {
            Some(after) => keys::after([prefix.as_slice(), after].concat()),
            None => prefix.clone(),
        };
        let pairs = self.tables.scan(&start, &prefix_end(&prefix), limit)?;
        let parsed = pairs.iter().map(|(entry, _)| {
            let item = entry.get(prefix.len()..).and_then(&parse);
            Ok(item.ok_or_else(|| damaged("listed key", entry))?)
        });
        parsed.collect()
    }
}

fn link_id(entry: &[u8]) -> Option<wire::LinkId> {
    let (_, repository, digest) = keys::split_queued(entry)?;
    let (repository_id, digest) = (Bytes::copy_from_slice(repository), Bytes::copy_from_slice(digest));
    Some(wire::LinkId { repository_id, digest })
}

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}
