//! Images that a push takes their last tag from. While one is kept for a rollback, it is set aside: it does not count for a quota.
//! If it is still there after that, it counts again. A build cache under a quota is of no use any more, and is `lost` (`roots`).

use super::apply::Machine;
use super::cached::is_cached;
use super::keys::{Table, key, queued, split_queued};
use super::records::{damaged, scan};
use super::tables::TablesError;
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use std::collections::BTreeMap;
use wire::manifest::Waits;

/// Number of images that a tick counts again.
const COUNTED_PER_TICK: usize = 200;
/// A platform with more indexes is not set aside.
const PARENTS_MAX: usize = 20;

pub(super) fn is_set_aside(manifest: &wire::Manifest) -> bool {
    manifest.uncounted && matches!(manifest.waits, Some(Waits::UntaggedMono(_)))
}

fn is_build_cache(push: &wire::PutManifest, digest: &Bytes) -> bool {
    push.guard.as_ref().is_some_and(|guard| guard.build_caches.contains(digest))
}

impl Machine<'_> {
    /// The manifests that a push will take out of the usage.
    pub(super) fn replaced_by(&self, id: &[u8], push: &wire::PutManifest) -> Result<Vec<Bytes>, TablesError> {
        let has_undo = self.cluster.retention.as_ref().is_some_and(|retention| retention.undo_ms > 0);
        if !self.has_removal_level() || !has_undo && push.guard.is_none() {
            return Ok(Vec::new());
        }
        let mut lost_tags = BTreeMap::<Bytes, u64>::new();
        for name in &push.tags {
            if let Some(tag) = self.tag(id, name)?.filter(|tag| has_undo || is_build_cache(push, &tag.digest)) {
                *lost_tags.entry(tag.digest).or_default() += 1;
            }
        }
        let mut replaced = Vec::new();
        for (digest, tags) in lost_tags {
            let Some(manifest) = self.manifest(id, &digest)?.filter(|it| it.tags == tags && !is_cached(it)) else {
                continue;
            };
            if digest != push.digest && !push.children.contains(&digest) && !self.has_holder(id, &digest, &manifest)? {
                replaced.push(digest);
            }
        }
        Ok(replaced)
    }

    /// Bytes that leave the usage by a push, without those of platforms.
    pub(super) fn freed_by(&self, id: &[u8], push: &wire::PutManifest) -> Result<u64, TablesError> {
        let mut bytes = 0_u64;
        for digest in self.replaced_by(id, push)? {
            let blobs = self.manifest(id, &digest)?.unwrap_or_default().blobs;
            for blob in blobs.iter().filter(|blob| !push.blobs.contains(blob)) {
                if self.blob_link(id, blob)?.is_some_and(|link| link.references == link.uncounted + 1) {
                    bytes = bytes.saturating_add(self.size_of(blob)?);
                }
            }
        }
        Ok(bytes)
    }

    /// Takes a result of [`Machine::replaced_by`] out of the usage. Call it after the new manifest is written.
    pub(super) fn set_aside(&mut self, id: &[u8], digest: &Bytes, push: &wire::PutManifest) -> Result<(), TablesError> {
        let record = key(Table::Manifest, &[id, digest]);
        let Some(mut manifest) = self.manifest(id, digest)?.filter(|manifest| manifest.tags == 0) else {
            return Ok(());
        };
        if is_build_cache(push, digest) {
            self.put(&record, &wire::Manifest { held_mono: 0, needed_mono: 0, ..manifest })?;
            return self.lose(id, digest);
        }
        self.set_uncounted(id, &mut manifest, true)?;
        self.put(&record, &manifest)?;
        self.uncount_platforms(id, &manifest)?;
        self.mark(&queued(Table::SetAside, manifest.held_mono, id, digest))
    }

    /// Takes those platforms of an index out of the usage whose indexes have all left it.
    pub(super) fn uncount_platforms(&mut self, id: &[u8], index: &wire::Manifest) -> Result<(), TablesError> {
        for child in &index.children {
            let is_platform = |it: &wire::Manifest| it.tags == 0 && it.children.is_empty() && !is_cached(it);
            if let Some(mut platform) = self.manifest(id, child)?.filter(is_platform)
                && !self.has_counted_index(id, child)?
            {
                self.set_uncounted(id, &mut platform, true)?;
                self.put(&key(Table::Manifest, &[id, child]), &platform)?;
            }
        }
        Ok(())
    }

    fn has_counted_index(&self, id: &[u8], child: &[u8]) -> Result<bool, TablesError> {
        let prefix = key(Table::Parent, &[id, child]).len();
        let parents = scan(&*self.tables, Table::Parent, &[id, child], PARENTS_MAX + 1)?;
        for (entry, _) in &parents {
            if self.manifest(id, &entry[prefix..])?.is_some_and(|index| !index.uncounted) {
                return Ok(true);
            }
        }
        Ok(parents.len() > PARENTS_MAX)
    }

    /// Puts the platforms of an index back into the usage.
    pub(super) fn count_platforms(&mut self, id: &[u8], index: &wire::Manifest) -> Result<(), TablesError> {
        for child in &index.children {
            if let Some(mut platform) = self.manifest(id, child)?.filter(|it| it.uncounted && it.children.is_empty()) {
                self.set_uncounted(id, &mut platform, false)?;
                self.put(&key(Table::Manifest, &[id, child]), &platform)?;
            }
        }
        Ok(())
    }

    /// Counts some of the images again whose time for a rollback is over.
    pub(super) fn count_set_aside(&mut self) -> Result<(), TablesError> {
        for entry in self.due(Table::SetAside, self.cluster.mono, COUNTED_PER_TICK)? {
            let (until, id, digest) = split_queued(&entry).ok_or_else(|| damaged("image that is set aside", &entry))?;
            if let Some(mut manifest) =
                self.manifest(id, digest)?.filter(|it| is_set_aside(it) && it.held_mono <= until)
            {
                self.set_uncounted(id, &mut manifest, false)?;
                self.put(&key(Table::Manifest, &[id, digest]), &manifest)?;
            }
            self.delete(&entry)?;
        }
        Ok(())
    }
}
