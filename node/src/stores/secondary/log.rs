//! Reads committed log entries for the copy, and finds the objects that they name.

use super::Interrupted;
use crate::{
    blobstore::BlobStore,
    metadata::View,
    raft::RaftStore,
    stores::archive::{
        format::Place,
        read::{self, Archive},
    },
};
use flotilla_proto::wire::{
    cluster::Entry,
    metadata::{self as wire, command::Kind},
};
use futures_util::StreamExt as _;
use prost::Message as _;
use std::{collections::VecDeque, sync::Arc};

/// Size of the entries in a page, in bytes.
const PAGE_BYTES: usize = 1 << 20;
/// Size of the entries that are read from the archive at once, in bytes. Each read begins with a listing.
const BACKLOG_BYTES: usize = 16 << 20;

/// Takes entries from the log of Raft, and older ones from the archive in the first store.
pub(super) struct Log {
    raft: Arc<RaftStore>,
    first: Arc<dyn BlobStore>,
    place: Place,
    backlog: VecDeque<Entry>,
}

impl Log {
    pub(super) fn new(raft: Arc<RaftStore>, first: Arc<dyn BlobStore>, place: Place) -> Self {
        Self { raft, first, place, backlog: VecDeque::new() }
    }

    /// A page of the entries that follow the index `after`. Fails with [`Interrupted::Outrun`] if they are gone.
    pub(super) async fn after(&mut self, after: u64) -> anyhow::Result<Vec<Entry>> {
        while self.backlog.pop_front_if(|entry| index(entry) <= after).is_some() {}
        if self.backlog.front().map(index) != Some(after + 1) {
            self.backlog.clear();
            if self.raft.applied_index() <= after {
                return Ok(Vec::new());
            }
            let entries = self.raft.committed_after(after).await?;
            if entries.first().map(index) == Some(after + 1) {
                return Ok(entries);
            }
            self.read_archive(after).await?;
        }
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let fits = bytes < PAGE_BYTES;
            bytes += entry.encoded_len();
            fits
        };
        Ok(self.backlog.iter().take_while(fits).cloned().collect())
    }

    async fn read_archive(&mut self, after: u64) -> anyhow::Result<()> {
        let mut entries = Archive::open(&self.first, self.place.clone()).await?.entries(after);
        let mut bytes = 0;
        while bytes < BACKLOG_BYTES {
            match entries.next().await {
                Some(Ok(read)) => {
                    bytes += read.entry.encoded_len();
                    self.backlog.push_back(read.entry);
                }
                Some(Err(error @ read::Error::Store(_))) => return Err(error.into()),
                Some(Err(_)) | None => break,
            }
        }
        anyhow::ensure!(!self.backlog.is_empty(), Interrupted::Outrun);
        Ok(())
    }
}

pub(super) fn index(entry: &Entry) -> u64 {
    entry.log_id.map_or(0, |id| id.index)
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
