//! Reads all blobs again, slowly, and verifies their digests. A blob that is damaged in two reads a minute apart goes to the healer.
//!
//! The position is lost when the process ends. Each start begins at a random digest, so that restarts do not always skip the same
//! blobs. Adopted blobs come first: nothing has hashed them yet.

use super::{
    Healer,
    scan::{Depth, Scan},
};
use crate::gc::{STEP, Setup};
use async_trait::async_trait;
use flotilla_base::rate::Rate;
use flotilla_base::{
    config,
    workers::{Report, Worker},
};
use flotilla_metadata::{View, query::Blob};
use flotilla_proto::oci::{Algorithm, Digest, Hasher};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::error;

/// Pause after all blobs have been read.
pub(super) const INTERVAL: Duration = Duration::from_secs(60);
/// Time between the two reads of a blob that seems damaged.
const APART: Duration = Duration::from_secs(60);

/// Bytes per second while a blob is read, if `gc.rehash` is a time and not a rate.
const READING: u64 = 16 << 20;
/// Bytes that are added to the size of each blob in the schedule, for the cost of its requests.
const PER_BLOB: u64 = 64 << 10;

pub(super) struct Rehash {
    setup: Setup,
    /// `gc.rehash`
    pace: config::Rehash,
    rate: Rate,
    after: Option<Digest>,
    /// The last pass of the adoption that was seen, and the position in the search for blobs without checksums, while that lasts.
    unproven: (u64, Option<Option<Digest>>),
    /// Time at which the next blob is due.
    next: Instant,
}

impl Rehash {
    pub(super) fn new(setup: Setup, pace: config::Rehash) -> Self {
        let bytes_per_second = match pace {
            config::Rehash::Rate(rate) => rate,
            config::Rehash::Within(_) | config::Rehash::Off => READING,
        };
        let rate = Rate::new(Some(bytes_per_second));
        let mut anywhere = Hasher::new(Algorithm::Sha256);
        anywhere.update(&rand::random::<[u8; 16]>());
        Self { setup, pace, rate, after: Some(anywhere.finish()), unproven: (0, None), next: Instant::now() }
    }

    /// Time at which the next blob is due after one of `bytes` bytes, so that all blobs are read within the configured time.
    fn next(&self, bytes: u64) -> anyhow::Result<Instant> {
        let config::Rehash::Within(time) = self.pace else { return Ok(Instant::now()) };
        let cluster = self.setup.metadata.view()?.cluster()?;
        // `PER_BLOB` stands for the cost of the requests, so that many small blobs are spread over the time, too.
        let share = (bytes + PER_BLOB) as f64 / (cluster.blob_bytes + cluster.blobs * PER_BLOB).max(1) as f64;
        Ok(Instant::now() + time.mul_f64(share.min(1.0)))
    }

    /// The next adopted blob that has no checksums, among the next ones of the search.
    fn next_unproven(&mut self, view: &View) -> anyhow::Result<Option<(Digest, Blob)>> {
        let passes = view.cluster()?.adoption.map_or(0, |adoption| adoption.done);
        if passes > self.unproven.0 {
            self.unproven = (passes, Some(None));
        }
        let Some(after) = self.unproven.1.take() else { return Ok(None) };
        for (digest, blob) in view.blobs(after.as_ref(), STEP)? {
            self.unproven.1 = Some(Some(digest));
            if view
                .segments(&blob.segment_list, blob.segments.min(1))?
                .iter()
                .any(|it| it.crcs.is_empty() && it.blocks.is_empty())
            {
                return Ok(Some((digest, blob)));
            }
        }
        Ok(None)
    }

    /// True if a blob is damaged. False if it was deleted, pushed again or marked as suspect in the meantime.
    async fn is_damaged(&self, digest: &Digest, blob: &Blob, stop: &CancellationToken) -> anyhow::Result<bool> {
        let scan = Scan::new(&*self.setup.metadata, self.setup.blobs.clone(), Depth::Content(&self.rate));
        let defect = stop.run_until_cancelled(scan.check_blob(*digest, blob)).await.transpose()?.flatten();
        if defect.is_none() {
            return Ok(false);
        }
        let now = self.setup.metadata.view()?.blob_anywhere(digest)?;
        Ok(now.is_some_and(|now| now.segment_list == blob.segment_list && !now.suspect))
    }

    async fn mark(&self, digest: &Digest, blob: Blob) -> anyhow::Result<u64> {
        let marked = Healer::of(&self.setup).heal_or_mark(*digest, blob).await?.into();
        self.setup.metrics.suspects.inc_by(marked);
        Ok(marked)
    }
}

#[async_trait]
impl Worker for Rehash {
    const NAME: &'static str = "gc_rehash";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        if stop.run_until_cancelled(sleep_until(self.next)).await.is_none() {
            return Ok(Report::default());
        }
        let view = self.setup.metadata.view()?;
        let mut next = self.next_unproven(&view)?;
        if next.is_none() && self.unproven.1.is_some() {
            return Ok(Report { done: 0, more: true });
        }
        if next.is_none() {
            next = view.blobs(self.after.as_ref(), 1)?.pop();
            // Advance first: a blob that cannot be read must not block the others. After the last one, start again at the next
            // interval.
            self.after = next.as_ref().map(|(digest, _)| *digest);
        }
        drop(view);
        let Some((digest, blob)) = next else { return Ok(Report::default()) };
        self.next = self.next(blob.size)?;
        let more = !stop.is_cancelled();
        if blob.suspect {
            return Ok(Report { done: 0, more });
        }
        let damaged = match self.is_damaged(&digest, &blob, stop).await {
            Ok(damaged) => damaged,
            Err(error) => {
                error!(
                    { oci.digest = %digest },
                    "failed to read a blob to verify its digest: {error:#}"
                );
                return Ok(Report::default());
            }
        };
        if !damaged || stop.run_until_cancelled(sleep(APART)).await.is_none() {
            return Ok(Report { done: 0, more });
        }
        let done = match self.is_damaged(&digest, &blob, stop).await? {
            true => self.mark(&digest, blob).await?,
            false => 0,
        };
        Ok(Report { done, more })
    }
}
