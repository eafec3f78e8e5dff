//! Operator requests on the cluster port. They require mutual TLS: a certificate of the cluster's CA authorizes the client.
//! Without TLS, operators must use the node's socket.

use super::{accept::Caller, service::Peer};
use crate::{
    handlers::{Answerer, Call},
    host::Host,
};
use flotilla_proto::wire::cluster::{OperatorRequest, OperatorResponse, operator_server::Operator};
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Operator for Peer {
    async fn call(&self, request: Request<OperatorRequest>) -> Result<Response<OperatorResponse>, Status> {
        let answerer = admit(&self.0)?;
        let Some(Caller { from, certificate: Some(certificate) }) = request.extensions().get().cloned() else {
            return Err(Status::unauthenticated("the client sent no certificate"));
        };
        let OperatorRequest { json } = request.into_inner();
        let (status, json) = answerer(Call { json, from: Some(from), certificate }).await;
        Ok(Response::new(OperatorResponse { status: status.into(), json }))
    }
}

fn admit(host: &Host) -> Result<Answerer, Status> {
    if host.cluster.as_ref().is_none_or(|cluster| cluster.tls.is_none()) {
        let why = "operator requests on this port require mutual TLS (cluster.tls); use the node's socket instead";
        return Err(Status::failed_precondition(why));
    }
    host.operators.get().cloned().ok_or_else(|| Status::unavailable("the node is starting"))
}
