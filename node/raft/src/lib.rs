//! Replicates the metadata with Raft: openraft, its stores and its transport, behind `flotilla_metadata::MetadataStore`.
//!
//! The server uses [`RaftStore`]. Only this crate uses openraft. Each module imports only those that are
//! declared before it here (`node/README.md`). Read `replica` next: writes go through `propose`, reads through
//! `barrier`.
//!
//! # How nodes find damage
//!
//! - Checksums cover each record of the log, each value of the state, `identity.json`, and each MiB of an object
//!   (`checksums`). A node cuts only an incomplete end from its log (`storage::log::tail`).
//! - Running nodes compare hashes of their histories (`storage::history`, `replica::compare`).
//! - A starting node compares its disk with the other nodes and the archive (`start::disk_check`).
//! - Nodes reject entries that their version could not apply (`replica::validate`).
//!
//! A damaged node moves its data aside only once the others have named a leader for longer than they remember a lost
//! one (`start::bootstrap`). Without a quorum it could not join, and a repair would need that data.
//!
//! A node with an empty data directory gets a new disk id and a new node id. It joins as a learner, catches up, and
//! replaces the voter that had its address.

#![cfg(target_os = "linux")]
#![cfg_attr(not(test), warn(unreachable_pub))]
#![allow(missing_docs, reason = "only the server uses this crate, and a comment that repeats a name does not help")]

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

pub mod replica;

mod members;

pub mod offline;

mod host;

mod start;

mod status;

mod port;

mod store;

#[cfg(any(test, feature = "test-util"))]
#[path = "../../../tests/src/ports.rs"]
#[cfg_attr(not(test), expect(unreachable_pub, reason = "the integration tests export this file"))]
mod ports;
#[cfg(any(test, feature = "test-util"))]
pub mod testing;
#[cfg(test)]
mod tests;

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
pub use replica::archive::has_awaited;
pub use replica::archive::{Archived, StateCopy};
pub use replica::opened::Soundness;
pub use status::{Node, Status};
pub use storage::{dir::make_dir, log::tail::Loss};
pub use store::{Health, Measured, RaftStore, Vitals};
pub use store::{
    Members,
    shrink::Shrink,
    watch::{ClusterState, FRESH},
};
pub use threads::Threads;
