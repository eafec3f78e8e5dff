//! The server side of the cluster port: calls of other nodes and of operators, and transfers of content.
//!
//! Without TLS, the port accepts only local connections of the same user or root (`net::local_user`). With TLS, each
//! handshake uses the newest files. Some seconds after they change, a node opens all its connections again
//! (`net::peers`), and closes those of clients whose CA was removed (`accept`).

pub(super) mod accept;
mod lines;
mod operators;
pub(super) mod service;
mod transfer;
