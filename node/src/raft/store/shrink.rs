//! The worker that gives the free space of the state file back.

use super::RaftStore;
use crate::{
    raft::storage::state_machine::rewrite::Size,
    workers::{Report, Scope, Worker},
};
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_client::words::size;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Smaller files are left alone.
const FILE_BYTES_MIN: u64 = 32 << 20;
/// A file is mostly free if it is this many times as large as its records. Pages are partly filled, and a file grows by doubling.
const WASTE_FACTOR: u64 = 4;
/// Shortest time between two measurements, for each MiB of the file. A measurement reads all of it.
const PAUSE_MS_PER_MIB: u64 = 500;

pub(crate) struct Shrink {
    raft: Arc<RaftStore>,
    measured: Instant,
    last_measurement: Option<Measurement>,
    /// Size of the records, while the file waits for its turn.
    live_bytes: Option<u64>,
    /// The factor from which a rewrite is worth it. It is higher after one that has left much free space.
    waste_factor: u64,
}

struct Measurement {
    size: Size,
    live_bytes: u64,
}

/// True if the file may be mostly free, judging by the `last` measurement and the changes since, and that has not shown it yet.
fn needs_measurement(last: Option<&Measurement>, present: &Size, waste_factor: u64) -> bool {
    let may_be_mostly_free = |known_bytes: u64, growth_bytes: i64| {
        known_bytes.saturating_add_signed(growth_bytes) * waste_factor <= present.file_bytes
    };

    // Of a file that was never measured, only the added records are known.
    let Some(last) = last.filter(|last| last.size.path == present.path) else {
        return may_be_mostly_free(0, present.growth_bytes);
    };

    let growth_bytes = present.growth_bytes - last.size.growth_bytes;
    let has_more_free_space = growth_bytes < 0 || present.file_bytes > last.size.file_bytes;
    has_more_free_space && may_be_mostly_free(last.live_bytes, growth_bytes)
}

impl Shrink {
    /// Time between two passes.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(5);

    pub(crate) fn new(raft: Arc<RaftStore>) -> Self {
        Self { raft, measured: Instant::now(), last_measurement: None, waste_factor: WASTE_FACTOR, live_bytes: None }
    }
}

#[async_trait]
impl Worker for Shrink {
    const NAME: &'static str = "shrink";
    const SCOPE: Scope = Scope::EveryNode;
    const IS_CONTINUOUS: bool = true;

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let Some(state) = self.raft.state() else { return Ok(Report::default()) };
        let present = state.size().await?;
        let Size { file_bytes, room_bytes, .. } = present;

        let has_paused = self.measured.elapsed() >= Duration::from_millis((file_bytes >> 20) * PAUSE_MS_PER_MIB);
        let is_needed = needs_measurement(self.last_measurement.as_ref(), &present, self.waste_factor);
        if file_bytes >= FILE_BYTES_MIN && has_paused && is_needed {
            self.measured = Instant::now();
            let live_bytes = stop.run_until_cancelled(state.live_bytes()).await.transpose()?;
            self.last_measurement = live_bytes.map(|live_bytes| Measurement { size: present, live_bytes });
            self.live_bytes = live_bytes.filter(|live| live * self.waste_factor <= file_bytes);
        }

        let Some(live_bytes) = self.live_bytes.filter(|live| live * WASTE_FACTOR <= room_bytes) else {
            return Ok(Report::default());
        };
        let result = self.raft.rewrite_in_turn(state, stop).await;
        if stop.is_cancelled() || !result.context("cannot rewrite the state file, so it keeps its size")? {
            return Ok(Report::default());
        }
        self.live_bytes = None;
        let new_bytes = state.size().await?.file_bytes;
        self.waste_factor = if new_bytes < FILE_BYTES_MIN {
            WASTE_FACTOR
        } else {
            WASTE_FACTOR.max(2 * new_bytes / live_bytes.max(1) + 1)
        };
        info!(
            "rewrote the state file: it has {} instead of {}, for {} of records",
            size(new_bytes),
            size(file_bytes),
            size(live_bytes)
        );
        Ok(Report { done: 1, more: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(path: &str, file_bytes: u64, growth_bytes: i64) -> Size {
        Size { path: path.into(), file_bytes, room_bytes: 0, growth_bytes }
    }

    #[test]
    fn a_file_is_only_measured_if_it_may_have_become_mostly_free() {
        let half_full = Measurement { size: size("a", 100, 7), live_bytes: 50 };
        // Such a file stays if the disk has no room for its copy.
        let mostly_free = Measurement { size: size("a", 100, 7), live_bytes: 10 };

        for (case, last, present, expected) in [
            ("after a restart", None, size("a", 100, 0), true),
            ("filled by this process", None, size("a", 100, 40), false),
            ("idle", Some(&half_full), size("a", 100, 7), false),
            ("few removals", Some(&half_full), size("a", 100, -17), false),
            ("many removals", Some(&half_full), size("a", 100, -18), true),
            ("doubled by new records", Some(&half_full), size("a", 200, 40), false),
            ("doubled by a long read", Some(&half_full), size("a", 200, 7), true),
            ("replaced by a snapshot", Some(&half_full), size("b", 100, 0), true),
            ("idle and mostly free", Some(&mostly_free), size("a", 100, 7), false),
        ] {
            assert_eq!(needs_measurement(last, &present, WASTE_FACTOR), expected, "{case}");
        }
    }
}
