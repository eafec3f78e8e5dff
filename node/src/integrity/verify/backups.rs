//! The last phases of a verification: the archives in both stores, and the blobs in the second store. Damage is reported as a
//! difference, and repaired.

use super::Run;
use crate::integrity::{
    scan::{AllBlobs, Scan},
    transfer::Copied,
};
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_base::rate::Rate;
use flotilla_blobstore::BlobStore;
use flotilla_metadata::query::Blob;
use flotilla_proto::{oci::Digest, wire::metadata::Segment};
use std::sync::Arc;

/// The archives and the second store of a running cluster.
#[async_trait]
pub(crate) trait Backups: Send + Sync {
    /// Reads the archive in the first store. If it is damaged, reports that and repairs it.
    async fn repair_first_archive(&self, report: &(dyn Fn(String) + Sync)) -> anyhow::Result<()>;

    /// The same for the second store.
    async fn repair_second_archive(&self, report: &(dyn Fn(String) + Sync)) -> anyhow::Result<()>;

    /// `None` unless there is a second store whose first copy is complete.
    fn second_store(&self) -> anyhow::Result<Option<Arc<dyn BlobStore>>>;

    /// Waits until the leader has copied all blobs that this node knows now.
    async fn wait_for_copy(&self) -> anyhow::Result<()>;

    /// Replaces those objects of a blob that are damaged in the second store.
    async fn copy_again(&self, segments: &[Segment], rate: &Rate) -> anyhow::Result<Copied>;
}

impl Run {
    pub(super) async fn check_backups(&self, backups: &dyn Backups, rate: Option<&Rate>) -> anyhow::Result<()> {
        self.seen().phase = "backups".to_owned();
        let report = |difference| self.differs(difference);
        backups.repair_first_archive(&report).await.context("cannot check the metadata backup in the first store")?;

        let Some(second) = backups.second_store()? else { return Ok(()) };
        let check = async {
            self.seen().phase = "copy".to_owned();
            self.check_copies(backups, &second, rate).await?;

            // Only now: a new snapshot hides the holes from which the leader would learn that blobs may be missing.
            self.seen().phase = "backups".to_owned();
            backups.repair_second_archive(&report).await
        };
        check.await.context("cannot check the second store")
    }

    async fn check_copies(
        &self,
        backups: &dyn Backups,
        second: &Arc<dyn BlobStore>,
        rate: Option<&Rate>,
    ) -> anyhow::Result<()> {
        let scan = self.scan(second, rate).without_new_checksums();
        let mut scope = AllBlobs::default();
        while let Some(page) = scope.next_page(&scan, |_| ()).await? {
            let findings = scan.run(page.blobs).await;
            if findings.is_empty() {
                continue;
            }

            // They may have been pushed a moment ago.
            backups.wait_for_copy().await?;
            for finding in findings {
                let (digest, blob) = finding.item;
                self.repair_copy(backups, &scan, digest, blob, rate).await.with_context(|| digest.to_string())?;
            }
        }
        Ok(())
    }

    /// Checks the copy of a blob again, and replaces it if it is still missing or damaged.
    async fn repair_copy(
        &self,
        backups: &dyn Backups,
        scan: &Scan<'_>,
        digest: Digest,
        blob: Blob,
        rate: Option<&Rate>,
    ) -> anyhow::Result<()> {
        let result = scan.check_blob(digest, &blob).await;

        // It may have been deleted, merged or pushed again in the meantime. Then not even an error counts.
        let segments = {
            let view = self.metadata.view()?;
            let is_same = |now: Blob| now.segment_list == blob.segment_list && !now.suspect;
            if !view.blob_anywhere(&digest)?.is_some_and(is_same) {
                return Ok(());
            }
            view.segments(&blob.segment_list, blob.segments)?
        };

        let Some(defect) = result? else { return Ok(()) };
        self.differs(format!("second store: S1: {digest}: {defect}; copying it again"));
        let unlimited = Rate::new(None);
        if backups.copy_again(&segments, rate.unwrap_or(&unlimited)).await? == Copied::SourceLost {
            self.heal_or_mark(digest, blob).await?;
        }
        Ok(())
    }
}
