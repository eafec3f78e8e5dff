//! Lists the archive: to find its end, objects that have vanished, and entries of another history.
//!
//! Another history means that the disks have gone back in time, or that a copy of this cluster runs. In the primary, that closes
//! the fence. The secondary has no such authority, so the cluster keeps serving pulls (`second_store::conflict`).

use super::{Archiver, Destination, seconds};
use crate::backup::{
    format::{LogName, Object},
    history::OtherHistory,
    log::{LogReader, index},
    progress::{OBJECT_COST, Progress},
    read::{self, Archive, Ranges, Snapshot},
    restore::is_damage,
};
use anyhow::{anyhow, ensure};
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::wire::cluster::Entry;
use prost::Message as _;
use tracing::{error, warn};

/// Number of objects of other writers that are compared with the log in one inspection.
const COMPARED_MAX: usize = 8;

/// The objects with log entries, by their last entry.
#[derive(Default)]
struct LogListing {
    ranges: Ranges,
    objects: Vec<(LogName, Object)>,
}

impl LogListing {
    async fn after(archive: &Archive, index: u64) -> anyhow::Result<Self> {
        let mut listing = Self::default();
        let add = |name: LogName, object: Object| {
            if object.length > 0 {
                listing.ranges.add(&name);
            }
            listing.objects.push((name, object));
        };
        archive.each_log(index, add).await?;
        Ok(listing)
    }
}

impl Archiver {
    /// Sets the progress from what the archive has.
    pub(crate) async fn find_end(&self) -> anyhow::Result<()> {
        let generation = self.destination.generation();
        let archive = Archive::open(self.destination.store(), self.place.clone()).await?;
        self.ensure_log_reaches(archive.end().await?.map_or(0, |end| end.index)).await?;

        let resumed = match self.resume(&archive).await {
            Err(error) if is_damage(&error) => {
                warn!("{error:#}; the archive continues with a new snapshot");
                self.record_hole();
                None
            }
            resumed => resumed?,
        };
        let progress = resumed.unwrap_or_else(|| Progress::starting_after(self.raft.applied_index()));
        self.progress.send_replace(Some(Progress { generation, ..progress }));
        Ok(())
    }

    /// A store that has lost a part of the archive may have lost blobs, too. For the secondary, its session concludes that.
    fn record_hole(&self) {
        self.metrics.holes.inc();
        if let Destination::Primary(stores) = &self.destination {
            stores.record_archive_damage();
        }
    }

    /// Leaves out all entries up to `index`. The archive continues with a new snapshot.
    pub(crate) fn skip_to(&self, index: u64) {
        self.advance(|progress| {
            *progress = Progress { generation: progress.generation, ..Progress::starting_after(index) }
        });
    }

    /// `None` if there is no snapshot that the log could continue.
    async fn resume(&self, archive: &Archive) -> anyhow::Result<Option<Progress>> {
        let Some(snapshot) = archive.snapshots.last().filter(|snapshot| snapshot.is_whole()) else { return Ok(None) };
        let snapshot_before = archive.snapshots.iter().rev().nth(1).unwrap_or(snapshot);
        let mut listing = LogListing::after(archive, snapshot_before.name.index).await?;
        listing.objects.retain(|(name, _)| name.last > snapshot.name.index);

        let mut end = listing.ranges.end(snapshot.point());
        let own_term = self.own_entry(end.index).await?.and_then(|entry| entry.log_id).map(|id| id.term);
        let mut last_term = own_term.unwrap_or(0);
        if let Some((name, object)) = listing.objects.iter().rfind(|(name, _)| name.last == end.index) {
            self.ensure_same_history(name, object).await?;
        } else if own_term.is_some_and(|term| term != snapshot.name.term) {
            return Err(self.diverged(end.index));
        }
        snapshot.check_last_part().await?;

        // The last leader may have ended before it had archived the log up to its snapshot. Continue there, to leave no gap.
        let logged = listing.ranges.end(snapshot_before.point());
        if end.index == snapshot.name.index && logged.index < end.index {
            end = logged;
            last_term = 0;
        }

        self.metrics.snapshot.set(seconds(snapshot.name.wall_ms));
        Ok(Some(Progress {
            last: end.index,
            last_term,
            wall_ms: end.wall_ms,
            snapshot: Some((snapshot.name.clone(), snapshot.bytes())),
            log_cost: listing.objects.iter().map(|(_, object)| object.length.max(OBJECT_COST)).sum(),
            ..Progress::starting_after(snapshot.name.index)
        }))
    }

    /// Fails unless a listing of the store ends with a whole snapshot.
    pub(crate) async fn ensure_snapshot_is_listed(&self) -> anyhow::Result<()> {
        let archive = Archive::open(self.destination.store(), self.place.clone()).await?;
        ensure!(
            archive.snapshots.last().is_some_and(Snapshot::is_whole),
            "the store does not list the snapshot that it has accepted"
        );
        Ok(())
    }

    /// Checks that the archive still has its newest snapshot and the log after it. If not, a new snapshot is due. Must not run while
    /// the last part of a snapshot is written.
    pub(crate) async fn inspect(&self) -> anyhow::Result<()> {
        let Some(known) = self.progress().filter(|known| known.reach().is_some()) else { return Ok(()) };
        let archive = Archive::open(self.destination.store(), self.place.clone()).await?;
        let is_cut = |snapshot: &Snapshot| {
            known.snapshot.as_ref().is_some_and(|(name, bytes)| *name == snapshot.name && *bytes != snapshot.bytes())
        };
        let snapshot =
            archive.snapshots.last().filter(|snapshot| snapshot.is_whole() && !is_cut(snapshot)).map(Snapshot::point);
        let listing = LogListing::after(&archive, snapshot.map_or(known.last, |snapshot| snapshot.index)).await?;

        if self.destination.is_primary() && !self.closing.is_cancelled() {
            self.look_for_other_writers(&listing).await?;
        }

        let is_restorable = snapshot.is_some_and(|snapshot| listing.ranges.end(snapshot).index >= known.last);
        if !is_restorable {
            // In a wrong store, all objects would seem to be missing.
            self.destination.ensure_ours(&self.raft).await?;
            let store = self.destination.store().describe();
            warn!("objects of the archive are missing from {} in {store}: writing a new snapshot", self.place.prefix());
            self.record_hole();
            self.advance(|progress| progress.snapshot = None);
        }
        Ok(())
    }

    /// Compares the newest objects that this node has not written with its log.
    async fn look_for_other_writers(&self, listing: &LogListing) -> anyhow::Result<()> {
        self.ensure_log_reaches(listing.objects.last().map_or(0, |(name, _)| name.last)).await?;

        let unknown: Vec<&(LogName, Object)> = {
            let known = self.known_objects.lock();
            listing.objects.iter().rev().filter(|(_, object)| !known.contains(&object.key)).take(COMPARED_MAX).collect()
        };
        for (name, object) in unknown {
            match self.ensure_same_history(name, object).await {
                Err(error) if !is_damage(&error) => return Err(error),
                _ => {}
            }
        }

        // Only now: after a failure of the store, the next inspection compares the same objects.
        *self.known_objects.lock() = listing.objects.iter().map(|(_, object)| object.key.clone()).collect();
        Ok(())
    }

    /// Fails if an object ends with another entry than this node has at that index.
    async fn ensure_same_history(&self, name: &LogName, object: &Object) -> anyhow::Result<()> {
        let Some(own) = self.own_entry(name.last).await? else { return Ok(()) };
        let archived = read::messages(&**self.destination.store(), object).await?;
        let differs = archived.last().is_some_and(|archived| *archived != own.encode_to_vec());
        if differs { Err(self.diverged(name.last)) } else { Ok(()) }
    }

    /// Fails if the cluster lacks the archived entry `index`.
    async fn ensure_log_reaches(&self, index: u64) -> anyhow::Result<()> {
        // A node that stops may just be behind, and may have no leader to ask.
        if self.closing.is_cancelled() {
            return Ok(());
        }

        // Another leader may have archived the entry.
        self.raft.catch_up().await?;
        let applied = self.raft.applied_index();
        if applied < index { Err(self.diverged(applied + 1)) } else { Ok(()) }
    }

    /// The committed entry with this index, unless it was purged. For the secondary, the archive of the primary may still have it.
    pub(super) async fn own_entry(&self, wanted: u64) -> anyhow::Result<Option<Entry>> {
        let mut log = LogReader::new(self.raft.clone(), self.place.clone(), self.destination.log_fallback());
        let entries = log.after(wanted.saturating_sub(1)).await?;
        Ok(entries.into_iter().next().filter(|entry| index(entry) == wanted))
    }

    /// The error for an archive with another history from `index` on. For the primary, this closes the fence.
    fn diverged(&self, index: u64) -> anyhow::Error {
        if !self.destination.is_primary() {
            return OtherHistory(format!(
                "the archive in the second store has a log entry {index} that this cluster lacks"
            ))
            .into();
        }

        self.raft.set_diverged(index);
        let reason = self.raft.fence().unwrap_or_default();
        error!("refusing all changes: {reason}");
        anyhow!(reason)
    }
}
