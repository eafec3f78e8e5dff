//! The audit log: records who changed something, who logged in and who was refused. It has one JSON object per line, and is
//! separate from the access log. `http::audit` and `admin::audit` create the lines; this module writes them. `chain` numbers
//! them, and `audit::worker` leaves the last number in the state.

mod chain;
pub mod worker;

use crate::{
    config,
    telemetry::{AppendFile, LogWriter, Throttle},
};
use anyhow::Context;
use chain::{Chain, Shared, WriteLines};
use flotilla_metadata::clock;
use flotilla_proto::audit::End;
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use std::{
    io::{self, Write},
    path::Path,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{task::spawn_blocking, time::Instant};
use tracing::error;

/// Longest wait of a request for room in the queue. Then its line is lost, because it would be worse if a full disk blocked the
/// registry.
const ROOM_LIMIT: Duration = Duration::from_secs(1);
/// Longest wait for the last lines when the process ends.
const FLUSH_LIMIT: Duration = Duration::from_secs(5);
/// Time for which a lost line is reported as a problem.
const LOSS_REPORTED: Duration = Duration::from_secs(15 * 60);

/// Writer of the audit log. Cheap to clone.
#[derive(Clone)]
pub struct Audit {
    writer: LogWriter,
    chain: Arc<Shared>,
    lost: Counter,
    reported: Arc<Throttle>,
}

impl Audit {
    /// Opens the file or standard output. The log continues the one that `data_dir` knows.
    ///
    /// # Errors
    /// If a file cannot be opened for writing.
    pub fn open(place: &config::Audit, data_dir: &Path, registry: &mut Registry) -> anyhow::Result<Self> {
        let lost = Counter::default();
        let help = "Audit log lines that could not be written. Exported only if `audit` is enabled";
        registry.register("flotilla_audit_lines_dropped", help, lost.clone());
        let write: WriteLines = match place {
            config::Audit::Stdout => {
                let mut counted = Counted { to: io::stdout(), lost: lost.clone(), fails: false };
                Box::new(move |lines: &[u8]| counted.write_lines(lines))
            }
            config::Audit::File(path) => {
                let mut file = AppendFile::open(path, lost.clone()).with_context(|| path.display().to_string())?;
                Box::new(move |lines: &[u8]| file.write_lines(lines))
            }
        };
        let shared = Arc::<Shared>::default();
        let chain = Chain::open(write, data_dir, shared.clone()).with_context(|| data_dir.display().to_string())?;
        let writer = LogWriter::with_gaps("audit", chain, |lines| note("lost", lines));
        let writer = writer.context("cannot start the thread of the audit log")?;
        Ok(Self { writer, chain: shared, lost, reported: Arc::default() })
    }

    /// The last line that this process has written; `None` if there is none.
    pub fn end(&self) -> Option<End> {
        *self.chain.end.lock()
    }

    /// Returns a function that reports a problem if lines were lost recently.
    pub fn watch_losses(&self) -> impl Fn() -> Option<String> + use<> {
        let lost = self.lost.clone();
        let last_change = Mutex::new((0, Instant::now()));
        move || {
            let (count, at) = &mut *last_change.lock();
            if lost.get() > *count {
                *count = lost.get();
                *at = Instant::now();
            }
            (*count > 0 && at.elapsed() < LOSS_REPORTED).then(|| format!("the audit log has lost {count} of its lines"))
        }
    }

    /// Queues a line.
    pub async fn write(&self, line: Vec<u8>) {
        if self.writer.write_within(&line, ROOM_LIMIT).await {
            return;
        }
        self.lost.inc();
        if self.reported.allows() {
            error!(lost = self.lost.get(), "the audit log is not written fast enough: lines are lost");
        }
    }

    /// Waits until all lines are written, for at most `FLUSH_LIMIT`.
    pub async fn flush(&self) {
        let writer = self.writer.clone();
        if !spawn_blocking(move || writer.flush(FLUSH_LIMIT)).await.unwrap_or(false) {
            error!("the last lines of the audit log may be lost");
        }
    }

    /// Writes the last lines when the node stops. Without this, the next process reports that lines may be missing.
    pub async fn close(&self) {
        self.chain.closing.store(true, Relaxed);
        self.flush().await;
    }
}

/// Counts the lines that cannot be written to standard output, for example because the reader of the pipe has ended.
struct Counted<W> {
    to: W,
    lost: Counter,
    fails: bool,
}

impl<W: Write> Counted<W> {
    /// Writes whole lines. Returns the length of the written ones.
    fn write_lines(&mut self, lines: &[u8]) -> usize {
        let written = self.to.write_all(lines).and_then(|()| self.to.flush());
        if let Err(error) = &written {
            self.lost.inc_by(lines.iter().filter(|byte| **byte == b'\n').count() as u64);
            if !self.fails {
                error!(%error, "cannot write the audit log to standard output; its lines are lost");
            }
        }
        self.fails = written.is_err();
        if self.fails { 0 } else { lines.len() }
    }
}

/// Line that says why lines are missing: `lost` if they could not be written, `crash` if the last process was killed.
fn note(event: &str, lines: u64) -> String {
    let time = clock::rfc3339(clock::wall_ms());
    format!(r#"{{"time":"{time}","event":"{event}","outcome":"failed","lines":{lines}}}"#) + "\n"
}

/// Maximum length of a text from a client, in bytes.
const TEXT_BYTES_MAX: usize = 256;

/// Cuts a text from a client to the maximum length.
pub fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_nobody_reads_are_counted() {
        let (reader, writer) = io::pipe().unwrap();
        let mut counted = Counted { to: writer, lost: Counter::default(), fails: false };
        assert_eq!((counted.write_lines(b"one\n"), counted.lost.get()), (4, 0));
        drop(reader);
        assert_eq!((counted.write_lines(b"two\nthree\n"), counted.lost.get()), (0, 2));
    }
}
