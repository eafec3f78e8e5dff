//! Reads of the log and the state for the archive of the metadata (`backup`).

use super::RaftStore;
use crate::{
    error::not_yet,
    replica::{
        Replica,
        archive::{Archived, StateCopy, without_secrets},
        backup_log::{self, Failure, Finding, Testimony, Unread},
    },
};
use flotilla_metadata::{self as metadata, clock};
use flotilla_proto::wire::cluster::{self as wire};
use std::{io, sync::Arc};

impl RaftStore {
    /// Committed entries after the one with index `after`, about 1 MiB of them. If they were purged, later ones.
    pub async fn committed_after(&self, after: u64) -> Result<Vec<wire::Entry>, metadata::Error> {
        self.read_for_archive(move |replica| {
            let entries = replica.log.page(after + 1, replica.state.applied_index() + 1)?;
            entries.into_iter().map(without_secrets).collect()
        })
        .await
    }

    /// The current state, without secrets.
    pub async fn copy_state(&self) -> Result<StateCopy, metadata::Error> {
        let view = self.host.parts().ok_or_else(not_yet)?.replica.state.durable_view().await;
        self.read_for_archive(|_| StateCopy::of(view?)).await
    }

    /// Progress of the archive. `None` before this node belongs to a cluster.
    pub fn archived(&self) -> Option<&Archived> {
        self.host.parts().map(|parts| &parts.replica.archived)
    }

    /// The time that a proposal would get now, in Unix milliseconds.
    pub fn wall_ms(&self) -> u64 {
        let agreed = self.host.parts().map(|parts| parts.replica.wall_ms());
        agreed.filter(|agreed| *agreed > 0).unwrap_or_else(clock::wall_ms)
    }

    /// Compares the log of this node with an archive. Also works before Raft has started.
    pub async fn compare_with(&self, archive: &Testimony) -> anyhow::Result<Finding> {
        let opened = self.host.opened.get().ok_or_else(not_yet)?;
        let applied = opened.state.position().applied;
        match backup_log::examine(&opened.log, applied, archive).await {
            Ok(finding) => Ok(finding),
            Err(Failure::Archive(Unread::Away(reason) | Unread::Lacks { reason, .. })) => anyhow::bail!(reason),
            Err(Failure::Local(error)) => Err(error.into()),
        }
    }

    async fn read_for_archive<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Replica) -> io::Result<T> + Send + 'static,
    ) -> Result<T, metadata::Error> {
        let replica = self.host.parts().ok_or_else(not_yet)?.replica.clone();
        let result = replica.options.threads.block(move || read(&replica)).await;
        let result = result.map_err(|_| metadata::Error::Stopping)?;
        result.map_err(|error| metadata::Error::Storage(Arc::new(error)))
    }
}
