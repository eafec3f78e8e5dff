//! Purges after the restored time. Their images stay deleted, and the operator gets their names.
//!
//! The second store is the defence against a compromised admin. So a restore from there brings a purged image back, unless
//! `flotillactl store purge` has deleted its layers there, too.

use super::{
    Arc, BlobStore, Marker, Moment, Source, drill,
    whole::{Damage, name_list},
};
use crate::{
    metadata::{View, state::LaterPurges},
    raft::offline::Restored,
};
use anyhow::Result;
use bytes::Bytes;
use flotilla_client::progress::Done;
use flotilla_proto::{
    oci::{Digest, Reference},
    wire::metadata::{self as wire, object::State},
};
use prost::Message as _;
use std::collections::BTreeSet;

/// The archive from which a past time is restored.
pub(super) struct Origin<'a> {
    pub(super) store: &'a Arc<dyn BlobStore>,
    pub(super) owner: Option<&'a Marker>,
    pub(super) source: &'a Source,
    pub(super) is_second_store: bool,
}

impl Origin<'_> {
    /// Removes the purged images from the restored state. Returns lines that name them.
    pub(super) async fn repeat_purges(&self, state: &Restored) -> Result<String> {
        let view = state.view()?;
        let records = match self.records_at_end().await {
            Ok(records) => records,
            // The restore must not fail for this: a damaged end of the archive is one reason to restore an earlier time.
            Err(error) => {
                return Ok(format!(
                    "Warning: images that were purged after the restored time may come back, or be reported as lost, because the \
                     end of the archive cannot be read: {error:#}\n"
                ));
            }
        };
        let mut purges = later_purges(&view, records)?;
        if purges.records.is_empty() {
            return Ok(String::new());
        }
        if !self.is_second_store {
            return remove(state, &purges);
        }

        let missing = Damage::find(&view, &**self.store, &self.source.progress).await?.blobs;
        let all_blobs = std::mem::take(&mut purges.blobs);
        let is_missing = |blob: &Bytes| Digest::from_bytes(blob).is_some_and(|digest| missing.contains(&digest));

        // Only images whose layers are gone are removed. Without the records, `store purge` leaves the others alone.
        let gone = LaterPurges { blobs: all_blobs.into_iter().filter(is_missing).collect(), ..LaterPurges::default() };
        let removed = remove(state, &gone)?;

        let view = state.view()?;
        let mut returned = Vec::new();
        for (repository, digest) in &purges.images {
            let Some(digest) = Digest::from_bytes(digest) else { continue };
            if view.has_image(&repository.parse()?, &Reference::Digest(digest))? {
                returned.push(format!("{repository}@{digest}"));
            }
        }
        let heading = "These images were purged later, but the second store brings them back. Purge them again if that was intended";
        Ok(removed + &name_list(heading, &returned))
    }

    /// All `Purged` records at the end of the archive.
    async fn records_at_end(&self) -> Result<Vec<(Vec<u8>, wire::Purged)>> {
        self.source.progress.set("looking for later purges", Done::Unknown);
        let place = self.owner.map_or_else(|| self.source.archive.place.clone(), Into::into);
        let Some(newest) = Source::find(self.store, place, Moment::Newest).await? else { return Ok(Vec::new()) };
        drill::peek(&newest, |view| view.purges(None, usize::MAX)).await
    }
}

/// The purges among the `records` that the restored state does not know.
fn later_purges(restored: &View, records: Vec<(Vec<u8>, wire::Purged)>) -> Result<LaterPurges> {
    let mut purges = LaterPurges::default();
    let mut lists = BTreeSet::new();
    for (key, record) in records {
        if restored.tables().get(&key)?.is_some() {
            continue;
        }
        purges.records.push((key, record.encode_to_vec()));

        if record.object.is_empty() {
            purges.images.insert((record.repository, record.digest));
        } else if let Some(wire::Object { state: Some(State::Live(list)) }) = restored.object(&record.object)? {
            lists.insert(list);
        }
    }

    if !lists.is_empty() {
        purges.blobs = restored.blobs_with_lists(&lists)?.iter().map(|(digest, _)| digest.to_bytes().into()).collect();
    }
    Ok(purges)
}

fn remove(state: &Restored, purges: &LaterPurges) -> Result<String> {
    let names = state.repeat_purges(purges)?;
    Ok(name_list("These images are not restored, because they or their layers were purged later", &names))
}
