//! Foreign layers: clients can fetch them from a URL, so a push may leave them out, and a later push may add them.
//!
//! From feature level 8 on, a manifest references such a layer whether or not the repository has it. While the layer is absent, its
//! references are counted in [`Table::Missing`], and its link starts with these counts when it arrives.
//!
//! An older record references only the foreign layers that the first push brought. After the upgrade, the leader scans all manifests
//! and proposes the others. Apply parses no manifest itself, because a later parser might read it differently.

use super::apply::{Applied, Machine, UNSUPPORTED, is_digest};
use super::keys::{Table, key};
use super::manifests::set;
use super::records::scan;
use super::tables::TablesError;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::{metadata::ITEMS_MAX, wire::metadata as wire};

/// The blobs that the repository must have for this manifest.
pub fn required_blobs(manifest: &wire::Manifest) -> Vec<Bytes> {
    manifest.blobs.iter().filter(|blob| !is_foreign_layer(manifest, blob)).cloned().collect()
}

pub(crate) fn is_foreign_layer(manifest: &wire::Manifest, blob: &Bytes) -> bool {
    manifest.foreign_layers.binary_search(blob).is_ok()
}

/// Adds foreign layers to a record. Returns those that it did not reference before.
fn add_layers(manifest: &mut wire::Manifest, layers: &[Bytes]) -> Vec<Bytes> {
    let mut added = set(layers);
    added.retain(|layer| manifest.blobs.binary_search(layer).is_err());
    manifest.blobs = set(&[&manifest.blobs, layers].concat());
    manifest.foreign_layers = set(&[&manifest.foreign_layers, layers].concat());
    added
}

impl Machine<'_> {
    /// Makes a live manifest reference these foreign layers. The caller writes the record.
    pub(super) fn reference_foreign_layers(
        &mut self,
        repository: &[u8],
        manifest: &mut wire::Manifest,
        layers: &[Bytes],
    ) -> Result<(), TablesError> {
        if layers.is_empty() {
            return Ok(());
        }
        let blobs = add_layers(manifest, layers);
        let added = wire::Manifest { blobs, uncounted: manifest.uncounted, ..wire::Manifest::default() };
        self.count_references(repository, &added, 1)
    }

    pub(super) fn begin_foreign_layer_scan(&mut self) -> Result<(), TablesError> {
        for table in [Table::Manifest, Table::Trash] {
            if !scan(&*self.tables, table, &[], 1)?.is_empty() {
                self.cluster.foreign_layer_scan = Some(Bytes::new());
            }
        }
        Ok(())
    }

    pub(super) fn scan_foreign_layers(&mut self, command: &wire::ReferenceForeignLayers) -> Applied {
        let layers = || command.manifests.iter().flat_map(|manifest| &manifest.layers);
        if layers().count() > ITEMS_MAX || !layers().all(|layer| is_digest(layer)) {
            return Ok(UNSUPPORTED);
        }
        if self.cluster.foreign_layer_scan.as_ref() != Some(&command.from) {
            return Ok(Outcome::Done(wire::Done { count: 0 }));
        }

        // A manifest may have been deleted or undeleted since the leader read it.
        for wire::ForeignLayers { repository_id, digest, layers } in &command.manifests {
            if let Some(mut manifest) = self.manifest(repository_id, digest)? {
                self.reference_foreign_layers(repository_id, &mut manifest, layers)?;
                self.put(&key(Table::Manifest, &[repository_id, digest]), &manifest)?;
            }
            let in_trash = key(Table::Trash, &[repository_id, digest]);
            if let Some(mut trashed) = self.get::<wire::Trashed>(&in_trash)? {
                add_layers(trashed.manifest.get_or_insert_default(), layers);
                self.put(&in_trash, &trashed)?;
                self.add_to_index(&in_trash)?;
            }
        }
        self.cluster.foreign_layer_scan.clone_from(&command.next);
        Ok(Outcome::Done(wire::Done { count: 1 }))
    }
}
