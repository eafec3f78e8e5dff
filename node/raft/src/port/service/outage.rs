//! Calls between members that need no leader. They are answered as soon as the log and the state are open.

use super::{Peer, Strangers, addressed_to, unavailable};
use crate::replica::opened::{Opened, Soundness};
use flotilla_proto::wire::cluster::{self as wire, outage_server::Outage};
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status, metadata::MetadataMap};

impl Peer {
    fn admit_early(&self, metadata: &MetadataMap) -> Result<Arc<Opened>, Status> {
        let opened = self.0.opened.get().ok_or_else(|| unavailable("not part of a cluster yet"))?;
        let from = addressed_to(&opened.me, metadata).map_err(Status::failed_precondition)?.from_node;
        if self.0.parts().is_some() {
            self.admit(metadata, Strangers::IfNew)?;
        } else if opened.membership.membership().get_node(&from).is_none() {
            return Err(Status::failed_precondition(format!("node {from} is not known here")));
        }
        Ok(opened)
    }
}

#[tonic::async_trait]
impl Outage for Peer {
    async fn activity(
        &self,
        request: Request<wire::ActivityRequest>,
    ) -> Result<Response<wire::ActivityResponse>, Status> {
        self.admit_early(request.metadata())?;
        let load = self.0.admission.get().map(|admission| admission.load()).unwrap_or_default();
        let load = serde_json::to_vec(&load).map_err(unavailable)?.into();
        Ok(Response::new(wire::ActivityResponse { load, rewrites_state: self.0.rewriting.try_lock().is_err() }))
    }

    async fn committed(
        &self,
        request: Request<wire::CommittedRequest>,
    ) -> Result<Response<wire::CommittedResponse>, Status> {
        let opened = self.admit_early(request.metadata())?;
        self.check_fence()?;
        if *opened.soundness.lock() == Soundness::Doubted {
            return Err(unavailable("this node may have a different history"));
        }
        let entries = opened.committed_after(request.get_ref().after, self.0.options.threads).await;
        Ok(Response::new(wire::CommittedResponse { entries: entries.map_err(unavailable)? }))
    }

    async fn find_proof(
        &self,
        request: Request<wire::FindProofRequest>,
    ) -> Result<Response<wire::FindProofResponse>, Status> {
        self.admit_early(request.metadata())?;
        let find = self.0.proofs.get().ok_or_else(|| unavailable("this node has no blob store yet"))?;
        // Connections to the store must not belong to the runtime of Raft.
        let found = AbortOnDropHandle::new(self.0.outside.spawn(find(request.get_ref().id))).await;
        let is_found = found.map_err(unavailable)?.map_err(unavailable)?;
        Ok(Response::new(wire::FindProofResponse { is_found, store: Some(self.0.store_state()) }))
    }
}
