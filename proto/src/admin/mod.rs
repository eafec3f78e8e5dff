//! Admin API: the requests (`requests`) and the JSON of their responses, one file per topic.

pub mod access;
pub mod accounts;
pub mod addresses;
pub mod adoption;
mod audit;
mod backup;
pub mod certificate;
pub mod configuration;
mod events;
pub mod findings;
mod fleet;
mod garbage_collection;
pub mod load;
pub mod namespaces;
#[cfg(test)]
mod openapi;
pub mod overview;
pub mod own_access;
pub mod ownership;
mod problems;
mod proxy;
pub mod pullers;
pub mod purge;
mod refused;
pub mod remotes;
pub mod renames;
pub mod replication;
pub mod repositories;
pub mod requests;
pub mod retention;
pub mod running;
mod status;
pub mod storage;
pub mod stores;
mod upgrade;
pub mod users;
mod verification;
mod why;

pub use audit::AuditMark;
pub use backup::{Backup, Decided, LastDrill, Moment, Span};
pub use events::{Actor, Change, Event, Events, Gap};
pub use fleet::Fleet;
pub use garbage_collection::{Collect, Collected, Collection, Delays, Queue};
pub use problems::{Problem, Remedy, Severity, Worker, Workers};
pub use proxy::{AlternativeStatus, CacheStatus, Purged, UpstreamStatus};
pub use refused::Refused;
pub use status::{Member, Membership, StateHash, Status};
pub use upgrade::Upgrade;
pub use verification::{Undeleted, Verification, Verify};
pub use why::{
    Condemned, Deleted, DeletedManifest, DeletedTag, Holder, Link, ManifestHolders, Object, StoredBlob, TagHolder,
    Trash, Why,
};
