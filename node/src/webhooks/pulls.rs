//! Reports pulls to endpoints. A pull must not write to the log, so each node has a queue of its own on its disk for each
//! endpoint. The queues survive a restart, but not the loss of the disk.

use super::{Endpoint, Pulled, Requester, Setup, envelope, pull_line, spool};
use anyhow::Context;
use async_trait::async_trait;
use flotilla_base::{
    telemetry::LogWriter,
    workers::{Report, Scope, Worker},
};
use flotilla_metadata::clock;
use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

/// Start of a line that stands for lost events.
const LOST: &str = "lost ";

/// Queues of this node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Pulls(Arc<[Arc<Queue>]>);

/// Queue for an endpoint.
struct Queue {
    endpoint: Arc<Endpoint>,
    setup: Setup,
    directory: PathBuf,
    writer: LogWriter,
    /// Time of the event that is being sent, in Unix milliseconds; 0 if there is none.
    sending: AtomicU64,
}

impl Pulls {
    /// Opens the queues in `directory`, and deletes those of other endpoints. `None` if no endpoint wants to know about pulls.
    pub(super) fn open(
        directory: &Path,
        size: u64,
        setup: Setup,
        endpoints: &[Arc<Endpoint>],
        earlier: Option<&Self>,
    ) -> anyhow::Result<Option<Self>> {
        let size = usize::try_from(size).unwrap_or(usize::MAX);
        let mut queues = Vec::new();
        for endpoint in endpoints.iter().filter(|endpoint| endpoint.config.wants("pull", "")) {
            let directory = directory.join(hex::encode(endpoint.config.name.as_bytes()));
            // A file has only one writer, and running requests still use the earlier queue.
            let open = earlier.and_then(|earlier| earlier.0.iter().find(|queue| queue.directory == directory));
            let writer = match open {
                Some(queue) => queue.writer.clone(),
                None => {
                    let lost = endpoint.metrics.dropped(&endpoint.config.name);
                    let appender = spool::Appender::open(&directory, size, lost);
                    let appender = appender.with_context(|| format!("cannot open {}", directory.display()))?;
                    LogWriter::with_gaps("pulls", appender, |events| format!("{LOST}{events}\n"))?
                }
            };
            let (endpoint, setup) = (endpoint.clone(), setup.clone());
            queues.push(Arc::new(Queue { endpoint, setup, directory, writer, sending: AtomicU64::new(0) }));
        }
        for entry in fs::read_dir(directory).into_iter().flatten() {
            let path = entry?.path();
            if !queues.iter().any(|queue| queue.directory == path) {
                fs::remove_dir_all(&path).with_context(|| format!("cannot remove {}", path.display()))?;
            }
        }
        Ok((!queues.is_empty()).then(|| Self(queues.into())))
    }

    /// Queues an event for each endpoint that wants it. Never waits: if a queue is full, events are lost.
    pub(crate) fn add(&self, content: &Pulled<'_>, requester: &Requester<'_>) {
        let media_type = content.manifest.map_or(envelope::BLOB, |(media_type, _)| media_type);
        for queue in self.0.iter().filter(|queue| queue.endpoint.config.wants("pull", media_type)) {
            queue.endpoint.added.inc();
            queue.writer.push(pull_line::write(content, requester));
        }
    }

    /// Age of the oldest pull that an endpoint does not know yet, in milliseconds.
    pub(super) fn oldest_ms(&self, endpoint: &str) -> u64 {
        let queue = self.0.iter().find(|queue| queue.endpoint.config.name == endpoint);
        match queue.map_or(0, |queue| queue.sending.load(Relaxed)) {
            0 => 0,
            since => clock::wall_ms().saturating_sub(since),
        }
    }

    /// Workers that send the events.
    pub(super) fn workers(&self) -> impl Iterator<Item = PullDeliveries> {
        self.0.iter().map(|queue| PullDeliveries { queue: queue.clone(), at: None })
    }

    /// Writes the last events to the disk, for at most `limit`.
    pub(crate) async fn flush(&self, limit: Duration) {
        let queues = self.0.clone();
        // If this fails, the process ends without these events.
        let _ = spawn_blocking(move || queues.iter().all(|queue| queue.writer.flush(limit))).await;
    }
}

/// Worker that sends the events of one queue, one after the other.
pub(super) struct PullDeliveries {
    queue: Arc<Queue>,
    /// Place after the last event that was sent; `None` before the first pass.
    at: Option<spool::Position>,
}

impl PullDeliveries {
    /// Time between two passes.
    pub(super) const INTERVAL: Duration = Duration::from_millis(200);
}

#[async_trait]
impl Worker for PullDeliveries {
    const NAME: &'static str = "webhook_pulls";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let (queue, at) = (self.queue.clone(), self.at);
        let read = move || {
            let at = at.unwrap_or_else(|| spool::load(&queue.directory));
            Ok::<_, std::io::Error>((at, spool::read(&queue.directory, at)?))
        };
        let (mut at, lines) = spawn_blocking(read).await??;
        let mut done = 0;
        for (next, line) in lines {
            if stop.run_until_cancelled(self.queue.send(line)).await.is_none() {
                break;
            }
            (at, done) = (next, done + 1);
        }
        self.queue.sending.store(0, Relaxed);
        self.at = Some(at);
        if done > 0 {
            let queue = self.queue.clone();
            spawn_blocking(move || spool::save(&queue.directory, at)).await??;
        }
        Ok(Report { done, more: done > 0 })
    }
}

impl Queue {
    /// Sends the event of a line. An incomplete line, from a process that was killed, is skipped.
    async fn send(&self, line: Vec<u8>) {
        if let Some(events) = line.strip_prefix(LOST.as_bytes()) {
            return self.endpoint.lost(String::from_utf8_lossy(events).parse().unwrap_or(1));
        }
        let Some(event) = pull_line::read(&line) else { return };
        let Some(body) = envelope::body(&event, &self.setup.references(&event), (self.setup.source)(0)) else { return };
        self.sending.store(event.at_wall, Relaxed);
        let keep_ms = || Some(self.setup.metadata.view().ok()?.event_state().ok()??.settings?.keep_ms);
        let is_expired = || keep_ms().is_some_and(|keep_ms| clock::wall_ms().saturating_sub(event.at_wall) > keep_ms);
        self.endpoint.deliver(body.into(), is_expired).await;
    }
}
