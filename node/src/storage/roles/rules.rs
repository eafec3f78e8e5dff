//! Decides which of two stores is the primary, as pure functions of their markers. `model` checks them.
//!
//! "Primary" and "secondary" are the roles that the caller has assumed so far. A marker is `None` if it is missing or cannot be
//! read. `record` is what the metadata says about the store, if the caller has metadata.

use crate::storage::marker::{Marker, Role};
use flotilla_proto::wire::metadata as wire;

/// The new role of the secondary store, if the two must swap. `seen_generation` is the one that the caller last found in
/// the primary.
pub(super) fn promotion(
    secondary: Option<&Marker>,
    primary: Option<&Marker>,
    record: Option<&wire::Store>,
    seen_generation: u64,
) -> Option<Role> {
    if let Some(secondary) = secondary {
        // Just after a switch, the record still agrees with the old store's marker. The node must not return to that store only
        // because it cannot read the marker of the new one.
        let is_step_back = primary.is_none() && secondary.role.generation < seen_generation;
        let must_swap = !is_step_back && supersedes(secondary, primary, record);
        return must_swap.then(|| secondary.role.clone());
    }

    // If the assumed primary is marked as our copy, the unreadable store must be the real primary, which is down or lost. Swap
    // anyway: writes must not go to the copy, and pulls fall back to it as their secondary.
    let copy = primary.filter(|marker| marker.role.is_copy())?;
    copy.names_owner_of(record?).then(|| Role { copy: None, ..copy.role.clone() })
}

/// True if `secondary` has taken the place of `primary`. A store of another registry never has.
pub(super) fn supersedes(secondary: &Marker, primary: Option<&Marker>, record: Option<&wire::Store>) -> bool {
    let generation = secondary.role.generation;
    if secondary.role.is_copy() || generation == 0 {
        return false;
    }

    // A marker descends from our record if another cluster was recovered from ours on that store. We follow it there, too: only
    // then do we learn that we have been replaced.
    let is_of_our_registry = |record: &wire::Store| secondary.names_owner_of(record) || secondary.descends_from(record);
    let Some(primary) = primary else {
        return record.is_some_and(|record| is_of_our_registry(record) && generation >= record.generation);
    };

    let is_related = primary.is_related(secondary)
        || record.is_some_and(|record| primary.names_owner_of(record) && is_of_our_registry(record));
    // Within one generation, the store that is not marked as the copy wins.
    let is_later =
        generation > primary.role.generation || generation == primary.role.generation && primary.role.is_copy();
    is_related && is_later
}

/// True if the marker shows that another store has become the primary.
pub(crate) fn is_outdated(marker: &Marker, record: Option<&wire::Store>) -> bool {
    marker.role.is_copy() || record.is_some_and(|record| is_former_primary(marker, record, record.generation))
}

/// True for our old store after a switch. It is recognised by its older generation, because it may never have been marked as the
/// copy: the leader does that only while the new store answers.
pub(super) fn is_former_primary(marker: &Marker, record: &wire::Store, seen_generation: u64) -> bool {
    let newest_generation = record.generation.max(seen_generation);
    marker.names_owner_of(record) && marker.role.generation < newest_generation
}
