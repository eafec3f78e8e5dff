//! The only thread that writes to the state's file. It makes checkpoints and replaces the file, one request at a time, and tells
//! the writer about each result.
//!
//! After a failed write, nobody knows what the file contains. The thread then ends, and the node stops. It restarts from
//! the last checkpoint and the log.

use super::{Answer, Shared, files, reply, writer::Task};
use crate::storage::{
    applied::AppliedState,
    snapshot::{SnapshotView, Staged},
    tables::{WriteTables, io_error},
};
use flotilla_metadata::layers::Changes;
use std::{
    io,
    sync::{Arc, atomic::Ordering},
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};

/// Memory of the overlays that are kept during a rewrite, in bytes. If more changes, the rewrite fails and is tried again later.
const REWRITE_BYTES_MAX: usize = 32 << 20;

pub(super) enum Request {
    /// Makes all applied entries durable, and answers with a view of exactly that state.
    Checkpoint(Answer<SnapshotView>),
    /// Replaces the state by a snapshot.
    Install(Box<Staged>, Answer<()>),
    /// Like `Checkpoint`, and begins to keep the overlays of later checkpoints.
    BeginRewrite(Answer<SnapshotView>),
    /// Replaces the file by the copy of that view, if there is one.
    FinishRewrite(io::Result<Box<Staged>>, Answer<()>),
    /// Ends both threads, with a last checkpoint.
    Stop(Answer<()>),
}

pub(super) struct Checkpointer {
    shared: Arc<Shared>,
    writer: mpsc::Sender<Task>,
    /// It counts from the end of the last checkpoint. So a slow disk gets fewer and larger ones, which need fewer pages in total.
    next_checkpoint: Instant,
    /// The overlays that were written since the start of a rewrite. `None` if there is no rewrite, or if the state has changed too
    /// much for it: by these overlays, or by a snapshot.
    rewrite_overlays: Option<Vec<Changes>>,
}

impl Checkpointer {
    pub(super) fn new(shared: Arc<Shared>, writer: mpsc::Sender<Task>) -> Self {
        let next_checkpoint = Instant::now() + shared.options.checkpoint_every;
        Self { shared, writer, next_checkpoint, rewrite_overlays: None }
    }

    /// Runs until it is stopped, a write fails, or all senders of requests are dropped.
    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        match self.serve(&mut requests).await {
            Ok(Some(answer)) => {
                let result = self.stop().await;
                // Only handles and views may keep the file open after the answer.
                drop(self);
                reply(answer, result);
            }
            Ok(None) => {
                if let Err(error) = self.stop().await {
                    tracing::warn!(%error, "last checkpoint failed; the next start replays the missing entries");
                }
            }
            Err(error) => {
                tracing::error!(%error, "checkpoint failed; the metadata state accepts no more changes");
                _ = self.shared.failure.set(format!("the metadata database cannot be written: {error}"));
                _ = self.tell_writer(Task::Stop).await;
            }
        }
    }

    /// Returns the answer to [`Request::Stop`], or `None` if nobody can send requests any more. After an error, the caller of a
    /// request finds its answer dropped.
    async fn serve(&mut self, requests: &mut mpsc::Receiver<Request>) -> io::Result<Option<Answer<()>>> {
        let shared = self.shared.clone();
        loop {
            let request = tokio::select! {
                biased;
                request = requests.recv() => request,
                () = checkpoint_is_due(&shared, self.next_checkpoint) => {
                    self.checkpoint().await?;
                    continue;
                }
            };

            match request {
                Some(Request::Checkpoint(answer)) => reply(answer, Ok(self.checkpoint().await?)),
                Some(Request::Install(snapshot, answer)) => {
                    self.install(*snapshot).await?;
                    reply(answer, Ok(()));
                }
                Some(Request::BeginRewrite(answer)) => {
                    let view = self.checkpoint().await?;
                    self.rewrite_overlays = Some(Vec::new());
                    reply(answer, Ok(view));
                }
                Some(Request::FinishRewrite(copy, answer)) => self.finish_rewrite(copy, answer).await?,
                Some(Request::Stop(answer)) => return Ok(Some(answer)),
                None => return Ok(None),
            }
        }
    }

    async fn tell_writer<T>(&self, task: impl FnOnce(Answer<T>) -> Task) -> io::Result<T> {
        self.shared.ask(&self.writer, task).await
    }

    /// Makes all applied entries durable. The writer continues meanwhile.
    async fn checkpoint(&mut self) -> io::Result<SnapshotView> {
        // This is the state just before the freeze, so its active overlay is the one to write. The reference outlives that of the
        // writer, which thus spends no time on freeing the overlay.
        let state = self.tell_writer(Task::Freeze).await?;

        let checkpoint = match self.write(&state)? {
            Some(checkpoint) => {
                self.keep_for_rewrite(state.active_overlay());
                self.tell_writer(|answer| Task::Rebase(checkpoint.clone(), answer)).await?;
                self.shared.durable.send_replace(checkpoint.position.applied);
                checkpoint
            }
            None => state.checkpoint().clone(),
        };

        self.next_checkpoint = Instant::now() + self.shared.options.checkpoint_every;
        Ok(checkpoint)
    }

    /// Ends the writer, and then makes its last state durable.
    async fn stop(&self) -> io::Result<()> {
        self.tell_writer(Task::Stop).await?;

        if let Some(checkpoint) = self.write(&self.shared.state())? {
            self.shared.durable.send_replace(checkpoint.position.applied);
        }
        Ok(())
    }

    /// Writes the active overlay of `state` to the file, in one durable transaction. `None` if the file is up to date.
    fn write(&self, state: &AppliedState) -> io::Result<Option<SnapshotView>> {
        let last = state.checkpoint();
        if state.position.applied == last.position.applied {
            return Ok(None);
        }

        let _running = self.shared.file_work.begin();
        let began = Instant::now();
        let txn = last.database().begin_write()?;
        let growth_bytes = WriteTables::new(&txn)?.apply(state.active_overlay())?;
        state.position.save(&txn, &last.position)?;
        txn.commit().map_err(io_error)?;

        last.database().growth_bytes.fetch_add(growth_bytes, Ordering::Relaxed);
        if let Some(metrics) = self.shared.metrics.get() {
            metrics.seconds.observe(began.elapsed().as_secs_f64());
            metrics.bytes.observe(state.active_overlay().bytes() as f64);
        }
        SnapshotView::open(last.database().clone(), &self.shared.options.cluster_id).map(Some)
    }

    async fn install(&mut self, snapshot: Staged) -> io::Result<()> {
        if snapshot.position.applied <= self.shared.state().position.applied {
            // All nodes have the same committed history, so the current state already contains this one. It must be durable,
            // because openraft purges the log up to the snapshot.
            return self.checkpoint().await.map(drop);
        }

        // No entry is applied before this is done.
        let _work = self.shared.work.begin();
        self.rewrite_overlays = None;
        self.replace_file(snapshot, Task::Reset).await
    }

    fn keep_for_rewrite(&mut self, overlay: &Changes) {
        let Some(overlays) = &mut self.rewrite_overlays else { return };
        overlays.push(overlay.clone());
        if overlays.iter().map(Changes::bytes).sum::<usize>() > REWRITE_BYTES_MAX {
            self.rewrite_overlays = None;
        }
    }

    async fn finish_rewrite(&mut self, copy: io::Result<Box<Staged>>, answer: Answer<()>) -> io::Result<()> {
        let present = self.checkpoint().await?;
        let _running = self.shared.file_work.begin();
        let copy = self.catch_up(copy, &present);
        drop(present);

        match copy {
            Ok(copy) => {
                self.replace_file(*copy, Task::Rebase).await?;
                reply(answer, Ok(()));
            }
            // The old file is intact, so only the rewrite has failed.
            Err(error) => reply(answer, Err(error)),
        }
        Ok(())
    }

    /// Brings the copy of a rewrite up to the `present` checkpoint.
    fn catch_up(&mut self, copy: io::Result<Box<Staged>>, present: &SnapshotView) -> io::Result<Box<Staged>> {
        let overlays =
            self.rewrite_overlays.take().ok_or_else(|| io::Error::other("too much has changed meanwhile"))?;
        let mut copy = copy?;

        // The copy would get the name of the old file, and be deleted in its place.
        if present.database().path.ends_with(files::file_name(present.position.applied)) {
            return Err(io::Error::other("no entry was applied since the file was made"));
        }
        copy.catch_up(&overlays, &present.position)?;
        Ok(copy)
    }

    /// Makes `staged` the current file, and passes it to the writer with `task`.
    async fn replace_file(&self, staged: Staged, task: fn(SnapshotView, Answer<()>) -> Task) -> io::Result<()> {
        // Deleting a large file takes time. With this reference, that happens here or in its last reader, and not in the writer.
        let old = self.shared.state();

        let view = SnapshotView::open(Arc::new(staged.install()?), &self.shared.options.cluster_id)?;
        let durable = view.position.applied;
        old.checkpoint().database().doom();

        self.tell_writer(|answer| task(view, answer)).await?;
        self.shared.durable.send_replace(durable);
        Ok(())
    }
}

/// Waits until `deadline`, or until the overlay is large.
async fn checkpoint_is_due(shared: &Shared, deadline: Instant) {
    while !shared.is_large(&shared.state()) {
        tokio::select! {
            biased;
            () = sleep_until(deadline) => return,
            () = shared.overlay_grew.notified() => {}
        }
    }
}
