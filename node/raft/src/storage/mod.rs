//! The data directory: the log, the state with its snapshots, and the identity.

mod applied;
pub(super) mod dir;
pub(super) mod disk;
pub(super) mod history;
pub(super) mod identity;
pub mod log;
mod name_cache;
mod page_cache;
pub mod snapshot;
pub mod standing;
mod state_file;
pub mod state_machine;
pub mod tables;
