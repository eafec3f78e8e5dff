//! Looks for what makes blobs unreadable although the store answers: lifecycle rules, and cold storage classes.

use super::{Found, Monitors};
use crate::{
    integrity::listing::sample_refusal,
    storage::{
        roles::StoreId,
        task::{Task, retry},
    },
};
use flotilla_blobstore::{BlobStore, Error};
use flotilla_metadata::MetadataStore as _;
use flotilla_raft::RaftStore;
use std::{convert::Infallible, time::Duration};
use tokio::time::sleep;
use tracing::{info, warn};

/// Time between two searches. Stores apply their rules once a day.
const INTERVAL: Duration = Duration::from_secs(15 * 60);
/// The same while there is a hazard, so that an operator soon sees that it is mended.
const INTERVAL_FOUND: Duration = Duration::from_secs(20);

impl Monitors {
    /// Searches whenever this node leads: all nodes would find the same. Never returns.
    pub(super) async fn watch_hazards(&self, raft: &RaftStore, id: StoreId) {
        let name = format!("{}_hazards", id.name());
        let task = Task::new(raft, &name, "cannot look for hazards of a blob store").backing_off_to(INTERVAL);
        loop {
            raft.wait_until(|cluster| cluster.is_leader).await;
            tokio::select! {
                _ = raft.wait_until(|cluster| !cluster.is_leader) => {}
                never = self.keep_searching(raft, id, &task) => match never {},
            }
            self.update(id, |report| report.hazards.clear());
            task.stand_by();
        }
    }

    async fn keep_searching(&self, raft: &RaftStore, id: StoreId, task: &Task) -> Infallible {
        _ = self.reports.subscribe().wait_for(|reports| reports[&id].found() == Some(Found::Ours)).await;

        // The log also gets the settings that only cost space.
        match self.stores.get(id).hazards().await {
            Ok(warnings) => warnings.iter().for_each(|warning| warn!("{warning}")),
            Err(error) => info!("cannot check the store's settings for rules that delete blobs: {error}"),
        }

        loop {
            let hazards = retry!(task, search(raft, &**self.stores.get(id)));
            let pause = if hazards.is_empty() { INTERVAL } else { INTERVAL_FOUND };
            self.update(id, |report| report.hazards = hazards);
            sleep(pause).await;
        }
    }
}

async fn search(raft: &RaftStore, store: &dyn BlobStore) -> anyhow::Result<Vec<String>> {
    let mut hazards = match store.harmful_rules().await {
        // Many credentials may not read the rules, and many stores have none.
        Err(Error::Refused { .. }) => Vec::new(),
        rules => rules?,
    };
    hazards.extend(sample_refusal(raft.view()?, store).await?);
    Ok(hazards)
}
