//! Linearizable reads. A round asks the leader for its commit index, which it returns after a quorum has confirmed that it is
//! still the leader (`read_index`). Then the round waits until this node has applied that index. One round runs at a time. Readers that arrive
//! in the meantime share the next one, because the running round may have got its index before a change they know of.

use super::{Replica, propose::AttemptError, read_index};
use crate::types::vote_to_wire;
use flotilla_metadata::Error;
use flotilla_proto::wire::cluster::{self as wire, line_question::Call};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};
use tokio_util::task::TaskTracker;

/// Timeout of one attempt. The next attempt may use another leader.
const ATTEMPT: Duration = Duration::from_secs(2);
/// Largest number of readers that wait for the next round.
const WAITING_MAX: usize = 65_536;

/// The barrier of a node.
pub(crate) struct Barrier {
    replica: Arc<Replica>,
    tasks: TaskTracker,
    runtime: tokio::runtime::Handle,
    queue: Mutex<Queue>,
    opened: Instant,
    /// Start of the last successful round, in microseconds after `opened`, plus one; 0 before the first.
    fresh: AtomicU64,
}

#[derive(Default)]
struct Queue {
    running: bool,
    waiting: Vec<oneshot::Sender<Result<(), AttemptError>>>,
}

/// Right to run a round. On drop, a task runs the next round if readers are waiting; otherwise the right is free again.
struct Turn<'a>(&'a Arc<Barrier>);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock();
        if queue.waiting.is_empty() {
            queue.running = false;
            return;
        }
        drop(queue);
        let barrier = self.0.clone();
        self.0.tasks.spawn_on(async move { barrier.serve_waiting().await }, &self.0.runtime);
    }
}

impl Barrier {
    /// Creates a barrier. Rounds for readers that had to wait run on `runtime`.
    pub(crate) fn new(replica: Arc<Replica>, tasks: TaskTracker, runtime: tokio::runtime::Handle) -> Arc<Self> {
        let (queue, opened, fresh) = (Mutex::default(), Instant::now(), AtomicU64::new(0));
        Arc::new(Self { replica, tasks, runtime, queue, opened, fresh })
    }

    /// Waits until the local state contains every change that any node acknowledged before the call.
    pub(crate) async fn pass(self: &Arc<Self>, deadline: Instant) -> Result<(), Error> {
        if self.replica.is_alone() {
            self.note(Instant::now());
            return Ok(());
        }
        let begun = Instant::now();
        let mut pause = Duration::from_millis(5);
        loop {
            let passed = tokio::time::timeout_at(deadline, self.join_round()).await;
            let reason = match passed {
                Ok(Ok(())) => {
                    self.replica.metrics.barrier_seconds.observe(begun.elapsed().as_secs_f64());
                    return Ok(());
                }
                Ok(Err(AttemptError::Again(reason))) => reason,
                Ok(Err(AttemptError::Fatal(error))) => return Err(error),
                Err(_) => return Err(Error::NoQuorum("no leader confirmed the read in time".to_owned())),
            };
            if self.replica.leaderless() >= self.replica.options.give_up_after || Instant::now() + pause >= deadline {
                return Err(Error::NoQuorum(reason));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(Duration::from_millis(50));
        }
    }

    /// Time since the start of the last successful round.
    pub(crate) fn fresh_age(&self) -> Option<Duration> {
        let fresh = self.fresh.load(Ordering::Relaxed).checked_sub(1)?;
        Some(self.opened.elapsed().saturating_sub(Duration::from_micros(fresh)))
    }

    fn note(&self, began: Instant) {
        let micros = u64::try_from((began - self.opened).as_micros()).unwrap_or(u64::MAX - 1);
        self.fresh.fetch_max(micros + 1, Ordering::Relaxed);
    }

    /// Runs a round, or waits for the next one if a round is running.
    async fn join_round(self: &Arc<Self>) -> Result<(), AttemptError> {
        let next = {
            let mut queue = self.queue.lock();
            if !queue.running {
                queue.running = true;
                None
            } else if queue.waiting.len() >= WAITING_MAX {
                return Err(AttemptError::Again("too many reads are waiting".to_owned()));
            } else {
                let (sender, receiver) = oneshot::channel();
                queue.waiting.push(sender);
                Some(receiver)
            }
        };
        if let Some(next) = next {
            return next.await.unwrap_or(Err(AttemptError::Fatal(Error::Stopping)));
        }
        let _turn = Turn(self);
        self.round().await
    }

    /// Runs one round for all waiting readers.
    async fn serve_waiting(self: &Arc<Self>) {
        let _turn = Turn(self);
        let waiting = std::mem::take(&mut self.queue.lock().waiting);
        let result = self.round().await;
        for reader in waiting {
            // Sending fails if the reader has given up.
            let _ = reader.send(result.clone());
        }
    }

    /// Runs one attempt.
    async fn round(&self) -> Result<(), AttemptError> {
        let began = Instant::now();
        self.replica.metrics.barrier_rounds.inc();
        let attempt = async {
            let index = self.read_index().await?;
            if self.replica.applied(index).await { Ok(()) } else { Err(AttemptError::Fatal(Error::Stopping)) }
        };
        let confirmed = tokio::time::timeout(ATTEMPT, attempt).await;
        confirmed.map_err(|_| AttemptError::Again("the leader did not confirm the read in time".to_owned()))??;
        self.note(began);
        Ok(())
    }

    async fn read_index(&self) -> Result<u64, AttemptError> {
        let replica = &self.replica;
        let (leader, node) = replica.leader().ok_or_else(|| AttemptError::Again("no leader is known".to_owned()))?;
        if leader == replica.me.node_id {
            let index = read_index::confirmed(replica, None).await?;
            return index.ok_or_else(|| AttemptError::Again("this node is no longer the leader".to_owned()));
        }
        let again = |status: tonic::Status| AttemptError::Again(format!("leader {leader}: {}", status.message()));
        // This node does not stand behind a leader with another history.
        let vote = replica.log.standing().vote().filter(|_| !replica.agreement.differs(leader));
        let request = wire::ReadIndexRequest { vote: vote.as_ref().map(vote_to_wire) };
        let call = async {
            if let Some(answer) = replica.lines.call(leader, &node, Call::ReadIndex(request)).await {
                return answer;
            }
            let mut client = replica.peers.forward(&node, &replica.me.seal(leader, &node)?)?;
            Box::pin(client.read_index(request)).await.map(tonic::Response::into_inner)
        };
        let answer = tokio::select! {
            answer = call => answer.map_err(|status| match status.code() {
                // The leader's fence is closed.
                tonic::Code::Aborted => AttemptError::Fatal(Error::NoQuorum(status.message().to_owned())),
                _ => again(status),
            })?,
            () = replica.leader_is_not(leader) => {
                return Err(AttemptError::Again(format!("node {leader} lost leadership")));
            }
        };
        match answer.result {
            Some(wire::read_index_response::Result::Index(index)) => Ok(index),
            Some(wire::read_index_response::Result::NotLeader(_)) | None => {
                Err(AttemptError::Again(format!("node {leader} is no longer the leader")))
            }
        }
    }
}
