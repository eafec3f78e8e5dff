//! Handlers that the rest of the node gives to the cluster port: for operator requests, and for transfers of content.

use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};
use http::{Request, Response};
use std::{io, net::IpAddr, sync::Arc};

/// An operator request and its sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// Body of the request.
    pub json: Bytes,
    /// Address of the client.
    pub from: Option<IpAddr>,
    /// SHA-256 of the client's certificate, in hex.
    pub certificate: String,
}

/// Handler that answers a call with an HTTP status and JSON.
pub type Answerer = Arc<dyn Fn(Call) -> BoxFuture<'static, (u16, Bytes)> + Send + Sync>;

/// Content of a response. An error breaks it off.
pub type Content = BoxStream<'static, io::Result<Bytes>>;

/// Handler for the requests of other nodes.
pub type Handler = Arc<dyn Fn(Request<()>) -> BoxFuture<'static, Response<Content>> + Send + Sync>;

/// Handler that tells if the blob store has the proof of another node, by its id.
pub(crate) type ProofFinder = Arc<dyn Fn(u64) -> BoxFuture<'static, anyhow::Result<bool>> + Send + Sync>;
