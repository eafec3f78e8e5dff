//! The state of the survivor: a look at it, and its conversion into that of the new cluster.

use super::Found;
use crate::{
    storage::{
        identity::Member,
        state_machine::apply_entry,
        tables::{Database, Position, WriteTables, io_error, set_cluster_id},
    },
    types::{Entry, LogId, Malformed, Membership, NodeInfo, StoredMembership},
};
use flotilla_metadata::state::{
    hand_over,
    keys::{Table, key},
    records,
};
use flotilla_proto::{metadata::supported_level, wire::metadata as meta};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

pub(super) fn next_index(applied: Option<LogId>) -> u64 {
    applied.map_or(0, |id| id.index + 1)
}

/// Applies `entries` to the state in a transaction. They are undone unless the caller commits it.
pub(crate) fn replay(
    state: &Database,
    entries: &[Entry],
    skip: Option<u64>,
) -> io::Result<(redb::WriteTransaction, Position)> {
    let mut position = Position::load(&state.begin_read()?)?;
    let txn = state.begin_write()?;
    let mut tables = WriteTables::new(&txn)?;
    for entry in entries {
        let next = next_index(position.applied);
        if entry.log_id.index != next {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("the log lacks entry {next}")));
        }
        apply_entry(&mut tables, &mut position, entry.clone(), skip)?;
    }
    drop(tables);
    Ok((txn, position))
}

/// Reads the state after all `entries`. Changes nothing.
pub(super) fn look(state: &Database, entries: &[Entry], skip: Option<u64>, member: &Member) -> io::Result<Found> {
    let (txn, position) = replay(state, entries, skip)?;
    let cluster = records::get::<meta::Cluster>(&WriteTables::new(&txn)?, &key(Table::Cluster, &[]));
    let cluster = cluster.map_err(io::Error::other)?.unwrap_or_default();
    if cluster.feature_level > supported_level() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let members = position.membership.membership();
    Ok(Found {
        cluster_id: member.cluster_id.clone(),
        node_id: member.node_id,
        members: members.nodes().map(|(id, info)| (*id, info.address.clone())).collect(),
        voters: members.get_joint_config().clone(),
        term: position.applied.map_or(0, |id| id.leader_id.term),
        index: position.applied.map_or(0, |id| id.index),
        changed_ms: cluster.wall,
        has_access: cluster.access.is_some(),
        store: cluster.store,
    })
}

/// Applies `entries`, and makes the state that of the new cluster that owns `store`, with the only member `me`. Does both in one
/// durable transaction.
pub(in crate::offline) fn convert(
    state: &Database,
    entries: &[Entry],
    skip: Option<u64>,
    store: meta::Store,
    me: (u64, NodeInfo),
) -> io::Result<()> {
    let (txn, position) = replay(state, entries, skip)?;
    let (cluster_id, index) = (store.cluster_id.clone(), position.applied.map_or(0, |id| id.index));
    let mut tables = WriteTables::new(&txn)?;
    hand_over(&mut tables, index, store).map_err(io::Error::other)?;
    drop(tables);
    set_cluster_id(&txn, &cluster_id)?;
    commit_alone(txn, position, me)
}

/// Commits a state at `position` whose only member is `me`.
pub(crate) fn commit_alone(txn: redb::WriteTransaction, mut position: Position, me: (u64, NodeInfo)) -> io::Result<()> {
    let membership = Membership::new(vec![BTreeSet::from([me.0])], BTreeMap::from([me]));
    let membership = membership.map_err(|_| Malformed("membership"))?;
    position.membership = StoredMembership::new(position.applied, membership);
    position.save(&txn, &Position::default())?;
    txn.commit().map_err(io_error)
}
