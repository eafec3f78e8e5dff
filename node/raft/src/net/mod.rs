//! Connections between nodes, and the client side of their calls. `port` is the server side.

pub(super) mod ballots;
pub(super) mod confirmations;
pub(super) mod lines;
pub(super) mod link;
mod local_user;
pub(super) mod names;
pub(super) mod network;
pub(super) mod peers;
pub(super) mod tls;
