//! Rules for using and taking a blob store, as pure functions. `docs/store-ownership.md` has these rules as a table, and `model` checks them.
//!
//! Silence proves nothing: an owner that does not answer may only have lost its way to the store.

use crate::storage::{marker::Kind, monitor::Found};

/// Knowledge of a node without metadata about the store that it would restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Empty {
    /// True if this node has `storage.maintenance.readonly`.
    pub(crate) is_read_only: bool,
    /// True if an operator has told this node to take the store.
    pub(crate) is_chosen: bool,
    /// Last sign of life of the owner.
    pub(crate) heard: Heard,
    /// True if the cluster in the marker has a successor that has run.
    pub(crate) is_outdated: bool,
    /// Kind of the owner.
    pub(crate) owner: Kind,
    /// True if empty nodes of this node's group are at the addresses of all voters of the owner.
    pub(crate) replaces_voters: bool,
}

/// Last answer of the owner to a node without metadata, or to another node at one of the same addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Heard {
    /// It has never answered.
    Never,
    /// It has answered the last call.
    Now,
    /// It has not been silent for longer than a restart takes.
    Lately,
    /// It has been silent for longer.
    Earlier,
}

/// Reason why a node without metadata does not take the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// This node must not write.
    ReadOnly,
    /// The owner runs.
    Answers,
    /// The archive of the marker's cluster is not the last one.
    Outdated,
    /// The owner has no volume, but may only restart.
    MayRestart,
    /// The owner has run beside these nodes, so it is another site with the same addresses.
    Twin,
    /// The owner may still run, or have changes on its disks that the archive lacks.
    HasVolumes,
}

/// Decides if a node without metadata restores the archive and takes the store. Without an operator, it does so only if that can
/// lose nothing and displace nobody.
pub(crate) fn may_restore(node: Empty) -> Result<(), Refusal> {
    match node {
        Empty { is_read_only: true, .. } => Err(Refusal::ReadOnly),
        Empty { heard: Heard::Now, .. } => Err(Refusal::Answers),
        Empty { is_chosen: true, .. } => Ok(()),
        Empty { is_outdated: true, .. } => Err(Refusal::Outdated),
        Empty { owner: Kind::Ephemeral, heard: Heard::Lately, .. } => Err(Refusal::MayRestart),
        Empty { owner: Kind::Ephemeral, .. } | Empty { replaces_voters: true, heard: Heard::Never, .. } => Ok(()),
        Empty { replaces_voters: true, .. } => Err(Refusal::Twin),
        Empty { .. } => Err(Refusal::HasVolumes),
    }
}

/// Decides if a command of an operator, or `cluster.newstore`, replaces the owner.
pub(crate) fn may_replace(owner_answers: bool, is_forced: bool) -> bool {
    !owner_answers || is_forced
}

/// Relation of a cluster to the store in its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It may serve.
    Owns,
    /// It has never used this store.
    WrongStore,
    /// Another cluster has taken the store.
    Displaced,
    /// The marker is as old as the disks: a later cluster has used the store.
    Outdated,
    /// The store is ours, but its marker is missing or old.
    Unmarked,
}

/// Decides if a cluster may start with a store. `has_objects` is true if the store has any of this cluster, and `has_successor` if a
/// cluster that replaced this one has run.
pub(crate) fn standing(marker: Found, has_objects: bool, has_successor: bool) -> Standing {
    match (marker, has_objects, has_successor) {
        (Found::Ours, _, false) => Standing::Owns,
        (Found::Foreign | Found::Missing, false, _) => Standing::WrongStore,
        (Found::Foreign, true, _) => Standing::Displaced,
        (_, _, true) => Standing::Outdated,
        (Found::Earlier | Found::Missing, _, false) => Standing::Unmarked,
    }
}

/// Decides if a displaced cluster gives up its metadata by itself, and waits for the store as an empty node. `is_continued` is true
/// if the new owner was restored from its archive.
pub(crate) fn steps_back(kind: Kind, is_continued: bool) -> bool {
    kind == Kind::Ephemeral && is_continued
}
