//! Queries of the images that have no tag, and belong to no other manifest.

use super::{Error, RepositoryId, Table, View, key, keys, prefix_end, state};
use flotilla_proto::{oci::Digest, wire::metadata as wire};
use std::collections::{BTreeMap, BTreeSet};
use wire::manifest::Waits;

/// Number of the oldest untagged manifests of the registry that [`View::untagged_bytes`] looks at.
const LISTED_MAX: usize = 100_000;

impl View {
    /// The record of a manifest, if it is such an image.
    pub fn untagged_image(&self, id: RepositoryId, digest: &Digest) -> Result<Option<wire::Manifest>, Error> {
        let is_untagged = |manifest: &wire::Manifest| matches!(manifest.waits, Some(Waits::UntaggedMono(_)));
        let Some(manifest) = self.manifest(id, digest)?.filter(is_untagged) else { return Ok(None) };
        let subject =
            manifest.subject.as_ref().map(|subject| self.tables.get(&key(Table::Manifest, &[&id.0, subject])));
        let has_holder = subject.transpose()?.flatten().is_some() || !self.parents(id, digest, 1)?.is_empty();
        Ok((!has_holder).then_some(manifest))
    }

    /// For the repositories of a namespace, or of all if it is empty, the bytes of the usage that only such images need. It reads
    /// at most `limit` of them, so the result may be too low.
    pub fn untagged_bytes(&self, namespace: &str, mut limit: usize) -> Result<BTreeMap<String, u64>, Error> {
        let mut queued = BTreeMap::<RepositoryId, Vec<Digest>>::new();
        let mut listed = 0;
        let queue = key(Table::Untagged, &[]);
        self.tables.keys(&queue, &prefix_end(&queue), &mut |entry| {
            if let Some((_, id, digest)) = keys::split_queued(entry)
                && let Ok(id) = id.try_into()
            {
                queued.entry(RepositoryId(id)).or_default().extend(Digest::from_bytes(digest));
            }
            listed += 1;
            listed < LISTED_MAX
        })?;
        let mut bytes = BTreeMap::new();
        for (id, digests) in queued {
            let Some(name) = self.tables.get(&key(Table::RepositoryName, &[&id.0]))? else { continue };
            let name = String::from_utf8_lossy(&name).into_owned();
            if !namespace.is_empty() && state::paths(&name).all(|path| path != namespace) {
                continue;
            }
            let mut images = BTreeSet::new();
            for digest in digests.iter().take(limit) {
                images.extend(self.untagged_image(id, digest)?.map(|_| *digest));
            }
            limit = limit.saturating_sub(digests.len());
            let blobs = self.unreferenced_without(id, &mut images, &BTreeSet::new(), usize::MAX)?;
            bytes.insert(name, blobs.iter().map(|(_, size)| size).sum());
        }
        Ok(bytes)
    }
}
