//! Replicates the metadata with Raft: openraft, its stores and its transport, behind `metadata::MetadataStore`.
//!
//! The rest of the node uses [`RaftStore`]. `host` holds the parts of a node that exist before it has an id, `bootstrap` assigns
//! the id, `admission` checks the disk, and `replica` runs openraft from then on.
//! Writes go through `propose`, reads through `barrier`. `network` is the
//! client side of the connections between nodes, `service` the server side. Only this module uses openraft.

mod error;
mod handlers;
mod measures;
mod metrics;
mod threads;
pub mod types;

pub mod storage;

mod net;

mod options;

pub(crate) mod replica;

mod members;

pub mod offline;

mod host;

mod start;

mod status;

pub(crate) mod port;

mod store;

#[cfg(test)]
pub(crate) mod tests;

pub use error::{Error, Failure};
pub use handlers::{Answerer, Call};
pub use measures::{CLOCK_TOLERANCE_MS, SLOW};
pub use members::{ChangeError, NodeChange};
pub use net::link::{Accepted, Connection, Link, Users};
pub use net::tls::check as check_tls;
pub use options::Options;
pub use replica::archive::{Archived, StateCopy};
pub use status::{Measured, Node, Status};
pub use storage::dir::make_dir;
pub use storage::log::tail::Loss;
pub use store::{Health, RaftStore};
pub use threads::Threads;

use crate::metadata;
use std::sync::Arc;

/// Metadata error for a failure of the local stores or of openraft.
fn storage_error(reason: impl ToString) -> metadata::Error {
    metadata::Error::Storage(Arc::new(Error::Raft(reason.to_string())))
}
