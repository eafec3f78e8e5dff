//! Workers of the leader that write snapshots, and delete the parts of the archive that are older than its window.

use super::{
    archiver::{Archiver, seconds},
    format::{Place, SnapshotName},
    lineage::Parent,
    read::Archive,
    write,
};
use crate::{
    blobstore::Key,
    clock::millis,
    metadata::MetadataStore as _,
    stores::marker::ensure_ours,
    workers::{
        Report, Worker,
        gc::{Pace, keeps_everything},
    },
};
use anyhow::Context;
use async_trait::async_trait;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Bytes of the state that are read per second.
const RATE: usize = 4 << 20;
/// Longest time between two snapshots.
const AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Shortest time between two snapshots that are written only because of the age of the last one.
const AGE_MIN: Duration = Duration::from_secs(10);

/// Time between two searches for missing objects.
const INSPECT: Duration = Duration::from_secs(15);

/// Worker that writes snapshots.
pub struct Snapshots {
    archiver: Arc<Archiver>,
    /// Time of the last search for missing objects.
    inspected: Instant,
}

impl Snapshots {
    /// Worker for the archive of `archiver`.
    pub fn new(archiver: Arc<Archiver>) -> Self {
        Self { archiver, inspected: Instant::now() }
    }
}

impl Archiver {
    /// Writes a snapshot and returns its name; `None` if `stop` was cancelled first.
    pub(super) async fn write_snapshot(
        &self,
        pace: Option<Pace>,
        stop: &CancellationToken,
    ) -> anyhow::Result<Option<SnapshotName>> {
        self.ensure_ours().await?;
        let log_cost = self.progress().map_or(0, |progress| progress.log_cost);
        let state = self.raft.copy_state().await?;
        // All parts go to one store, also during a switch.
        let generation = self.stores.generation();
        let written = write::snapshot(&**self.stores.current(), &self.place, state, pace, stop).await?;
        let Some((name, bytes)) = written.filter(|_| generation == self.stores.generation()) else { return Ok(None) };
        self.metrics.snapshot.set(seconds(name.wall_ms));
        self.advance(|progress| {
            progress.snapshot = Some((name.clone(), bytes));
            progress.log_cost = progress.log_cost.saturating_sub(log_cost);
        });
        self.confirm().await?;
        Ok(Some(name))
    }
}

#[async_trait]
impl Worker for Snapshots {
    const NAME: &'static str = "backup_snapshot";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        if self.inspected.elapsed() >= INSPECT {
            self.inspected = Instant::now();
            // The task that archives the log reports a store that fails.
            if let Err(error) = self.archiver.inspect(true).await {
                tracing::debug!("cannot look for missing objects of the archive: {error:#}");
            }
        }
        let Some(progress) = self.archiver.progress() else { return Ok(Report::default()) };
        let age_max = self.archiver.window.clamp(AGE_MIN, AGE_MAX);
        if !progress.is_snapshot_due(self.archiver.raft.view()?.mono()?, millis(age_max)) {
            return Ok(Report::default());
        }
        // Failed passes are repeated after longer and longer pauses, which would outlast an outage.
        if self.archiver.probe().await.is_err() {
            self.archiver.metrics.failures.inc();
            return Ok(Report::default());
        }
        // Without the first snapshot, nothing can be restored.
        let pace = progress.reach().map(|_| Pace::new(RATE));
        let written = self.archiver.write_snapshot(pace, stop).await.context("cannot archive a snapshot")?;
        Ok(Report { done: written.is_some().into(), more: false })
    }
}

/// Worker that deletes old parts of the archive, and the archives of earlier clusters that are no longer needed.
pub struct Expiry {
    archiver: Arc<Archiver>,
    /// Archives that have been deleted since the start.
    gone: BTreeSet<Place>,
}

#[async_trait]
impl Worker for Expiry {
    const NAME: &'static str = "backup_expiry";

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        let Archiver { raft, store, place, window, .. } = &*self.archiver;
        let view = raft.view()?;
        if raft.fence().is_some() || keeps_everything(&view)? {
            return Ok(Report::default());
        }
        let (old, places) = (view.mono()?.checked_sub(millis(*window)), view.places()?);
        drop(view);
        let (mut needed, mut next) = (Vec::new(), Some(place.clone()));
        // The first moments of the window are restored from this snapshot. It may be in the archive of an earlier cluster.
        let index = loop {
            let Some(place) = next else { return Ok(Report::default()) };
            let archive = Archive::open(store, place).await?;
            let mut snapshots = archive.snapshots.iter().rev();
            let oldest = snapshots.find(|snapshot| Some(snapshot.name.mono_ms) <= old).map(|oldest| oldest.name.index);
            needed.push(archive.place.clone());
            match oldest {
                Some(index) => break index,
                None => next = Parent::of(&**store, &archive.place).await?.map(|parent| parent.place),
            }
        };
        let mut report = Report::default();
        if let Some(place) = needed.last() {
            let snapshots = (place.snapshots(), format!("{}{index:020}", place.snapshots()));
            for (prefix, end) in [snapshots, (place.logs(), place.logs_after(index))] {
                self.delete(&prefix, &end, &mut report).await?;
            }
        }
        for (cluster_id, incarnation) in places {
            let place = Place { cluster_id, incarnation };
            let prefix = place.prefix();
            if !needed.contains(&place)
                && !self.gone.contains(&place)
                && !self.delete(&prefix, &format!("{prefix}~"), &mut report).await?
            {
                self.gone.insert(place);
            }
        }
        Ok(report)
    }
}

impl Expiry {
    /// Worker for the archive of `archiver`.
    pub fn new(archiver: Arc<Archiver>) -> Self {
        Self { archiver, gone: BTreeSet::new() }
    }

    /// Deletes the first objects under `prefix` that sort before `end`, and the remains of unfinished writes. Returns true if there
    /// may be more.
    async fn delete(&self, prefix: &str, end: &str, report: &mut Report) -> anyhow::Result<bool> {
        let Archiver { raft, store, .. } = &*self.archiver;
        let page = store.list(prefix, None).await?;
        let old = page.objects.iter().filter(|object| object.key.as_str() < end);
        let old: Vec<Key> = old.filter_map(|object| Key::archived(&object.key).ok()).collect();
        let uploads = store.uploads(prefix).await?;
        let abandoned: Vec<_> = uploads.into_iter().filter(|upload| upload.key.as_str() < end).collect();
        if old.is_empty() && abandoned.is_empty() {
            return Ok(false);
        }
        // A leader that has lost its majority deletes nothing.
        raft.catch_up().await?;
        anyhow::ensure!(raft.is_agreed(), "no majority has confirmed this node's state recently");
        ensure_ours(&**raft, &**store).await?;
        for upload in &abandoned {
            store.abort(upload).await?;
        }
        let more = page.more && old.len() == page.objects.len();
        *report = Report { done: report.done + old.len() as u64, more: report.more | more };
        for deleted in store.delete(old).await {
            deleted.result.with_context(|| format!("cannot delete {}", deleted.key))?;
        }
        Ok(more)
    }
}
