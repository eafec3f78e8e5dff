//! The server side of the cluster port: calls of other nodes and of operators, and transfers of content.

pub(super) mod accept;
mod lines;
mod operators;
pub(super) mod service;
mod transfer;
