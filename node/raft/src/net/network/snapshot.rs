//! Sends a snapshot. Reading and compressing a chunk blocks. The transfer fails if the peer stops accepting data.

use crate::{
    net::peers::Sealed,
    storage::snapshot::{Snapshot, SnapshotData, SnapshotView},
    threads::Threads,
    types::Vote,
};
use flotilla_proto::wire::cluster::{self as wire, raft_client::RaftClient};
use futures_util::StreamExt as _;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{runtime::Handle, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Number of chunks that are read before the connection needs them.
const CHUNKS_AHEAD: usize = 2;
/// Number of `idle` periods without progress after which the transfer fails. The peer needs time to install the snapshot.
const INSTALL_PERIODS: u32 = 6;

/// Sends `snapshot` to a peer. Fails after [`INSTALL_PERIODS`] periods of `idle` without progress.
pub(super) async fn send(
    mut client: RaftClient<Sealed>,
    vote: Vote,
    snapshot: Snapshot,
    idle: Duration,
    threads: Threads,
) -> Result<wire::SnapshotResponse, Status> {
    let SnapshotData::View(view) = snapshot.snapshot else {
        return Err(Status::internal("a received snapshot cannot be sent"));
    };
    let (chunks, queue) = mpsc::channel(CHUNKS_AHEAD);
    let reader = Handle::current().spawn(read(view, vote, chunks, threads));
    let taken = Arc::new(AtomicU64::new(0));
    let counter = taken.clone();
    let stream = ReceiverStream::new(queue).inspect(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
    });
    let call = client.install_snapshot(stream);
    tokio::pin!(call);
    let (mut before, mut quiet) = (0, 0);
    let answer = loop {
        match tokio::time::timeout(idle, &mut call).await {
            Ok(answer) => break answer?.into_inner(),
            Err(_) => {
                let now = taken.load(Ordering::Relaxed);
                quiet = if now == before { quiet + 1 } else { 0 };
                before = now;
                if quiet >= INSTALL_PERIODS {
                    return Err(Status::deadline_exceeded("the snapshot transfer makes no progress"));
                }
            }
        }
    };
    match reader.await {
        Ok(Ok(())) => Ok(answer),
        Ok(Err(error)) => Err(Status::internal(error.to_string())),
        Err(error) => Err(Status::internal(error.to_string())),
    }
}

async fn read(
    view: Box<SnapshotView>,
    vote: Vote,
    chunks: mpsc::Sender<wire::SnapshotChunk>,
    threads: Threads,
) -> io::Result<()> {
    let mut source = (view.chunks(&vote)?, view);
    loop {
        let next = threads.block(move || (source.0.next().transpose(), source));
        let (chunk, rest) = next.await.map_err(io::Error::other)?;
        source = rest;
        let end = match chunk {
            // The receiver is dropped if the transfer has ended early.
            Ok(Some(chunk)) => chunks.send(chunk).await.is_err().then_some(Ok(())),
            Ok(None) => Some(Ok(())),
            Err(error) => Some(Err(error)),
        };
        if let Some(end) = end {
            // Deletes the file if it was replaced in the meantime.
            threads.block(move || drop(source));
            return end;
        }
    }
}
