//! The pure state machine: [`apply`] over an ordered key-value space. It uses no clock, randomness, I/O, async code, floats or
//! randomly ordered maps: the proposer decides everything that varies and writes it into the command. A command changes at most
//! about 10,000 records. The exception is a manifest with more than about 3,000 descriptors (at most 10,000): it changes three
//! records for each.
//!
//! `keys` defines the tables and their keys. `apply` matches the commands; the other files implement them, grouped by subject.
//! `levels` has the rules that depend on the feature level. [`invariants`] checks that the records are consistent.

mod access;
pub mod accounts;
mod acme;
pub(crate) mod activity;
mod adoption;
mod apply;
mod audit;
pub(crate) mod blobs;
mod cached;
mod cluster;
mod events;
pub(crate) mod foreign_layers;
mod gc;
mod guards;
mod history;
pub mod holds;
mod hours;
pub mod invariants;
pub mod keys;
pub(crate) mod levels;
mod links;
pub(crate) mod local_users;
mod locations;
mod logins;
mod manifests;
mod memory;
mod mutant;
pub(crate) mod namespaces;
mod objects;
pub(crate) mod parts;
pub(crate) mod pullers;
pub(crate) mod purge;
pub(crate) mod pushes;
pub mod records;
mod recovery;
pub(crate) mod remotes;
mod removal;
pub(crate) mod removed;
mod renames;
mod replaced;
pub(crate) mod replication;
mod repositories;
mod repository_trash;
mod retention;
mod review;
mod roots;
mod running;
pub(crate) mod scans;
mod sessions;
mod signatures;
pub mod sites;
mod spent_forms;
mod stored_logins;
mod stores;
pub mod tables;
mod tags;
mod together;
mod token_keys;
mod trash;
pub(crate) mod trash_index;
mod usage;
pub mod usage_days;

pub use access::{apply_offline, keep_closed};
pub(crate) use accounts::person_key;
pub use apply::{UnknownCommand, UnknownFeatureLevel, apply};
pub(crate) use events::{RECOVERY_GAP, has_events};
pub use foreign_layers::required_blobs;
pub use local_users::replace_local_users;
pub use purge::restore::{LaterPurges, repeat_purges};
pub use recovery::{change_cluster, hand_over};
pub(crate) use repository_trash::trashed_id;
pub use retention::retention_may_run;
pub(crate) use retention::{last_pull, run_entry};
pub(crate) use stored_logins::login_key;
pub use tables::{MemoryTables, Tables, TablesError, TablesMut};
pub use token_keys::TokenKeyId;
pub(crate) use token_keys::token_keys;
pub(crate) use usage::is_counted;
pub use usage::paths;

#[cfg(test)]
mod tests;
