//! The second step of a purge: frees the hidden layers that no push relies on. Apply checks each item again, so several nodes may do
//! this at once, and any of them may stop at any point.

use super::members::ClusterPushes;
use crate::{gc::collects, registry::Registry};
use anyhow::Result;
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::workers::{Report, Worker, pace::backlog_cleared};
use flotilla_metadata::{MetadataStore, View, clock::millis, query::StoredCopies};
use flotilla_proto::{
    metadata::{HOUR_MS, START_DELETE_MAX, WORK_MAX},
    wire::metadata as wire,
};
use flotilla_raft::RaftStore;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

/// Number of links in one command. The rest of its room is for the older copies of their blobs.
const LINKS_PER_COMMAND: usize = WORK_MAX / 4;
/// The archive and the second store delete somewhat late, so records stay this many times as long as their delays.
const RECORDS_FACTOR: u64 = 2;
/// The archive has a snapshot a day, and always reaches back to the one before its window.
const KEPT_MIN_MS: u64 = 24 * HOUR_MS;
/// Limits of the time for which `Removed` records stay. A node that is offline for longer may have to empty its blob cache.
const REMOVED_KEPT_MIN_MS: u64 = 8 * 24 * HOUR_MS;
const REMOVED_KEPT_MAX_MS: u64 = 365 * 24 * HOUR_MS;

#[derive(Clone)]
pub(crate) struct LayerRelease {
    raft: Arc<RaftStore>,
    registry: Registry,
}

impl LayerRelease {
    pub(crate) fn new(raft: Arc<RaftStore>, registry: Registry) -> Self {
        Self { raft, registry }
    }

    fn metadata(&self) -> &dyn MetadataStore {
        &**self.registry.metadata()
    }

    /// Returns the number of links that it has removed.
    pub(super) async fn free_hidden_links(&self) -> Result<u64> {
        let mut removed = 0;
        let mut last = None;
        loop {
            // The links are read first, so that the members report every claim from before they were hidden.
            let page = self.metadata().view()?.hidden_links(last.as_ref(), LINKS_PER_COMMAND)?;
            let Some(end) = page.last().cloned() else { break };
            let links = self.unclaimed(page).await?;
            last = Some(end);

            if !links.is_empty() {
                removed += self.free(links).await?;
            }
        }

        self.start_deletes().await?;
        Ok(removed)
    }

    async fn unclaimed(&self, links: Vec<wire::HiddenLink>) -> Result<Vec<wire::HiddenLink>> {
        let mut pushes = ClusterPushes::collect(&self.raft, &self.registry).await?;
        let mut unclaimed = Vec::new();
        for link in links {
            let Some(repository) = self.metadata().view()?.repository_record(&link.repository_id)? else { continue };
            if !pushes.may_need(&repository, &link.digest).await? {
                unclaimed.push(link);
            }
        }
        Ok(unclaimed)
    }

    /// Also frees the older copies of the blobs, which a later upload or a merge has replaced.
    async fn free(&self, links: Vec<wire::HiddenLink>) -> Result<u64> {
        let digests: BTreeSet<Bytes> = links.iter().map(|link| link.digest.clone()).collect();
        let lists = self.condemned_lists_of(digests).await?;

        // As far as they fit, they go with their links, so that a failure cannot come in between.
        let first = lists.iter().take(WORK_MAX - links.len()).cloned().collect();
        backlog_cleared(self.metadata()).await;
        let command = wire::FreePurged { links, lists: first, ..wire::FreePurged::default() };
        let freed = self.metadata().change(command).await?;

        // The first command may have had no room for all, or stopped early.
        if freed.links > 0 && !lists.is_empty() {
            self.free_lists(&lists).await?;
        }
        Ok(freed.links)
    }

    /// Frees those of a plan's blobs that collection has removed already. Their objects wait for `gc.deletedelay`, or are gone from
    /// the first store.
    pub(super) async fn free_removed_blobs(&self, blobs: &BTreeMap<Bytes, StoredCopies>) -> Result<()> {
        self.free_lists(&self.condemned_lists_of(blobs.keys().cloned().collect()).await?).await?;

        // These have no list whose objects could get a record. Only feature level 8 knows such blobs.
        let is_gone = |copies: &StoredCopies| copies.bytes == 0 && !copies.keys.is_empty();
        let gone = Vec::from_iter(blobs.iter().filter(|(_, copies)| is_gone(copies)).map(|(digest, _)| digest.clone()));
        for blobs in gone.chunks(WORK_MAX) {
            self.metadata().change(wire::FreePurged { blobs: blobs.to_vec(), ..wire::FreePurged::default() }).await?;
        }
        Ok(())
    }

    async fn free_lists(&self, lists: &[wire::CondemnedId]) -> Result<()> {
        for chunk in lists.chunks(WORK_MAX) {
            let command = wire::FreePurged { lists: chunk.to_vec(), ..wire::FreePurged::default() };
            loop {
                backlog_cleared(self.metadata()).await;
                if self.metadata().change(command.clone()).await?.blobs == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn condemned_lists_of(&self, digests: BTreeSet<Bytes>) -> Result<Vec<wire::CondemnedId>> {
        let view = self.metadata().view()?;
        let lists = spawn_blocking(move || view.condemned_lists_of(&digests)).await??;
        Ok(lists.into_iter().map(|(id, _)| id).collect())
    }

    /// Does one step of the worker that queues objects for deletion, which saves its interval.
    pub(super) async fn start_deletes(&self) -> Result<()> {
        if self.metadata().view()?.garbage_waits()? {
            self.metadata().change(wire::StartDelete { limit: START_DELETE_MAX }).await?;
        }
        Ok(())
    }
}

/// Completes purges on the leader, and removes their records once no store can restore an earlier time.
pub(crate) struct ReleaseWorker {
    pub(crate) release: LayerRelease,
    /// The time for which the second store keeps deleted objects: zero without one, and `None` for ever.
    pub(crate) second_store_delay: Option<Duration>,
}

impl ReleaseWorker {
    pub(crate) const INTERVAL: Duration = Duration::from_secs(2);

    /// The command that removes old records, if there are any.
    fn expiry(&self, view: &View) -> Result<Option<wire::FreePurged>> {
        let second_store_ms = self.second_store_delay.map_or(u64::MAX, millis);
        let kept_ms = view.gc()?.0.delete_ms.max(second_store_ms).max(KEPT_MIN_MS).saturating_mul(RECORDS_FACTOR);
        let mono = view.mono()?;

        // They wait an hour longer, so that one log entry removes many.
        let cutoff = |oldest: Option<u64>, kept_ms: u64| {
            let cutoff = mono.saturating_sub(kept_ms);
            if oldest.is_some_and(|oldest| oldest + HOUR_MS < cutoff) { cutoff } else { 0 }
        };
        let command = wire::FreePurged {
            forget_before_mono: cutoff(view.oldest_purge()?, kept_ms),
            forget_removed_before_mono: cutoff(
                view.oldest_removal()?,
                kept_ms.clamp(REMOVED_KEPT_MIN_MS, REMOVED_KEPT_MAX_MS),
            ),
            ..wire::FreePurged::default()
        };
        Ok(Some(command).filter(|command| *command != wire::FreePurged::default()))
    }
}

#[async_trait]
impl Worker for ReleaseWorker {
    const NAME: &'static str = "gc_purge";

    async fn pass(&mut self, stop: &CancellationToken) -> Result<Report> {
        let metadata = self.release.metadata();
        let view = metadata.view()?;
        if !collects(&view)? {
            return Ok(Report::default());
        }
        let has_hidden_links = !view.hidden_links(None, 1)?.is_empty();
        let expiry = self.expiry(&view)?;
        drop(view);

        let mut report = Report::default();
        if has_hidden_links {
            report.done = stop.run_until_cancelled(self.release.free_hidden_links()).await.unwrap_or(Ok(0))?;
        }
        if let Some(command) = expiry {
            backlog_cleared(metadata).await;
            metadata.change(command).await?;
            report.more = true;
        }
        Ok(report)
    }
}
