//! The HTTP server: connections, the endpoints of the OCI distribution specification, probes, metrics and debug pages.
//!
//! No type of hyper leaves this module. It calls `registry`, never the stores below it. Only [`error`] maps errors to statuses
//! and error codes. Start with `http_server` and `router`, then read `v2`.

mod access_log;
mod admission;
pub(crate) mod audit;
pub(crate) mod body;
mod challenge;
mod conditions;
pub(crate) mod connection;
pub(crate) mod error;
mod exchange;
mod forwarded;
mod headers;
mod http_server;
mod limits;
mod metrics;
mod multipart;
mod ollama;
pub(crate) mod ops;
pub(crate) mod origin;
mod query;
mod range;
mod record;
mod refusal;
mod request_info;
mod route;
mod router;
mod search;
mod site;
mod stateless;
mod token;
mod trust;
mod v2;
mod web;

pub(crate) use access_log::AccessLog;
pub(crate) use connection::header_case::HeaderCase;
pub(crate) use connection::{client::Client, listener::Listener};
pub(crate) use http_server::{HttpServer, Setup};
pub(crate) use limits::Limits;
pub(crate) use metrics::Metrics;
pub(crate) use ops::Ops;
pub(crate) use origin::{Origin, Origins};
pub(crate) use stateless::StatelessServer;
pub(crate) use web::Web;

#[cfg(test)]
mod tests;
