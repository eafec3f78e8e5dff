//! Workers that process the queues of the state, one bounded change at a time.

use super::{STEP_LIMIT, Setup, collect_links, collects};
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker, pace::Pace};
use flotilla_metadata::View;
use flotilla_proto::{metadata::START_DELETE_MAX, wire::metadata as wire};
use std::marker::PhantomData;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::error;

/// A queue of the state.
pub(super) trait Queue: Send + 'static {
    const NAME: &'static str;
    /// Largest number of items in one change.
    const LIMIT_MAX: u32 = STEP_LIMIT;

    /// True if it is time for a change of up to `limit` items.
    fn is_due(view: &View, limit: u32) -> anyhow::Result<bool>;

    /// Proposes one change. Returns the number of items that it checked, for the rate limit, and the report.
    fn shorten(setup: &Setup, limit: u32) -> impl Future<Output = anyhow::Result<(u64, Report)>> + Send;
}

/// Worker for one queue.
pub(super) struct Shorten<Q> {
    setup: Setup,
    pace: Pace,
    queue: PhantomData<Q>,
}

impl<Q> Shorten<Q> {
    pub(super) fn new(setup: Setup) -> Self {
        let pace = Pace::new(setup.rate);
        Self { setup, pace, queue: PhantomData }
    }
}

#[async_trait]
impl<Q: Queue> Worker for Shorten<Q> {
    const NAME: &'static str = Q::NAME;

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let Some(limit) = self.pace.next_step(&*self.setup.metadata, Q::LIMIT_MAX, stop).await else {
            return Ok(Report { done: 0, more: true });
        };
        if !Q::is_due(&self.setup.metadata.view()?, limit)? {
            return Ok(Report::default());
        }
        let began = Instant::now();
        let (items, report) = Q::shorten(&self.setup, limit).await?;
        self.pace.spend_since(began, items);
        Ok(report)
    }
}

fn full_step(done: u64, limit: u32) -> (u64, Report) {
    (done, Report { done, more: done >= u64::from(limit) })
}

/// Links without references whose leases have ended, and the blobs that lose their last link with them.
pub(super) struct Links;

/// Due links wait for others, so that one log entry drops many: at most for the grace divided by this number.
const LINGER_SHARE: u64 = 24;
/// Longest such wait.
const LINGER_MAX_MS: u64 = 60 * 60 * 1_000;

/// True if there are enough links for a full log entry, or the first one has been due for long enough.
fn is_time(links: usize, limit: u32, waited_ms: u64, grace_ms: u64) -> bool {
    links >= limit as usize || links > 0 && waited_ms >= (grace_ms / LINGER_SHARE).min(LINGER_MAX_MS)
}

impl Queue for Links {
    const NAME: &'static str = "gc_collect";

    fn is_due(view: &View, limit: u32) -> anyhow::Result<bool> {
        // The scan of the due links is only worth its time if they can be collected.
        if !collects(view)? {
            return Ok(false);
        }
        let Some(since) = view.links_due_since()? else { return Ok(false) };
        let (links, waited_ms) = (view.due_links(limit as usize)?.len(), view.mono()?.saturating_sub(since));
        Ok(is_time(links, limit, waited_ms, view.gc()?.0.grace_ms))
    }

    async fn shorten(setup: &Setup, limit: u32) -> anyhow::Result<(u64, Report)> {
        let collected = collect_links(&*setup.metadata, limit).await?;
        setup.metrics.links.inc_by(collected.links);
        setup.metrics.blobs.inc_by(collected.blobs);
        setup.metrics.bytes.inc_by(collected.bytes);
        Ok(full_step(collected.links, limit))
    }
}

/// Manifests that may have lost the last tag, index or subject that held them. They are reviewed, and removed if nothing else
/// holds them.
pub(super) struct Manifests;

impl Queue for Manifests {
    const NAME: &'static str = "gc_manifests";

    fn is_due(view: &View, _limit: u32) -> anyhow::Result<bool> {
        Ok(collects(view)? && view.manifests_wait()?)
    }

    async fn shorten(setup: &Setup, limit: u32) -> anyhow::Result<(u64, Report)> {
        let swept = setup.metadata.change(wire::SweepManifests { limit, untagged: false }).await?;
        setup.metrics.manifests.inc_by(swept.removed);
        Ok((swept.reviewed.max(swept.removed), Report { done: swept.removed, more: swept.more }))
    }
}

/// Deleted manifests and tags that can no longer be undeleted.
pub(super) struct Trash;

impl Queue for Trash {
    const NAME: &'static str = "gc_trash";

    /// Not while collection is paused: the operator may want to undelete something.
    fn is_due(view: &View, _limit: u32) -> anyhow::Result<bool> {
        Ok(collects(view)? && view.trash_waits()?)
    }

    async fn shorten(setup: &Setup, limit: u32) -> anyhow::Result<(u64, Report)> {
        let purged = setup.metadata.change(wire::PurgeTrash { limit }).await?.count;
        setup.metrics.trash.inc_by(purged);
        Ok(full_step(purged, limit))
    }
}

/// Contents of deleted repositories.
pub(super) struct Repositories;

impl Queue for Repositories {
    const NAME: &'static str = "gc_drain";

    /// Not while collection is paused: removing the last link of a blob condemns the blob, which is final.
    fn is_due(view: &View, _limit: u32) -> anyhow::Result<bool> {
        Ok(collects(view)? && !view.draining(1)?.is_empty())
    }

    async fn shorten(setup: &Setup, limit: u32) -> anyhow::Result<(u64, Report)> {
        let draining = setup.metadata.view()?.draining(2)?;
        let Some(id) = draining.first() else { return Ok(Default::default()) };
        let drain = wire::DrainRepository { repository_id: id.as_bytes().to_vec().into(), limit };
        let drained = setup.metadata.change(drain).await?.count;
        setup.metrics.drained.inc_by(drained);
        Ok((drained, Report { done: drained, more: drained >= u64::from(limit) || draining.len() > 1 }))
    }
}

/// Segment lists whose objects may be deleted: at once if no client could ever read them, else after `gc.deletedelay`.
pub(super) struct Lists;

impl Queue for Lists {
    const NAME: &'static str = "gc_start_deletes";
    const LIMIT_MAX: u32 = START_DELETE_MAX;

    fn is_due(view: &View, _limit: u32) -> anyhow::Result<bool> {
        Ok(view.condemned_waits()? || view.garbage_waits()?)
    }

    async fn shorten(setup: &Setup, limit: u32) -> anyhow::Result<(u64, Report)> {
        let had_readers = setup.metadata.view()?.condemned_waits()?;
        let started = setup.metadata.change(wire::StartDelete { limit }).await?.count;
        setup.metrics.started.inc_by(started);
        let (_, gc) = setup.metadata.view()?.gc()?;
        if had_readers && gc.breaker {
            error!(
                "garbage collection has paused itself: {}; if these deletes are intended, run `flotillactl gc resume`",
                gc.reason
            );
        }
        Ok((started, Report { done: started, more: started >= u64::from(limit) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_wait_for_others_but_not_for_long() {
        let grace_ms = 24 * 3_600_000;
        for (links, waited_ms, expected) in
            [(0, 0, false), (1, 0, false), (999, 3_599_999, false), (1, 3_600_000, true), (1_000, 0, true)]
        {
            assert_eq!(is_time(links, STEP_LIMIT, waited_ms, grace_ms), expected, "{links} {waited_ms}");
        }
        assert!(is_time(1, STEP_LIMIT, 1_250, 30_000));
        assert!(is_time(1, STEP_LIMIT, LINGER_MAX_MS, u64::MAX));
    }
}
