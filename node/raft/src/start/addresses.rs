//! Keeps a cluster together whose nodes have new addresses.

use super::discovery::{POLL_SLOW, ask, ask_to_join, is_empty};
use crate::{
    host::Host,
    quorum::was_removed,
    replica::{Replica, compare},
    types::NodeInfo,
};
use flotilla_base::frozen_text::node_removed;
use flotilla_proto::wire::cluster::join_response::Result as Answer;
use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Pause between two searches for members that do not answer.
const SEEK_PAUSE: Duration = Duration::from_secs(2);

/// Searches for members that do not answer, at the addresses in `cluster.peers` and in the membership. If the addresses of a
/// majority have changed, no leader could be elected otherwise, and only a leader can update the membership. The search begins
/// before this node votes, so that it can compare its log and vote with the others.
pub(crate) async fn seek(host: Arc<Host>) {
    if host.cluster.is_none() {
        return;
    }
    while let Some(silent) = silent(&host) {
        if !silent.is_empty() {
            let mut addresses: BTreeSet<String> = host.listed_peers().await.into_iter().collect();
            addresses.extend(silent.values().map(|info| info.address.clone()));
            let answers = join_all(addresses.iter().map(|address| ask(&host, address))).await;
            let cluster_id = host.identity.get().member.map(|member| member.cluster_id);
            for answer in answers.into_iter().flatten().filter(|answer| answer.cluster_id == cluster_id) {
                let found = silent.iter().find(|(_, info)| answer.disk_id == info.disk_id.0.as_slice());
                if let Some((node_id, _)) = found {
                    host.peers.place(*node_id, &answer.address);
                }
            }
        }
        let pause = if host.parts().is_some() { SEEK_PAUSE } else { POLL_SLOW };
        if host.stopping.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            return;
        }
    }
}

/// Members that were asked and have not answered recently. `None` if the state is not open.
fn silent(host: &Host) -> Option<BTreeMap<u64, NodeInfo>> {
    let opened = host.opened.get()?;
    let mut silent = match host.parts() {
        Some(_) => compare::others(&opened.me, &opened.state.position().membership),
        None => compare::others(&opened.me, &opened.membership),
    };
    if let Some(agreement) = host.parts().map(|parts| &parts.replica.agreement) {
        silent.retain(|id, _| !agreement.reaches(*id) && !agreement.scope.skips(*id));
    }
    Some(silent)
}

/// Sends this node's address to the leader until the membership contains it. Ends early if the node stops.
pub(crate) async fn announce(host: Arc<Host>, replica: Arc<Replica>) {
    let (me, node_id) = (host.info(), replica.me.node_id);
    loop {
        let members = replica.raft.server_metrics().borrow_watched().committed_membership_config.clone();
        let listed = members.membership().get_node(&node_id);
        if listed.is_some_and(|info| info.address == me.address) {
            return;
        }
        // A node that has joined and waits for the log knows no members, or only those of a snapshot from before its join. If it
        // was removed, only the leader can tell it.
        let is_before_join = is_empty(&replica) || listed.is_none() && !was_removed(&members, node_id);
        let waits = is_before_join && host.identity.get().member.is_some();
        if listed.is_some() || waits {
            let leader = replica.leader().map(|(_, info)| info.address);
            let peers = host.listed_peers().await;
            // This node may lead.
            let addresses: Vec<_> = leader.into_iter().chain(peers).chain([me.address.clone()]).collect();
            for address in addresses {
                match ask_to_join(&host, &address, &me).await {
                    Some(Answer::Joined(_)) => break,
                    Some(Answer::Refused(reason)) if waits && reason == node_removed(node_id) => {
                        return host.fail_as_removed(node_id);
                    }
                    Some(Answer::Refused(reason)) => {
                        let text = || format!("the cluster does not accept address {}: {reason}", me.address);
                        replica.refusals.warn(text);
                    }
                    Some(Answer::NotLeader(_)) | None => {}
                }
            }
        }
        if host.stopping.run_until_cancelled(tokio::time::sleep(POLL_SLOW)).await.is_none() {
            return;
        }
    }
}
