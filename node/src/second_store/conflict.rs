//! A secondary store whose archive has another history than the cluster.
//!
//! This happens if the primary goes back in time, together with the disks or after their loss, and the cluster then continues
//! without the later changes: because the secondary is unreachable, or because they belong to a cluster that was restored since.
//! Both histories may then have acknowledged pushes, so neither may silently replace the other. The leader records the conflict in
//! the marker of the primary, where all nodes see it and where it outlasts restarts. They then serve only pulls (`degraded::gate`),
//! until an operator's command writes a new marker.

use super::SecondaryStore;
use crate::storage::{
    marker::{Marker, Unchecked},
    monitor::Found,
};
use anyhow::Context as _;
use flotilla_base::problems::Finding;
use flotilla_proto::admin::Remedy;
use tracing::error;

impl SecondaryStore {
    pub(super) fn has_conflict(&self) -> bool {
        self.stores.roles().primary.unchecked == Some(Unchecked::Conflict)
    }

    pub(super) fn conflict_problem(&self) -> Option<Finding> {
        if !self.has_conflict() {
            return None;
        }

        // Two histories of one cluster cannot share its archive, so only a new cluster can give one up.
        let found = self.stores.secondary_id().and_then(|id| self.monitors.report(id).found());
        let (to_give_up, keep_cluster): (&str, &[Remedy]) = match found {
            Some(Found::Ours) => (
                "stop all nodes and run `flotilla recover --accept-loss --ignore-archive CONFIG`",
                &[Remedy::KeepDisks],
            ),
            _ => {
                ("run `flotillactl store take`, which says if more is needed", &[Remedy::TakeStore, Remedy::KeepDisks])
            }
        };

        let text = format!(
            "the second store has changes that this cluster is missing, so it serves only pulls. To continue with the second store, stop \
             all nodes and run `flotilla restore --second --set-aside CONFIG`. To discard those changes, {to_give_up}"
        );
        Some(Finding::new(text, [&[Remedy::Decide, Remedy::RestoreSecondStore], keep_cluster].concat()))
    }

    pub(super) async fn record_conflict(&self, evidence: &anyhow::Error) -> anyhow::Result<()> {
        let primary = self.stores.primary();
        let record = self.store_record()?;
        let marker = Marker::read(&*primary).await?.filter(|marker| marker.is_of(&record));
        let mut marker = marker.context("the first store has lost its marker")?;

        marker.role.unchecked = Some(Unchecked::Conflict);
        marker.write(&*primary).await?;
        error!("serving only pulls until an operator chooses a history (see `flotillactl status`): {evidence:#}");

        self.stores.refresh_roles().await;
        Ok(())
    }
}
