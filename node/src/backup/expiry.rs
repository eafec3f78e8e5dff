//! Deletes the parts of the primary's archive that are older than its window.

use super::{Archiver, Destination, format::Place, lineage::Parent, read::Archive};
use crate::{gc::keeps_everything, storage::marker::ensure_ours};
use anyhow::Context;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker};
use flotilla_blobstore::Key;
use flotilla_metadata::{MetadataStore as _, clock::millis};
use std::{collections::BTreeSet, sync::Arc};
use tokio_util::sync::CancellationToken;

/// Worker that deletes old parts of the archive, and the archives of earlier clusters that are no longer needed.
pub(crate) struct Expiry {
    archiver: Arc<Archiver>,
    /// Archives that have been deleted since the start.
    gone: BTreeSet<Place>,
}

#[async_trait]
impl Worker for Expiry {
    const NAME: &'static str = "backup_expiry";

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        let Archiver { raft, destination, place, window, .. } = &*self.archiver;
        // Once Raft has purged them, only these entries can show that a secondary which returns has another history.
        if matches!(destination, Destination::Primary(stores) if stores.may_have_two_histories()) {
            return Ok(Report::default());
        }

        let store = destination.store();
        let view = raft.view()?;
        if raft.fence().is_some() || keeps_everything(&view)? {
            return Ok(Report::default());
        }
        let (old, places) = (view.mono()?.checked_sub(millis(*window)), view.places()?);
        drop(view);
        let (mut needed, mut next) = (Vec::new(), Some(place.clone()));
        // The first moments of the window are restored from this snapshot. It may be in the archive of an earlier cluster.
        let index = loop {
            let Some(place) = next else { return Ok(Report::default()) };
            let archive = Archive::open(store, place).await?;
            let mut snapshots = archive.snapshots.iter().rev();
            let oldest = snapshots.find(|snapshot| Some(snapshot.name.mono_ms) <= old).map(|oldest| oldest.name.index);
            needed.push(archive.place.clone());
            match oldest {
                Some(index) => break index,
                None => next = Parent::of(&**store, &archive.place).await?.map(|parent| parent.place),
            }
        };
        let mut report = Report::default();
        if let Some(place) = needed.last() {
            let snapshots = (place.snapshots(), format!("{}{index:020}", place.snapshots()));
            for (prefix, end) in [snapshots, (place.logs(), place.logs_after(index))] {
                self.delete(&prefix, &end, &mut report).await?;
            }
        }
        for (cluster_id, incarnation) in places {
            let place = Place { cluster_id, incarnation };
            let prefix = place.prefix();
            if !needed.contains(&place)
                && !self.gone.contains(&place)
                && !self.delete(&prefix, &format!("{prefix}~"), &mut report).await?
            {
                self.gone.insert(place);
            }
        }
        Ok(report)
    }
}

impl Expiry {
    /// Worker for the archive of `archiver`.
    pub(crate) fn new(archiver: Arc<Archiver>) -> Self {
        Self { archiver, gone: BTreeSet::new() }
    }

    /// Deletes the first objects under `prefix` that sort before `end`, and the remains of unfinished writes. Returns true if there
    /// may be more.
    async fn delete(&self, prefix: &str, end: &str, report: &mut Report) -> anyhow::Result<bool> {
        let Archiver { raft, destination, .. } = &*self.archiver;
        let store = destination.store();
        let page = store.list(prefix, None).await?;
        let old = page.objects.iter().filter(|object| object.key.as_str() < end);
        let old: Vec<Key> = old.filter_map(|object| Key::archived(&object.key).ok()).collect();
        let uploads = store.uploads(prefix).await?;
        let abandoned: Vec<_> = uploads.into_iter().filter(|upload| upload.key.as_str() < end).collect();
        if old.is_empty() && abandoned.is_empty() {
            return Ok(false);
        }
        // A leader that has lost its majority deletes nothing.
        raft.catch_up().await?;
        anyhow::ensure!(raft.is_agreed(), "no quorum has confirmed this node's state recently");
        ensure_ours(&**raft, &**store).await?;
        for upload in &abandoned {
            store.abort(upload).await?;
        }
        let more = page.more && old.len() == page.objects.len();
        *report = Report { done: report.done + old.len() as u64, more: report.more | more };
        for deleted in store.delete(old).await {
            deleted.result.with_context(|| format!("cannot delete {}", deleted.key))?;
        }
        Ok(more)
    }
}
