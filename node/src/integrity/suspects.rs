//! Gives suspect blobs to the healer again. A store may have their objects back, for example after the bucket was restored, or a
//! lost one has returned. Then they need not be pushed again.

use super::{Healer, run_all, transfer::COPIES};
use crate::gc::Setup;
use async_trait::async_trait;
use flotilla_base::{
    rate::Rate,
    workers::{Report, Worker},
};
use flotilla_metadata::query::Blob;
use flotilla_proto::{oci::Digest, wire::metadata as wire};
use std::time::Duration;
use tokio::{task::spawn_blocking, time::Instant};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

/// Time between two passes.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);
/// Time between two scans of the blobs while some are suspect.
pub(super) const SCAN_INTERVAL: Duration = Duration::from_secs(60);
/// Number of blobs in one pass. Only the suspect ones are read from the store.
const PAGE: usize = 10_000;
const BYTES_PER_SECOND: u64 = 32 << 20;

pub(super) struct RecheckSuspects {
    setup: Setup,
    rate: Rate,
    /// Last blob that was checked, while a scan is under way.
    after: Option<Digest>,
    next_scan: Instant,
    /// Id of the secondary store at the start of the last scan. Another one may have the objects.
    scanned_copy: Option<u64>,
}

impl RecheckSuspects {
    pub(super) fn new(setup: Setup) -> Self {
        Self {
            setup,
            rate: Rate::new(Some(BYTES_PER_SECOND)),
            after: None,
            next_scan: Instant::now(),
            scanned_copy: None,
        }
    }

    /// Returns 1 if the blob is no longer suspect.
    async fn heal(&self, digest: Digest, blob: Blob) -> anyhow::Result<u64> {
        match Healer::of(&self.setup).heal_blob(digest, &blob, &self.rate).await {
            Ok(true) => {
                info!({ oci.digest = %digest }, "a suspect blob is intact again");
                let clear = wire::ClearSuspect { digest: digest.to_bytes().into(), segment_list: blob.segment_list };
                Ok(self.setup.metadata.change(clear).await?.count)
            }
            Ok(false) => Ok(0),
            Err(error) => {
                debug!({ oci.digest = %digest }, "failed to read a suspect blob: {error:#}");
                Ok(0)
            }
        }
    }
}

#[async_trait]
impl Worker for RecheckSuspects {
    const NAME: &'static str = "gc_heal";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let view = self.setup.metadata.view()?;
        let cluster = view.cluster()?;
        if cluster.suspects == 0 {
            self.after = None;
            return Ok(Report::default());
        }

        let after = self.after;
        if after.is_none() {
            let copy = cluster.second_store.map(|copy| copy.id);
            if Instant::now() < self.next_scan && copy == self.scanned_copy {
                return Ok(Report::default());
            }
            self.scanned_copy = copy;
        }

        let page = spawn_blocking(move || view.blobs(after.as_ref(), PAGE)).await??;
        let last = page.last().map(|(digest, _)| *digest).filter(|_| page.len() == PAGE);
        let suspects = page.into_iter().filter(|(_, blob)| blob.suspect);
        let repairs = suspects.map(|(digest, blob)| self.heal(digest, blob)).collect();
        let Some(healed) = stop.run_until_cancelled(run_all(COPIES, repairs)).await else {
            return Ok(Report::default());
        };

        let done = healed?.into_iter().sum();
        self.setup.metrics.healed.inc_by(done);
        self.after = last;
        self.next_scan = Instant::now() + SCAN_INTERVAL;
        Ok(Report { done, more: last.is_some() })
    }
}
