//! Repairs the first store from the second, and records what neither of them has.

use super::{SecondaryStore, Task};
use crate::{
    blobstore::{Key, read_objects},
    metadata::{
        MetadataStore as _,
        query::{Blob, LiveObject},
    },
    stores::{
        marker::{Marker, Role, Unchecked, ensure_ours},
        repair::{
            comparison::Comparison,
            transfer::{self, COPIES, Copied, key_of},
        },
        roles::Pair,
    },
    workers::{Report, Scope, Worker, gc::Rate},
};
use anyhow::Context as _;
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_proto::{
    oci::{Digest, Hasher},
    wire::metadata::{self as wire, Segment},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Number of lost segment lists that are collected before their blobs are marked. Each time, all blobs of the state are read.
const LOSSES_MAX: usize = 100_000;
/// Number of changes that are proposed at the same time.
const CHANGES: usize = 64;
/// Number of blobs of the state that one pass reads.
const PAGE: usize = 10_000;
/// Time after which suspect blobs that could not be repaired are tried again.
const AGAIN: Duration = Duration::from_secs(60);

/// Runs the futures, a limited number at a time, until one fails.
pub(super) async fn run_all<T>(
    limit: usize,
    futures: Vec<impl Future<Output = anyhow::Result<T>>>,
) -> anyhow::Result<Vec<T>> {
    stream::iter(futures).buffer_unordered(limit).try_collect().await
}

/// Segment lists with an object that the first store has lost.
#[derive(Default)]
pub(super) struct Losses(BTreeSet<Bytes>);

impl Losses {
    pub(super) async fn record_if_many(&mut self, keeper: &SecondaryStore) -> anyhow::Result<()> {
        if self.0.len() >= LOSSES_MAX { self.record(keeper).await } else { Ok(()) }
    }

    /// Marks their blobs as suspect, and ends their uploads.
    pub(super) async fn record(&mut self, keeper: &SecondaryStore) -> anyhow::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        ensure_ours(&*keeper.raft, &*keeper.stores.primary()).await?;
        for list in &self.0 {
            let Ok(id) = list.as_ref().try_into() else { continue };
            let session = keeper.raft.view()?.session(id)?;
            if let Some(wire::Session { repository, .. }) = session {
                keeper.content.change(wire::CancelSession { session_id: list.clone(), repository }).await?;
            }
        }
        let view = keeper.raft.view()?;
        let lists = self.0.clone();
        let blobs = spawn_blocking(move || view.blobs_with_lists(&lists)).await??;
        if !blobs.is_empty() {
            warn!("{} blobs are missing or damaged in the first store, and count as absent", blobs.len());
        }
        let mark = |(digest, segment_list): (Digest, Bytes)| async move {
            let mark = wire::MarkSuspect { digest: digest.to_bytes().into(), segment_list };
            Ok(keeper.content.change(mark).await?)
        };
        run_all(CHANGES, blobs.into_iter().map(mark).collect()).await?;
        self.0.clear();
        Ok(())
    }
}

/// Outcome for an object that was to be copied.
enum Fate {
    InBoth,
    /// The state no longer records it.
    Deleted(String),
    /// No store has it. With its segment list.
    Lost(Bytes),
}

impl SecondaryStore {
    /// Makes sure that both stores have these objects. Returns the keys of those that the state no longer records.
    pub(super) async fn copy_all(
        &self,
        pair: &Pair,
        segments: Vec<Segment>,
        rate: &Rate,
        losses: &mut Losses,
    ) -> anyhow::Result<Vec<String>> {
        let mut deleted = Vec::new();
        let copies = segments.into_iter().map(|segment| self.copy_one(pair, segment, rate)).collect();
        for fate in run_all(COPIES, copies).await? {
            match fate {
                Fate::InBoth => {}
                Fate::Deleted(key) => deleted.push(key),
                Fate::Lost(list) => _ = losses.0.insert(list),
            }
        }
        Ok(deleted)
    }

    async fn copy_one(&self, pair: &Pair, segment: Segment, rate: &Rate) -> anyhow::Result<Fate> {
        let copy = || transfer::copy(&*pair.primary, &*pair.secondary, &segment, rate);
        if self.live_object(&segment.key)?.is_some() && copy().await? == Copied::Done {
            self.metrics.copied.inc_by(segment.length);
            return Ok(Fate::InBoth);
        }
        // An upload that began before a switch has written to the store that is the second one now.
        if self.live_object(&segment.key)?.is_some()
            && self.mend(pair, &segment).await?
            && copy().await? == Copied::Done
        {
            return Ok(Fate::InBoth);
        }
        Ok(match self.live_object(&segment.key)? {
            Some(object) => Fate::Lost(object.list),
            None => Fate::Deleted(segment.key.clone()),
        })
    }

    fn live_object(&self, key: &str) -> anyhow::Result<Option<LiveObject>> {
        let view = self.raft.view()?;
        let Some(object) = view.object(key)? else { return Ok(None) };
        Ok(view.live_objects(vec![(key.to_owned(), object)])?.pop())
    }

    /// Takes an object from the second store unless the first has it intact. Returns false if neither has.
    async fn mend(&self, pair: &Pair, segment: &Segment) -> anyhow::Result<bool> {
        Ok(transfer::is_intact(&*pair.primary, segment).await? || self.take_from_second(pair, segment).await?)
    }

    async fn take_from_second(&self, pair: &Pair, segment: &Segment) -> anyhow::Result<bool> {
        // In a store that was emptied or is not mounted, all objects seem to be missing.
        ensure_ours(&*self.raft, &*pair.primary).await?;
        let is_done =
            transfer::replace(&*pair.secondary, &*pair.primary, segment, &Rate::new(None)).await? == Copied::Done;
        if is_done {
            self.metrics.repairs.inc();
            info!(object.key = segment.key, "copied an object from the second store to the first");
        }
        Ok(is_done)
    }

    /// Checks the first store whenever its marker asks for that. Never returns.
    pub(super) async fn keep_checking(&self) -> Infallible {
        loop {
            match self.check_first().await {
                Ok(()) => sleep(super::POLL * 2).await,
                Err(error) => self.pause_after(Task::Check, error).await,
            }
        }
    }

    /// Looks for all objects in a store that has just become the first one, and then removes the request from its marker.
    async fn check_first(&self) -> anyhow::Result<()> {
        let role = self.stores.role();
        let Some(cause) = role.unchecked else { return Ok(()) };
        self.raft.catch_up().await?;
        self.record_generation().await?;
        let mut comparison = Comparison::new(&self.raft.view()?, &[])?;
        let mut losses = Losses::default();
        while persist!(self, Task::Check, self.check_page(&mut comparison, cause, &mut losses)) {}
        let first = self.stores.primary();
        let record = self.store_record()?;
        let marker = Marker::read(&*first).await?.filter(|marker| marker.is_of(&record));
        let marker = marker.context("its marker is gone or has changed")?;
        if marker.role == role {
            Marker { role: Role { unchecked: None, ..role }, ..marker }.write(&*first).await?;
            first.read_marker().await?;
            info!("all objects were looked for in {}", first.describe());
        }
        Ok(())
    }

    /// Returns false at the end.
    async fn check_page(
        &self,
        comparison: &mut Comparison,
        cause: Unchecked,
        losses: &mut Losses,
    ) -> anyhow::Result<bool> {
        let Some(page) = comparison.page(self.raft.view()?, &*self.stores.primary()).await? else {
            losses.record(self).await?;
            return Ok(false);
        };
        // After a loss, pushes wait for this check. `RepairSuspects` then fetches what the second store has.
        let pair = if cause == Unchecked::Switch { self.stores.pair() } else { None };
        let check = |object: LiveObject| {
            let pair = pair.clone();
            async move {
                let is_mended = match pair {
                    Some(pair) => self.mend(&pair, &object.segment).await.unwrap_or(false),
                    None => false,
                };
                // Another task may just have copied it.
                let is_there = is_mended
                    || cause == Unchecked::Switch
                        && self.stores.primary().length(&key_of(&object.segment)?).await?
                            == Some(object.segment.length);
                Ok((!is_there).then_some(object.list))
            }
        };
        losses
            .0
            .extend(run_all(COPIES, page.missing.iter().cloned().map(check).collect()).await?.into_iter().flatten());
        losses.record_if_many(self).await?;
        comparison.pass(page);
        Ok(true)
    }

    /// Returns true if the blob is intact again.
    async fn repair_blob(&self, pair: &Pair, digest: Digest, blob: Blob) -> anyhow::Result<bool> {
        let segments = self.raft.view()?.segments(&blob.segment_list, blob.segments)?;
        let has_crcs = segments.iter().all(|segment| !segment.crcs.is_empty());
        for segment in &segments {
            if pair.secondary.length(&key_of(segment)?).await? != Some(segment.length) {
                return Ok(false);
            }
        }
        if segments.len() != blob.segments as usize || !has_crcs && !has_digest(pair, &segments, digest).await? {
            return Ok(false);
        }
        for segment in &segments {
            let is_intact =
                if has_crcs { self.mend(pair, segment).await? } else { self.take_from_second(pair, segment).await? };
            if !is_intact {
                return Ok(false);
            }
        }
        let clear = wire::ClearSuspect { digest: digest.to_bytes().into(), segment_list: blob.segment_list };
        info!(oci.digest = %digest, "a suspect blob was repaired from the second store");
        Ok(self.content.change(clear).await?.count > 0)
    }
}

/// True if the bytes of the segments in the second store have this digest.
async fn has_digest(pair: &Pair, segments: &[Segment], digest: Digest) -> anyhow::Result<bool> {
    let objects = segments.iter().map(|segment| Ok((key_of(segment)?, segment.length)));
    let mut pieces = read_objects(pair.secondary.clone(), objects.collect::<anyhow::Result<_>>()?);
    let mut hasher = Hasher::new(digest.algorithm());
    while let Some(piece) = pieces.try_next().await? {
        hasher.update(&piece);
    }
    Ok(hasher.finish() == digest)
}

/// Worker that repairs the objects which pulls of this node had to read from the second store.
pub(crate) struct RepairObjects(pub(crate) Arc<SecondaryStore>);

impl RepairObjects {
    pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

    async fn repair(&self, pair: &Pair, key: Key) -> anyhow::Result<bool> {
        let is_intact = match self.0.live_object(key.as_str())? {
            Some(object) => self.0.mend(pair, &object.segment).await?,
            None => false,
        };
        self.0.stores.forget_damage(&key);
        Ok(is_intact)
    }
}

#[async_trait]
impl Worker for RepairObjects {
    const NAME: &'static str = "object_repair";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let Some(pair) = self.0.stores.pair() else { return Ok(Report::default()) };
        let repairs = self.0.stores.damaged().into_iter().map(|key| self.repair(&pair, key)).collect();
        let repaired = stop.run_until_cancelled(run_all(COPIES, repairs)).await.transpose()?.unwrap_or_default();
        Ok(Report { done: repaired.into_iter().map(u64::from).sum(), more: false })
    }
}

/// Worker that repairs suspect blobs.
pub(crate) struct RepairSuspects {
    keeper: Arc<SecondaryStore>,
    /// Last blob that was read, while a pass over all blobs is under way.
    after: Option<Digest>,
    /// The number of suspect blobs that the last such pass has left, and the time of its end.
    left: Option<(u64, Instant)>,
    /// The same number for the pass that is under way.
    unrepaired: u64,
}

impl RepairSuspects {
    pub(crate) const INTERVAL: Duration = Duration::from_secs(2);

    pub(crate) fn new(keeper: Arc<SecondaryStore>) -> Self {
        Self { keeper, after: None, left: None, unrepaired: 0 }
    }
}

#[async_trait]
impl Worker for RepairSuspects {
    const NAME: &'static str = "blob_repair";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let view = self.keeper.raft.view()?;
        let suspects = view.cluster()?.suspects;
        let has_tried = self.left.is_some_and(|(left, at)| suspects <= left && at.elapsed() < AGAIN);
        let Some(pair) = self.keeper.stores.pair().filter(|_| suspects > 0 && !has_tried) else {
            return Ok(Report::default());
        };
        let after = self.after;
        let page = spawn_blocking(move || view.blobs(after.as_ref(), PAGE)).await??;
        let last = if page.len() == PAGE { page.last().map(|(digest, _)| *digest) } else { None };
        let suspects = page.into_iter().filter(|(_, blob)| blob.suspect);
        let repairs = suspects.map(|(digest, blob)| self.keeper.repair_blob(&pair, digest, blob)).collect();
        let Some(repaired) = stop.run_until_cancelled(run_all(COPIES, repairs)).await.transpose()? else {
            return Ok(Report::default());
        };
        let done = repaired.iter().copied().map(u64::from).sum();
        self.unrepaired += repaired.len() as u64 - done;
        self.after = last;
        self.left = if last.is_none() { Some((std::mem::take(&mut self.unrepaired), Instant::now())) } else { None };
        Ok(Report { done, more: last.is_some() })
    }
}
