//! Shows what garbage collection would delete: for a dry run, and in mode `verify`, in which nothing that clients could read is
//! deleted.

use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker};
use flotilla_metadata::{MetadataStore, View};
use flotilla_proto::{admin::Collected, wire::metadata::GcMode};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Maximum number of rounds in a dry run, of 1,000 items each.
const ROUNDS: usize = 10;

/// What a run would delete now. `untagged` includes the manifests without a tag.
pub(crate) async fn would_collect(view: View, untagged: bool) -> anyhow::Result<Collected> {
    let looks = view.clone();
    // This reads thousands of records, so it needs a blocking thread.
    let look = move || anyhow::Ok((looks.try_collection(untagged, ROUNDS)?, looks.due_lists()?));
    let (trial, (lists, list_bytes, more_lists)) =
        tokio::task::spawn_blocking(look).await.context("the query failed")??;
    let blobs = view.cluster()?.blobs.saturating_sub(trial.blobs.len() as u64);
    Ok(Collected {
        marked: blobs,
        bytes: trial.blobs.iter().map(|(_, size)| size).sum(),
        blobs: trial.blobs.iter().map(|(digest, _)| digest.to_string()).collect(),
        manifests: trial.manifests.iter().map(|(_, digest)| digest.to_string()).collect(),
        links: trial.links,
        lists,
        list_bytes,
        more: trial.more || more_lists,
        breaker: None,
    })
}

/// Worker that logs what would be collected, whenever that changes.
pub(crate) struct LogPreview {
    metadata: Arc<dyn MetadataStore>,
    logged: Option<Collected>,
}

impl LogPreview {
    /// Time between two passes. A pass runs the state machine on the due records, at most 10,000 of each kind.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(60);

    pub(crate) fn new(metadata: Arc<dyn MetadataStore>) -> Self {
        Self { metadata, logged: None }
    }

    /// Data that would be collected now; `None` if it was already logged or the mode is another one.
    pub(crate) async fn news(&mut self) -> anyhow::Result<Option<Collected>> {
        if self.metadata.view()?.gc()?.1.mode() != GcMode::Verify {
            self.logged = None;
            return Ok(None);
        }
        let would = would_collect(self.metadata.view()?, false).await?;
        if self.logged.as_ref() == Some(&would) {
            return Ok(None);
        }
        self.logged = Some(would.clone());
        Ok(Some(would))
    }
}

#[async_trait]
impl Worker for LogPreview {
    const NAME: &'static str = "gc_rehearsal";

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        if let Some(would) = self.news().await? {
            let (manifests, links, blobs, bytes) = (would.manifests.len(), would.links, would.blobs.len(), would.bytes);
            let (lists, list_bytes) = (would.lists, would.list_bytes);
            info!(
                manifests,
                links,
                blobs,
                bytes,
                lists,
                list_bytes,
                more = would.more,
                "mode verify: {manifests} manifests, {links} links and {blobs} blobs ({bytes} bytes) would be collected, and \
                 the objects of {lists} dead segment lists ({list_bytes} bytes) would be deleted"
            );
        }
        Ok(Report::default())
    }
}
