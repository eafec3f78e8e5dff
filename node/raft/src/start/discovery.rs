//! Questions between nodes that need not be members yet.

use crate::{host::Host, replica::Replica, types::NodeInfo};
use flotilla_proto::wire::cluster::{self as wire, join_response::Result as Answer};
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{sync::atomic::Ordering, time::Duration};

const DISCOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// Longer than for other calls, because a join waits for a change of the membership.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause between two rounds of requests, if the wait may be long.
pub(super) const POLL_SLOW: Duration = Duration::from_millis(500);

/// Answer to a discovery request.
pub(crate) fn describe(host: &Host) -> wire::DiscoverResponse {
    let identity = host.identity.get();
    let replica = host.parts().map(|parts| &parts.replica);
    let member = identity.member.as_ref();
    let promise = identity.promise.as_ref().map(|promise| promise.cluster_id.clone().into_bytes().into());
    // Other nodes wait as for a promise, even a new one with a smaller disk id.
    let is_restoring = host.is_restoring.load(Ordering::Relaxed);
    let waits_for_others = host.wait.get().is_some_and(|wait| wait.is_for_others);
    wire::DiscoverResponse {
        disk_id: identity.disk_id.to_bytes(),
        address: host.info().address,
        cluster_id: member.map(|member| member.cluster_id.clone()),
        node_id: replica.map_or(0, |replica| replica.me.node_id),
        promise: promise.or_else(|| is_restoring.then(Default::default)),
        initialized: replica.is_some_and(|replica| !is_empty(replica)),
        leader: replica.and_then(|replica| replica.live_leader()),
        cluster_name: host.cluster_name().to_owned(),
        obstacle: host.obstacle().map(|obstacle| obstacle.text).unwrap_or_default(),
        waiting_voter: member.map(|member| member.node_id).filter(|_| waits_for_others),
        data_format: identity.format,
        unconverted: host.unconverted.get().map(|unconverted| *unconverted),
    }
}

/// Sends a discovery request to the node at `address`. `None` if it does not answer or its cluster has another name.
pub(crate) async fn ask(host: &Host, address: &str) -> Option<wire::DiscoverResponse> {
    let me = host.info();
    let request = wire::DiscoverRequest {
        cluster_name: host.cluster_name().to_owned(),
        disk_id: me.disk_id.to_bytes(),
        address: me.address,
    };
    let mut client = host.peers.join(address).ok()?;
    Some(tokio::time::timeout(DISCOVER_TIMEOUT, client.discover(request)).await.ok()?.ok()?.into_inner())
}

/// Asks the node at `address` to add this node to the cluster, or to update its address there. `None` if it does not answer.
pub(super) async fn ask_to_join(host: &Host, address: &str, me: &NodeInfo) -> Option<Answer> {
    let member = host.identity.get().member;
    let request = wire::JoinRequest {
        cluster_name: host.cluster_name().to_owned(),
        disk_id: me.disk_id.to_bytes(),
        address: me.address.clone(),
        name: me.name.clone(),
        node_id: member.as_ref().map_or(0, |member| member.node_id),
        cluster_id: member.map(|member| member.cluster_id).unwrap_or_default(),
    };
    let mut client = host.peers.join(address).ok()?;
    tokio::time::timeout(JOIN_TIMEOUT, client.join(request)).await.ok()?.ok()?.into_inner().result
}

/// True if this replica has never received the cluster's log.
pub(super) fn is_empty(replica: &Replica) -> bool {
    replica.raft.server_metrics().borrow_watched().membership_config.membership().nodes().next().is_none()
}
