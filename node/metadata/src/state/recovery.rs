//! Hands the state over to a new cluster after most nodes of the old one were lost (`raft::offline`).

use super::{
    apply, apply_offline,
    events::add_recovery_event,
    keys::{self, Table, key, prefix_end},
    records::{decode, get, put},
    tables::{TablesError, TablesMut},
    token_keys,
};
use crate::Command;
use bytes::Bytes;
use flotilla_proto::{
    metadata::{MINIMUM_LEVEL, WORK_MAX, operation},
    wire::metadata as wire,
};

/// Number of session buckets, from the current one on, in which the old cluster may have opened uploads that this state does not
/// know: a week by default.
const HOURS_AHEAD: u64 = 7 * 24;

/// Makes this the state of the cluster that owns `store`. `index` is the last applied entry.
///
/// All uploads end: the old cluster may have deleted their objects since. Garbage collection is paused: the store may have
/// objects of images that were pushed after the last entry, and an operator may still find a disk that knows them. All logins end:
/// this state may not know that one was revoked.
pub fn hand_over(tables: &mut dyn TablesMut, index: u64, mut store: wire::Store) -> Result<(), TablesError> {
    // Only now: the old entries needed their own level. The command also begins to index the older records.
    apply_offline(tables, index, Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level: MINIMUM_LEVEL }))?;
    end_uploads(tables, index)?;
    token_keys::remove_erased(tables)?;
    let record = key(Table::Cluster, &[]);
    let mut cluster: wire::Cluster = get(&*tables, &record)?.unwrap_or_default();
    expect_objects(tables, &cluster)?;
    if let Some(old) = cluster.store.take() {
        if cluster.origin.is_empty() {
            cluster.origin.clone_from(&old.cluster_id);
        }
        store.generation = old.generation;
        let place = wire::StorePlace { cluster_id: old.cluster_id, incarnation: old.incarnation };
        store.earlier = old.earlier.into_iter().chain([place]).chain(store.earlier).collect();
    }
    add_recovery_event(tables, &mut cluster, &store.token)?;
    cluster.store = Some(store);
    cluster.second_store = None;
    if let Some(access) = &mut cluster.access {
        access.era += 1;
    }
    let wall = cluster.wall;
    let gc = cluster.gc.get_or_insert_default();
    gc.set_mode(wire::GcMode::Paused);
    let policy: Option<wire::Policy> = get(&*tables, &key(Table::Policy, &[]))?;
    let has_retention = policy.and_then(|policy| policy.keep).is_some_and(|keep| !keep.retention.is_empty())
        || cluster.namespaces.is_some_and(|all| all.retention_rules > 0);
    let plan = if has_retention { " and, with `flotillactl policy plan`, what retention will remove" } else { "" };
    gc.reason = format!("recovered: check the images{plan}, then run `flotillactl gc resume`");
    gc.breaker = false;
    gc.mode_wall = wall;
    put(tables, &record, &cluster)
}

/// Changes the record of the cluster.
pub fn change_cluster(tables: &mut dyn TablesMut, change: impl FnOnce(&mut wire::Cluster)) -> Result<(), TablesError> {
    let record = key(Table::Cluster, &[]);
    let mut cluster: wire::Cluster = get(&*tables, &record)?.unwrap_or_default();
    change(&mut cluster);
    put(tables, &record, &cluster)
}

fn end_uploads(tables: &mut dyn TablesMut, index: u64) -> Result<(), TablesError> {
    let all = key(Table::Session, &[]);
    let (mut start, end) = (all.clone(), prefix_end(&all));
    loop {
        let page = tables.scan(&start, &end, WORK_MAX)?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        start = keys::after(last.clone());
        let mut operations = Vec::with_capacity(page.len());
        for (entry, value) in page {
            let session_id = Bytes::copy_from_slice(&entry[1..]);
            let session: wire::Session = decode(&entry, value)?;
            let cancel = wire::CancelSession { session_id, repository: session.repository };
            operations.push(operation(Bytes::new(), 0, Command::CancelSession(cancel)));
        }
        apply(tables, index, &wire::Batch { operations })?;
    }
}

/// Creates session buckets for the uploads that this state does not know, so that the sweep looks for their objects. The scrub
/// finds those of later buckets.
fn expect_objects(tables: &mut dyn TablesMut, cluster: &wire::Cluster) -> Result<(), TablesError> {
    for number in cluster.hour..cluster.hour.saturating_add(HOURS_AHEAD) {
        let record = key(Table::Hour, &[&number.to_be_bytes()]);
        let hour: wire::Hour = get(&*tables, &record)?.unwrap_or_default();
        put(tables, &record, &wire::Hour { last_end_mono: cluster.mono, ..hour })?;
    }
    Ok(())
}
