//! Tells if this site can use its blob store. A replica that cannot is not up to date, and must not become the home.

use super::Registry;
use crate::storage::marker;
use anyhow::Context as _;
use bytes::Bytes;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tracing::warn;

/// Time for which a successful write counts. A survey comes every few seconds, and buckets charge most for writes.
const WRITE_LIFE: Duration = Duration::from_secs(30);
/// Longest wait for the read, and for the write.
const WAIT_MAX: Duration = Duration::from_secs(10);

const CANNOT_READ: &str = "cannot read its blob store";
const CANNOT_WRITE: &str = "cannot write to its blob store";

/// This node's last result.
#[derive(Default)]
pub(crate) struct StoreCheck(Mutex<LastCheck>);

#[derive(Clone, Copy, Default)]
enum LastCheck {
    #[default]
    None,
    Written(Instant),
    Failed,
}

/// The extent to which a check relies on the last one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// A recent write counts.
    Routine,
    /// The home is about to move here.
    Full,
}

impl StoreCheck {
    /// The problem of this site, like `cannot read its blob store`. The other site gets this text, so the cause is only logged.
    pub(crate) async fn problem(&self, registry: &Registry, depth: Depth) -> Option<&'static str> {
        let last = *self.0.lock();
        let has_recent_write = matches!(last, LastCheck::Written(at) if at.elapsed() < WRITE_LIFE);
        let needs_write = !registry.settings().read_only && (depth == Depth::Full || !has_recent_write);

        let mut checked = within_limit(read_own_marker(registry)).await.map_err(|cause| (CANNOT_READ, cause));
        if checked.is_ok() && needs_write {
            checked = within_limit(write_proof(registry)).await.map_err(|cause| (CANNOT_WRITE, cause));
        }

        let Err((problem, cause)) = checked else {
            if needs_write {
                *self.0.lock() = LastCheck::Written(Instant::now());
            }
            return None;
        };
        *self.0.lock() = LastCheck::Failed;
        if !matches!(last, LastCheck::Failed) {
            warn!("this site {problem}, so it is not up to date with its home: {cause:#}");
        }
        Some(problem)
    }
}

async fn read_own_marker(registry: &Registry) -> anyhow::Result<()> {
    let is_ours = marker::is_ours(&**registry.metadata(), registry.blob_store()).await?;
    anyhow::ensure!(is_ours, "the store does not have the marker flotilla.json of this cluster");
    Ok(())
}

async fn write_proof(registry: &Registry) -> anyhow::Result<()> {
    let store = registry.metadata().view()?.cluster()?.store.unwrap_or_default();
    let key = marker::proof_key(&store, rand::random())?;

    let mut writer = registry.blob_store().writer(key.clone()).await?;
    writer.write(Bytes::from_static(b"\n")).await?;
    writer.finish().await?;

    // If this fails, one byte stays in the store.
    registry.blob_store().delete(vec![key]).await;
    Ok(())
}

async fn within_limit(request: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    timeout(WAIT_MAX, request).await.ok().context("the blob store is not responding")?
}
