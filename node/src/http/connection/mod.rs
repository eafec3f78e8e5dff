//! Connections of clients: accepting them, TLS, and their limits of time. No endpoint is known here.

mod batches;
pub(super) mod client;
pub(super) mod listener;
pub mod server;
pub mod tls;
pub(super) mod transport;
pub(super) mod watch;
pub(super) mod windows;
