//! Finds the foreign layers that the records from before feature level 8 do not reference, by parsing their manifests. See
//! `state::foreign_layers`.

use super::{Error, Table, View, damaged, key, keys::after, prefix_end, text};
use crate::state::levels;
use bytes::Bytes;
use flotilla_proto::metadata::ITEMS_MAX;
use flotilla_proto::{oci, wire::metadata as wire};
use std::collections::{BTreeMap, BTreeSet};

/// Number of manifests that are read at a time. Each may have 4 MiB.
const PAGE: usize = 100;

/// The foreign layers in the body of a stored manifest, in their stored form.
fn foreign_layers_in(body: &[u8]) -> Vec<Bytes> {
    let Ok(manifest) = oci::Manifest::parse_stored(body, "") else { return Vec::new() };
    manifest.foreign_layers().map(|digest| digest.to_bytes().into()).collect()
}

impl View {
    /// True if all manifests reference their foreign layers.
    pub fn references_foreign_layers(&self) -> Result<bool, Error> {
        let cluster = self.cluster()?;
        Ok(levels::FOREIGN_LAYERS.applies(&cluster) && cluster.foreign_layer_scan.is_none())
    }

    /// The next step of the scan after the upgrade; `None` if no scan is running. A step covers the live and the deleted manifests
    /// in one range of keys, so the scan also finds those that move between the two tables meanwhile.
    pub fn next_foreign_layer_step(&self) -> Result<Option<wire::ReferenceForeignLayers>, Error> {
        let Some(from) = self.cluster()?.foreign_layer_scan else { return Ok(None) };

        // The first manifests of both tables together, and one more.
        let mut bodies = BTreeMap::new();
        for table in [Table::ManifestBody, Table::TrashBody] {
            let page = self.tables.scan(&key(table, &[&from]), &prefix_end(&key(table, &[])), PAGE + 1)?;
            bodies.extend(page.into_iter().map(|(entry, body)| (Bytes::from(entry).slice(1..), body)));
        }

        let mut step = wire::ReferenceForeignLayers { from, next: None, manifests: Vec::new() };
        let mut layer_count = 0;
        for (position, (mut place, body)) in bodies.into_iter().enumerate() {
            let layers = foreign_layers_in(&body);
            layer_count += layers.len();
            if position == PAGE || layer_count > ITEMS_MAX {
                step.next = Some(place);
                break;
            }
            if !layers.is_empty() {
                let repository_id = place.split_to(size_of::<super::RepositoryId>());
                step.manifests.push(wire::ForeignLayers { repository_id, digest: place, layers });
            }
        }
        Ok(Some(step))
    }

    /// Those of the links that are foreign layers of a live manifest, as commands that renew their leases. Reads all manifests of
    /// their repositories.
    pub fn renewals_of_foreign_layers(&self, links: &[wire::LinkId]) -> Result<Vec<wire::TouchLinks>, Error> {
        let mut by_repository = BTreeMap::<&Bytes, BTreeSet<&Bytes>>::new();
        for link in links {
            by_repository.entry(&link.repository_id).or_default().insert(&link.digest);
        }

        let mut renewals = Vec::new();
        for (id, mut candidates) in by_repository {
            // A deleted repository has no name.
            let Some(name) = self.tables.get(&key(Table::RepositoryName, &[id]))? else { continue };
            let repository = text(&name).ok_or_else(|| damaged("name of a repository", id))?.to_owned();

            let mut digests = Vec::new();
            let mut start = key(Table::ManifestBody, &[id]);
            let end = prefix_end(&start);
            loop {
                let page = self.tables.scan(&start, &end, PAGE)?;
                let Some((last, _)) = page.last() else { break };
                start = after(last.clone());
                let layers = page.iter().flat_map(|(_, body)| foreign_layers_in(body));
                digests.extend(layers.filter(|layer| candidates.remove(layer)));
            }
            if !digests.is_empty() {
                renewals.push(wire::TouchLinks { repository, digests });
            }
        }
        Ok(renewals)
    }
}
