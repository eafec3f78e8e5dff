//! Ends expired upload sessions. The workers in `gc` then delete their objects.

use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker};
use flotilla_metadata::MetadataStore;
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Worker that ends expired upload sessions.
pub(crate) struct UploadReaper {
    metadata: Arc<dyn MetadataStore>,
}

impl UploadReaper {
    /// Creates the worker for the sessions in `metadata`.
    pub(crate) fn new(metadata: Arc<dyn MetadataStore>) -> Self {
        Self { metadata }
    }
}

#[async_trait]
impl Worker for UploadReaper {
    const NAME: &'static str = "upload_reaper";

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        let due = self.metadata.view()?.due_sessions(WORK_MAX)?;
        let count = due.len();
        if count > 0 {
            let session_ids = due.into_iter().map(|id| id.to_vec().into()).collect();
            self.metadata.change(wire::ExpireSessions { session_ids }).await?;
        }
        Ok(Report { done: count as u64, more: count == WORK_MAX })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        auth::{Caller, Policy},
        registry::{Chunk, Registry, Settings},
    };
    use bytes::Bytes;
    use flotilla_base::lifecycle::Lifecycle;
    use flotilla_blobstore::memory::Memory;
    use flotilla_metadata::{Command, local::LocalStore};
    use flotilla_proto::oci::Algorithm;
    use futures_util::{StreamExt, stream};
    use std::time::Duration;

    #[tokio::test]
    async fn an_abandoned_upload_ends_and_leaves_nothing() {
        let (metadata, blobs) = (Arc::new(LocalStore::new()), Arc::new(Memory::new()));
        let (cluster_id, incarnation, token) = ("c".to_owned(), "i".to_owned(), "t".to_owned());
        let store = wire::CreateStore { cluster_id, incarnation, token };
        metadata.apply(Command::CreateStore(store)).expect("applied");
        let registry = Registry::new(metadata.clone(), blobs.clone(), Lifecycle::new(), Settings::default());
        let mut reaper = UploadReaper::new(metadata.clone());
        let name = "team/app".parse().expect("name");
        let grant = Policy::open().grant(&Caller::Anonymous, &name).expect("open to all");
        let upload = registry.open_upload(&grant, Algorithm::Sha256).await.expect("opened");
        let body = stream::iter([Ok(Bytes::from_static(b"abandoned"))]).boxed();
        let chunk = Chunk { body, start: None };
        registry.write_chunk(&grant, upload.id, chunk).await.expect("written");
        let stop = CancellationToken::new();
        assert_eq!(reaper.pass(&stop).await.expect("pass"), Report::default());
        assert_eq!(blobs.keys().len(), 1);

        metadata.advance(Duration::from_secs(7 * 3_600)).expect("applied");
        assert_eq!(reaper.pass(&stop).await.expect("pass"), Report { done: 1, more: false });
        assert!(registry.upload_status(&grant, upload.id).await.is_err());
        assert_eq!(reaper.pass(&stop).await.expect("pass"), Report::default());
        crate::gc::settle(metadata, blobs.clone()).await;
        assert!(blobs.keys().is_empty());
    }
}
