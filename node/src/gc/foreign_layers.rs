//! Protects the foreign layers that manifests from before feature level 8 do not reference (`metadata::state::foreign_layers`).
//!
//! After the upgrade, [`Scan`] adds these references. Until it has ended, [`collect_links`] searches the manifests before it deletes
//! anything.

use super::{Setup, queues::Queue};
use flotilla_base::workers::Report;
use flotilla_metadata::{MetadataStore, View};
use flotilla_proto::wire::metadata as wire;
use tokio::task::spawn_blocking;

/// The scan of all manifests after the upgrade.
pub(super) struct Scan;

impl Queue for Scan {
    const NAME: &'static str = "gc_foreign_layers";

    fn is_due(view: &View, _limit: u32) -> anyhow::Result<bool> {
        Ok(view.cluster()?.foreign_layer_scan.is_some())
    }

    async fn shorten(setup: &Setup, _limit: u32) -> anyhow::Result<(u64, Report)> {
        let view = setup.metadata.view()?;
        let Some(step) = spawn_blocking(move || view.next_foreign_layer_step()).await?? else {
            return Ok(Default::default());
        };
        let done = step.manifests.len() as u64;
        let more = step.next.is_some();
        setup.metadata.change(step).await?;
        // A step that has found no foreign layer is progress, too.
        Ok((done.max(1), Report { done, more }))
    }
}

/// Deletes up to `limit` links that are due, except foreign layers of live manifests.
pub(crate) async fn collect_links(metadata: &dyn MetadataStore, limit: u32) -> anyhow::Result<wire::Collected> {
    let view = metadata.view()?;
    if view.references_foreign_layers()? {
        return Ok(metadata.change(wire::Collect { limit, links: Vec::new() }).await?);
    }

    // A command without links would take them from the queue unchecked.
    let links = view.due_links(limit as usize)?;
    if links.is_empty() {
        return Ok(wire::Collected::default());
    }

    let due = links.clone();
    for renewal in spawn_blocking(move || view.renewals_of_foreign_layers(&due)).await?? {
        metadata.change(renewal).await?;
    }
    // Apply skips the links whose leases were renewed.
    Ok(metadata.change(wire::Collect { limit, links }).await?)
}
