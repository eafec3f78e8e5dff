//! Connections of clients: accepting them, TLS, and their limits of time. No endpoint is known here.
//!
//! `transport` counts the bytes of a connection. `watch` checks the counters, and ends the connection:
//!
//! - after 30 s without a complete request head;
//! - after `limits.idle` without a request;
//! - if the client reads less than 1 KiB of a response within `limits.bodyprogress`. An upload that slow gets 408.
//!
//! An idle connection is parked: only its socket is kept.

mod batches;
pub(super) mod client;
pub(super) mod header_case;
pub(super) mod listener;
pub(crate) mod server;
pub(crate) mod tls;
pub(super) mod transport;
pub(super) mod watch;
pub(super) mod windows;
