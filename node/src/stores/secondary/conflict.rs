//! A secondary store whose archive has another history than the cluster.
//!
//! This happens if the disks and the primary go back in time together, and the nodes start while the secondary is unreachable.
//! Both histories may then have acknowledged pushes, so neither may silently replace the other. The leader records the conflict
//! in the marker of the primary, where all nodes see it and where it outlasts restarts. They then serve only pulls
//! (`outage::gate`), until `flotilla restore` or `flotilla recover --ignore-archive` writes a new marker.

use super::SecondaryStore;
use crate::stores::marker::{Marker, Unchecked};
use anyhow::Context as _;
use tracing::error;

pub(super) const CONFLICT: &str = "the second store has changes that this cluster lacks, so it serves only pulls. To continue with \
    the second store, stop all nodes and run `flotilla restore --second --set-aside CONFIG`. To give up those changes, stop all \
    nodes and run `flotilla recover --accept-loss --ignore-archive CONFIG`";

impl SecondaryStore {
    pub(super) fn has_conflict(&self) -> bool {
        self.stores.roles().primary.unchecked == Some(Unchecked::Conflict)
    }

    pub(super) async fn record_conflict(&self) -> anyhow::Result<()> {
        let primary = self.stores.primary();
        let record = self.store_record()?;
        let marker = Marker::read(&*primary).await?.filter(|marker| marker.is_of(&record));
        let mut marker = marker.context("the first store has lost its marker")?;

        marker.role.unchecked = Some(Unchecked::Conflict);
        marker.write(&*primary).await?;
        error!("{CONFLICT}");

        self.stores.refresh_roles().await;
        Ok(())
    }
}
