//! Names the images that still hold the layers of a purged image. There is no index from a blob to its manifests, so this reads the
//! manifests of each repository that links the blob.

use crate::{
    Error, View,
    state::{
        keys::{Table, key},
        purge::{each, is_hidden, is_pending},
        records::get,
    },
};
use bytes::Bytes;
use flotilla_proto::{admin::purge::KeptLayer, oci::Digest, wire::metadata as wire};
use std::collections::{BTreeMap, BTreeSet};

/// Number of repositories that are searched for one layer.
const REPOSITORIES_MAX: usize = 20;
/// Number of the live and deleted manifests of a repository that are read.
const MANIFESTS_MAX: usize = 50_000;

impl View {
    /// This view must be the state after the purge.
    pub(super) fn kept_layers<'a>(&self, digests: impl Iterator<Item = &'a Bytes>) -> Result<Vec<KeptLayer>, Error> {
        let mut layers: BTreeMap<Bytes, KeptLayer> = BTreeMap::new();
        let mut by_repository: BTreeMap<Bytes, BTreeSet<Bytes>> = BTreeMap::new();
        for digest in digests {
            // A cached image may lack some of its layers.
            let Some(blob) = self.stored_blob(digest)? else { continue };
            let ids = self.last_fields(Table::Location, &[digest, &[Table::Link as u8]], REPOSITORIES_MAX)?;

            let layer = KeptLayer {
                digest: Digest::from_bytes(digest).map(|digest| digest.to_string()).unwrap_or_default(),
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
            let (mut holders, is_complete) = self.manifests_with(&repository, &digests)?;
            for (digest, layer) in layers.iter_mut().filter(|(digest, _)| digests.contains(*digest)) {
                let mut names = holders.remove(digest).unwrap_or_default();
                if names.is_empty() {
                    names.extend(self.describe_link(&repository, digest)?);
                }
                names.into_iter().for_each(|name| layer.holders.push(name));
                layer.more_holders |= !is_complete;
            }
        }
        Ok(layers.into_values().collect())
    }

    /// The names of the repository's images for each of the blobs, and true if all manifests were read.
    fn manifests_with(
        &self,
        repository: &wire::Repository,
        blobs: &BTreeSet<Bytes>,
    ) -> Result<(BTreeMap<Bytes, BTreeSet<String>>, bool), Error> {
        let id = repository.id.as_ref();
        let mut found: Vec<(Vec<u8>, Vec<Bytes>, bool)> = Vec::new();
        let mut read: usize = 0;
        let mut check = |digest: &[u8], mut manifest: wire::Manifest, is_deleted: bool| {
            manifest.blobs.retain(|blob| blobs.contains(blob));
            if !manifest.blobs.is_empty() {
                found.push((digest.to_vec(), manifest.blobs, is_deleted));
            }
            read += 1;
            Ok(read < MANIFESTS_MAX)
        };
        let has_live = each(self.tables(), &key(Table::Manifest, &[id]), |digest, it| check(digest, it, false))?;
        let has_deleted = each(self.tables(), &key(Table::Trash, &[id]), |digest, trashed: wire::Trashed| {
            check(digest, trashed.manifest.unwrap_or_default(), true)
        })?;

        let mut holders: BTreeMap<Bytes, BTreeSet<String>> = BTreeMap::new();
        for (digest, blobs, is_deleted) in found {
            // People know a platform by the name of its index.
            let image = self.last_fields(Table::Parent, &[id, &digest], 1)?.pop().unwrap_or_else(|| digest.into());
            let place = if is_deleted || repository.draining { " (deleted)" } else { "" };
            let name = self.image_names(repository, &image)?.first().map(|name| format!("{name}{place}"));
            for blob in blobs {
                holders.entry(blob).or_default().extend(name.clone());
            }
        }
        Ok((holders, has_live && has_deleted))
    }

    /// Describes a link that no known manifest needs. `None` if a purge has hidden it.
    fn describe_link(&self, repository: &wire::Repository, digest: &[u8]) -> Result<Option<String>, Error> {
        let link: Option<wire::Link> = get(self.tables(), &key(Table::Link, &[&repository.id, digest]))?;
        let Some(link) = link.filter(|link| !is_hidden(link)) else { return Ok(None) };

        let name = &repository.name;
        let awaits_removal = repository.draining || is_pending(self.tables(), repository, digest, &link)?;
        Ok(Some(match link.references {
            0 if awaits_removal => format!("{name} (pending deletion)"),
            0 => format!("{name} (unfinished push)"),
            _ => name.clone(),
        }))
    }
}
