//! Operator requests received on the cluster port.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::{net::IpAddr, sync::Arc};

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
