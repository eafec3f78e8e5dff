//! Starts the background workers of a node that is ready. Those of upstreams, replication and webhooks are in `remotes`.

use super::Node;
use crate::{
    admin::{
        purge::{LayerRelease, ReleaseWorker},
        storage::StorageRefresh,
    },
    gc::{self, Share, ShareOf, settings::Delays},
    integrity,
    registry::workers::{
        blocked_images::{self, Blocks},
        merge::BlobMerger,
        upload_reaper::UploadReaper,
    },
    replication::{PairingReview, sites::Sites},
    retention::worker::Retention,
    second_store::{FindLostWrites, RepairObjects, ScheduledPurges},
};
use flotilla_base::{
    audit::worker::{self, AuditMarks},
    workers::settings::{self, Replicated},
};
use flotilla_blobstore::blobcache::worker::CacheCleanup;
use flotilla_raft::{RaftStore, Shrink};
use std::{sync::Arc, time::Duration};

/// Time between two passes of the worker that ends expired sessions.
const REAP_INTERVAL: Duration = Duration::from_secs(5);

impl Node {
    pub(super) fn start_workers(&self, settings_of_gc: Replicated<Delays>, gc_metrics: gc::Metrics) {
        self.supervisor.run(settings_of_gc, settings::INTERVAL);
        self.supervisor.run(Shrink::new(self.raft.clone()), Shrink::INTERVAL);
        self.start_registry_workers();

        if let Some(marks) = self.audit_marks() {
            self.supervisor.run(marks, worker::INTERVAL);
        }

        self.start_store_workers();
        self.start_garbage_collection(gc_metrics);
    }

    /// The first step may empty the cache, so it comes before clients fill it.
    pub(super) async fn start_cache_cleanup(&self) -> anyhow::Result<()> {
        if let Some(cache) = self.registry.blob_cache() {
            let cleanup = CacheCleanup { metadata: self.raft.clone(), cache: cache.clone() };
            cleanup.step().await?;
            self.supervisor.run(cleanup, CacheCleanup::INTERVAL);
        }
        Ok(())
    }

    fn start_registry_workers(&self) {
        self.supervisor.run(UploadReaper::new(self.raft.clone()), REAP_INTERVAL);
        self.supervisor.run(gc::LogPreview::new(self.registry.metadata().clone()), gc::LogPreview::INTERVAL);
        self.supervisor.run(Retention::new(self.registry.clone()), Retention::INTERVAL);

        let merge_rate = self.config.merging.rate.0;
        if merge_rate > 0 {
            let merger = BlobMerger::new(self.registry.clone(), merge_rate);
            self.supervisor.run_with_wake_up(merger, BlobMerger::INTERVAL, self.registry.merges().wake_up());
        }

        let review = PairingReview { sites: Sites::new(self.registry.clone()), access: self.access.clone() };
        self.supervisor.run(review, PairingReview::INTERVAL);

        // Webhook endpoints are reloaded, so each pass asks again if one of them wants `blocked` events.
        let remotes = self.remotes.clone();
        let is_wanted =
            move || remotes.read().config.notifications.endpoints.iter().any(|endpoint| endpoint.wants("blocked", ""));
        let blocked_images =
            Blocks { registry: self.registry.clone(), cursor: String::new(), is_wanted: Box::new(is_wanted) };
        self.supervisor.run(blocked_images, blocked_images::INTERVAL);
    }

    fn start_store_workers(&self) {
        self.supervisor.run(StorageRefresh::new(self.storage_survey.clone()), StorageRefresh::INTERVAL);
        self.supervisor.run(FindLostWrites::new(self.secondary.clone()), FindLostWrites::INTERVAL);
        if self.config.second_store.is_some() {
            self.supervisor.run(RepairObjects(self.secondary.clone()), RepairObjects::INTERVAL);
            self.supervisor.run(ScheduledPurges(self.secondary.clone()), ScheduledPurges::INTERVAL);
        }
    }

    fn start_garbage_collection(&self, metrics: gc::Metrics) {
        let setup = gc::Setup {
            metadata: self.outage.content(),
            blobs: self.blobs.clone(),
            rate: self.config.gc.rate,
            share: share_of(self.raft.clone()),
            metrics,
        };
        gc::run(&self.supervisor, &setup);
        integrity::run(&self.supervisor, &setup, &self.config.gc);

        let release = LayerRelease::new(self.raft.clone(), self.registry.clone());
        let second_store_delay = self.config.second_store.as_ref().map_or(Some(Duration::ZERO), |it| it.delete_delay);
        self.supervisor.run(ReleaseWorker { release, second_store_delay }, ReleaseWorker::INTERVAL);
    }

    /// Worker for the audit log of this node, if there is one.
    pub(super) fn audit_marks(&self) -> Option<AuditMarks> {
        Some(AuditMarks::new(self.raft.clone(), self.audit.clone()?, self.raft.status().name))
    }
}

/// This node's share of the objects to delete, by its position among the members.
fn share_of(raft: Arc<RaftStore>) -> ShareOf {
    Arc::new(move || {
        let status = raft.status();
        Share::among(status.node_id?, status.nodes.iter().map(|node| node.id), raft.is_leader())
    })
}
