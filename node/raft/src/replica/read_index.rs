//! The leader's part of a linearizable read: its commit index, and the proof that no later leader had been elected when the read
//! began. A majority gives this proof if the vote of each of its nodes is still for this leader, after the read began.
//!
//! The leader counts itself and the node that reads, whose request has its vote. It asks only as many others as it still needs. So
//! with three voters, a round is one call on whichever node, and openraft takes no part. If that fails or takes long, the leader
//! sends heartbeats to all nodes.

use super::{
    Replica,
    propose::{AttemptError, not_leader},
};
use crate::{
    error::storage_error,
    net::{confirmations::Round, peers::Lane},
    quorum::has_quorum,
    types::{LogId, NodeInfo, Vote, vote_from_wire},
};
use flotilla_metadata::Error;
use flotilla_proto::wire::cluster::{self as wire, line_question::Call};
use futures_util::future::try_join_all;
use openraft::{
    ReadPolicy,
    async_runtime::watch::WatchReceiver as _,
    errors::{LinearizableReadError, RaftError},
};
use std::{cmp::Reverse, pin::pin, time::Duration};

/// Time after which heartbeats are sent beside the questions for votes. A node that hangs delays one round by this much.
const PATIENCE: Duration = Duration::from_millis(20);

/// Id of the node that reads, and its vote.
type Reader = Option<(u64, Vote)>;

/// Commit index, after a quorum has confirmed that this node is the leader. `None` if it is not.
pub(super) async fn confirmed(replica: &Replica, reader: Reader) -> Result<Option<u64>, AttemptError> {
    let round = replica.confirmations.begin();
    let mut by_votes = pin!(by_votes(replica, round, reader));
    let is_open = match tokio::time::timeout(PATIENCE, &mut by_votes).await {
        Ok(Some(index)) => return Ok(Some(index)),
        Ok(None) => false,
        Err(_) => true,
    };
    tokio::select! {
        biased;
        Some(index) = by_votes, if is_open => Ok(Some(index)),
        result = Box::pin(by_heartbeats(replica, round)) => result,
    }
}

/// `None` if the chosen nodes do not confirm the read, or this leader has not committed anything yet.
async fn by_votes(replica: &Replica, round: Round, reader: Reader) -> Option<u64> {
    let me = replica.me.node_id;
    let committed = replica.log.standing().committed_by(me).filter(|_| replica.is_leader())?;
    let stored = replica.raft.server_metrics().borrow_watched().membership_config.clone();
    let (members, mut counted) = (stored.membership(), vec![me]);
    counted.extend(reader.filter(|(_, vote)| vote.leader_id == committed.leader_id).map(|(id, _)| id));
    let mut calls = Vec::new();
    while !has_quorum(members, |id| counted.contains(&id)) {
        // A node that has stopped answering is left behind by the first round that needs heartbeats.
        let rank = |id: &u64| (Reverse(replica.confirmations.last(*id)), replica.agreement.measures.round_trip(*id));
        let next = members.voter_ids().filter(|id| !counted.contains(id)).min_by_key(rank)?;
        counted.push(next);
        calls.push(ask(replica, (next, members.get_node(&next)?), committed, round));
    }
    try_join_all(calls).await.ok().map(|_| committed.index)
}

/// Fails unless the vote of a node is for the leader that has written `entry`.
async fn ask(replica: &Replica, (id, node): (u64, &NodeInfo), entry: LogId, round: Round) -> Result<(), tonic::Status> {
    let request = wire::CurrentVoteRequest {};
    let answer = match replica.lines.call(id, node, Call::CurrentVote(request)).await {
        Some(answer) => answer?,
        None => {
            let address = replica.peers.address_of(id).unwrap_or_else(|| node.address.clone());
            let mut client = replica.peers.raft(&address, &replica.me.seal(id, node)?, Lane::Control)?;
            Box::pin(client.current_vote(request)).await?.into_inner()
        }
    };
    if vote_from_wire(answer.vote.as_ref())?.leader_id != entry.leader_id {
        return Err(tonic::Status::aborted("its vote is for another leader"));
    }
    replica.confirmations.note(id, entry.leader_id.term, round);
    Ok(())
}

async fn by_heartbeats(replica: &Replica, round: Round) -> Result<Option<u64>, AttemptError> {
    let read = match replica.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
        Ok(linearizer) => *linearizer.read_log_id().log_id(),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => return Ok(None),
        Err(RaftError::APIError(error @ LinearizableReadError::QuorumNotEnough(_))) => {
            return Err(AttemptError::Again(error.to_string()));
        }
        Err(RaftError::Fatal(_)) if replica.stopping.is_cancelled() => {
            return Err(AttemptError::Fatal(Error::Stopping));
        }
        Err(RaftError::Fatal(fatal)) => return Err(AttemptError::Fatal(storage_error(fatal))),
    };
    // openraft has sent the heartbeats, but may have taken older answers for theirs. `read` is an entry of its term.
    let (me, members) = (replica.me.node_id, replica.raft.server_metrics().borrow_watched().membership_config.clone());
    tokio::select! {
        biased;
        () = replica.confirmations.wait(me, read.leader_id.term, round, members.membership()) => Ok(Some(read.index)),
        () = replica.leader_is_not(me) => Ok(None),
        () = tokio::time::sleep(replica.options.election_max) => {
            Err(AttemptError::Again("the leader cannot reach a quorum".to_owned()))
        }
    }
}

/// Answers the request of the node `from`.
pub(crate) async fn answer(
    replica: &Replica,
    from: u64,
    request: wire::ReadIndexRequest,
) -> Result<wire::ReadIndexResponse, tonic::Status> {
    use wire::read_index_response::Result as Answer;
    let reader = vote_from_wire(request.vote.as_ref()).ok().map(|vote| (from, vote));
    let result = match confirmed(replica, reader).await {
        Ok(Some(index)) => Answer::Index(index),
        Ok(None) => Answer::NotLeader(not_leader(replica)),
        Err(failure) => return Err(tonic::Status::unavailable(format!("{failure:?}"))),
    };
    Ok(wire::ReadIndexResponse { result: Some(result) })
}
