//! Services of the cluster port. Every call of a member names its sender and its receiver. Calls for another node, from another
//! cluster, or with the old id of a wiped or removed node are refused before they reach openraft.

mod outage;
mod snapshot;

use crate::{
    host::Host,
    net::peers::{Envelope, LocalNode, MESSAGE_BYTES_MAX},
    quorum,
    replica::{Replica, propose, read_index, validate},
    start::{bootstrap, discovery},
    status,
    types::{
        Entry, LogId, TypeConfig, entry_from_wire, log_id_from_wire, log_id_to_wire, vote_from_wire, vote_to_wire,
    },
};
use flotilla_base::frozen_text::node_removed;
use flotilla_proto::wire::cluster::{
    self as wire,
    forward_server::{Forward, ForwardServer},
    join_server::{Join, JoinServer},
    operator_server::OperatorServer,
    outage_server::OutageServer,
    raft_server::{Raft, RaftServer},
};
use futures_util::{
    Stream, StreamExt as _,
    future::{BoxFuture, ready},
    stream::BoxStream,
};
use openraft::{
    EntryPayload,
    async_runtime::watch::WatchReceiver as _,
    raft::{AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest, VoteResponse},
};
use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};
use tonic::{
    Request, Response, Status, Streaming, body::Body, codegen::Service, metadata::MetadataMap, server::NamedService,
};

type AppendRequest = AppendEntriesRequest<TypeConfig>;

/// All services of the cluster port, selected by the first segment of the path.
#[derive(Clone)]
pub(crate) struct Port {
    raft: RaftServer<Peer>,
    forward: ForwardServer<Peer>,
    join: JoinServer<Peer>,
    outage: OutageServer<Peer>,
    operator: OperatorServer<Peer>,
}

impl Port {
    /// Creates the services of a node.
    pub(crate) fn new(host: &Arc<Host>) -> Self {
        let raft = RaftServer::new(Peer(host.clone()));
        let forward = ForwardServer::new(Peer(host.clone()));
        Self {
            raft: raft.max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX),
            forward: forward.max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX),
            join: JoinServer::new(Peer(host.clone())),
            outage: OutageServer::new(Peer(host.clone())).max_encoding_message_size(MESSAGE_BYTES_MAX),
            operator: OperatorServer::new(Peer(host.clone())).max_encoding_message_size(MESSAGE_BYTES_MAX),
        }
    }
}

impl Service<http::Request<Body>> for Port {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match request.uri().path().split('/').nth(1) {
            Some(<RaftServer<Peer> as NamedService>::NAME) => self.raft.call(request),
            Some(<ForwardServer<Peer> as NamedService>::NAME) => self.forward.call(request),
            Some(<JoinServer<Peer> as NamedService>::NAME) => self.join.call(request),
            Some(<OutageServer<Peer> as NamedService>::NAME) => self.outage.call(request),
            Some(<OperatorServer<Peer> as NamedService>::NAME) => self.operator.call(request),
            Some(_) | None => Box::pin(ready(Ok(Status::unimplemented("no such service").into_http()))),
        }
    }
}

/// Implementation of the services.
#[derive(Clone)]
pub(crate) struct Peer(pub(crate) Arc<Host>);

/// Treatment of a sender that is not in the membership known to this node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Strangers {
    /// It is accepted. It may be a new leader, which will send the entry that adds it to the membership.
    Welcome,
    /// It is accepted if its id is newer than the known membership. A sender with an older id was removed.
    IfNew,
}

impl Peer {
    /// Accepts a call of a member that is not known to have another history.
    fn admit(&self, metadata: &MetadataMap, strangers: Strangers) -> Result<Arc<Replica>, Status> {
        self.admit_from(metadata, strangers).map(|(replica, _)| replica)
    }

    /// Like [`Peer::admit`], and returns the node id of the sender.
    fn admit_from(&self, metadata: &MetadataMap, strangers: Strangers) -> Result<(Arc<Replica>, u64), Status> {
        let (replica, from) = self.identify(metadata, strangers)?;
        if replica.agreement.differs(from) {
            return Err(Status::failed_precondition(format!("node {from} has a different history")));
        }
        Ok((replica, from))
    }

    /// Accepts a call of a member, and returns its node id.
    fn identify(&self, metadata: &MetadataMap, strangers: Strangers) -> Result<(Arc<Replica>, u64), Status> {
        let parts = self.0.parts().ok_or_else(|| Status::unavailable("not part of a cluster yet"))?;
        let replica = &parts.replica;
        let refuse = |reason: String| {
            tracing::debug!(reason, "refused a call from a peer");
            Status::failed_precondition(reason)
        };
        let envelope = addressed_to(&replica.me, metadata).map_err(refuse)?;
        let server = replica.raft.server_metrics();
        let server = server.borrow_watched();
        let members = &server.committed_membership_config;
        let from = envelope.from_node;
        match members.membership().get_node(&from) {
            Some(info) if info.disk_id == envelope.from_disk => {}
            Some(info) => return Err(refuse(format!("node {from} votes with disk {}", info.disk_id))),
            None if strangers == Strangers::Welcome => {}
            None if quorum::was_removed(members, from) => return Err(refuse(node_removed(from))),
            None => {}
        }
        Ok((replica.clone(), from))
    }

    /// Fails while the fence is closed. The code tells the sender that it need not try again.
    fn check_fence(&self) -> Result<(), Status> {
        self.0.fence().map_or(Ok(()), |reason| Err(Status::aborted(reason)))
    }

    async fn answer_vote(
        &self,
        request: Request<wire::VoteRequest>,
        is_pre_vote: bool,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        let replica = self.admit(request.metadata(), Strangers::IfNew)?;
        let request = request.into_inner();
        let last_log_id = request.last_log_id.as_ref().map(log_id_from_wire);
        let mut candidate = VoteRequest::<TypeConfig>::new(vote_from_wire(request.vote.as_ref())?, last_log_id);
        if request.leader_transfer {
            // The message does not name the leader that hands over. Its term is the one before the candidate's.
            let ours = replica.raft.metrics().borrow_watched().vote;
            let is_next = ours.leader_id.term.checked_add(1) == Some(candidate.vote.leader_id.term);
            candidate.leadership_transfer_from = is_next.then_some(ours);
        }
        let answer: VoteResponse<TypeConfig> = if !replica.agreement.committed().admits(last_log_id) {
            // The candidate lacks entries known to be committed. With intact disks, it would not win the election anyway.
            let vote = replica.raft.metrics().borrow_watched().vote;
            VoteResponse::new(vote, None, false)
        } else if is_pre_vote {
            replica.raft.pre_vote(candidate).await.map_err(unavailable)?
        } else {
            replica.raft.vote(candidate).await.map_err(unavailable)?
        };
        Ok(Response::new(wire::VoteResponse {
            vote: Some(vote_to_wire(&answer.vote)),
            granted: answer.vote_granted,
            last_log_id: answer.last_log_id.as_ref().map(log_id_to_wire),
        }))
    }
}

fn unavailable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

/// Envelope of a call. Fails if the call is not for this node.
fn addressed_to(me: &LocalNode, metadata: &MetadataMap) -> Result<Envelope, String> {
    let envelope = Envelope::read(metadata).ok_or("the call has no valid sender and receiver")?;
    if envelope.cluster_id != me.cluster_id {
        return Err(format!("this node belongs to cluster {}, not {}", me.cluster_id, envelope.cluster_id));
    }
    if (envelope.to_node, envelope.to_disk) != (me.node_id, me.info.disk_id) {
        return Err(format!("the call is for another node: this is node {} with disk {}", me.node_id, me.info.disk_id));
    }
    Ok(envelope)
}

#[tonic::async_trait]
impl Raft for Peer {
    type AppendStream = BoxStream<'static, Result<wire::AppendResponse, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let replica = self.admit(request.metadata(), Strangers::Welcome)?;
        let requests = append_requests(self.0.clone(), replica.clone(), request.into_inner());
        let answers = replica.raft.stream_append(requests).map(move |answer| {
            let answer = answer.map_err(unavailable)?;
            // A sender that gets a higher vote in the answer is not the leader.
            if !matches!(answer, Err(AppendError::HigherVote(_))) {
                replica.hear();
            }
            Ok(append_response(answer))
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn request_vote(&self, request: Request<wire::VoteRequest>) -> Result<Response<wire::VoteResponse>, Status> {
        self.answer_vote(request, false).await
    }

    async fn pre_vote(&self, request: Request<wire::VoteRequest>) -> Result<Response<wire::VoteResponse>, Status> {
        self.answer_vote(request, true).await
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderResponse>, Status> {
        use wire::transfer_leader_response::Refused;
        let replica = self.admit(request.metadata(), Strangers::Welcome)?;
        let request = request.into_inner();
        let request = TransferLeaderRequest::new(
            vote_from_wire(request.from_leader.as_ref())?,
            request.to_node,
            request.last_log_id.as_ref().map(log_id_from_wire),
        );
        let refused = match replica.raft.handle_transfer_leader(request).await.map_err(unavailable)? {
            Ok(()) => None,
            Err(TransferLeaderError::VoteChanged { actual, .. }) => Some(Refused::VoteChanged(vote_to_wire(&actual))),
            Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
                Some(Refused::LogNotFlushed(wire::FlushedLogId { log_id: actual.as_ref().map(log_id_to_wire) }))
            }
        };
        Ok(Response::new(wire::TransferLeaderResponse { refused }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotChunk>>,
    ) -> Result<Response<wire::SnapshotResponse>, Status> {
        let replica = self.admit(request.metadata(), Strangers::Welcome)?;
        snapshot::receive(&self.0, &replica, request.into_inner()).await.map(Response::new)
    }

    async fn current_vote(
        &self,
        request: Request<wire::CurrentVoteRequest>,
    ) -> Result<Response<wire::CurrentVoteResponse>, Status> {
        let vote = self.admit(request.metadata(), Strangers::IfNew)?.log.standing().vote();
        Ok(Response::new(wire::CurrentVoteResponse { vote: vote.as_ref().map(vote_to_wire) }))
    }

    /// Answered as soon as the log and the state are open, because other nodes may be waiting for the answer before they vote.
    async fn compare(&self, request: Request<wire::CompareRequest>) -> Result<Response<wire::CompareResponse>, Status> {
        let opened = self.0.opened.get().ok_or_else(|| Status::unavailable("not part of a cluster yet"))?;
        let envelope = addressed_to(&opened.me, request.metadata()).map_err(Status::failed_precondition)?;
        if self.0.parts().is_some() {
            // The code differs from that for a wrong receiver, so that the sender knows that it is not a member.
            let admitted = self.identify(request.metadata(), Strangers::IfNew);
            admitted.map_err(|refusal| Status::permission_denied(refusal.message()))?;
        }
        opened.record_caller(envelope.from_node);
        let answer = status::answer(&self.0, &opened, envelope.from_node, request.into_inner()).await;
        answer.map(Response::new).map_err(|error| Status::internal(error.to_string()))
    }
}

#[tonic::async_trait]
impl Forward for Peer {
    async fn propose(&self, request: Request<wire::ProposeRequest>) -> Result<Response<wire::ProposeResponse>, Status> {
        let replica = self.admit(request.metadata(), Strangers::IfNew)?;
        self.check_fence()?;
        propose::answer(&replica, request.into_inner()).await.map(Response::new)
    }

    async fn read_index(
        &self,
        request: Request<wire::ReadIndexRequest>,
    ) -> Result<Response<wire::ReadIndexResponse>, Status> {
        let (replica, from) = self.admit_from(request.metadata(), Strangers::IfNew)?;
        self.check_fence()?;
        read_index::answer(&replica, from, request.into_inner()).await.map(Response::new)
    }

    async fn change_nodes(
        &self,
        request: Request<wire::ChangeNodesRequest>,
    ) -> Result<Response<wire::ChangeNodesResponse>, Status> {
        self.admit(request.metadata(), Strangers::IfNew)?;
        self.check_fence()?;
        let parts = self.0.parts().ok_or_else(|| Status::unavailable("not part of a cluster yet"))?;
        parts.membership.change(request.into_inner()).await.map(Response::new)
    }
}

#[tonic::async_trait]
impl Join for Peer {
    async fn discover(
        &self,
        request: Request<wire::DiscoverRequest>,
    ) -> Result<Response<wire::DiscoverResponse>, Status> {
        if request.get_ref().cluster_name != self.0.cluster_name() {
            return Err(Status::failed_precondition(format!("cluster.name is {:?} here", self.0.cluster_name())));
        }
        Ok(Response::new(discovery::describe(&self.0)))
    }

    async fn promise(&self, request: Request<wire::PromiseRequest>) -> Result<Response<wire::PromiseResponse>, Status> {
        let refusal = bootstrap::promise(&self.0, request.into_inner()).await.err();
        Ok(Response::new(wire::PromiseResponse { promised: refusal.is_none(), reason: refusal.unwrap_or_default() }))
    }

    async fn join(&self, request: Request<wire::JoinRequest>) -> Result<Response<wire::JoinResponse>, Status> {
        let request = request.into_inner();
        if request.cluster_name != self.0.cluster_name() {
            return Err(Status::failed_precondition(format!("cluster.name is {:?} here", self.0.cluster_name())));
        }
        self.check_fence()?;
        let parts = self.0.parts().ok_or_else(|| Status::unavailable("not part of a cluster yet"))?;
        // A node of another cluster with the same name must not be told that it was removed: its data may be the only copy.
        let ours = &parts.replica.me.cluster_id;
        if !request.cluster_id.is_empty() && request.cluster_id != *ours {
            return Err(Status::failed_precondition(format!(
                "this node belongs to cluster {ours}, not {}",
                request.cluster_id
            )));
        }
        parts.membership.join(request).await.map(Response::new)
    }
}

/// Decodes and checks append requests. Ends at the first one that is refused. The leader then opens a new stream.
fn append_requests(
    host: Arc<Host>,
    replica: Arc<Replica>,
    stream: Streaming<wire::AppendRequest>,
) -> impl Stream<Item = AppendRequest> + Send + 'static {
    stream
        .map(move |request| {
            let request = append_request(request.ok()?).map_err(|error| error.to_string());
            let request = request.and_then(|request| judge_entries(&host, &replica, request));
            request
                .inspect_err(|reason| replica.refusals.warn(|| format!("refused entries from the leader: {reason}")))
                .ok()
        })
        .take_while(|request| ready(request.is_some()))
        .filter_map(ready)
}

fn append_request(request: wire::AppendRequest) -> Result<AppendRequest, crate::types::Malformed> {
    Ok(AppendRequest {
        vote: vote_from_wire(request.vote.as_ref())?,
        prev_log_id: request.prev_log_id.as_ref().map(log_id_from_wire),
        entries: request.entries.into_iter().map(entry_from_wire).collect::<Result<_, _>>()?,
        leader_commit: request.leader_commit.as_ref().map(log_id_from_wire),
    })
}

/// Refuses entries that this node could not apply or has no disk space for, so that they do not count as acknowledged. On a full
/// disk it still accepts the entries before the first change, because the entry of a new leader and memberships are small. The
/// same applies while the fence is closed: the leader may not be able to read the marker of the store. Only a full disk also
/// accepts a few changes of earlier leaders.
fn judge_entries(host: &Host, replica: &Replica, mut request: AppendRequest) -> Result<AppendRequest, String> {
    if replica.agreement.differs(request.vote.leader_id.node_id) {
        return Err("it has a different history".to_owned());
    }
    let fence = host.fence.get().map(Arc::unwrap_or_clone);
    let is_fenced = fence.is_some();
    if let Some(reason) = fence.or_else(|| replica.is_disk_spent().then(|| "the disk is full".to_owned())) {
        // A new leader serves no reads before its own entry is committed. To get there, it sends entries that this node has
        // already, and then the changes that earlier leaders have left open.
        let (leader, last) = (request.vote.leader_id, replica.raft.metrics().borrow_watched().last_log_index);
        let fits = |id: LogId, bytes: usize| {
            id.leader_id != leader && (Some(id.index) <= last || replica.disk.overdraw(bytes as u64))
        };
        let is_refused = |entry: &Entry| match &entry.payload {
            EntryPayload::Normal(proposal) => is_fenced || !fits(entry.log_id, proposal.0.len()),
            _ => false,
        };
        match request.entries.iter().position(is_refused) {
            Some(0) => return Err(reason),
            Some(first) => request.entries.truncate(first),
            None => {}
        }
    }
    for entry in &request.entries {
        if let EntryPayload::Normal(proposal) = &entry.payload {
            validate::batch(&proposal.0).map_err(|reason| format!("entry {}: {reason}", entry.log_id.index))?;
        }
    }
    Ok(request)
}

fn append_response(answer: Result<Option<LogId>, AppendError<TypeConfig>>) -> wire::AppendResponse {
    use wire::append_response::Result as Answer;
    let result = match answer {
        Ok(Some(id)) => Answer::Matching(log_id_to_wire(&id)),
        Ok(None) => Answer::MatchingNothing(true),
        Err(AppendError::Conflict { log_id: id, .. }) => Answer::Conflict(log_id_to_wire(&id)),
        Err(AppendError::HigherVote(vote)) => Answer::HigherVote(vote_to_wire(&vote)),
    };
    wire::AppendResponse { result: Some(result) }
}
