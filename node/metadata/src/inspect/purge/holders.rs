//! Names the images that still hold the layers of a purged image. There is no index from a blob to its live manifests, so this
//! reads those of each repository that links the blob.

use super::digest_text;
use crate::{
    Error, View,
    state::{
        keys::{Table, key},
        purge::{each, is_hidden, is_pending},
        records::key_suffixes,
        trash_index::{TrashUse, TrashUses},
    },
};
use bytes::Bytes;
use flotilla_proto::{admin::purge::KeptLayer, wire::metadata as wire};
use std::collections::{BTreeMap, BTreeSet};

/// Number of repositories that are searched for one layer.
const REPOSITORIES_MAX: usize = 20;
/// Number of the live manifests of a repository that are read.
const MANIFESTS_MAX: usize = 50_000;
/// Number of the live manifests of a repository that are named for one layer, and of its deleted ones.
const HOLDERS_MAX: usize = 100;

/// The images of one repository that hold a layer.
struct Holders {
    names: BTreeSet<String>,
    has_more: bool,
}

impl View {
    /// This view must be the state after the purge.
    pub(super) fn kept_layers(&self, digests: &BTreeSet<Bytes>) -> Result<Vec<KeptLayer>, Error> {
        let mut layers: BTreeMap<Bytes, KeptLayer> = BTreeMap::new();
        let mut by_repository: BTreeMap<Bytes, BTreeSet<Bytes>> = BTreeMap::new();
        for digest in digests {
            // A cached image may lack some of its layers.
            let Some(blob) = self.stored_blob(digest)? else { continue };
            let ids = self.linking_repositories(digest, REPOSITORIES_MAX)?;

            let layer = KeptLayer {
                digest: digest_text(digest),
                bytes: blob.size,
                more_holders: blob.links > ids.len() as u64,
                ..Default::default()
            };
            layers.insert(digest.clone(), layer);
            for id in ids {
                by_repository.entry(id).or_default().insert(digest.clone());
            }
        }

        for (id, digests) in by_repository {
            let Some(repository) = self.repository_record(&id)? else { continue };
            for (digest, Holders { mut names, has_more }) in self.holders_in(&repository, &digests)? {
                if names.is_empty() {
                    names.extend(self.describe_link(&repository, &digest)?);
                }
                let layer = layers.entry(digest).or_default();
                names.into_iter().for_each(|name| layer.holders.push(name));
                layer.more_holders |= has_more;
            }
        }
        Ok(layers.into_values().collect())
    }

    /// The images of a repository that hold each of the blobs.
    fn holders_in(
        &self,
        repository: &wire::Repository,
        blobs: &BTreeSet<Bytes>,
    ) -> Result<BTreeMap<Bytes, Holders>, Error> {
        let tables = self.tables();
        let id = repository.id.as_ref();
        let trash = TrashUses::open(tables, &self.cluster()?, id)?;
        let mut live = self.live_manifests_with(id, blobs)?;

        let mut all = BTreeMap::new();
        for blob in blobs {
            let live = live.remove(blob).unwrap_or_default();
            let deleted = trash.of(tables, blob, TrashUse::Blob, HOLDERS_MAX)?;
            let references = self.stored_link(id, blob)?.unwrap_or_default().references;
            let has_more = (live.len() as u64) < references || deleted.len() == HOLDERS_MAX;

            let mut names = BTreeSet::new();
            for (manifests, is_deleted) in [(live, repository.draining), (deleted, true)] {
                let place = if is_deleted { " (deleted)" } else { "" };
                for digest in manifests {
                    // People know a platform by the name of its index.
                    let image = key_suffixes(tables, Table::Parent, &[id, &digest], 1)?.pop().unwrap_or(digest);
                    names.extend(self.image_names(repository, &image)?.first().map(|name| format!("{name}{place}")));
                }
            }
            all.insert(blob.clone(), Holders { names, has_more });
        }
        Ok(all)
    }

    /// Some of the live manifests for each of the blobs. It stops reading once each blob has all of them, or enough.
    fn live_manifests_with(&self, id: &[u8], blobs: &BTreeSet<Bytes>) -> Result<BTreeMap<Bytes, Vec<Bytes>>, Error> {
        let mut wanted: u64 = 0;
        for blob in blobs {
            wanted += self.stored_link(id, blob)?.unwrap_or_default().references.min(HOLDERS_MAX as u64);
        }

        let mut found: BTreeMap<Bytes, Vec<Bytes>> = BTreeMap::new();
        let mut read: usize = 0;
        each(self.tables(), &key(Table::Manifest, &[id]), |digest, manifest: wire::Manifest| {
            for blob in manifest.blobs.into_iter().filter(|blob| blobs.contains(blob)) {
                let manifests = found.entry(blob).or_default();
                if manifests.len() < HOLDERS_MAX {
                    manifests.push(Bytes::copy_from_slice(digest));
                    wanted = wanted.saturating_sub(1);
                }
            }
            read += 1;
            Ok(wanted > 0 && read < MANIFESTS_MAX)
        })?;
        Ok(found)
    }

    /// Describes a link that no known manifest needs. `None` if a purge has hidden it.
    fn describe_link(&self, repository: &wire::Repository, digest: &[u8]) -> Result<Option<String>, Error> {
        let Some(link) = self.stored_link(&repository.id, digest)?.filter(|link| !is_hidden(link)) else {
            return Ok(None);
        };

        let name = &repository.name;
        let awaits_removal = repository.draining || is_pending(self.tables(), repository, digest, &link)?;
        Ok(Some(match link.references {
            0 if awaits_removal => format!("{name} (pending deletion)"),
            0 => format!("{name} (unfinished push)"),
            _ => name.clone(),
        }))
    }
}
