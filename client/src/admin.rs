//! Operator API: JSON requests (`flotilla_proto::admin::requests`) over the Unix socket in a node's data directory, to its cluster
//! port with mutual TLS, or to the public port with a login.

mod api;
mod requests;

pub use api::Api;
pub use requests::*;

use crate::http::{Client, Settings};
use crate::text::pem;
use bytes::Bytes;
use flotilla_proto::admin::requests::{AdminRequest, Request as Operation};
use flotilla_proto::oci::ErrorCode;
use flotilla_proto::wire::cluster::{OperatorRequest, operator_client::OperatorClient};
use http::Request;
use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

/// Name of the socket in the data directory.
pub const SOCKET: &str = "flotilla.sock";
/// Largest response in bytes.
const ANSWER_MAX: usize = 16 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval and timeout of keep-alive pings, which detect that a node is gone while we wait for its response.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Connection to a node.
#[derive(Clone, Debug)]
pub enum Node {
    /// Over the socket in its data directory.
    Socket(PathBuf),
    /// Over its cluster port.
    Port(Port),
    /// Over the public port, with the rights of a login.
    Api(Api),
}

/// A cluster port. The connection is opened by the first request.
#[derive(Clone, Debug)]
pub struct Port {
    address: String,
    channel: Channel,
}

impl Port {
    /// Creates a connection to the cluster port at `address` (`host:port`). `authority` is the CA of the cluster; `certificate`
    /// and `key` authenticate the client. All of them are PEM.
    ///
    /// # Errors
    /// If a certificate, the key or the address is invalid.
    pub fn new(address: &str, authority: &[u8], certificate: &[u8], key: &[u8]) -> Result<Self, Error> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let tls = ClientTlsConfig::new()
            .identity(Identity::from_pem(pem(certificate), pem(key)))
            .ca_certificate(Certificate::from_pem(pem(authority)))
            .domain_name(host.trim_start_matches('[').trim_end_matches(']'));
        let endpoint = Endpoint::from_shared(format!("https://{address}")).and_then(|endpoint| {
            let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT).http2_keep_alive_interval(KEEP_ALIVE);
            endpoint.keep_alive_timeout(KEEP_ALIVE).tls_config(tls)
        });
        let endpoint = endpoint.map_err(|source| Error::Tls { address: address.to_owned(), source })?;
        Ok(Self { address: address.to_owned(), channel: endpoint.connect_lazy() })
    }
}

/// Errors of the operator API.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No node listens on the socket, or this user has no access to it.
    #[error("cannot reach a node at {path} (is it running, and is --data its data directory?)", path = .path.display())]
    Unreachable {
        /// The socket.
        path: PathBuf,
        /// Cause.
        #[source]
        source: std::io::Error,
    },
    /// A certificate, the key or the address is invalid.
    #[error("cannot connect to {address} with mutual TLS")]
    Tls {
        /// The cluster port.
        address: String,
        /// Cause.
        #[source]
        source: tonic::transport::Error,
    },
    /// No node responds, or one side does not trust the certificate of the other.
    #[error("no response from the cluster port {address}: check the address and the certificates")]
    Port {
        /// The cluster port.
        address: String,
        /// Cause.
        #[source]
        source: Box<tonic::Status>,
    },
    /// The connection was lost.
    #[error("lost the connection to the node")]
    Broken(#[source] crate::Error),
    /// The node rejected the request or failed.
    #[error("{}{text}", if matches!(status, 400..=499 | 501) { "" } else { "the node cannot do this now: " })]
    Refused {
        /// Status code.
        status: u16,
        /// The code that tells programs the kind of error, like `NOT_FOUND`.
        code: String,
        /// Error message of the node.
        text: String,
    },
    /// This version cannot read the response.
    #[error("cannot read the node's response; the node may run a different version")]
    Answer(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl Node {
    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// If the node cannot be reached, rejects the request, or sends a response that this version cannot read.
    pub async fn ask<R: Operation>(&self, request: R) -> Result<R::Answer, Error> {
        let request: AdminRequest = request.into();
        let json = || serde_json::to_vec(&request).map(Bytes::from).map_err(|error| Error::Answer(error.into()));
        let (status, body) = match self {
            Self::Api(api) => {
                if !R::IS_PUBLIC {
                    let text = "this needs the socket or the cluster port of a node, not its public port".to_owned();
                    return Err(Error::Refused {
                        status: http::StatusCode::FORBIDDEN.as_u16(),
                        code: ErrorCode::Denied.to_string(),
                        text,
                    });
                }
                api.ask(R::NAME, &request).await?
            }
            Self::Socket(path) => ask_socket(path, json()?).await?,
            Self::Port(port) => ask_port(port, json()?).await?,
        };
        if !(200..300).contains(&status) {
            return Err(refusal(status, &body));
        }
        serde_json::from_slice(&body).map_err(|error| Error::Answer(error.into()))
    }
}

async fn ask_port(port: &Port, json: Bytes) -> Result<(u16, Bytes), Error> {
    let mut client = OperatorClient::new(port.channel.clone()).max_decoding_message_size(ANSWER_MAX);
    let failed = |status| Error::Port { address: port.address.clone(), source: Box::new(status) };
    let answer = client.call(OperatorRequest { json }).await.map_err(failed)?.into_inner();
    Ok((u16::try_from(answer.status).unwrap_or(500), answer.json))
}

async fn ask_socket(path: &Path, json: Bytes) -> Result<(u16, Bytes), Error> {
    let failed = |source: crate::Error| match source {
        crate::Error::Connect { .. } => {
            let kind = source.io().map_or(ErrorKind::Other, std::io::Error::kind);
            Error::Unreachable { path: path.to_owned(), source: kind.into() }
        }
        other => Error::Broken(other),
    };
    let settings = Settings { socket: Some(path.to_owned()), proxies: None, ..Settings::default() };
    let request = Request::post("http://localhost/").body(json.into()).map_err(|error| Error::Answer(error.into()))?;
    let reply = Client::new(settings).map_err(failed)?.send(request).await.map_err(failed)?;
    let answer = reply.read(ANSWER_MAX).await.map_err(failed)?;
    Ok((answer.status.as_u16(), answer.body))
}

/// Reads `{"error": "…", "code": "…"}`, or at the public port the format of `/v2/`.
fn refusal(status: u16, body: &[u8]) -> Error {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let first = &json["errors"][0];
    let code = json["code"].as_str().or(first["code"].as_str()).unwrap_or(ErrorCode::Unknown.as_str());
    let text = json["error"].as_str().or(first["message"].as_str());
    Error::Refused {
        status,
        code: code.to_owned(),
        text: text.map_or_else(|| String::from_utf8_lossy(body).into_owned(), str::to_owned),
    }
}
