//! Follows the committed log, and copies the objects that its entries name. Objects are immutable, and the log names each one before
//! anything refers to it. So this needs no listing, and writes nothing to the log.
//!
//! One loop reads the log into the `backlog`, and another copies from there, so a slow object holds up no other. The archive waits
//! only for the objects of committed blobs. It can therefore pass a chunk that has not arrived, which the next leader will not find
//! in the log. That is why each commit checks all chunks of its upload.
//!
//! Each object is checked against its checksums. The archive need not wait for open uploads, because a restore cancels
//! them. Their chunks, including the new object of a merge, do not count towards the lag.

use super::{
    backlog::{Backlog, Need, Wanted},
    session::Session,
};
use crate::{
    backup::{
        log::{LogReader, index},
        read,
    },
    integrity::{
        Losses, run_all,
        transfer::{self, COPIES, Copied},
    },
};
use bytes::Bytes;
use flotilla_base::rate::Rate;
use flotilla_metadata::{MetadataStore as _, View};
use flotilla_proto::{
    metadata::SEGMENTS_MAX,
    wire::{
        cluster::Entry,
        metadata::{self as wire, Segment, command::Kind},
    },
};
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use std::{ops::ControlFlow, time::Duration};
use tokio::time::sleep;

/// Pause between two looks at the log.
const PAUSE: Duration = Duration::from_secs(1);
/// The same while a switch waits for the copy.
const PAUSE_URGENT: Duration = Duration::from_millis(50);

pub(super) struct Copier<'a> {
    reader: Reader<'a>,
    transfers: Transfers<'a>,
}

/// Fills the backlog from the log.
struct Reader<'a> {
    session: &'a Session<'a>,
    log: LogReader,
}

/// Copies the objects of the backlog.
struct Transfers<'a> {
    session: &'a Session<'a>,
    running: FuturesUnordered<BoxFuture<'a, (Wanted, Outcome)>>,
}

/// The reaction to a blob that collection has deleted before it was copied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDeletedBlob {
    /// The archive will begin with a later snapshot, which does not have the blob.
    Skip,
    /// The archive would get moments that cannot be restored.
    Stop,
}

/// The objects that some log entries need.
#[derive(Default)]
struct Page {
    objects: Vec<Wanted>,
    /// True if the state no longer lists all chunks of a blob that these entries may have committed.
    has_deleted_blob: bool,
}

/// The result for one object.
enum Outcome {
    InBothStores,
    /// The state no longer records the object.
    Deleted,
    /// No store has an object of this segment list.
    Lost(Bytes),
}

impl<'a> Copier<'a> {
    pub(super) fn new(session: &'a Session<'a>) -> anyhow::Result<Self> {
        let log = LogReader::new(session.node.raft.clone(), session.node.place()?, Some(session.pair.primary.clone()));
        Ok(Self { reader: Reader { session, log }, transfers: Transfers { session, running: FuturesUnordered::new() } })
    }

    /// Copies the blobs of all entries so far, for a snapshot that comes after them. Returns false if entries are gone.
    pub(super) async fn catch_up(&mut self) -> bool {
        let session = self.reader.session;
        let target = session.node.raft.applied_index();
        tokio::select! {
            biased;
            () = session.wait_for_backlog(|backlog| backlog.archive_limit() >= target) => true,
            () = self.follow(OnDeletedBlob::Skip) => false,
        }
    }

    /// Returns if entries or blobs were deleted before the copier has reached them.
    pub(super) async fn follow_until_outrun(&mut self) {
        self.follow(OnDeletedBlob::Stop).await;
    }

    /// If this is cancelled, the next call continues the running copies.
    async fn follow(&mut self, on_deleted: OnDeletedBlob) {
        tokio::select! {
            () = self.reader.run(on_deleted) => {}
            () = self.transfers.run(on_deleted) => {}
        }
    }
}

impl Reader<'_> {
    /// Returns if the copier is outrun.
    async fn run(&mut self, on_deleted: OnDeletedBlob) {
        let Session { node, backlog, .. } = self.session;
        loop {
            match self.step(on_deleted).await {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return,
                Err(error) => {
                    node.tasks.copy.pause_after(error).await;
                    continue;
                }
            }

            // Objects that arrive must not hide one that keeps failing.
            if !backlog.borrow().has_failures() {
                node.tasks.copy.succeed();
            }
            sleep(if node.raft.cluster_state().is_switch_wanted { PAUSE_URGENT } else { PAUSE }).await;
        }
    }

    /// Reads the entries that are applied now, as far as the backlog has room.
    async fn step(&mut self, on_deleted: OnDeletedBlob) -> anyhow::Result<ControlFlow<()>> {
        let Session { node, claim, backlog, .. } = self.session;
        self.record_losses().await?;

        let target = node.raft.applied_index();
        while backlog.borrow().has_room() && backlog.borrow().read() < target {
            let position = backlog.borrow().read();
            let entries = self.log.after(position).await?;
            let Some(last) = entries.last().map(index) else { break };
            let is_purged = index(&entries[0]) != position + 1;
            if is_purged {
                return Ok(ControlFlow::Break(()));
            }

            let page = Page::of(&entries, &node.raft.view()?)?;
            if page.has_deleted_blob && on_deleted == OnDeletedBlob::Stop {
                return Ok(ControlFlow::Break(()));
            }
            if !page.objects.is_empty() {
                claim.ensure_holds().await?;
            }
            self.session.change_backlog(|backlog| backlog.add_page(page.objects, last));
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Losses are recorded in batches, because each call of the healer reads all blobs of the state.
    async fn record_losses(&self) -> anyhow::Result<()> {
        let (keys, mut losses) = self.session.backlog.borrow().losses();
        self.session.node.healer.record_losses(&mut losses).await?;
        for key in keys {
            self.session.change_backlog(|backlog| backlog.remove(&key));
        }
        Ok(())
    }
}

impl Transfers<'_> {
    /// Returns if the copier is outrun.
    async fn run(&mut self, on_deleted: OnDeletedBlob) {
        let session = self.session;
        let mut changes = session.backlog.subscribe();
        loop {
            while let Some(wanted) = self.start_next() {
                self.running.push(session.copy_with_retries(wanted).boxed());
            }

            let (wanted, outcome) = tokio::select! {
                Some(ended) = self.running.next() => ended,
                _ = changes.changed() => continue,
            };
            let key = &wanted.segment.key;
            match outcome {
                Outcome::Deleted if on_deleted == OnDeletedBlob::Stop && self.may_have_been_blob(key) => return,
                Outcome::InBothStores | Outcome::Deleted => session.change_backlog(|backlog| backlog.remove(key)),
                Outcome::Lost(list) => session.change_backlog(|backlog| backlog.record_loss(key, list)),
            }
        }
    }

    fn start_next(&self) -> Option<Wanted> {
        let mut next = None;
        // Nobody waits for a start, and a notification would wake this loop itself.
        self.session.backlog.send_if_modified(|backlog| {
            next = backlog.start_next();
            false
        });
        next
    }

    /// True if a deleted object of the backlog may have been part of a blob, or if that cannot be found out.
    fn may_have_been_blob(&self, key: &str) -> bool {
        // Its upload may have been committed since the copy began.
        let need = self.session.backlog.borrow().need_of(key);
        let Some(Need::Blob { proposed_wall_ms, .. }) = need else { return false };

        let is_old = || is_old_enough_to_delete(proposed_wall_ms, &self.session.node.raft.view()?);
        is_old().unwrap_or(true)
    }
}

impl Page {
    fn of(entries: &[Entry], view: &View) -> anyhow::Result<Self> {
        let mut page = Self::default();
        for entry in entries {
            for operation in read::operations(entry) {
                let Some(command) = operation.command.and_then(|command| command.kind) else { continue };
                page.add_command(command, index(entry), operation.proposed_wall, view)?;
            }
        }
        Ok(page)
    }

    fn add_command(&mut self, command: Kind, index: u64, proposed_wall_ms: u64, view: &View) -> anyhow::Result<()> {
        let need = match command {
            Kind::RecordChunk(_) => Need::Upload { index },
            _ => Need::Blob { index, proposed_wall_ms },
        };

        if let Some(commit) = commit_of(&command).filter(|commit| commit.at > 0) {
            // The segment list of an upload has the id of its session.
            let mut chunks = view.segments(&commit.session_id, SEGMENTS_MAX)?;
            chunks.retain(|chunk| commit.segment.as_ref().is_none_or(|last| last.key != chunk.key));

            let has_all_chunks = chunks.iter().map(|chunk| chunk.length).sum::<u64>() >= commit.at;
            self.has_deleted_blob |= !has_all_chunks && is_old_enough_to_delete(proposed_wall_ms, view)?;
            self.objects.extend(chunks.into_iter().map(|segment| Wanted { segment, need, may_be_copied: true }));
        }

        let named = named_objects(command, view)?;
        self.objects.extend(named.into_iter().map(|segment| Wanted { segment, need, may_be_copied: false }));
        Ok(())
    }
}

impl Session<'_> {
    /// Changes the backlog, and tells the archiver how far it may go now.
    pub(super) fn change_backlog(&self, change: impl FnOnce(&mut Backlog)) {
        self.backlog.send_modify(change);

        let limit = self.backlog.borrow().archive_limit();
        self.copied.send_if_modified(|copied| std::mem::replace(copied, limit) != limit);
    }

    pub(super) async fn wait_for_backlog(&self, condition: impl FnMut(&Backlog) -> bool) {
        // The session owns the sender, so the channel stays open.
        _ = self.backlog.subscribe().wait_for(condition).await;
    }

    /// A copy that fails keeps its slot during the pauses, which limits the requests to a store that is down.
    async fn copy_with_retries(&self, wanted: Wanted) -> (Wanted, Outcome) {
        let mut is_retry = false;
        loop {
            match self.copy_wanted(&wanted, is_retry).await {
                Ok(outcome) => return (wanted, outcome),
                Err(error) => {
                    self.change_backlog(|backlog| backlog.record_failure(&wanted.segment.key));
                    self.node.tasks.copy.pause_after(error).await;
                    is_retry = true;
                }
            }
        }
    }

    async fn copy_wanted(&self, wanted: &Wanted, is_retry: bool) -> anyhow::Result<Outcome> {
        // Another cluster may have taken the store during an outage.
        if is_retry {
            self.claim.ensure_holds().await?;
        }
        if wanted.may_be_copied && self.is_in_both_stores(&wanted.segment).await? {
            return Ok(Outcome::InBothStores);
        }
        self.copy_object(wanted.segment.clone(), &Rate::new(None)).await
    }

    /// The primary is asked, too: after a switch, a chunk may be only in the secondary.
    async fn is_in_both_stores(&self, segment: &Segment) -> anyhow::Result<bool> {
        let key = transfer::key_of(segment)?;
        let length = Some(segment.length);
        Ok(self.pair.secondary.length(&key).await? == length && self.pair.primary.length(&key).await? == length)
    }

    /// Makes sure that both stores have these objects.
    pub(super) async fn copy_objects(
        &self,
        segments: Vec<Segment>,
        rate: &Rate,
        losses: &mut Losses,
    ) -> anyhow::Result<()> {
        let copies = segments.into_iter().map(|segment| self.copy_object(segment, rate)).collect();
        for outcome in run_all(COPIES, copies).await? {
            if let Outcome::Lost(list) = outcome {
                losses.insert(list);
            }
        }
        Ok(())
    }

    /// Collection may delete the object at any time, so each step asks the state again.
    async fn copy_object(&self, segment: Segment, rate: &Rate) -> anyhow::Result<Outcome> {
        let healer = &self.node.healer;
        let is_live = || anyhow::Ok(healer.live_object(&segment.key)?.is_some());
        let copy = || transfer::copy(&self.pair.primary, &self.pair.secondary, &segment, rate);

        if is_live()? && copy().await? == Copied::Done {
            self.node.metrics.copied.inc_by(segment.length);
            return Ok(Outcome::InBothStores);
        }
        // An upload that began before a switch has written to the store that is the secondary now.
        if is_live()? && healer.heal_object(&segment).await? && copy().await? == Copied::Done {
            return Ok(Outcome::InBothStores);
        }

        Ok(match healer.live_object(&segment.key)? {
            Some(object) => Outcome::Lost(object.list),
            None => Outcome::Deleted,
        })
    }
}

/// The bytes of a blob stay for `gc.deletedelay`. So if an object of a younger commit is gone, it was never part of a blob.
fn is_old_enough_to_delete(proposed_wall_ms: u64, view: &View) -> anyhow::Result<bool> {
    let kept_since_ms = view.cluster()?.wall.saturating_sub(view.gc()?.0.delete_ms);
    Ok(proposed_wall_ms <= kept_since_ms)
}

/// The part of a command that turns an upload into a blob.
fn commit_of(command: &Kind) -> Option<&wire::CommitBlob> {
    match command {
        Kind::CommitBlob(commit) => Some(commit),
        Kind::MergeBlob(merge) => merge.commit.as_ref(),
        Kind::RecordReport(report) => report.commit.as_ref(),
        _ => None,
    }
}

/// The objects that a command may have recorded, or found intact again.
pub(super) fn named_objects(command: Kind, view: &View) -> anyhow::Result<Vec<wire::Segment>> {
    let mut segments = match command {
        Kind::RecordChunk(chunk) => Vec::from_iter(chunk.segment),
        Kind::CommitBlob(commit) => Vec::from_iter(commit.segment),
        Kind::MergeBlob(merge) => Vec::from_iter(merge.commit.and_then(|commit| commit.segment)),
        Kind::RecordReport(report) => Vec::from_iter(report.commit.and_then(|commit| commit.segment)),
        Kind::Adopt(adopt) => adopt.items.into_iter().flat_map(|item| item.blobs).filter_map(|it| it.segment).collect(),
        Kind::ClearSuspect(clear) => view.segments(&clear.segment_list, SEGMENTS_MAX)?,
        _ => Vec::new(),
    };
    segments.retain(|segment| segment.length > 0);
    Ok(segments)
}
