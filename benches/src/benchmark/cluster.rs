//! The interface between the phases and a registry under test.

use super::node::Node;
use crate::results::DiskUsage;
use anyhow::Result;

/// Three running nodes of one registry.
pub(super) trait Cluster {
    /// True if the registry can collect garbage while it serves pushes.
    const HAS_ONLINE_GC: bool;

    fn nodes(&mut self) -> &mut [Node];

    /// Facts about the setup that a reader of the report needs.
    fn notes(&self) -> Vec<String>;

    /// Index of the node whose failure hurts most.
    async fn leader(&self) -> Result<usize>;

    /// Totals of all volumes; `None` if the nodes have none.
    fn disk_usage(&self) -> Result<Option<DiskUsage>>;

    /// Returns when blobs are being deleted.
    async fn resume_gc(&mut self) -> Result<()>;

    /// Fails if the garbage ran out, because a part of the phase then had no collection.
    async fn pause_gc(&mut self) -> Result<()>;

    /// Objects that garbage collection has deleted from the bucket so far.
    async fn blobs_deleted(&self) -> Result<u64>;
}
