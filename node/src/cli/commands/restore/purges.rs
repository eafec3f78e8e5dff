//! Purges after the restored time. Their images stay deleted, and the operator gets their names.
//!
//! The second store is the defence against a compromised admin, so it still has their layers. `--undo-purges` brings these images back.

use super::{
    Arc, BlobStore, Marker, Moment, Place, Source, drill, is_unrestorable,
    whole::{Damage, name_list},
};
use anyhow::Result;
use bytes::Bytes;
use flotilla_client::progress::Done;
use flotilla_metadata::{
    View,
    state::{LaterPurges, tables::Pair},
};
use flotilla_proto::{
    oci::{Digest, Reference},
    wire::metadata::{self as wire, object::State},
};
use flotilla_raft::offline::Restored;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};

/// An archive that may know later purges.
#[derive(Clone, Copy)]
pub(super) struct Origin<'a> {
    pub(super) store: &'a Arc<dyn BlobStore>,
    pub(super) owner: Option<&'a Marker>,
    pub(super) source: &'a Source,
    pub(super) undo_purges: bool,
}

impl Origin<'_> {
    /// Removes the purged images from the restored state. Returns lines that name them.
    pub(super) async fn repeat_purges(&self, state: &Restored) -> Result<String> {
        // After an earlier restore, the store belongs to another cluster, which may have undone the purges of the restored one.
        let mut places = vec![self.source.archive.place.clone()];
        places.extend(self.owner.map(Place::from));
        places.dedup();
        let mut records = BTreeMap::new();
        let mut warning = String::new();
        for place in places {
            let (more, problem) = self.records_at_end(place).await?;
            records.extend(more);
            warning += &problem;
        }

        let view = state.view()?;
        let purges = later_purges(&view, records)?;
        let lines = match self.undo_purges {
            _ if purges.records.is_empty() => String::new(),
            true => self.undo(state, purges).await?,
            false => remove(state, &purges, "; --undo-purges restores those whose layers the store still has")?,
        };
        Ok(warning + &lines)
    }

    async fn undo(&self, state: &Restored, mut purges: LaterPurges) -> Result<String> {
        let view = state.view()?;
        let missing = Damage::find(&view, &**self.store, &self.source.progress).await?.blobs;
        let all_blobs = std::mem::take(&mut purges.blobs);
        let is_missing = |blob: &Bytes| Digest::from_bytes(blob).is_some_and(|digest| missing.contains(&digest));

        // Only images whose layers are gone are removed.
        let gone = LaterPurges { blobs: all_blobs.into_iter().filter(is_missing).collect(), ..LaterPurges::default() };
        let removed = remove(state, &gone, "")?;

        let view = state.view()?;
        state
            .repeat_purges(&LaterPurges { records: still_purged(&view, purges.records)?, ..LaterPurges::default() })?;
        let mut returned = Vec::new();
        for (repository, digest) in &purges.images {
            let Some(digest) = Digest::from_bytes(digest) else { continue };
            if view.has_image(&repository.parse()?, &Reference::Digest(digest))? {
                returned.push(format!("{repository}@{digest}"));
            }
        }
        let heading =
            "These images were purged later, but --undo-purges brings them back. Purge them again if that was intended";
        Ok(removed + &name_list(heading, &returned))
    }

    /// All `Purged` records at the end of an archive, and a warning if some may be missing. A damaged end is one reason to restore an
    /// earlier time, so this reads as much as it can.
    async fn records_at_end(&self, place: Place) -> Result<(Vec<(Vec<u8>, wire::Purged)>, String)> {
        self.source.progress.set("looking for later purges", Done::Unknown);
        let peek = async {
            let Some(newest) = Source::find(self.store, place, Moment::Newest).await? else {
                return Ok((Vec::new(), None));
            };
            drill::peek_at_end(newest, |view| view.purges(None, usize::MAX)).await
        };
        let warning = |cause: String| {
            format!(
                "Warning: images that were purged after the restored time may come back, or be reported as lost, because the \
                 end of the archive cannot be read: {cause}\n"
            )
        };
        match peek.await {
            Ok((records, None)) => Ok((records, String::new())),
            Ok((records, Some(point))) => Ok((records, warning(format!("it is damaged after {point}")))),
            Err(error) if is_unrestorable(&error) => Ok((Vec::new(), warning(format!("{error:#}")))),
            Err(error) => Err(error.context("cannot look for later purges: run the restore again")),
        }
    }
}

/// The records of the blobs that have not come back. The others are dropped, so that `store purge` spares the restored images.
fn still_purged(restored: &View, records: Vec<Pair>) -> Result<Vec<Pair>> {
    let mut kept = Vec::new();
    for (key, value) in records {
        let blob = wire::Purged::decode(value.as_slice())?.blob;
        if !blob.is_empty() && restored.stored_blob(&blob)?.is_none() {
            kept.push((key, value));
        }
    }
    Ok(kept)
}

/// The purges among the `records` that the restored state does not know.
fn later_purges(restored: &View, records: BTreeMap<Vec<u8>, wire::Purged>) -> Result<LaterPurges> {
    let mut purges = LaterPurges::default();
    let mut lists = BTreeSet::new();
    for (key, record) in records {
        if restored.tables().get(&key)?.is_some() {
            continue;
        }
        purges.records.push((key, record.encode_to_vec()));

        if !record.blob.is_empty() {
            purges.blobs.insert(record.blob);
        }
        if !record.digest.is_empty() {
            let image = (record.repository, record.digest);
            purges.with_recorded_parts.extend(record.has_recorded_parts.then(|| image.clone()));
            purges.images.insert(image);
        } else if let Some(wire::Object { state: Some(State::Live(list)) }) = restored.object(&record.object)? {
            lists.insert(list);
        }
    }

    if !lists.is_empty() {
        purges
            .blobs
            .extend(restored.blobs_with_lists(&lists)?.iter().map(|(digest, _)| Bytes::from(digest.to_bytes())));
    }
    Ok(purges)
}

fn remove(state: &Restored, purges: &LaterPurges, advice: &str) -> Result<String> {
    let names = state.repeat_purges(purges)?;
    Ok(name_list(
        &format!("These images are not restored, because they or their layers were purged later{advice}"),
        &names,
    ))
}
