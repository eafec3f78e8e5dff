//! Repairs the primary store from the secondary, and marks the blobs that neither has as suspect.
//!
//! `storage::diagnosis` decides what counts as damage. Anything else is an error, and the caller tries again later.

use super::{
    run_all,
    scan::{Depth, Scan},
    transfer::{self, Copied, key_of},
};
use crate::storage::marker::ensure_ours;
use anyhow::ensure;
use bytes::Bytes;
use flotilla_base::rate::Rate;
use flotilla_blobstore::{BlobStore, Error};
use flotilla_metadata::{
    MetadataStore,
    query::{Blob, LiveObject},
};
use flotilla_proto::{
    oci::Digest,
    wire::metadata::{self as wire, Segment},
};
use std::{collections::BTreeSet, sync::Arc};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// Number of losses that are collected before their blobs are marked. Each time, all blobs of the state are read.
const LOSSES_MAX: usize = 100_000;
/// Number of changes that are proposed at the same time.
const CHANGES_MAX: usize = 64;

/// The ids of segment lists with an object that no store has.
pub(crate) type Losses = BTreeSet<Bytes>;

#[derive(Clone)]
pub(crate) struct Healer {
    metadata: Arc<dyn MetadataStore>,
    /// Also knows the secondary.
    primary: Arc<dyn BlobStore>,
    needs_secondary: bool,
}

impl Healer {
    pub(super) fn of(setup: &crate::gc::Setup) -> Self {
        Self::new(setup.metadata.clone(), setup.blobs.clone())
    }

    pub(crate) fn new(metadata: Arc<dyn MetadataStore>, primary: Arc<dyn BlobStore>) -> Self {
        Self { metadata, primary, needs_secondary: false }
    }

    /// A healer that also relies on a secondary that the state does not record yet, as right after a planned switch.
    pub(crate) fn needing_secondary(&self, needs_secondary: bool) -> Self {
        Self { needs_secondary, ..self.clone() }
    }

    /// `None` if no client can read this object any more.
    pub(crate) fn live_object(&self, key: &str) -> anyhow::Result<Option<LiveObject>> {
        let view = self.metadata.view()?;
        let Some(object) = view.object(key)? else { return Ok(None) };
        Ok(view.live_objects(vec![(key.to_owned(), object)])?.pop())
    }

    /// Makes sure that the primary has an object with its length and its checksums. Returns false if no store has.
    pub(crate) async fn heal_object(&self, segment: &Segment) -> anyhow::Result<bool> {
        match transfer::is_intact(&self.primary, segment).await {
            Ok(true) => Ok(true),
            Ok(false) => self.copy_back(segment).await,
            // A new copy cures an object in a cold storage class.
            Err(error) if matches!(error.downcast_ref(), Some(Error::Refused { .. })) => {
                if self.copy_back(segment).await? { Ok(true) } else { Err(error) }
            }
            Err(error) => Err(error),
        }
    }

    /// Makes sure that the primary has the bytes of a blob. Returns false if no store has. `rate` limits the hashing.
    pub(crate) async fn heal_blob(&self, digest: Digest, blob: &Blob, rate: &Rate) -> anyhow::Result<bool> {
        let segments = self.metadata.view()?.segments(&blob.segment_list, blob.segments)?;
        let Some(secondary) = self.primary.secondary() else {
            return self.verify_primary(digest, blob, rate).await;
        };

        for segment in &segments {
            if !self.heal_object(segment).await? {
                return Ok(false);
            }
        }
        if self.verify_primary(digest, blob, rate).await? {
            return Ok(true);
        }

        // Only the digest shows the damage, for example in an adopted blob, which has no checksums yet.
        let scan = Scan::new(&*self.metadata, secondary, Depth::Content(rate)).without_new_checksums();
        if !self.unless_given_up(scan.check_blob(digest, blob).await.map(|defect| defect.is_none()))? {
            return Ok(false);
        }
        for segment in &segments {
            if !self.copy_back(segment).await? {
                return Ok(false);
            }
        }
        self.verify_primary(digest, blob, rate).await
    }

    /// Repairs a blob that was found damaged in the primary, or else marks it as suspect. Returns true if it was marked.
    pub(crate) async fn heal_or_mark(&self, digest: Digest, blob: Blob) -> anyhow::Result<bool> {
        if self.primary.secondary().is_some() && self.heal_blob(digest, &blob, &Rate::new(None)).await? {
            return Ok(false);
        }
        self.ensure_ours().await?;
        self.mark(digest, blob.segment_list).await
    }

    /// Marks the blobs of `losses` as suspect, ends their uploads, and empties the set. Returns the number of marked blobs.
    pub(crate) async fn record_losses(&self, losses: &mut Losses) -> anyhow::Result<u64> {
        if losses.is_empty() {
            return Ok(0);
        }
        self.ensure_ours().await?;

        // The segment list of an upload has the id of its session.
        for list in losses.iter() {
            let Ok(id) = list.as_ref().try_into() else { continue };
            let session = self.metadata.view()?.session(id)?;
            if let Some(wire::Session { repository, .. }) = session {
                self.metadata.change(wire::CancelSession { session_id: list.clone(), repository }).await?;
            }
        }

        let view = self.metadata.view()?;
        let lists = losses.clone();
        let blobs = spawn_blocking(move || view.blobs_with_lists(&lists)).await??;
        let marks = blobs.into_iter().map(|(digest, list)| self.mark(digest, list)).collect();
        let marked = run_all(CHANGES_MAX, marks).await?;

        losses.clear();
        Ok(marked.into_iter().map(u64::from).sum())
    }

    /// Keeps `losses` within its limit during a long search.
    pub(crate) async fn record_if_many(&self, losses: &mut Losses) -> anyhow::Result<()> {
        if losses.len() >= LOSSES_MAX {
            self.record_losses(losses).await?;
        }
        Ok(())
    }

    /// True if the bytes of a blob in the primary have its digest.
    async fn verify_primary(&self, digest: Digest, blob: &Blob, rate: &Rate) -> anyhow::Result<bool> {
        let scan = Scan::new(&*self.metadata, self.primary.clone(), Depth::Content(rate));
        Ok(scan.check_blob(digest, blob).await?.is_none())
    }

    /// Turns the failure of a secondary that was given up into "it lacks the object". Otherwise no push could replace a lost blob.
    /// After `store switch --accept-loss`, the state records no copy until the lost store returns.
    fn unless_given_up(&self, has_object: anyhow::Result<bool>) -> anyhow::Result<bool> {
        let is_given_up = !self.needs_secondary && self.metadata.view()?.cluster()?.second_store.is_none();
        if has_object.is_err() && is_given_up { Ok(false) } else { has_object }
    }

    /// Replaces an object of the primary by its copy. Returns false if there is no intact one.
    async fn copy_back(&self, segment: &Segment) -> anyhow::Result<bool> {
        let Some(secondary) = self.primary.secondary() else { return Ok(false) };
        self.ensure_ours().await?;

        if !self.unless_given_up(has_copy(&*secondary, segment).await)? {
            return Ok(false);
        }

        let key = key_of(segment)?;
        match transfer::replace(&secondary, &self.primary, segment, &Rate::new(None)).await {
            Ok(Copied::Done) => {}
            Ok(Copied::SourceLost) => return Ok(false),
            Err(error) => {
                // `verify` and the rehash do not come back to this object, but the worker for damaged objects does.
                self.primary.use_copy(&key, segment.length).await;
                return Err(error);
            }
        }

        self.primary.record_repair(&key);
        info!(object.key = segment.key, "copied an object from the second store to the first");
        Ok(true)
    }

    /// Returns false if the blob was deleted, pushed again or marked in the meantime.
    async fn mark(&self, digest: Digest, segment_list: Bytes) -> anyhow::Result<bool> {
        warn!(oci.digest = %digest, "a blob is damaged or has missing objects: it counts as absent until it is pushed again");
        let mark = wire::MarkSuspect { digest: digest.to_bytes().into(), segment_list };
        Ok(self.metadata.change(mark).await?.count > 0)
    }

    /// In a store that was emptied or is not mounted, all objects seem to be missing.
    async fn ensure_ours(&self) -> anyhow::Result<()> {
        ensure_ours(&*self.metadata, &*self.primary).await
    }
}

/// True if the secondary has an object of the right length.
async fn has_copy(secondary: &dyn BlobStore, segment: &Segment) -> anyhow::Result<bool> {
    if secondary.length(&key_of(segment)?).await? == Some(segment.length) {
        return Ok(true);
    }
    ensure!(
        secondary.read_marker().await?.is_some(),
        "{} has no marker: check that it is mounted",
        secondary.describe()
    );
    Ok(false)
}
