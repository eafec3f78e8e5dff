//! Permanent deletion. A purge skips the trash and both delays of garbage collection, in two steps:
//!
//! 1. `PurgeManifests` (`manifests`) and `EmptyTrash` (`trash`) remove manifests, and *hide* the links that nothing needs any more.
//!    No client can pull or mount a hidden link. But a manifest may still reference it, because a push in progress may have been
//!    told that the layer exists. That, or a new upload of the layer, makes the link visible again.
//! 2. `FreePurged` (`free`) removes hidden links, and queues the objects of their blobs for deletion at once. Its proposer first
//!    makes sure that no push relies on them. The state cannot tell, because a `HEAD` of a referenced layer writes nothing.
//!
//! `selection` decides which parts of an image go with it, for the plan and again for `PurgeManifests`. Feature level 7 has
//! `PurgeImage` (`images`) in place of that command.
//!
//! Each purged manifest and object leaves a `Purged` record. With these, a point-in-time restore tells a purge from a loss
//! (`restore`), and the same objects can be deleted from the second store.

mod free;
mod images;
mod manifests;
pub(super) mod restore;
mod running;
mod selection;
mod trash;

pub(crate) use images::try_purge_image;
pub(crate) use manifests::try_purge_manifests;
pub(crate) use running::RunningTags;
pub(crate) use selection::{KeepReason, Selection, select_with_parts};
pub(crate) use trash::is_pending;

use super::apply::Machine;
use super::keys::{Table, key, queued, timed};
use super::records::{decode, get};
use super::removal::Removal;
use super::tables::{Tables, TablesError};
use super::{keys, mutant::Mutant};
use bytes::Bytes;
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};
use std::collections::{BTreeMap, BTreeSet};

/// Marks a link as hidden: its `eligible_mono`, normally the time at which it may be collected, is set to this value plus the index
/// of the log entry that hid it. That time never comes, so ordinary collection skips the link. It also sorts hidden links to the
/// end of the queue `LinkDue`, where they are easy to list, and the index tells two purges of one link apart.
pub(crate) const HIDDEN_LEASE: u64 = 1 << 62;
/// Number of a repository's deleted manifests, and of its deleted tags, that [`TrashIndex`] reads. With more, it cannot tell what an
/// undelete needs, and its user leaves all parts and layers.
const TRASH_READ_MAX: usize = 100_000;

pub(crate) fn is_hidden(link: &wire::Link) -> bool {
    link.references == 0 && link.eligible_mono >= HIDDEN_LEASE
}

/// True if purges have hidden every link to a blob, so that no repository can be the source of a mount.
pub(crate) fn is_hidden_everywhere(tables: &dyn Tables, digest: &[u8], blob: &wire::Blob) -> Result<bool, TablesError> {
    let mut hidden = 0;
    each(tables, &key(Table::Location, &[digest, &[Table::Link as u8]]), |id, ()| {
        let is_hidden = get(tables, &key(Table::Link, &[id, digest]))?.as_ref().is_some_and(is_hidden);
        hidden += u64::from(is_hidden);
        Ok(is_hidden)
    })?;
    Ok(hidden > 0 && hidden == blob.links)
}

/// Calls `visit` for each record whose key begins with `prefix`, with the rest of that key, until it returns false. The result is
/// true if it has reached the end.
pub(crate) fn each<M: prost::Message + Default>(
    tables: &dyn Tables,
    prefix: &[u8],
    mut visit: impl FnMut(&[u8], M) -> Result<bool, TablesError>,
) -> Result<bool, TablesError> {
    let end = keys::prefix_end(prefix);
    let mut next = Some(prefix.to_vec());
    while let Some(start) = next {
        let page = tables.scan(&start, &end, WORK_MAX)?;
        next = page.get(WORK_MAX - 1).map(|(last, _)| keys::after(last.clone()));
        for (entry, value) in page {
            if !visit(&entry[prefix.len()..], decode(&entry, value)?)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// The trash of one repository, indexed in memory by the content that its undeletes need. For the commands of feature level 7.
#[derive(Default)]
struct TrashIndex {
    /// For each blob and each child manifest, the number of deleted manifests that list it.
    listings: BTreeMap<Bytes, u64>,
    /// The deleted manifests that are counted in `listings`.
    counted: BTreeSet<Bytes>,
    /// Deleted manifests by their subject.
    referrers: BTreeMap<Bytes, Vec<Bytes>>,
    /// Deleted tags by their target.
    tags: BTreeMap<Bytes, Vec<Vec<u8>>>,
    is_complete: bool,
}

impl TrashIndex {
    fn read(tables: &dyn Tables, id: &[u8]) -> Result<Self, TablesError> {
        let mut index = Self::default();
        let has_all_manifests = each(tables, &key(Table::Trash, &[id]), |digest, trashed: wire::Trashed| {
            let digest = Bytes::copy_from_slice(digest);
            let manifest = trashed.manifest.unwrap_or_default();
            for listed in manifest.blobs.into_iter().chain(manifest.children) {
                *index.listings.entry(listed).or_default() += 1;
            }
            if let Some(subject) = manifest.subject {
                index.referrers.entry(subject).or_default().push(digest.clone());
            }
            index.counted.insert(digest);
            Ok(index.counted.len() < TRASH_READ_MAX)
        })?;

        let mut tags = 0;
        let has_all_tags = each(tables, &key(Table::TrashTag, &[id]), |name, tag: wire::TrashedTag| {
            index.tags.entry(tag.digest).or_default().push(name.to_vec());
            tags += 1;
            Ok(tags < TRASH_READ_MAX)
        })?;
        index.is_complete = has_all_manifests && has_all_tags;
        Ok(index)
    }

    /// Notes that a manifest has left the trash.
    fn remove(&mut self, digest: &[u8], manifest: &wire::Manifest) {
        if !self.counted.remove(digest) {
            return;
        }
        for listed in manifest.blobs.iter().chain(&manifest.children) {
            self.listings.entry(listed.clone()).and_modify(|count| *count -= 1);
        }
    }

    /// True if a manifest in the trash lists this blob or manifest, or may do so.
    fn lists(&self, digest: &[u8]) -> bool {
        !self.is_complete || self.listings.get(digest).is_some_and(|count| *count > 0)
    }
}

impl Machine<'_> {
    /// Applies `steps` as a removal that the breaker does not count, because an operator has confirmed it.
    fn purging<T>(&mut self, steps: impl FnOnce(&mut Self) -> T) -> T {
        self.removing(Removal { is_admitted: true, ..self.usual_terms() }, steps)
    }

    /// The link to a blob, if neither a manifest nor an undelete needs it.
    fn unneeded_link(&self, id: &[u8], digest: &[u8], trash: &TrashIndex) -> Result<Option<wire::Link>, TablesError> {
        let undelete_needs_it = trash.lists(digest) && !self.broken(Mutant::PurgeIgnoresTrash);
        Ok(self.blob_link(id, digest)?.filter(|link| link.references == 0 && !undelete_needs_it))
    }

    fn hide_link(&mut self, id: &[u8], digest: &[u8], link: wire::Link) -> Result<(), TablesError> {
        let eligible_mono = HIDDEN_LEASE + self.index;
        self.delete(&queued(Table::LinkDue, link.eligible_mono, id, digest))?;
        self.mark(&queued(Table::LinkDue, eligible_mono, id, digest))?;

        // If it is uploaded again, it belongs to that push, and no longer to a deleted image.
        self.put(&key(Table::Link, &[id, digest]), &wire::Link { eligible_mono, held_mono: 0, ..link })
    }

    /// `item` makes the key unique within the log entry.
    fn record_purge(&mut self, item: &[u8], record: &wire::Purged) -> Result<(), TablesError> {
        let id = [&self.index.to_be_bytes(), item].concat();
        self.put(&timed(Table::Purged, self.cluster.mono, &id), record)
    }
}
