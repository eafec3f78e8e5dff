//! Replicates the metadata with Raft: openraft, its stores and its transport, behind `metadata::MetadataStore`.
//!
//! The rest of the node uses [`RaftStore`]. Only this module uses openraft. Each part imports only those that are declared before
//! it here; `imports.rs` checks that. Read `replica` next: writes go through `propose`, reads through `barrier`.

mod error;
mod handlers;
mod measures;
mod metrics;
mod quorum;
mod slot;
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

mod port;

mod store;

#[cfg(test)]
pub(crate) mod tests;

pub use error::{Error, Failure};
pub use handlers::{Answerer, Call, Content, Handler};
pub use host::Sources;
pub use measures::{CLOCK_TOLERANCE_MS, SLOW};
pub use members::{ChangeError, NodeChange};
pub use net::{
    link::{Accepted, Connection, Link, Users},
    tls::check as check_tls,
};
pub use options::Options;
pub use replica::archive::{Archived, StateCopy};
pub(crate) use replica::opened::Soundness;
pub use status::{Node, Status};
pub use storage::{dir::make_dir, log::tail::Loss};
pub use store::{Health, Measured, RaftStore, Vitals};
pub(crate) use store::{
    Members,
    shrink::Shrink,
    watch::{ClusterState, FRESH},
};
pub use threads::Threads;

#[doc(hidden)]
pub use crate::released::raft::*;
