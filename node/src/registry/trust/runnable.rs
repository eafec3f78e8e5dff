//! Reads the blobs that tell an image from an artifact, where the manifest leaves a doubt.

use super::TrustService;
use crate::{
    auth::{Grant, Pull},
    registry::Error,
};
use flotilla_proto::oci::{Digest, content::Runnability};
use quick_cache::sync::Cache;
use std::{future::ready, time::Duration};
use tokio::{sync::Semaphore, time::timeout};

const REMEMBERED_MAX: usize = 200_000;
/// Number of blobs that a node probes at once, and the longest time for one manifest.
const PARALLEL: usize = 32;
const LIMIT: Duration = Duration::from_secs(10);

/// The verdicts of this node. They cannot change, because a digest fixes all blobs.
pub(super) struct Probed {
    is_runnable: Cache<Digest, bool>,
    turns: Semaphore,
}

impl Default for Probed {
    fn default() -> Self {
        Self { is_runnable: Cache::new(REMEMBERED_MAX), turns: Semaphore::new(PARALLEL) }
    }
}

impl TrustService {
    /// True if an engine could run the manifest; `None` if only its blobs can tell.
    pub(crate) fn known_as_runnable(&self, digest: Digest, body: &[u8]) -> Option<bool> {
        self.state.probed.is_runnable.get(&digest).or_else(|| {
            let is_runnable = match Runnability::of(body) {
                Runnability::Runnable => true,
                Runnability::Inert => false,
                Runnability::Doubtful(_) => return None,
            };
            self.state.probed.is_runnable.insert(digest, is_runnable);
            Some(is_runnable)
        })
    }

    /// True unless the manifest or its blobs rule out that an engine runs it.
    pub(super) async fn is_runnable(&self, grant: &Grant<Pull>, digest: Digest, body: &[u8]) -> Result<bool, Error> {
        self.probe(grant, digest, body, |_| ready(())).await
    }

    /// The same, but runs `fetch` before it reads a blob.
    pub(crate) async fn probe<F: Future<Output = ()>>(
        &self,
        grant: &Grant<Pull>,
        digest: Digest,
        body: &[u8],
        fetch: impl Fn(Digest) -> F,
    ) -> Result<bool, Error> {
        if let Some(known) = self.known_as_runnable(digest, body) {
            return Ok(known);
        }
        let Runnability::Doubtful(probes) = Runnability::of(body) else { return Ok(true) };
        let decide = async move {
            for probe in probes {
                fetch(probe.blob).await;
                let _turn = self.state.probed.turns.acquire().await;
                let blob = self.registry.blob(grant, probe.blob).await?.value;
                let size = blob.size;
                if probe.rules_out(&self.registry.read_start(blob, probe.bytes).await?, size) {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        match timeout(LIMIT, self.state.probed.is_runnable.get_or_insert_async(&digest, decide))
            .await
            .map_err(|_| Error::Busy)?
        {
            Err(Error::BlobUnknown(_) | Error::BlobDamaged(_)) => Ok(true),
            verdict => verdict,
        }
    }
}
