//! Passes the feed of removed blobs from the members to the blob cache of a stateless node (`blobcache::removals`).
//!
//! The node asks for `/readyz?removals=CURSOR`. That needs no login, so the answer has no digests or exact sizes, but only the ids
//! of offers and their numbers of blocks. A member of the previous release answers as to any probe, which the node ignores.

use super::{
    Error, StatelessNode,
    protocol::Sharing,
    server::{PROBE_INTERVAL, Server},
};
use flotilla_blobstore::{blobcache::RemovedObjects, checksums::BLOCK};
use flotilla_client::http::Body;
use flotilla_metadata::{
    self as metadata, View,
    query::{RemovalCursor, Removals},
};
use http::{HeaderMap, Method};
use serde::{Deserialize, Serialize};
use std::{convert::Infallible, time::Duration};
use tokio::time::{sleep, timeout};
use tracing::debug;

/// Name of the query parameter. Its value is empty if the node has no position yet.
pub(crate) const REMOVALS_PARAMETER: &str = "removals";
/// Longest wait for a page, and its largest size.
const PAGE_WAIT: Duration = Duration::from_secs(3);
const PAGE_BYTES_MAX: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
struct Page {
    cursor: String,
    has_gap: bool,
    /// The id of each blob, and the number of its blocks.
    blobs: Vec<(String, u64)>,
}

/// A member's answer, as JSON. It is `null` while the feature level has no feed.
pub(crate) fn removals_page(view: &View, cursor: &str) -> Result<Vec<u8>, metadata::Error> {
    let Some(Removals { cursor, has_gap, copies }) = view.removals(RemovalCursor::parse(cursor).as_ref())? else {
        return Ok(b"null".to_vec());
    };
    let mut blobs = Vec::new();
    for (digest, copy) in copies {
        let size: u64 = copy.objects.iter().map(|object| object.length).sum();
        // A blob that exists again, or still does in other objects, keeps its shared id.
        let is_gone = view.blob_anywhere(&digest)?.is_none();
        let names = [Some(Sharing::OneDownload(&copy.segment_list)), is_gone.then_some(Sharing::AllRepositories)];
        blobs.extend(names.into_iter().flatten().map(|sharing| (sharing.id(digest, size), size.div_ceil(BLOCK))));
    }
    Ok(serde_json::to_vec(&Page { cursor: cursor.to_string(), has_gap, blobs }).unwrap_or_default())
}

impl StatelessNode {
    pub(super) async fn follow_removals(&self) -> Infallible {
        loop {
            let has_moved = match self.members.any_ready() {
                Some(member) => self.drop_removed(&member).await,
                None => false,
            };
            if !has_moved {
                sleep(PROBE_INTERVAL).await;
            }
        }
    }

    /// Drops the next page of the feed. Returns true if there was one.
    pub(super) async fn drop_removed(&self, member: &Server) -> bool {
        let _turn = self.removals_turn.lock().await;
        let before = self.blob_cache.removal_cursor();
        let page = timeout(PAGE_WAIT, fetch_page(member, before.as_ref())).await.unwrap_or(Err(Error::Silent));
        let page = page.inspect_err(|error| debug!("cannot ask a member for removed blobs: {error}"));
        let Ok(Some(page)) = page else { return false };

        let has_moved = before.as_ref() != Some(&page.cursor);
        self.blob_cache.drop_removed(page).await;
        has_moved
    }
}

/// `None` if the member has no feed.
async fn fetch_page(member: &Server, after: Option<&RemovalCursor>) -> Result<Option<RemovedObjects>, Error> {
    let target = format!("/readyz?{REMOVALS_PARAMETER}={}", after.map(ToString::to_string).unwrap_or_default());
    let mut reply = member.send(Method::GET, &target, HeaderMap::new(), Body::empty()).await?;
    let json = member.read_pieces(&mut reply, PAGE_BYTES_MAX).await?.concat();
    let Ok(Page { cursor, has_gap, blobs }) = serde_json::from_slice(&json) else { return Ok(None) };
    Ok(RemovalCursor::parse(&cursor).map(|cursor| RemovedObjects { cursor, has_gap, objects: blobs }))
}
