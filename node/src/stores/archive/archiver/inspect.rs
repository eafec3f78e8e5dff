//! Checks of the archive while the cluster runs: for objects that are missing, and for entries of another history.

use super::Archiver;
use crate::{
    metadata::MetadataStore as _,
    stores::archive::{
        format::{LogName, Object},
        read::{Archive, Ranges, Snapshot},
        restore::is_damage,
    },
};
use anyhow::anyhow;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{error, warn};

/// Longest wait for the leader.
const LEADER_WAIT: Duration = Duration::from_secs(10);
/// Number of objects of other writers that are compared with the log in one inspection.
const COMPARED_MAX: usize = 8;

impl Archiver {
    /// Checks that the archive still has its newest snapshot and the log after it. If not, a new snapshot is due. Must not run while
    /// a snapshot is written.
    pub(in crate::stores::archive) async fn inspect(&self, is_leader: bool) -> anyhow::Result<()> {
        let Some(known) = self.progress().filter(|known| known.reach().is_some()) else { return Ok(()) };
        let archive = Archive::open(&self.store, self.place.clone()).await?;
        let is_cut = |snapshot: &Snapshot| {
            known.snapshot.as_ref().is_some_and(|(name, bytes)| *name == snapshot.name && *bytes != snapshot.bytes())
        };
        let snapshot =
            archive.snapshots.last().filter(|snapshot| snapshot.is_whole() && !is_cut(snapshot)).map(Snapshot::point);
        let (mut log, mut objects) = (Ranges::default(), Vec::new());
        let take = |name: LogName, object: Object| {
            if object.length > 0 {
                log.add(&name);
            }
            objects.push((name.last, object));
        };
        archive.each_log(snapshot.map_or(known.last, |snapshot| snapshot.index), take).await?;
        if is_leader {
            self.ensure_has(objects.last().map_or(0, |(last, _)| *last)).await?;
            self.compare(objects).await?;
        }
        if snapshot.is_none_or(|snapshot| log.end(snapshot).index < known.last) {
            // In a wrong store, all objects would seem to be missing.
            self.ensure_ours().await?;
            warn!("objects of the archive are missing from {}: writing a new snapshot", self.place.prefix());
            self.metrics.holes.inc();
            self.advance(|progress| progress.snapshot = None);
        }
        Ok(())
    }

    /// Closes the fence if one of the newest `objects` that others have written has another entry than this node: a copy of this
    /// cluster runs on the same store. Each is given with its last index.
    async fn compare(&self, objects: Vec<(u64, Object)>) -> anyhow::Result<()> {
        let listed = objects.iter().map(|(_, object)| object.key.clone()).collect();
        let unknown: Vec<_> = {
            let known = self.known.lock();
            objects.into_iter().rev().filter(|(_, it)| !known.contains(&it.key)).take(COMPARED_MAX).collect()
        };
        for (last, object) in unknown {
            match self.check_end(last, None, Some(object)).await {
                Err(error) if !is_damage(&error) => return Err(error),
                _ => {}
            }
        }
        // Only now: after a failure of the store, the next inspection compares the same objects.
        *self.known.lock() = listed;
        Ok(())
    }

    /// Closes the fence if the cluster lacks the archived entry `index`. Its machines have then gone back in time while they ran.
    pub(super) async fn ensure_has(&self, index: u64) -> anyhow::Result<()> {
        // Another leader may have archived the entry.
        self.raft.barrier(Instant::now() + LEADER_WAIT).await?;
        let applied = self.raft.status().applied_index;
        if applied < index { Err(self.diverged(applied + 1)) } else { Ok(()) }
    }

    /// Closes the fence, because the archive has another history from `index` on.
    pub(super) fn diverged(&self, index: u64) -> anyhow::Error {
        self.raft.set_diverged(index);
        let reason = self.raft.fence().unwrap_or_default();
        error!("refusing all changes: {reason}");
        anyhow!(reason)
    }
}
