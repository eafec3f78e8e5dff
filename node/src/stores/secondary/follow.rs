//! Writes the archive of the second store. A log entry or a snapshot only gets there after all objects that it names, so every
//! moment that this archive offers is whole.

use super::{
    Interrupted, SecondaryStore, Task,
    claim::Claim,
    log::{self, Log, index},
    repair::Losses,
};
use crate::{
    clock::{self, millis},
    config,
    metadata::MetadataStore as _,
    stores::{
        archive::{
            IDLE,
            format::{Content, LogName, Place},
            is_idle,
            progress::{OBJECT_COST, Progress},
            read::{self, Archive},
            write::{self, Unfinished},
        },
        marker::{Marker, Role, Unchecked},
        roles::Pair,
    },
    workers::gc::{Pace, Rate},
};
use anyhow::{Context as _, ensure};
use flotilla_proto::wire::{cluster::Entry, metadata::Segment};
use futures_util::StreamExt as _;
use std::{collections::BTreeMap, convert::Infallible, time::Duration};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// Pause between two looks at the log.
const PAUSE: Duration = Duration::from_secs(1);
/// Bytes of the state that are read per second for a snapshot.
const SNAPSHOT_RATE: usize = 4 << 20;
/// Longest time for which a switch keeps clients waiting that wait for the archive.
const HOLD_MAX: Duration = Duration::from_secs(8);

pub(super) struct Follower<'a> {
    keeper: &'a SecondaryStore,
    pair: &'a Pair,
    claim: &'a Claim,
    settings: &'a config::SecondStore,
    place: Place,
    log: Log,
    /// Content of the archive. During the first copy, `last` is the last entry whose objects are copied.
    progress: Progress,
    /// Time of the last write to the archive.
    written: Option<Instant>,
    /// The task that writes a snapshot.
    writing: JoinSet<anyhow::Result<Unfinished>>,
    /// A snapshot that waits for the objects of its last entries.
    unfinished: Option<Unfinished>,
}

impl<'a> Follower<'a> {
    pub(super) fn new(
        keeper: &'a SecondaryStore,
        pair: &'a Pair,
        claim: &'a Claim,
        settings: &'a config::SecondStore,
    ) -> anyhow::Result<Self> {
        let place = keeper.place()?;
        Ok(Self {
            keeper,
            pair,
            claim,
            settings,
            log: Log::new(keeper.raft.clone(), pair.primary.clone(), place.clone()),
            place,
            progress: Progress::default(),
            written: None,
            writing: JoinSet::new(),
            unfinished: None,
        })
    }

    /// Finds the end of the archive. Returns false if it cannot be continued.
    pub(super) async fn resume(&mut self) -> anyhow::Result<bool> {
        let archive = Archive::open(&self.pair.secondary, self.place.clone()).await?;
        let Some(snapshot) = archive.snapshots.last() else { return Ok(false) };
        let end = archive.end().await?.map_or(0, |end| end.index);
        // After all disks have gone back in time. The new snapshot must come after the entries of the other history.
        ensure!(
            end <= self.keeper.raft.applied_index(),
            "its archive ends at entry {end}, which this cluster lacks so far"
        );
        let newest = archive.newest().await?.unwrap_or_default();
        if !snapshot.is_whole() || newest.index > snapshot.name.index && !self.has_same(&archive, newest.index).await? {
            return Ok(false);
        }
        let snapshot = Some((snapshot.name.clone(), snapshot.bytes()));
        self.progress = Progress { last: newest.index, snapshot, ..Progress::default() };
        self.progress.since = self.progress.snapshot.as_ref().map_or(0, |(name, _)| name.index + 1);
        self.note_complete_until(newest.wall_ms);
        Ok(true)
    }

    /// True if the archive has the same entry at `index` as this cluster.
    async fn has_same(&mut self, archive: &Archive, index: u64) -> anyhow::Result<bool> {
        let ours = match self.log.after(index - 1).await {
            Err(error) if error.is::<Interrupted>() => return Ok(false),
            entries => entries?.into_iter().next(),
        };
        match archive.entries(index - 1).next().await {
            Some(Err(error @ read::Error::Store(_))) => Err(error.into()),
            Some(Ok(theirs)) => Ok(ours == Some(theirs.entry)),
            Some(Err(_)) | None => Ok(false),
        }
    }

    /// Copies all objects, and then a snapshot. An object that is recorded meanwhile is named by a later entry than `last`.
    pub(super) async fn make_first_copy(&mut self) -> anyhow::Result<()> {
        self.progress = Progress { last: self.keeper.raft.applied_index(), ..Progress::default() };
        self.keeper.fill(self.pair, self.claim, self.settings).await?;
        persist!(self.keeper, Task::Copy, self.copy_objects_up_to(self.keeper.raft.applied_index()));
        persist!(self.keeper, Task::Copy, self.write_first_snapshot());
        Ok(())
    }

    async fn copy_objects_up_to(&mut self, last: u64) -> anyhow::Result<()> {
        while self.progress.last < last {
            let mut entries = self.log.after(self.progress.last).await?;
            entries.retain(|entry| index(entry) <= last);
            self.claim.ensure_holds(&*self.pair.secondary).await?;
            self.copy_objects(&entries).await?;
            self.progress.last = entries.last().map(index).context("the log has ended")?;
        }
        Ok(())
    }

    async fn write_first_snapshot(&mut self) -> anyhow::Result<()> {
        self.claim.ensure_holds(&*self.pair.secondary).await?;
        let snapshot = self.snapshot(None).await?;
        let name = snapshot.name.clone();
        self.copy_objects_up_to(name.index).await?;
        let snapshot = Some(snapshot.finish(&*self.pair.secondary).await?);
        self.progress =
            Progress { last: name.index, last_term: name.term, since: name.index + 1, snapshot, ..Progress::default() };
        self.note_complete_until(name.wall_ms);
        Ok(())
    }

    fn snapshot(&self, pace: Option<Pace>) -> impl Future<Output = anyhow::Result<Unfinished>> + use<> {
        let raft = self.keeper.raft.clone();
        let second = self.pair.secondary.clone();
        let place = self.place.clone();
        async move {
            let state = raft.copy_state().await?;
            let written = write::snapshot_parts(&*second, &place, state, pace, &CancellationToken::new()).await?;
            written.context("the snapshot was cancelled")
        }
    }

    /// Follows the log, and switches the stores when an operator asks for it.
    pub(super) async fn run(&mut self) -> anyhow::Result<Infallible> {
        loop {
            if !persist!(self.keeper, Task::Copy, self.step(false)) {
                continue;
            }
            if self.keeper.is_switch_wanted()? {
                match self.switch().await {
                    // The new generation ends this task.
                    Ok(()) => std::future::pending().await,
                    Err(error) => self.keeper.pause_after(Task::Copy, error.context("the switch has failed")).await,
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Archives a page of the log. Returns true if no change is left that was acknowledged before the call. Entries that only
    /// advance the time wait for [`IDLE`], unless `is_urgent`.
    async fn step(&mut self, is_urgent: bool) -> anyhow::Result<bool> {
        let began = Instant::now();
        self.keeper.raft.catch_up().await?;
        let applied = self.keeper.raft.applied_index();
        let entries = self.log.after(self.progress.last).await?;
        let is_current = entries.last().map_or(self.progress.last, index) >= applied;
        let may_wait = is_current
            && !is_urgent
            && self.unfinished.is_none()
            && self.written.is_some_and(|at| at.elapsed() < IDLE)
            && entries.iter().all(is_idle);
        if !entries.is_empty() && !may_wait {
            self.archive(&entries).await?;
        }
        if is_current {
            self.keeper.seen.lock().complete_at = Some(began);
        }
        self.tend_snapshots().await?;
        Ok(is_current)
    }

    async fn archive(&mut self, entries: &[Entry]) -> anyhow::Result<()> {
        let second = &*self.pair.secondary;
        self.claim.ensure_holds(second).await?;
        let oldest_gone = self.copy_objects(entries).await?;
        let view = self.keeper.raft.view()?;
        // Bytes that no client could read are deleted at once. Those of a blob stay for `gc.deletedelay`.
        let kept_from = view.cluster()?.wall.saturating_sub(view.gc()?.0.delete_ms);
        drop(view);
        ensure!(oldest_gone.is_none_or(|wall_ms| wall_ms > kept_from), Interrupted::Outrun);

        let mut content = Content::default();
        entries.iter().for_each(|entry| content.push(entry));
        let last = entries.last().and_then(|entry| entry.log_id).context("a log entry has no id")?;
        let wall_ms = entries.iter().map(|entry| read::wall_ms(&read::operations(entry))).max().unwrap_or(0);
        let name =
            LogName { first: self.progress.last + 1, last: last.index, term_before: self.progress.last_term, wall_ms };
        let cost = OBJECT_COST.max(content.length as u64);
        let (pieces, sha256) = content.finish();
        write::object(second, name.key(&self.place, &sha256)?, pieces).await?;
        self.progress.last = last.index;
        self.progress.last_term = last.term;
        self.progress.log_cost += cost;
        self.written = Some(Instant::now());
        self.note_complete_until(wall_ms);
        Ok(())
    }

    /// Copies the objects that the entries name. Returns the time of the oldest entry whose object the cluster has deleted since.
    async fn copy_objects(&self, entries: &[Entry]) -> anyhow::Result<Option<u64>> {
        let view = self.keeper.raft.view()?;
        let mut named: BTreeMap<String, (Segment, u64)> = BTreeMap::new();
        for operation in entries.iter().flat_map(read::operations) {
            let Some(command) = operation.command.and_then(|command| command.kind) else { continue };
            for segment in log::named_objects(command, &view)? {
                named.entry(segment.key.clone()).or_insert((segment, operation.proposed_wall));
            }
        }
        drop(view);
        let segments = named.values().map(|(segment, _)| segment.clone()).collect();
        let mut losses = Losses::default();
        let gone = self.keeper.copy_all(self.pair, segments, &Rate::new(None), &mut losses).await?;
        losses.record(self.keeper).await?;
        Ok(gone.iter().filter_map(|key| named.get(key)).map(|(_, wall_ms)| *wall_ms).min())
    }

    /// Begins a snapshot if one is due, and completes it once the log has reached it.
    async fn tend_snapshots(&mut self) -> anyhow::Result<()> {
        if let Some(written) = self.writing.try_join_next() {
            self.unfinished = Some(written?.context("cannot write a snapshot")?);
        }
        if let Some(snapshot) = self.unfinished.take_if(|snapshot| snapshot.name.index <= self.progress.last) {
            self.progress.snapshot = Some(snapshot.finish(&*self.pair.secondary).await?);
            self.progress.log_cost = 0;
        }
        let age_max_ms = millis(super::upkeep::interval(self.settings));
        let is_due = self.progress.is_snapshot_due(self.keeper.raft.view()?.mono()?, age_max_ms);
        if is_due && self.writing.is_empty() && self.unfinished.is_none() {
            self.claim.ensure_holds(&*self.pair.secondary).await?;
            self.writing.spawn(self.snapshot(Some(Pace::new(SNAPSHOT_RATE))));
        }
        Ok(())
    }

    /// Notes that the archive has an entry that was proposed at this time, and so all that were acknowledged before.
    fn note_complete_until(&self, wall_ms: u64) {
        let at = Instant::now().checked_sub(Duration::from_millis(clock::wall_ms().saturating_sub(wall_ms)));
        let complete_at = &mut self.keeper.seen.lock().complete_at;
        *complete_at = at.max(*complete_at);
    }

    /// Makes the second store the first one. Pushes go on meanwhile: the next follower and the check after the switch bring the
    /// objects that still went to the old store. Only clients that wait for the archive are held, so that the new one has their
    /// changes.
    async fn switch(&mut self) -> anyhow::Result<()> {
        let _held = self.keeper.archiver.get().map(|archiver| archiver.hold());
        let catch_up = async {
            while !self.step(true).await? {}
            anyhow::Ok(())
        };
        timeout(HOLD_MAX, catch_up).await.context("the second store has not caught up in time")??;
        let old = Marker::read(&*self.pair.primary).await?;
        let record = self.keeper.store_record()?;
        let old = old.filter(|old| old.is_of(&record)).context("the first store has lost its marker")?;
        ensure!(self.keeper.is_switch_wanted()?, "it has taken too long");
        let role = Role {
            generation: old.role.generation + 1,
            registry: self.keeper.raft.view()?.site_id()?,
            copy: None,
            unchecked: Some(Unchecked::Switch),
        };
        let new = Marker { role, ..old.clone() };
        new.write(&*self.pair.secondary).await?;
        self.keeper.stores.follow(self.pair, Some(&old), Some(&new));
        Ok(())
    }
}
