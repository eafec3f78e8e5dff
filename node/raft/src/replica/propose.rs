//! Changes of the metadata, proposed on any node. Changes that are ready at the same time form a batch, and the leader appends a
//! batch as one log entry. If the answer is lost, the batch is sent again with the same request ids until the deadlines of its
//! changes. Applying a change twice has no effect.

use super::{Replica, archive, validate};
use crate::{
    error::storage_error,
    measures::CLOCK_TOLERANCE_MS,
    types::{Proposal, TypeConfig},
};
use bytes::{BufMut as _, Bytes, BytesMut};
use flotilla_base::telemetry::spans;
use flotilla_metadata::{Command, Error, Outcome, RequestInfo, backup};
use flotilla_proto::{
    metadata::{MINIMUM_LEVEL, operation},
    wire::{cluster as wire, metadata as meta},
};
use openraft::errors::{ClientWriteError, RaftError};
use prost::Message as _;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::Instant,
};
use tokio_util::task::TaskTracker;
use tracing::Span;

/// Largest number of changes in a batch.
const BATCH_OPERATIONS_MAX: usize = 256;
/// Largest size of a batch in bytes, unless a single change is larger.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Largest size of a change in bytes. A manifest may have 4 MiB.
const OPERATION_BYTES_MAX: usize = 8 << 20;
/// Size in bytes above which a change counts as large. A manifest with thousands of layers takes 0.2 s to apply, and all other
/// changes wait for it.
const LARGE_BYTES: usize = 64 << 10;
/// Largest number of large changes that wait for their turn on this node.
const LARGE_WAITING_MAX: usize = 16;
/// Largest total size in bytes of the other changes in flight on this node.
const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
/// Largest number of changes that wait because of [`IN_FLIGHT_BYTES_MAX`].
const WAITING_MAX: usize = 1024;
/// Largest number of batches in flight on this node. Changes that arrive in the meantime form larger batches.
const BATCHES_IN_FLIGHT_MAX: usize = 8;
/// Time after which a batch forwarded to the leader is sent again if there is no answer.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// Proposes this node's changes.
pub(crate) struct Proposer {
    queue: mpsc::Sender<Change>,
    /// Has a permit for each byte.
    small: Gate,
    /// Has one permit: this node submits one large change at a time.
    large: Gate,
    replica: Arc<Replica>,
}

/// Limits large changes on the leader: it writes one at a time and then pauses for as long as the write took. This leaves half of
/// the time for all other changes. Holds the end of the pause.
#[derive(Default)]
pub struct LargeTurn(tokio::sync::Mutex<Option<Instant>>);

impl LargeTurn {
    async fn take<T>(&self, work: impl Future<Output = T>) -> T {
        let mut free = self.0.lock().await;
        tokio::time::sleep_until(free.unwrap_or_else(Instant::now)).await;
        let begun = Instant::now();
        let done = work.await;
        *free = Some(Instant::now() + begun.elapsed());
        done
    }
}

struct Change {
    /// Encoded `Operation`.
    operation: Bytes,
    deadline: Instant,
    /// Span of the caller, if it is traced.
    traceparent: Option<String>,
    /// True if it may remove access.
    may_revoke: bool,
    answer: oneshot::Sender<Result<Answer, Error>>,
    /// Permit for its bytes, or the only permit for large changes.
    _room: OwnedSemaphorePermit,
}

struct Answer {
    outcome: Outcome,
    /// True for a revocation that has not reached the metadata backup.
    lacks_backup: bool,
}

/// An encoded `Operation` with a new request id.
fn new_operation(replica: &Replica, request: Option<RequestInfo>, command: Command) -> Bytes {
    let request_id = Bytes::copy_from_slice(uuid::Uuid::now_v7().as_bytes());
    let operation = operation(request_id, replica.wall_ms(), command);
    meta::Operation { request, ..operation }.encode_to_vec().into()
}

/// Waits until the cluster has the minimum feature level. Fails if the command needs a higher one, which the cluster lacks.
async fn ensure_level(replica: &Replica, command: &Command, deadline: Instant) -> Result<(), Error> {
    if matches!(command, Command::RaiseFeatureLevel(_)) {
        return Ok(());
    }
    let has_minimum = replica.stopping.run_until_cancelled(replica.has_minimum_level.wait());
    tokio::time::timeout_at(deadline, has_minimum).await.map_err(|_| out_of_time())?.ok_or(Error::Stopping)?;

    // Most commands need no look at the state.
    let row = command.row();
    if !row.is_known_at(MINIMUM_LEVEL) && !row.is_known_at(replica.state.view()?.cluster()?.feature_level) {
        return Err(Error::Refused(
            "the cluster does not support this yet: run flotillactl cluster upgrade".to_owned(),
        ));
    }
    Ok(())
}

fn is_large(operation: &Bytes) -> bool {
    operation.len() > LARGE_BYTES
}

/// True for an encoded `Operation` that an operator needs even on a full disk: to raise the feature level, to delete blobs,
/// or to lock somebody out and let an admin in. In the web UI, `SpendForm` precedes each of these.
fn may_use_reserve(operation: &Bytes) -> bool {
    let command = meta::Operation::decode(operation.clone()).ok().and_then(|operation| operation.command?.kind);
    matches!(
        command,
        Some(
            Command::DeleteManifest(_)
                | Command::DeleteImage(_)
                | Command::DeleteTag(_)
                | Command::TrashRepository(_)
                | Command::DeleteRepository(_)
                | Command::DrainRepository(_)
                | Command::PurgeImage(_)
                | Command::EmptyTrash(_)
                | Command::FreePurged(_)
                | Command::PurgeCached(_)
                | Command::StartDelete(_)
                | Command::DeletesDone(_)
                | Command::SetGcMode(_)
                | Command::BlockAccount(_)
                | Command::SetUsers(_)
                | Command::SpendForm(_)
                | Command::RaiseFeatureLevel(_)
        )
    )
}

/// A large change and a revocation get their own batches, so that no other change waits for their turn or for the backup. On a full
/// disk, so does one that may use the reserve, because a batch with any other is rejected.
fn needs_own_batch(replica: &Replica, Change { operation, may_revoke, .. }: &Change) -> bool {
    *may_revoke || is_large(operation) || replica.disk.is_full() && may_use_reserve(operation)
}

impl Proposer {
    /// Starts the task that forms batches on `runtime`.
    pub(crate) fn start(replica: Arc<Replica>, tasks: &TaskTracker, runtime: &tokio::runtime::Handle) -> Self {
        let (queue, changes) = mpsc::channel(4096);
        tasks.spawn_on(drive(replica.clone(), changes, tasks.clone(), runtime.clone()), runtime);
        Self {
            queue,
            small: Gate::new(IN_FLIGHT_BYTES_MAX, WAITING_MAX),
            large: Gate::new(1, LARGE_WAITING_MAX),
            replica,
        }
    }

    /// See `MetadataStore::propose_for`.
    pub(crate) async fn propose(
        &self,
        request: Option<RequestInfo>,
        command: Command,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        ensure_level(&self.replica, &command, deadline).await?;
        let request = request.map(|request| RequestInfo { node: self.replica.me.node_id, ..request });
        let may_revoke = command.may_revoke();
        let operation = new_operation(&self.replica, request, command);
        if operation.len() > OPERATION_BYTES_MAX {
            return Err(Error::TooLarge);
        }
        if self.replica.stopping.is_cancelled() {
            return Err(Error::Stopping);
        }
        let room = match is_large(&operation) {
            true => self.large.reserve(1, deadline).await?,
            false => self.small.reserve(operation.len(), deadline).await?,
        };
        let (answer, answered) = oneshot::channel();
        self.replica.metrics.proposals.inc();
        let change = Change { operation, deadline, traceparent: spans::traceparent(), may_revoke, answer, _room: room };
        self.queue.try_send(change).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Error::Overloaded,
            mpsc::error::TrySendError::Closed(_) => Error::Stopping,
        })?;
        let result = match tokio::time::timeout_at(deadline, answered).await {
            Ok(answer) => answer.unwrap_or(Err(Error::Stopping)),
            Err(_) => Err(out_of_time()),
        };
        let answer = result.inspect_err(|_| _ = self.replica.metrics.proposals_failed.inc())?;
        if answer.lacks_backup {
            backup::record_missing();
        }
        Ok(answer.outcome)
    }
}

/// Limits the changes in flight, and those that wait for their turn.
struct Gate {
    permits: Arc<Semaphore>,
    waiting: Semaphore,
}

impl Gate {
    fn new(permits: usize, waiting_max: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(permits)), waiting: Semaphore::new(waiting_max) }
    }

    /// Waits for `count` permits until `deadline`. Fails at once if too many callers are waiting already.
    async fn reserve(&self, count: usize, deadline: Instant) -> Result<OwnedSemaphorePermit, Error> {
        let count = u32::try_from(count.max(1)).map_err(|_| Error::TooLarge)?;
        if let Ok(permit) = self.permits.clone().try_acquire_many_owned(count) {
            return Ok(permit);
        }
        let _place = self.waiting.try_acquire().map_err(|_| Error::Overloaded)?;
        match tokio::time::timeout_at(deadline, self.permits.clone().acquire_many_owned(count)).await {
            Ok(permit) => permit.map_err(|_| Error::Stopping),
            Err(_) => Err(Error::Overloaded),
        }
    }
}

/// Forms batches of the changes that are ready and submits several batches at a time.
async fn drive(
    replica: Arc<Replica>,
    mut changes: mpsc::Receiver<Change>,
    tasks: TaskTracker,
    runtime: tokio::runtime::Handle,
) {
    let under_way = Arc::new(Semaphore::new(BATCHES_IN_FLIGHT_MAX));
    let mut next: Option<Change> = None;
    loop {
        let first = match next.take() {
            None => replica.stopping.run_until_cancelled(changes.recv()).await.flatten(),
            change => change,
        };
        let Some(first) = first else { return };
        let Ok(turn) = under_way.clone().acquire_owned().await else { return };
        let mut bytes = first.operation.len();
        let mut batch = vec![first];
        let is_alone = needs_own_batch(&replica, &batch[0]);
        while batch.len() < BATCH_OPERATIONS_MAX && !is_alone {
            let Ok(change) = changes.try_recv() else { break };
            if needs_own_batch(&replica, &change) || bytes + change.operation.len() > BATCH_BYTES_MAX {
                next = Some(change);
                break;
            }
            bytes += change.operation.len();
            batch.push(change);
        }
        replica.metrics.batch_operations.observe(batch.len() as f64);
        let replica = replica.clone();
        let submit = async move {
            submit(&replica, batch).await;
            drop(turn);
        };
        tasks.spawn_on(submit, &runtime);
    }
}

/// Reason why an attempt to submit a batch, or to confirm a read, failed.
#[derive(Clone, Debug)]
pub(crate) enum AttemptError {
    /// Another attempt may succeed.
    Again(String),
    /// Every further attempt would fail as well.
    Fatal(Error),
}

/// Submits a batch until every change is answered or past its deadline.
async fn submit(replica: &Replica, mut batch: Vec<Change>) {
    let mut pause = Duration::from_millis(5);
    loop {
        // Drop changes past their deadline. Their callers have given up and may have made a newer change, which an older one must
        // not follow.
        let now = Instant::now();
        batch.retain(|change| change.deadline > now);
        let Some(deadline) = batch.iter().map(|change| change.deadline).max() else { return };
        let attempt = tokio::select! {
            attempt = tokio::time::timeout_at(deadline, attempt(replica, &batch)) => attempt,
            () = replica.stopping.cancelled() => return answer_all(batch, &Error::Stopping),
        };
        let reason = match attempt {
            Ok(Ok(written)) => {
                return match tokio::time::timeout_at(deadline, replica.applied(written.index)).await {
                    Ok(true) => answer_each(batch, written),
                    Ok(false) => answer_all(batch, &Error::Stopping),
                    Err(_) => answer_all(batch, &out_of_time()),
                };
            }
            Ok(Err(AttemptError::Fatal(error))) => return answer_all(batch, &error),
            Ok(Err(AttemptError::Again(reason))) => reason,
            Err(_) => return answer_all(batch, &out_of_time()),
        };
        if replica.leaderless() >= replica.options.give_up_after {
            return answer_all(batch, &Error::NoQuorum(reason));
        }
        replica.metrics.proposal_retries.inc();
        tracing::debug!(reason, operations = batch.len(), "submitting a batch again");
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(50));
    }
}

/// Makes one attempt to submit a batch.
async fn attempt(replica: &Replica, batch: &[Change]) -> Result<wire::Outcomes, AttemptError> {
    let (leader, node) = replica.leader().ok_or_else(|| AttemptError::Again("no leader is known".to_owned()))?;
    let operations = batch.iter().map(|change| change.operation.clone()).collect::<Vec<_>>();
    let traceparents = batch.iter().filter_map(|change| change.traceparent.clone()).collect::<Vec<_>>();
    let awaits_backup = batch.iter().any(|change| change.may_revoke);
    if leader == replica.me.node_id {
        let _spans = spans_of_write(&traceparents, operations.len());
        let written = tokio::select! {
            written = write(replica, &operations, awaits_backup) => written.map_err(AttemptError::Fatal)?,
            // The write may hang because of this node's disk. Then another node becomes the leader.
            () = replica.leader_is_not(leader) => None,
            // openraft keeps waiting for the entry if the quorum is lost.
            () = replica.quorum_is_lost() => return Err(AttemptError::Again("no quorum".to_owned())),
        };
        return written.ok_or_else(|| AttemptError::Again("this node is no longer the leader".to_owned()));
    }
    let again = |status: tonic::Status| AttemptError::Again(format!("leader {leader}: {}", status.message()));
    let seal = replica.me.seal(leader, &node).map_err(again)?;
    let mut client = replica.peers.forward(&node, &seal).map_err(again)?;
    let request = wire::ProposeRequest { operations, traceparents, awaits_backup };
    let answer = tokio::select! {
        answer = tokio::time::timeout(FORWARD_TIMEOUT, client.propose(request)) => answer,
        () = replica.leader_is_not(leader) => {
            return Err(AttemptError::Again(format!("node {leader} lost leadership")));
        }
    };
    let answer = answer.map_err(|_| AttemptError::Again(format!("leader {leader} did not answer")))?;
    let answer = answer.map_err(|status| match status.code() {
        tonic::Code::ResourceExhausted => AttemptError::Fatal(Error::Full),
        // The leader's fence is closed.
        tonic::Code::Aborted => AttemptError::Fatal(Error::NoQuorum(status.message().to_owned())),
        // The leader runs an older version and would refuse the batch again.
        tonic::Code::InvalidArgument => AttemptError::Fatal(Error::Refused(status.message().to_owned())),
        _ => again(status),
    })?;
    match answer.into_inner().result {
        Some(wire::propose_response::Result::Outcomes(outcomes)) => Ok(outcomes),
        Some(wire::propose_response::Result::NotLeader(_)) | None => {
            Err(AttemptError::Again(format!("node {leader} is no longer the leader")))
        }
    }
}

/// A span on the leader for each traced change of a batch. They end when they are dropped.
fn spans_of_write(traceparents: &[String], operations: usize) -> Vec<Span> {
    let span = |traceparent: &String| {
        let span =
            tracing::info_span!(target: spans::TARGET, parent: None, "commit", raft.operations = operations as i64);
        spans::follow_node(&span, traceparent);
        span
    };
    traceparents.iter().take(operations).map(span).collect()
}

/// Appends one entry as the leader and waits until it is applied. `None` if this node is not the leader.
async fn write(replica: &Replica, operations: &[Bytes], awaits_backup: bool) -> Result<Option<wire::Outcomes>, Error> {
    if replica.disk.is_full() {
        // If another node has disk space, it becomes the leader soon.
        if replica.agreement.any_could_lead() {
            return Ok(None);
        }
        // Blobs may have filled the volume. The reserved space then lets the operator delete them.
        if replica.is_disk_spent() || !operations.iter().all(may_use_reserve) {
            return Err(Error::Full);
        }
    }
    if replica.followers_lack_room() && replica.is_leader() {
        return Err(Error::Full);
    }
    let write = replica.raft.client_write(Proposal(batch_of(operations)));
    let written = match operations.iter().any(is_large) {
        true => replica.large_turn.take(write).await,
        false => write.await,
    };
    match written {
        Ok(written) => {
            let index = written.log_id.index;
            let mut lacks_backup = false;
            if awaits_backup && replica.options.has_archive {
                lacks_backup = !replica.archived.wait_briefly(index).await;
            } else if replica.options.await_archive && operations.iter().any(archive::is_awaited) {
                replica.archived.wait(index).await;
            }
            Ok(Some(wire::Outcomes { outcomes: written.data.0, index, lacks_backup }))
        }
        Err(RaftError::APIError(ClientWriteError::<TypeConfig>::ForwardToLeader(_))) => Ok(None),
        Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => Ok(None),
        Err(RaftError::APIError(error)) => {
            tracing::warn!(%error, "openraft refused a write");
            Ok(None)
        }
        Err(RaftError::Fatal(_)) if replica.stopping.is_cancelled() => Err(Error::Stopping),
        Err(RaftError::Fatal(fatal)) => Err(storage_error(fatal)),
    }
}

/// Proposes `command` on the leader. `None` if this node is not the leader.
pub(crate) async fn write_command(replica: &Replica, command: Command) -> Result<Option<Outcome>, Error> {
    let Some(written) = write(replica, &[new_operation(replica, None, command)], false).await? else { return Ok(None) };
    written.outcomes.first().map(decode).transpose()
}

/// Answers a batch that another node forwarded to the leader.
pub(crate) async fn answer(
    replica: &Replica,
    request: wire::ProposeRequest,
) -> Result<wire::ProposeResponse, tonic::Status> {
    use wire::propose_response::Result as Response;
    let bytes = request.operations.iter().map(Bytes::len).sum::<usize>();
    if request.operations.len() > BATCH_OPERATIONS_MAX || bytes > OPERATION_BYTES_MAX + BATCH_BYTES_MAX {
        return Err(tonic::Status::invalid_argument("the batch is too large"));
    }
    let (mut operations, now) = (request.operations, replica.wall_ms());
    for operation in &mut operations {
        let proposed = validate::operation(operation).map_err(tonic::Status::invalid_argument)?;
        if proposed > now.saturating_add(CLOCK_TOLERANCE_MS) {
            *operation = with_time(operation, now);
        }
    }
    let _spans = spans_of_write(&request.traceparents, operations.len());
    let result = match write(replica, &operations, request.awaits_backup).await {
        Ok(Some(written)) => Response::Outcomes(written),
        Ok(None) => Response::NotLeader(not_leader(replica)),
        Err(Error::Full) => return Err(tonic::Status::resource_exhausted(Error::Full.to_string())),
        Err(error) => return Err(tonic::Status::unavailable(error.to_string())),
    };
    Ok(wire::ProposeResponse { result: Some(result) })
}

/// An encoded `Operation` with another `proposed_wall` (field 2). The last value of a field counts, and unknown fields are kept.
fn with_time(operation: &Bytes, wall_ms: u64) -> Bytes {
    let mut changed = operation.to_vec();
    prost::encoding::uint64::encode(2, &wall_ms, &mut changed);
    changed.into()
}

/// Answer to a node that took this one for the leader. Names the leader, if it is known.
pub(crate) fn not_leader(replica: &Replica) -> wire::NotLeader {
    let leader = replica.leader().filter(|(leader, _)| *leader != replica.me.node_id);
    let (leader, address) = leader.map(|(leader, node)| (leader, node.address)).unzip();
    wire::NotLeader { leader, address: address.unwrap_or_default() }
}

/// An encoded `Batch` of encoded `Operation`s: field 1, length-delimited, repeated.
fn batch_of(operations: &[Bytes]) -> Bytes {
    let bytes = operations.iter().map(|operation| operation.len() + 11).sum();
    let mut batch = BytesMut::with_capacity(bytes);
    for operation in operations {
        prost::encoding::encode_key(1, prost::encoding::WireType::LengthDelimited, &mut batch);
        prost::encoding::encode_varint(operation.len() as u64, &mut batch);
        batch.put_slice(operation);
    }
    batch.freeze()
}

fn decode(outcome: &Bytes) -> Result<Outcome, Error> {
    let outcome = meta::Outcome::decode(outcome.clone()).map_err(storage_error)?;
    outcome.kind.ok_or_else(|| storage_error("unknown outcome: this version is too old"))
}

fn answer_each(batch: Vec<Change>, wire::Outcomes { outcomes, lacks_backup, .. }: wire::Outcomes) {
    let mut outcomes = outcomes.into_iter();
    for change in batch {
        let outcome = outcomes.next().ok_or_else(|| storage_error("the leader returned too few outcomes"));
        let result = outcome.and_then(|outcome| decode(&outcome)).map(|outcome| Answer { outcome, lacks_backup });
        // Sending fails if the caller has given up.
        let _ = change.answer.send(result);
    }
}

fn answer_all(batch: Vec<Change>, error: &Error) {
    for change in batch {
        let _ = change.answer.send(Err(error.clone()));
    }
}

fn out_of_time() -> Error {
    Error::NoQuorum("the change was not confirmed in time".to_owned())
}

/// Log entry of an idempotent command, which needs no request id.
pub(crate) fn bare_batch(replica: &Replica, command: Command) -> Proposal {
    Proposal(batch_of(&[operation(Bytes::new(), replica.wall_ms(), command).encode_to_vec().into()]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_the_concatenation_of_its_encoded_operations() {
        let operation = |id: u8| meta::Operation {
            request_id: Bytes::copy_from_slice(&[id; 16]),
            proposed_wall: 7,
            command: Some(meta::Command { kind: Some(Command::Tick(meta::Tick { elapsed_ms: 1, term: 2 })) }),
            request: None,
        };
        let encoded = [operation(1), operation(2)].map(|operation| Bytes::from(operation.encode_to_vec()));
        let batch = meta::Batch { operations: vec![operation(1), operation(2)] };
        assert_eq!(batch_of(&encoded), batch.encode_to_vec());
        let changed = meta::Operation::decode(with_time(&encoded[0], 3)).unwrap();
        assert_eq!(changed, meta::Operation { proposed_wall: 3, ..operation(1) });
    }
}
