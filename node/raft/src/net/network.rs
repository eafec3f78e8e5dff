//! Client side of openraft's network: appends as one pipelined stream per peer, votes, snapshots and leadership transfers.
//! openraft leaves timeouts to this module. A peer that is down is reported as `Unreachable`, so that openraft backs off.

mod late;
mod snapshot;

use super::{
    ballots::Ballots,
    confirmations::Confirmations,
    peers::{Lane, LocalNode, Peers, Sealed},
};
use crate::{
    storage::{
        snapshot::{Snapshot, SnapshotData},
        standing::Standing,
    },
    threads::Threads,
    types::{
        Malformed, NodeInfo, TypeConfig, Vote, entry_to_wire, log_id_from_wire, log_id_to_wire, vote_from_wire,
        vote_to_wire,
    },
};
use flotilla_proto::wire::cluster::{self as wire, raft_client::RaftClient};
use futures_util::{
    Stream, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use openraft::{
    OptionalSend,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{
        Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RPCTypes,
        RaftNetworkFactory,
    },
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use std::{collections::VecDeque, future::Future, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

type RpcError = RPCError<TypeConfig>;
type VoteResult = Result<VoteResponse<TypeConfig>, RpcError>;

impl From<Malformed> for RpcError {
    fn from(error: Malformed) -> Self {
        Self::Network(NetworkError::new(&error))
    }
}

/// Creates clients for openraft.
pub(crate) struct Network {
    /// This node.
    pub me: LocalNode,
    /// Its connections.
    pub peers: Arc<Peers>,
    /// Takes note of the answers to appends.
    pub confirmations: Arc<Confirmations>,
    /// Takes note of the commit index that appends carry.
    pub standing: Arc<Standing>,
    /// Takes note of the votes for this node.
    pub ballots: Arc<Ballots>,
    /// Longest time a peer may take to answer appends.
    pub append_timeout: Duration,
    /// Threads that read snapshots.
    pub threads: Threads,
}

impl Network {
    fn client(&self, target: u64, node: &NodeInfo, lane: Lane) -> Client {
        self.peers.locate(target, &node.address);
        Client {
            me: self.me.clone(),
            target,
            node: node.clone(),
            peers: self.peers.clone(),
            confirmations: self.confirmations.clone(),
            standing: self.standing.clone(),
            ballots: self.ballots.clone(),
            late: Arc::default(),
            lane,
            append_timeout: self.append_timeout,
            threads: self.threads,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &NodeInfo) -> Client {
        self.client(target, node, Lane::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &NodeInfo) -> Client {
        self.client(target, node, Lane::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &NodeInfo) -> Client {
        self.client(target, node, Lane::Snapshot)
    }
}

/// Client for one peer.
pub(crate) struct Client {
    me: LocalNode,
    target: u64,
    node: NodeInfo,
    peers: Arc<Peers>,
    confirmations: Arc<Confirmations>,
    standing: Arc<Standing>,
    ballots: Arc<Ballots>,
    /// Answer to an earlier heartbeat that openraft has not seen.
    late: Arc<late::Answer>,
    lane: Lane,
    append_timeout: Duration,
    threads: Threads,
}

impl Client {
    fn raft(&self, lane: Lane) -> Result<RaftClient<Sealed>, RpcError> {
        let address = self.peers.address_of(self.target).unwrap_or_else(|| self.node.address.clone());
        let seal = self.me.seal(self.target, &self.node);
        seal.and_then(|seal| self.peers.raft(&address, &seal, lane)).map_err(|status| self.unreachable(&status))
    }

    fn error(&self, action: RPCTypes, limit: Duration, status: &Status) -> RpcError {
        match status.code() {
            Code::DeadlineExceeded => self.timeout(action, limit),
            _ => self.unreachable(status),
        }
    }

    fn unreachable(&self, status: &Status) -> RpcError {
        let reason = format!("node {} at {}: {}", self.target, self.node.address, status.message());
        RPCError::Unreachable(Unreachable::from_string(reason))
    }

    fn timeout(&self, action: RPCTypes, limit: Duration) -> RpcError {
        RPCError::Timeout(Timeout { action, id: self.me.node_id, target: self.target, timeout: limit })
    }

    /// Makes a call that must be answered within `limit`.
    async fn call<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RpcError> {
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.error(action, limit, &status)),
            Err(_) => Err(self.timeout(action, limit)),
        }
    }
}

impl NetBackoff<TypeConfig> for Client {
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetStreamAppend<TypeConfig> for Client {
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            // Wait for the first request before connecting: openraft delays it if the last attempt failed.
            let Some(first) = input.next().await else { return Ok(stream::empty().boxed()) };
            if self.lane == Lane::Control {
                let answer = self.heartbeat(&first, option.soft_ttl()).await?;
                return Ok(stream::iter([Ok(answer)]).boxed());
            }
            // The requests must end with the answers. Otherwise they would take entries from the stream that replaces this one.
            let ended = CancellationToken::new();
            let input = input.take_until(self.peers.renewal()).take_until(ended.clone().cancelled_owned());
            let (input, ends) = (stream::iter([first]).chain(input), ended.drop_guard());
            const ACTION: RPCTypes = RPCTypes::AppendEntries;
            let limit = self.append_timeout.max(option.soft_ttl());
            // Term and round of each request that has no answer yet. Answers come in the same order.
            let open = Arc::new(Mutex::new(VecDeque::new()));
            let (sent, confirmations, standing) = (open.clone(), self.confirmations.clone(), self.standing.clone());
            let requests = input.map(move |request| {
                let stamp = (request.vote.leader_id.term, confirmations.round());
                sent.lock().push_back(stamp);
                append_to_wire(&request, &standing)
            });
            let mut client = self.raft(self.lane)?;
            let answers = self.call(ACTION, limit, client.append(requests)).await?;
            let this = &*self;
            let answers = stream::unfold(Some(answers), move |answers| {
                let (open, _ends) = (open.clone(), &ends);
                async move {
                    let mut answers = answers?;
                    let open = || open.lock();
                    let answer = loop {
                        let is_idle = open().is_empty();
                        match tokio::time::timeout(limit, answers.message()).await {
                            Ok(answer) => break answer,
                            // All requests are answered, so no answer is late.
                            Err(_) if is_idle => {}
                            Err(_) => return Some((Err(this.timeout(ACTION, limit)), None)),
                        }
                    };
                    let answer = match answer {
                        Ok(answer) => append_answer(&answer?),
                        Err(status) => Err(this.error(ACTION, limit, &status)),
                    };
                    let stamp = open().pop_front();
                    if let (Some((term, round)), Ok(Ok(_) | Err(AppendError::Conflict { .. }))) = (stamp, &answer) {
                        this.confirmations.note(this.target, term, round);
                    }
                    // The stream ends after the first error or refusal.
                    let next = matches!(answer, Ok(Ok(_))).then_some(answers);
                    Some((answer, next))
                }
            });
            let answers: BoxStream<'s, _> = Box::pin(answers);
            Ok(answers)
        })
    }
}

impl NetVote<TypeConfig> for Client {
    async fn vote(&mut self, rpc: VoteRequest<TypeConfig>, option: RPCOption) -> VoteResult {
        self.ask_for_vote(&rpc, option.soft_ttl()).await
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<TypeConfig>, option: RPCOption) -> VoteResult {
        let mut client = self.raft(Lane::Control)?;
        let call = client.pre_vote(vote_request_to_wire(&rpc));
        vote_answer(&self.call(RPCTypes::PreVote, option.soft_ttl(), call).await?)
    }
}

impl NetTransferLeader<TypeConfig> for Client {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        const ACTION: RPCTypes = RPCTypes::TransferLeader;
        let limit = option.soft_ttl();
        let mut client = self.raft(Lane::Control)?;
        let request = wire::TransferLeaderRequest {
            from_leader: Some(vote_to_wire(req.from_leader())),
            to_node: *req.to_node_id(),
            last_log_id: req.last_log_id().map(log_id_to_wire),
        };
        let answer = self.call(ACTION, limit, client.transfer_leader(request)).await?;
        Ok(match answer.refused {
            None => Ok(()),
            Some(wire::transfer_leader_response::Refused::VoteChanged(vote)) => Err(TransferLeaderError::VoteChanged {
                expected: *req.from_leader(),
                actual: vote_from_wire(Some(&vote))?,
            }),
            Some(wire::transfer_leader_response::Refused::LogNotFlushed(flushed)) => {
                Err(TransferLeaderError::LogNotFlushed {
                    expected: req.last_log_id().copied(),
                    actual: flushed.log_id.as_ref().map(log_id_from_wire),
                })
            }
        })
    }
}

impl NetSnapshot<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let limit = option.soft_ttl();
        let client = self.raft(Lane::Snapshot)?;
        tokio::select! {
            sent = snapshot::send(client, vote, snapshot, limit, self.threads) => {
                let answer = sent.map_err(|status| self.error(RPCTypes::InstallSnapshot, limit, &status))?;
                Ok(SnapshotResponse::new(vote_from_wire(answer.vote.as_ref()).map_err(RpcError::from)?))
            }
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }
}

fn append_to_wire(request: &AppendEntriesRequest<TypeConfig>, standing: &Standing) -> wire::AppendRequest {
    // The receiver may apply these entries before openraft has told this node's log.
    standing.record_commit(request.leader_commit);
    wire::AppendRequest {
        vote: Some(vote_to_wire(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(log_id_to_wire),
        entries: request.entries.iter().map(entry_to_wire).collect(),
        leader_commit: request.leader_commit.as_ref().map(log_id_to_wire),
    }
}

fn append_answer(answer: &wire::AppendResponse) -> Result<AppendResult<TypeConfig>, RpcError> {
    use wire::append_response::Result as Answer;
    Ok(match answer.result.as_ref().ok_or(Malformed("answer to an append"))? {
        Answer::Matching(id) => Ok(Some(log_id_from_wire(id))),
        Answer::MatchingNothing(_) => Ok(None),
        Answer::Conflict(id) => Err(AppendError::Conflict { log_id: log_id_from_wire(id), hint: None }),
        Answer::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_wire(Some(vote))?)),
    })
}

fn vote_request_to_wire(request: &VoteRequest<TypeConfig>) -> wire::VoteRequest {
    wire::VoteRequest {
        vote: Some(vote_to_wire(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to_wire),
        leader_transfer: request.leadership_transfer_from.is_some(),
    }
}

fn vote_answer(answer: &wire::VoteResponse) -> VoteResult {
    let vote = vote_from_wire(answer.vote.as_ref())?;
    Ok(VoteResponse::new(vote, answer.last_log_id.as_ref().map(log_id_from_wire), answer.granted))
}
