//! The handlers of all admin operations, by subject. `quotas` and `trust` only serve other handlers.

mod accounts;
mod adoption;
mod certificate;
mod configuration;
mod events;
mod gc;
mod images;
mod namespaces;
mod nodes;
pub(super) mod overview;
mod ownership;
mod policy;
mod proxy;
mod pullers;
pub(crate) mod purge;
mod quotas;
mod remotes;
mod renames;
mod replication;
mod retention;
mod robots;
mod running;
pub(crate) mod status;
pub(crate) mod storage;
mod stores;
mod tags;
mod trash;
pub(super) mod trust;
mod upgrade;
pub(crate) mod usage;
mod webhooks;
mod why;

/// What nearly every handler needs.
mod prelude {
    pub(super) use crate::admin::{
        audit::{AuditEvent, text, valid},
        context::Context,
        error::{Error, Result},
        handler::{Effect, Handler},
        permissions::{Requirement, permissions},
    };
    pub(super) use flotilla_proto::{admin::Refused, refuse};
    pub(super) use tokio::task::spawn_blocking;
}
