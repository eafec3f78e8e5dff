//! Tries the blob store at the start, so that the operator learns of a wrong permission or setting before a client does.

use super::Node;
use crate::backup::{format::Place, overwrite::overwrite_refusal};
use flotilla_base::telemetry::Throttle;
use flotilla_blobstore::{self as blobstore, Key};
use std::{convert::Infallible, time::Duration};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};
use tracing::{error, info};

/// Longest time for which the start waits for the trial.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// Time between two trials, until one succeeds.
const AGAIN: Duration = Duration::from_secs(30);

impl Node {
    /// Writes and deletes a small object. A refusal is the problem of this node until it ends; pulls are served meanwhile.
    pub(super) async fn try_store(&self) -> anyhow::Result<()> {
        let Some(store) = self.raft.store_record().filter(|_| !self.config.storage.read_only) else { return Ok(()) };
        let place = Place { cluster_id: store.cluster_id, incarnation: store.incarnation };
        let key = Key::archived(&format!("{}trial/{}", place.prefix(), self.raft.status().node_id.unwrap_or(0)))?;
        let (blobs, refusal, draining) =
            (self.blobs.clone(), self.store_refusal.clone(), self.lifecycle.draining().clone());
        let (passed, tried) = oneshot::channel();
        let trials = async move {
            let warned = Throttle::default();
            // The result is kept, because each test leaves an object in a store that rejects deletes.
            let mut overwrite_test = None;
            while let Err(failure) = blobs.try_requests(&key).await {
                // Other checks report a store that is away.
                if let blobstore::Error::Unavailable { .. } = failure {
                    warned.warn(|| format!("a trial write failed, and is repeated: {failure}"));
                } else {
                    if overwrite_test.is_none() {
                        overwrite_test = overwrite_refusal(&*blobs, &place, true).await.ok();
                    }
                    let problem = match &overwrite_test {
                        Some(Some(refusal)) => refusal.clone(),
                        _ => format!("a trial write failed, so pushes or their collection will fail: {failure}"),
                    };
                    if refusal.lock().replace(problem.clone()).is_none() {
                        error!("{problem}");
                    }
                }
                sleep(AGAIN).await;
            }
            if refusal.lock().take().is_some() {
                info!("the blob store accepts writes again");
            }
            _ = passed.send(());
        };
        self.lifecycle.spawn(async move { draining.run_until_cancelled(trials).await });
        _ = timeout(WAIT_MAX, tried).await;
        Ok(())
    }

    /// Tries each store that becomes the first one while the node runs.
    pub(super) async fn try_each_new_store(&self) -> anyhow::Result<Infallible> {
        loop {
            let generation = self.stores.generation();
            self.stores.wait_until(|roles| roles.primary.generation != generation).await;
            self.try_store().await?;
        }
    }
}
