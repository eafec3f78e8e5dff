//! Follows the committed log, and copies the objects that its entries name. Objects are immutable, and the log names each one before
//! anything refers to it. So this needs no listing, and writes nothing to the log.

use super::session::Session;
use crate::{
    metadata::{MetadataStore as _, View},
    rate::Rate,
    stores::{
        archive::{
            log::{LogReader, index},
            read,
        },
        repair::{
            Losses, run_all,
            transfer::{self, COPIES, Copied},
        },
        task::retry,
    },
};
use bytes::Bytes;
use flotilla_proto::wire::{
    cluster::Entry,
    metadata::{self as wire, Segment, command::Kind},
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::sleep;

/// Pause between two looks at the log.
const PAUSE: Duration = Duration::from_secs(1);
/// The same while a switch waits for the copy.
const PAUSE_URGENT: Duration = Duration::from_millis(50);

pub(super) struct Copier<'a> {
    session: &'a Session<'a>,
    log: LogReader,
}

/// The result for a page of the log.
enum Page {
    /// There are no new entries.
    Empty,
    /// The next entries are neither in the log nor in the archive of the primary.
    Purged,
    /// The objects of the entries up to `last` are copied. Unless it `has_all_blobs`, collection has deleted a blob first, so that some
    /// moment of these entries could not be restored.
    Copied { last: u64, has_all_blobs: bool },
}

/// An object that a log entry names.
struct Named {
    segment: Segment,
    proposed_wall_ms: u64,
}

/// The result for one object.
enum Outcome {
    InBothStores,
    /// The state no longer records the object with this key.
    Deleted(String),
    /// No store has an object of this segment list.
    Lost(Bytes),
}

impl<'a> Copier<'a> {
    pub(super) fn new(session: &'a Session<'a>) -> anyhow::Result<Self> {
        let log = LogReader::new(session.node.raft.clone(), session.node.place()?, Some(session.pair.primary.clone()));
        Ok(Self { session, log })
    }

    /// Copies the objects of all entries so far, for a snapshot that comes after them. Returns false if entries are gone.
    pub(super) async fn catch_up(&mut self) -> bool {
        let Session { node, copied, .. } = self.session;
        let target = node.raft.applied_index();
        while self.position() < target {
            let Page::Copied { last, .. } = retry!(node.tasks.copy, self.copy_page()) else { return false };
            copied.send_replace(last);
        }
        true
    }

    /// Returns if entries or blobs were deleted before the copier has reached them.
    pub(super) async fn follow_until_outrun(&mut self) {
        let Session { node, copied, .. } = self.session;
        loop {
            let target = node.raft.applied_index();
            while self.position() < target {
                match retry!(node.tasks.copy, self.copy_page()) {
                    Page::Copied { last, has_all_blobs: true } => _ = copied.send_replace(last),
                    Page::Copied { has_all_blobs: false, .. } | Page::Purged => return,
                    Page::Empty => break,
                }
            }

            node.tasks.copy.succeed();
            sleep(if node.raft.cluster_state().is_switch_wanted { PAUSE_URGENT } else { PAUSE }).await;
        }
    }

    fn position(&self) -> u64 {
        *self.session.copied.borrow()
    }

    async fn copy_page(&mut self) -> anyhow::Result<Page> {
        let Session { node, claim, .. } = self.session;
        let position = self.position();
        let entries = self.log.after(position).await?;
        let Some(last) = entries.last().map(index) else { return Ok(Page::Empty) };
        if index(&entries[0]) != position + 1 {
            return Ok(Page::Purged);
        }

        let named = named_in(&entries, &node.raft.view()?)?;
        if named.is_empty() {
            return Ok(Page::Copied { last, has_all_blobs: true });
        }
        claim.ensure_holds().await?;
        let segments = named.values().map(|named| named.segment.clone()).collect();
        let mut losses = Losses::default();
        let deleted = self.session.copy_objects(segments, &Rate::new(None), &mut losses).await?;
        node.healer.record_losses(&mut losses).await?;

        // The bytes of a blob stay for `gc.deletedelay`. So a younger object that is gone was never part of one.
        let view = node.raft.view()?;
        let kept_since_ms = view.cluster()?.wall.saturating_sub(view.gc()?.0.delete_ms);
        let has_all_blobs = deleted.iter().all(|key| named[key].proposed_wall_ms > kept_since_ms);
        Ok(Page::Copied { last, has_all_blobs })
    }
}

impl Session<'_> {
    /// Makes sure that both stores have these objects. Returns the keys of those that the state no longer records.
    pub(super) async fn copy_objects(
        &self,
        segments: Vec<Segment>,
        rate: &Rate,
        losses: &mut Losses,
    ) -> anyhow::Result<Vec<String>> {
        let mut deleted = Vec::new();
        let copies = segments.into_iter().map(|segment| self.copy_object(segment, rate)).collect();
        for outcome in run_all(COPIES, copies).await? {
            match outcome {
                Outcome::InBothStores => {}
                Outcome::Deleted(key) => deleted.push(key),
                Outcome::Lost(list) => _ = losses.insert(list),
            }
        }
        Ok(deleted)
    }

    /// Collection may delete the object at any time, so each step asks the state again.
    async fn copy_object(&self, segment: Segment, rate: &Rate) -> anyhow::Result<Outcome> {
        let healer = &self.node.healer;
        let is_live = || anyhow::Ok(healer.live_object(&segment.key)?.is_some());
        let copy = || transfer::copy(&*self.pair.primary, &*self.pair.secondary, &segment, rate);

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
            None => Outcome::Deleted(segment.key.clone()),
        })
    }
}

/// The objects that the entries name, by their keys.
fn named_in(entries: &[Entry], view: &View) -> anyhow::Result<BTreeMap<String, Named>> {
    let mut named = BTreeMap::new();
    for operation in entries.iter().flat_map(read::operations) {
        let Some(command) = operation.command.and_then(|command| command.kind) else { continue };
        for segment in named_objects(command, view)? {
            named.entry(segment.key.clone()).or_insert(Named { segment, proposed_wall_ms: operation.proposed_wall });
        }
    }
    Ok(named)
}

/// The objects that a command may have recorded, or found intact again.
pub(super) fn named_objects(command: Kind, view: &View) -> anyhow::Result<Vec<wire::Segment>> {
    let mut segments = match command {
        Kind::RecordChunk(chunk) => Vec::from_iter(chunk.segment),
        Kind::CommitBlob(commit) => Vec::from_iter(commit.segment),
        Kind::MergeBlob(merge) => Vec::from_iter(merge.commit.and_then(|commit| commit.segment)),
        Kind::RecordReport(report) => Vec::from_iter(report.commit.and_then(|commit| commit.segment)),
        Kind::Adopt(adopt) => adopt.items.into_iter().flat_map(|item| item.blobs).filter_map(|it| it.segment).collect(),
        Kind::ClearSuspect(clear) => view.segments(&clear.segment_list, flotilla_proto::metadata::SEGMENTS_MAX)?,
        _ => Vec::new(),
    };
    segments.retain(|segment| segment.length > 0);
    Ok(segments)
}
