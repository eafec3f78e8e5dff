//! Replicates the metadata with Raft: openraft, its stores and its transport, behind `metadata::MetadataStore`.
//!
//! The rest of the node uses [`RaftStore`]. `host` holds the parts of a node that exist before it has an id, `bootstrap` assigns
//! the id, `admission` checks the disk, and `replica` runs openraft from then on.
//! Writes go through `propose`, reads through `barrier`. `network` is the
//! client side of the connections between nodes, `service` the server side. Only this module uses openraft.

pub mod types;

// The stores.
mod history;
pub mod log;
pub mod snapshot;
mod state_file;
pub mod state_machine;
pub mod tables;

// The nodes.
mod accept;
pub(crate) mod admission;
mod answerer;
mod archive;
mod barrier;
mod bootstrap;
mod compare;
mod confirmations;
mod disk;
mod elections;
mod error;
mod format1;
mod handover;
mod host;
mod identity;
mod judge;
mod link;
mod measures;
mod membership;
mod metrics;
mod neighbour;
mod network;
pub mod offline;
mod opened;
mod operators;
mod options;
mod peers;
mod private;
mod propose;
mod replica;
mod seats;
mod service;
mod status;
mod store;
mod succession;
mod threads;
mod tls;
pub mod transfer;
mod upkeep;
pub mod witness;

#[cfg(test)]
pub(crate) mod tests;

pub use answerer::{Answerer, Call};
pub use archive::{Archived, StateCopy};
pub use error::{Error, Failure};
pub use link::{Accepted, Connection, Link, Users};
pub use log::tail::Loss;
pub use measures::{CLOCK_TOLERANCE_MS, SLOW};
pub use membership::{ChangeError, NodeChange};
pub use options::Options;
pub use private::make_dir;
pub use status::{Measured, Node, Status};
pub use store::{Health, RaftStore};
pub use threads::Threads;
pub use tls::check as check_tls;

use crate::metadata;
use std::sync::Arc;

/// Metadata error for a failure of the local stores or of openraft.
fn storage_error(reason: impl ToString) -> metadata::Error {
    metadata::Error::Storage(Arc::new(Error::Raft(reason.to_string())))
}
