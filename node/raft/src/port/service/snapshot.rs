//! Receives a snapshot. Checking a part and writing it to a new file blocks. openraft then installs the file.

use crate::{
    host::Host,
    replica::Replica,
    storage::{
        snapshot::{Error, Snapshot, Staging},
        state_machine::StateHandle,
    },
    threads::Threads,
    types::{vote_from_wire, vote_to_wire},
};
use flotilla_proto::wire::cluster::{self as wire, snapshot_chunk::Part};
use std::{io, ops::ControlFlow, sync::Arc, time::Duration};
use tokio::{runtime::Handle, sync::mpsc};
use tonic::{Status, Streaming};

/// Number of chunks that are received before the disk has written the last one.
const CHUNKS_AHEAD: usize = 2;
/// Longest time the sender may take for one chunk.
const IDLE: Duration = Duration::from_secs(20);

pub(super) async fn receive(
    host: &Host,
    replica: &Arc<Replica>,
    mut stream: Streaming<wire::SnapshotChunk>,
) -> Result<wire::SnapshotResponse, Status> {
    let Some(Part::Header(header)) = next(&mut stream).await? else {
        return Err(Status::invalid_argument("the snapshot does not begin with a header"));
    };
    let vote = vote_from_wire(header.vote.as_ref()).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let index = header.last_log_id.map_or(0, |id| id.index);
    let (parts, queue) = mpsc::channel(CHUNKS_AHEAD);
    let staging = Handle::current().spawn(stage(replica.state.clone(), header, queue, replica.options.threads));
    while let Some(part) = next(&mut stream).await? {
        replica.hear();
        let last = matches!(part, Part::Footer(_));
        // The task ends early if it refuses a part.
        if parts.send(part).await.is_err() || last {
            break;
        }
    }
    drop(parts);
    let staged = staging.await.map_err(|error| Status::internal(error.to_string()))?;
    let snapshot = staged.map_err(|error| refuse(host, replica, index, &error))?;
    let installed = replica.raft.install_full_snapshot(vote, snapshot).await;
    let installed = installed.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
    Ok(wire::SnapshotResponse { vote: Some(vote_to_wire(&installed.vote)) })
}

/// Logs the reason for a refusal, keeps it for the status until this node has entry `index`, and returns the answer to the leader.
fn refuse(host: &Host, replica: &Replica, index: u64, error: &Error) -> Status {
    let (status, advice) = match error {
        Error::Busy => return Status::unavailable(error.to_string()),
        Error::Io(cause) => (Status::internal(error.to_string()), format!("check this node's disk ({cause})")),
        Error::Format(_) => (Status::invalid_argument(error.to_string()), "see docs/upgrading.md".to_owned()),
        _ => (Status::invalid_argument(error.to_string()), "the leader tries again".to_owned()),
    };
    let reason = format!("this node cannot catch up, because it has refused the leader's snapshot: {error}; {advice}");
    replica.refusals.warn(|| reason.clone());
    host.refused_snapshot.store(Some(Arc::new((reason, index))));
    status
}

async fn next(stream: &mut Streaming<wire::SnapshotChunk>) -> Result<Option<Part>, Status> {
    match tokio::time::timeout(IDLE, stream.message()).await {
        Ok(message) => Ok(message?.and_then(|chunk| chunk.part)),
        Err(_) => Err(Status::deadline_exceeded("the snapshot transfer makes no progress")),
    }
}

async fn stage(
    state: StateHandle,
    header: wire::SnapshotHeader,
    mut queue: mpsc::Receiver<Part>,
    threads: Threads,
) -> Result<Snapshot, Error> {
    let mut staging = threads.block(move || state.stage(&header)).await.map_err(io::Error::other)??;
    loop {
        let part = queue.recv().await;
        match threads.block(move || add(staging, part)).await.map_err(io::Error::other)?? {
            ControlFlow::Continue(rest) => staging = rest,
            ControlFlow::Break(snapshot) => return Ok(snapshot),
        }
    }
}

/// Writes a part. The last one completes the snapshot.
fn add(mut staging: Staging, part: Option<Part>) -> Result<ControlFlow<Snapshot, Staging>, Error> {
    match part {
        Some(Part::Frame(frame)) => staging.frame(&frame).map(|()| ControlFlow::Continue(staging)),
        Some(Part::Footer(footer)) => staging.finish(&footer).map(ControlFlow::Break),
        Some(Part::Header(_)) => Err(Error::Damaged("a second header")),
        None => Err(Error::Damaged("no footer")),
    }
}
