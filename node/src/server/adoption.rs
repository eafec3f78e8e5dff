//! The step of the start that takes over the data of registry:2.

use super::{Node, readiness};
use crate::{
    adopt::{self, Adopter, CollectorGuard},
    fencing::establish,
};
use flotilla_base::lifecycle::Readiness;
use flotilla_client::words::count;
use flotilla_metadata::MetadataStore;
use flotilla_proto::{
    metadata::OLD_TREE,
    wire::metadata::{UpdateAdoption, update_adoption::Step},
};
use std::{sync::Arc, time::Duration};
use tracing::warn;

/// Longest time for which a start waits for a later pass. After it, `flotillactl status` warns until the pass has ended.
const PASS_WAIT_MAX: Duration = Duration::from_secs(10);

impl Node {
    /// Starts the workers for the passes and the guard. If the store has data of registry:2, waits for the end of the first one.
    pub(super) async fn adopt(&self) -> anyhow::Result<()> {
        let (raft, metadata): (_, &dyn MetadataStore) = (self.raft.clone(), &*self.raft);
        let adopter = Adopter::new(self.registry.clone(), self.blobs.clone(), Arc::new(move || raft.is_leader()));
        self.supervisor.run(adopter, Adopter::INTERVAL);
        self.supervisor.run(CollectorGuard::new(self.raft.clone(), self.blobs.clone()), CollectorGuard::INTERVAL);
        if adopt::status(&metadata.view()?)?.is_some_and(|adoption| adoption.done > 0 && !adoption.committed) {
            return self.repeat_pass().await;
        }
        loop {
            let reason = match adopt::status(&metadata.view()?)? {
                Some(adoption) if adoption.done > 0 => return Ok(()),
                Some(adoption) => match adoption.report.problem {
                    Some(problem) => format!("cannot adopt the data of registry:2, will retry: {problem}"),
                    None => format!(
                        "adopting the data of registry:2: {} and {} so far",
                        count(adoption.report.manifests, "manifest"),
                        count(adoption.report.tags, "tag")
                    ),
                },
                None => match self.begin_adoption().await? {
                    Some(reason) => reason,
                    None => return Ok(()),
                },
            };
            self.say(Readiness::Starting(reason));
            tokio::time::sleep(readiness::INTERVAL).await;
        }
    }

    /// Runs a pass without deletes, because registry:2 may have had the clients while this node was stopped.
    async fn repeat_pass(&self) -> anyhow::Result<()> {
        let metadata: &dyn MetadataStore = &*self.raft;
        let is_running =
            || anyhow::Ok(metadata.view()?.cluster()?.adoption.is_some_and(|adoption| adoption.wanted > adoption.done));
        self.say(Readiness::Starting("looking for new images in the data of registry:2".to_owned()));
        let pass = async {
            while !is_running()? && metadata.change(UpdateAdoption { step: Some(Step::Repeat(false)) }).await.is_err() {
                tokio::time::sleep(Adopter::INTERVAL).await;
            }
            // A follower may not have applied the request yet. A failure only shortens the wait.
            _ = metadata.catch_up().await;
            while is_running()? {
                tokio::time::sleep(Adopter::INTERVAL).await;
            }
            anyhow::Ok(())
        };
        match tokio::time::timeout(PASS_WAIT_MAX, pass).await {
            Ok(ended) => ended?,
            Err(_) if is_running()? => {}
            Err(_) => warn!("failed to start a pass over the data of registry:2: run flotillactl adopt run"),
        }
        Ok(())
    }

    /// Asks for the first pass, and returns what the start waits for; `None` if there is nothing to adopt.
    async fn begin_adoption(&self) -> anyhow::Result<Option<String>> {
        let metadata: &dyn MetadataStore = &*self.raft;
        let cluster = metadata.view()?.cluster()?;
        if !self.config.adopt && cluster.repositories > 0 {
            return Ok(None);
        }
        let reason = match self.blobs.holds_distribution_layout().await {
            Ok(true) if !self.config.adopt => {
                // Another node may have the key, and be about to begin.
                let has_begun = metadata.catch_up().await.is_ok() && metadata.view()?.cluster()?.adoption.is_some();
                anyhow::ensure!(has_begun, establish::distribution(&self.blobs.describe()));
                "adopting the data of registry:2".to_owned()
            }
            Ok(true) => match metadata.change(UpdateAdoption { step: Some(Step::Begin(!self.blobs.links())) }).await {
                Ok(_) => "adopting the data of registry:2".to_owned(),
                Err(error) => error.to_string(),
            },
            Err(error) if self.config.adopt => format!("cannot look for the data of registry:2, will retry: {error}"),
            Ok(false) if self.config.adopt && cluster.repositories == 0 => {
                let place = self.blobs.describe();
                warn!(
                    "adopt.enabled is set, but {place} has no data of registry:2 ({OLD_TREE}), so this registry is empty. If \
                     the root directory is wrong, correct it, and start with an empty data directory"
                );
                return Ok(None);
            }
            Ok(false) | Err(_) => return Ok(None),
        };
        Ok(Some(reason))
    }
}
