//! Changes of the members that operators request. Any node passes them on to the leader.

use super::RaftStore;
use crate::{
    host::Parts,
    members::{CHANGE_TIMEOUT, ChangeError, ELASTIC_MIN, NodeChange},
    types::NodeInfo,
};
use flotilla_base::config::Voters;
use flotilla_proto::wire::cluster as wire;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Response, Status};

/// Pause before a request of an operator is sent to the leader again.
const PAUSE: Duration = Duration::from_millis(100);

/// Longest wait of a voter for the cluster to shrink. If several stop with their seats, the others may have no majority.
const SHRINK_MAX: std::time::Duration = std::time::Duration::from_secs(60);

impl RaftStore {
    /// Asks the leader to change the members, and repeats this until `deadline`. Every change can be repeated without harm.
    pub async fn change_nodes(&self, change: NodeChange, deadline: Instant) -> Result<(), ChangeError> {
        if let Some(reason) = self.fence() {
            return Err(ChangeError::Unavailable(reason));
        }
        let late = "no leader has confirmed the change in time; it may still take effect: see flotillactl node list";
        let Some(parts) = self.host.parts_by(deadline).await else {
            return Err(ChangeError::Unavailable("this node is not part of a cluster yet".to_owned()));
        };
        let changed = tokio::time::timeout_at(deadline, ask_leaders(parts, change)).await;
        changed.unwrap_or_else(|_| Err(ChangeError::Unavailable(late.to_owned())))
    }

    /// Gives this node's seat to a learner, if there is one, or lets an elastic cluster shrink. Otherwise the cluster would be a
    /// voter short until `cluster.deadafter` has passed, and the next stop could end its majority.
    pub async fn resign(&self) {
        let Some(Parts { replica, .. }) = self.host.parts() else { return };
        let (me, nodes) = (replica.me.node_id, self.status().nodes);
        if !nodes.iter().any(|node| node.id == me && node.voter) {
            return;
        }
        let mut staying = nodes.iter().filter(|node| replica.agreement.could_lead(node.id)).peekable();
        let is_spare = self.host.cluster.as_ref().is_some_and(|cluster| cluster.voters == Some(Voters::Auto))
            && nodes.iter().filter(|node| node.voter).count() > ELASTIC_MIN
            && staying.peek().is_some();
        let limit = if is_spare { SHRINK_MAX } else { CHANGE_TIMEOUT };
        if (is_spare || staying.any(|node| !node.voter))
            && let Err(error) = self.change_nodes(NodeChange::Resign(me), Instant::now() + limit).await
        {
            tracing::warn!("this node stops, and keeps its seat: {error}");
        }
    }
}

/// Sends a change to the leader, and to each later one, until one has completed or refused it.
async fn ask_leaders(parts: &Parts, change: NodeChange) -> Result<(), ChangeError> {
    use wire::change_nodes_response::Result as Answer;
    let mut first = None;
    loop {
        if let Some((leader, node)) = parts.replica.leader() {
            // Otherwise the new leader would hand over, too.
            if change == NodeChange::Transfer(None) && *first.get_or_insert(leader) != leader {
                return Ok(());
            }
            let answer = tokio::select! {
                answer = ask_leader(parts, leader, &node, change) => answer,
                () = parts.replica.leader_is_not(leader) => Err(Status::unavailable("it has lost leadership")),
            };
            match answer.map(|answer| answer.result) {
                Ok(Some(Answer::Done(_))) => return Ok(()),
                Ok(Some(Answer::Refused(reason))) => return Err(ChangeError::Refused(reason)),
                Ok(Some(Answer::NotLeader(_)) | None) => {}
                // The leader's fence is closed.
                Err(status) if status.code() == Code::Aborted => {
                    return Err(ChangeError::Unavailable(status.message().to_owned()));
                }
                Err(status) => tracing::debug!("leader {leader} has not confirmed {change:?}: {}", status.message()),
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn ask_leader(
    parts: &Parts,
    leader: u64,
    node: &NodeInfo,
    change: NodeChange,
) -> Result<wire::ChangeNodesResponse, Status> {
    let (replica, request) = (&parts.replica, change.to_wire());
    if leader == replica.me.node_id {
        return parts.membership.change(request).await;
    }
    let seal = replica.me.seal(leader, node)?;
    replica.peers.forward(node, &seal)?.change_nodes(request).await.map(Response::into_inner)
}
