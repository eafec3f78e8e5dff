use super::{
    format::Place,
    lineage::Parent,
    read::{Archive, Point, Span},
};
use anyhow::Context;
use flotilla_blobstore::BlobStore;
use flotilla_metadata::{MetadataStore, clock};
use flotilla_proto::admin;
use std::sync::Arc;

/// Moments to which this cluster can be restored. Lists its archive.
pub(crate) async fn status(metadata: &dyn MetadataStore, store: &Arc<dyn BlobStore>) -> anyhow::Result<admin::Backup> {
    let view = metadata.view()?;
    let (delays, _) = view.gc()?;
    let (cluster_id, incarnation) = view.places()?.into_iter().next().context("the blob store has no owner yet")?;
    drop(view);
    let archive = Archive::open(store, Place { cluster_id, incarnation }).await?;
    let spans = history(store, &archive).await?;
    let moment = |Point { index, wall_ms: wall }| admin::Moment { index, wall };
    let newest = archive.snapshots.last();
    let now_wall = clock::wall_ms();
    Ok(admin::Backup {
        prefix: archive.place.prefix(),
        spans: spans.into_iter().map(|span| admin::Span { from: moment(span.from), to: moment(span.to) }).collect(),
        snapshot: newest.map(|snapshot| moment(snapshot.point())),
        snapshot_bytes: newest.map_or(0, |snapshot| snapshot.bytes()),
        now_wall,
        blobs_from_wall: now_wall.saturating_sub(delays.delete_ms),
    })
}

/// Spans of `archive`, and before them those of the archives that it was restored from.
async fn history(store: &Arc<dyn BlobStore>, archive: &Archive) -> anyhow::Result<Vec<Span>> {
    let (mut spans, mut place) = (archive.spans().await?, archive.place.clone());
    while let Some(first) = spans.first_mut()
        && let Some(parent) = Parent::of(&**store, &place).await?
    {
        let mut earlier = Archive::open(store, parent.place.clone()).await?.spans().await?;
        earlier.retain(|span| span.from.index <= first.from.index);
        if let Some(continued) = earlier.pop_if(|span| span.to.index >= first.from.index) {
            first.from = continued.from;
        }
        spans.splice(..0, earlier);
        place = parent.place;
    }
    Ok(spans)
}
