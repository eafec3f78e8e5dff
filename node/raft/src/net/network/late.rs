//! Heartbeats and votes whose answers count even if they arrive after openraft has stopped waiting for them.

use super::{Client, RpcError, VoteResult, append_answer, append_to_wire, vote_answer, vote_request_to_wire};
use crate::{
    net::{ballots::VOTE_WAIT_MAX, peers::Lane},
    types::{TypeConfig, Vote},
};
use futures_util::{FutureExt as _, future::BoxFuture, stream};
use openraft::{
    network::RPCTypes,
    raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest},
};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::{runtime::Handle, time::timeout};
use tonic::Status;

/// Longest wait for the answer to a heartbeat. It also limits their number to some dozens for each peer.
const HEARTBEAT_MAX: Duration = Duration::from_secs(4);

/// Late answer to a heartbeat, with the vote of the leader that sent it.
#[derive(Default)]
pub(super) struct Answer(Mutex<Option<(Vote, AppendResult<TypeConfig>)>>);

impl Answer {
    fn replace(&self, new: Option<(Vote, AppendResult<TypeConfig>)>) -> Option<(Vote, AppendResult<TypeConfig>)> {
        std::mem::replace(&mut self.0.lock(), new)
    }
}

impl Client {
    /// Sends a heartbeat. If it is not answered within `limit`, returns the answer to an earlier one that has arrived since. This
    /// only keeps the leader in office: reads count each answer for the round of its own request (`confirmations`).
    pub(super) async fn heartbeat(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        limit: Duration,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        const ACTION: RPCTypes = RPCTypes::AppendEntries;
        let (mut client, vote) = (self.raft(Lane::Control)?, request.vote);
        let request = append_to_wire(request, &self.standing);
        let (target, confirmations, round) = (self.target, self.confirmations.clone(), self.confirmations.round());
        let mut call = async move {
            let mut answers = client.append(stream::iter([request])).await?.into_inner();
            let answer = answers.message().await?.ok_or_else(|| Status::unavailable("it has refused the heartbeat"))?;
            let answer = append_answer(&answer);
            if matches!(answer, Ok(Ok(_) | Err(AppendError::Conflict { .. }))) {
                confirmations.note(target, vote.leader_id.term, round);
            }
            // A stream that is dropped before its end is reset.
            drop(answers.message().await);
            Ok::<_, Status>(answer)
        }
        .boxed();
        let answer = timeout(limit, &mut call).await;
        let earlier = self.late.replace(None).filter(|(of, _)| *of == vote);
        if let Ok(answer) = answer {
            return answer.map_err(|status| self.error(ACTION, limit, &status))?;
        }
        let late = self.late.clone();
        linger(call, HEARTBEAT_MAX, move |answer| {
            // A conflict is about the log at the time of its request. The next append finds it again.
            if let Ok(Ok(answer @ (Ok(_) | Err(AppendError::HigherVote(_))))) = answer {
                late.replace(Some((vote, answer)));
            }
        });
        earlier.map(|(_, answer)| answer).ok_or_else(|| self.timeout(ACTION, limit))
    }

    /// Asks for a vote. If it is granted after `limit`, `elections` counts it.
    pub(super) async fn ask_for_vote(&self, request: &VoteRequest<TypeConfig>, limit: Duration) -> VoteResult {
        let (mut client, wire) = (self.raft(Lane::Control)?, vote_request_to_wire(request));
        let (target, ballots, vote, last) = (self.target, self.ballots.clone(), request.vote, request.last_log_id);
        let note = move |answer: &VoteResult, is_late| {
            if answer.as_ref().is_ok_and(|answer| answer.vote_granted && answer.vote == vote) {
                ballots.note(vote, last, target, is_late);
            }
        };
        let mut call =
            async move { client.request_vote(wire).await.map(|answer| vote_answer(answer.get_ref())) }.boxed();
        let Ok(answer) = timeout(limit, &mut call).await else {
            linger(call, VOTE_WAIT_MAX, move |answer| answer.iter().for_each(|answer| note(answer, true)));
            return Err(self.timeout(RPCTypes::Vote, limit));
        };
        let answer = answer.map_err(|status| self.error(RPCTypes::Vote, limit, &status))?;
        note(&answer, false);
        answer
    }
}

/// Waits for the answer to `call` in the background, for at most `limit`.
fn linger<T: Send + 'static>(call: BoxFuture<'static, T>, limit: Duration, take: impl FnOnce(T) + Send + 'static) {
    let wait: BoxFuture<'static, ()> = Box::pin(async move {
        if let Ok(answer) = timeout(limit, call).await {
            take(answer);
        }
    });
    drop(Handle::current().spawn(wait));
}
