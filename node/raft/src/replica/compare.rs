//! Compares running nodes with each other: the hashes of their histories, and their last committed entries. `disk_check`
//! does the same for a starting node.
//!
//! The majority is right: a node with a different history stops and joins as a new node. Nodes that differ accept no
//! calls from each other, and serve nothing until a majority has decided. Without a recent agreement, no objects are
//! deleted from the store.
//!
//! The answers also show if nodes can reach each other: a leader's heartbeats may arrive although its own port does not
//! respond.
//!
//! Nodes compare twice a second, and an agreement counts for four ticks. `raft/tests/divergence.rs` checks these rules
//! for every order of steps.

mod agreement;
pub(crate) mod committed;
mod scope;

pub(crate) use agreement::Agreement;

use super::{Replica, opened::Opened};
use crate::{
    error::{self, Failure},
    net::peers::{Lane, LocalNode, Peers},
    quorum,
    storage::{history::History, state_machine::files},
    types::{NodeInfo, StoredMembership},
};
use committed::Committed;
use flotilla_proto::wire::cluster as wire;
use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{collections::BTreeMap, io, sync::atomic::Ordering, time::Duration};
use tokio::time::Instant;
use tonic::{Code, Status};

const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval between two comparisons.
pub(crate) const INTERVAL: Duration = Duration::from_millis(500);
/// Time for which an answer counts as recent.
pub(crate) const LATELY: Duration = Duration::from_millis(1500);
/// Number of consecutive comparisons in which this node must count as removed before it stops. A time would also count while the
/// process is paused.
const REFUSALS: u32 = 6;

/// Reason why the state of a node must not be used.
pub(crate) const DIVERGED: &str = "a majority of the nodes has a different history";

/// Answer of one node.
pub(crate) struct Heard {
    /// The answer.
    pub answer: wire::CompareResponse,
    history: History,
    /// True if the node has committed the same entries as this one. `None` if the logs could not be compared.
    has_same_log: Option<bool>,
}

/// Asks `nodes` once. Returns the answers.
pub(crate) async fn ask_all(
    opened: &Opened,
    peers: &Peers,
    agreement: &Agreement,
    nodes: &BTreeMap<u64, NodeInfo>,
) -> BTreeMap<u64, Heard> {
    if nodes.is_empty() {
        return BTreeMap::new();
    }
    // A log that cannot be read stops openraft.
    let committed = Committed::of(opened).await.ok();
    let request = wire::CompareRequest {
        fingerprint: committed.as_ref().and_then(|ours| ours.fingerprint),
        settings: opened.settings.read().all,
    };
    let answers =
        join_all(nodes.iter().map(|(id, info)| ask(&opened.me, peers, agreement, (*id, info), request))).await;
    let heard = nodes.keys().zip(answers).filter_map(|(id, answer)| {
        let answer = answer?;
        opened.has_seen_held.fetch_or(answer.is_held, Ordering::Relaxed);
        let history = History::from_wire(answer.history.as_ref()?).ok()?;
        let has_same_log = committed.as_ref().and_then(|ours| ours.agrees_with(&answer));
        Some((*id, Heard { answer, history, has_same_log }))
    });
    heard.collect()
}

async fn ask(
    me: &LocalNode,
    peers: &Peers,
    agreement: &Agreement,
    (node, info): (u64, &NodeInfo),
    request: wire::CompareRequest,
) -> Option<wire::CompareResponse> {
    let seal = me.seal(node, info).ok()?;
    let address = peers.locate(node, &info.address);
    let (mut client, asked) = (peers.raft(&address, &seal, Lane::Control).ok()?, Instant::now());
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.compare(request)).await.ok()?;
    // A refused connection is a response too: the network works, and only that node has stopped.
    if answer.as_ref().err().is_none_or(is_refusal) {
        *agreement.contact.lock() = Some(Instant::now());
    }
    if let Err(status) = &answer
        && status.code() == Code::PermissionDenied
    {
        *agreement.refused.lock() = Some((Instant::now(), status.message().to_owned()));
    }
    let answer = answer.ok()?.into_inner();
    // This process may have been paused.
    if asked.elapsed() <= ANSWER_TIMEOUT {
        agreement.measures.note(node, asked, answer.wall);
    }
    Some(answer)
}

fn is_refusal(status: &Status) -> bool {
    let causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    let mut errors = causes.filter_map(|cause| cause.downcast_ref::<io::Error>());
    errors.any(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// The other members.
pub(crate) fn others(me: &LocalNode, membership: &StoredMembership) -> BTreeMap<u64, NodeInfo> {
    let nodes = membership.membership().nodes().map(|(id, info)| (*id, info.clone()));
    nodes.filter(|(id, _)| *id != me.node_id).collect()
}

/// Result of comparing this node's history with the others: `true` if a majority, including this node, has the same history,
/// `false` if a majority has a different one, and `None` if too few nodes could be compared.
pub(crate) fn judge(voters: usize, i_vote: bool, opinions: impl IntoIterator<Item = Option<bool>>) -> Option<bool> {
    let opinions = opinions.into_iter().flatten().chain(i_vote.then_some(true));
    let (same, other): (Vec<bool>, Vec<bool>) = opinions.partition(|same| *same);
    if quorum::is_majority(other.len(), voters) {
        return Some(false);
    }
    quorum::is_majority(same.len(), voters).then_some(true)
}

/// Compares this node with the members of its `scope` until it stops. Returns the failure if this node must not continue.
pub(crate) async fn watch(replica: &Replica, opened: &Opened) -> Option<Failure> {
    let failed = |reason: String| Some(Failure { reason, lasts: false });
    let mut timer = tokio::time::interval(INTERVAL);
    timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut server, agreement) = (replica.raft.server_metrics(), &replica.agreement);
    let (mut refusals, mut members) = (0_u32, 0);
    let mut voters: Vec<u64> = Vec::new();
    let mut heard = BTreeMap::new();
    loop {
        // New members are asked at once: their clocks count, and they wait for this call before they are ready.
        // So are all after a change of the voters, which may have widened the scope.
        let is_known = |now: &StoredMembership| now.nodes().count() <= members && now.voter_ids().eq(voters.clone());
        let grown = async {
            while is_known(&server.borrow_watched().membership_config) {
                if server.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
        };
        tokio::select! {
            _ = timer.tick() => {}
            () = grown => {}
            () = agreement.scope.round_wanted.notified() => {}
            () = replica.stopping.cancelled() => return None,
        }
        let membership = server.borrow_watched().membership_config.clone();
        members = membership.nodes().count();
        voters = membership.voter_ids().collect();

        let skipped = agreement.scope.to_skip(replica.me.node_id, &membership, &heard);
        let mut asked = others(&replica.me, &membership);
        asked.retain(|id, _| !skipped.contains(id));
        heard = ask_all(opened, &replica.peers, agreement, &asked).await;
        agreement.note(&heard);

        // Read after the answers have arrived: nodes that were ahead of this one then still have the marks that it has now.
        let history = replica.state.position().history;
        match agreement.weigh(&replica.me, &membership, &history, &heard) {
            Some(true) => *agreement.at.lock() = Some(Instant::now()),
            Some(false) => {
                let dir = opened.dir.join("state");
                // If this fails, the comparison at the next start can still find the difference.
                _ = replica.options.threads.block(move || files::mark_diverged(&dir)).await;
                return failed(DIVERGED.to_owned());
            }
            None => {}
        }
        agreement.record_committed(&heard);
        agreement.record_skipped(skipped);

        let expelled = agreement.expelled();
        refusals = if expelled.is_some() { refusals + 1 } else { 0 };
        if let Some(reason) = expelled {
            replica.refusals.warn(|| format!("this node is not a member of the cluster: {reason}"));
        }
        if refusals >= REFUSALS {
            return Some(error::removal(replica.me.node_id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_majority_decides_which_history_is_right() {
        assert_eq!(judge(1, true, []), Some(true));
        assert_eq!(judge(3, true, [Some(true), Some(false)]), Some(true));
        assert_eq!(judge(3, true, [Some(false), Some(false)]), Some(false));
        assert_eq!(judge(3, true, [Some(false), None]), None);
        assert_eq!(judge(3, false, [Some(true), None, None]), None, "a learner has no voice");
        assert_eq!(judge(3, false, [Some(false), Some(false), Some(true)]), Some(false));
    }
}
