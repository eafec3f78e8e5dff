//! The HTTP server: connections, the endpoints of the OCI distribution specification, probes, metrics and debug pages.
//!
//! No type of hyper leaves this module. It calls `registry`, never the stores below it. Only [`error`] maps errors to statuses
//! and error codes. Start with `front` and `router`, then read `v2`.

mod access_log;
mod admission;
pub mod audit;
pub mod body;
mod challenge;
mod conditions;
pub mod connection;
pub mod error;
mod exchange;
mod forwarded;
mod front;
mod headers;
mod limits;
mod metrics;
mod multipart;
mod ollama;
pub mod ops;
pub mod origin;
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

pub use access_log::AccessLog;
pub(crate) use connection::header_case::HeaderCase;
pub use connection::{client::Client, listener::Listener};
pub use front::{Front, Setup};
pub use limits::Limits;
pub use metrics::Metrics;
pub use ops::Ops;
pub use origin::{Origin, Origins};
pub(crate) use stateless::StatelessFront;
pub use web::Web;

#[cfg(test)]
mod tests;
