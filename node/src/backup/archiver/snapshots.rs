//! Writes snapshots of the state to the archive.
//!
//! Each inspection checks that the newest snapshot and the log after it still exist in the primary. If they do not, the
//! leader writes a new snapshot.

use super::{Archiver, seconds};
use crate::backup::{format::SnapshotName, write};
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker, pace::Pace};
use flotilla_metadata::{MetadataStore as _, clock::millis};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::debug;

/// Bytes of the state that are read per second.
const RATE: usize = 4 << 20;
/// Longest time between two snapshots.
const AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Shortest time between two snapshots that are written only because of the age of the last one.
const AGE_MIN: Duration = Duration::from_secs(5);
/// Time between two inspections of the primary.
const INSPECT_INTERVAL: Duration = Duration::from_secs(15);

impl Archiver {
    /// Returns true if it has written one.
    pub(crate) async fn write_snapshot_if_due(&self, stop: &CancellationToken) -> anyhow::Result<bool> {
        if !self.is_snapshot_due()? {
            return Ok(false);
        }

        // At full speed while nothing can be restored.
        let pace = self.reach().map(|_| Pace::new(RATE));
        Ok(self.write_snapshot(pace, stop).await.context("cannot archive a snapshot")?.is_some())
    }

    fn is_snapshot_due(&self) -> anyhow::Result<bool> {
        let Some(progress) = self.progress() else { return Ok(false) };
        Ok(progress.is_snapshot_due(self.raft.view()?.mono()?, millis(self.window.clamp(AGE_MIN, AGE_MAX))))
    }

    /// Writes a snapshot and returns its name. `None` if `stop` was cancelled, or the stores were switched, meanwhile.
    pub(in crate::backup) async fn write_snapshot(
        &self,
        pace: Option<Pace>,
        stop: &CancellationToken,
    ) -> anyhow::Result<Option<SnapshotName>> {
        self.destination.ensure_ours(&self.raft).await?;
        let log_cost = self.progress().map_or(0, |progress| progress.log_cost);
        let state = self.raft.copy_state().await?;

        // All parts go to one store, also during a switch.
        let generation = self.destination.generation();
        let store = &**self.destination.store();
        let Some(unfinished) = write::snapshot_parts(store, &self.place, state, pace, stop).await? else {
            return Ok(None);
        };

        // With its last part, a restore would use it. So its objects must be there first.
        self.destination.wait_for_limit(unfinished.name.index).await?;

        // An inspection looks only at the log after the newest snapshot. So this one would hide a hole, and with it the only sign
        // that the store has lost writes.
        self.inspect().await?;
        let (name, bytes) = unfinished.finish(store).await?;
        if generation != self.destination.generation() {
            return Ok(None);
        }

        self.metrics.snapshot.set(seconds(name.wall_ms));
        self.advance(|progress| {
            progress.snapshot = Some((name.clone(), bytes));
            progress.wall_ms = progress.wall_ms.max(name.wall_ms);
            progress.log_cost = progress.log_cost.saturating_sub(log_cost);
        });
        self.confirm().await?;
        Ok(Some(name))
    }
}

/// Worker that inspects the archive of the primary, and writes its snapshots.
pub(crate) struct Snapshots {
    archiver: Arc<Archiver>,
    inspected_at: Instant,
}

impl Snapshots {
    pub(crate) fn new(archiver: Arc<Archiver>) -> Self {
        Self { archiver, inspected_at: Instant::now() }
    }
}

#[async_trait]
impl Worker for Snapshots {
    const NAME: &'static str = "backup_snapshot";

    /// A store that is away fails no pass: its monitor reports that, and the pauses after failed passes would outlast the outage.
    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        if self.inspected_at.elapsed() >= INSPECT_INTERVAL {
            self.inspected_at = Instant::now();
            if let Err(error) = self.archiver.inspect().await {
                debug!("cannot look for missing objects of the archive: {error:#}");
            }
        }

        if self.archiver.is_snapshot_due()? && self.archiver.probe().await.is_err() {
            self.archiver.metrics.failures.inc();
            return Ok(Report::default());
        }
        Ok(Report { done: self.archiver.write_snapshot_if_due(stop).await?.into(), more: false })
    }
}
