//! The worker that gives the free space of the state file back.
//!
//! A node measures its file at most once after a start, and again after many deletions. A rewrite waits while another
//! node rewrites its file, or while the disk has no space for the copy. After a crash, the old file stays in use.

use super::RaftStore;
use crate::storage::state_machine::rewrite::Size;
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Scope, Worker};
use flotilla_client::words::size;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Smaller files are left alone.
const FILE_BYTES_MIN: u64 = 32 << 20;
/// A file is mostly free if it is this many times as large as its records. Pages are partly filled, and a file grows by doubling.
const WASTE_FACTOR: u64 = 4;
/// The file is measured again once its records have shrunk by its size divided by this number.
const REMOVED_DIVISOR: u64 = 32;
/// Shortest time between two measurements, for each MiB of the file. A measurement reads all of it.
const PAUSE_MS_PER_MIB: u64 = 500;

pub struct Shrink {
    raft: Arc<RaftStore>,
    measured: Instant,
    /// `None` before the first pass.
    removals: Option<Removals>,
    /// Size of the records, while the file waits for its turn.
    live_bytes: Option<u64>,
    /// The factor from which a rewrite is worth it. It is higher after one that has left much free space.
    waste_factor: u64,
}

/// Follows the removals from the file, to tell when it is worth reading all of it.
struct Removals {
    path: PathBuf,
    /// The highest [`Size::growth_bytes`] since the last measurement.
    peak_bytes: i64,
    /// True until the first measurement of a large file that an earlier process has left.
    are_unknown: bool,
}

impl Removals {
    fn at_start(size: &Size) -> Self {
        Self { are_unknown: size.opened_bytes >= FILE_BYTES_MIN, ..Self::none(size) }
    }

    fn none(size: &Size) -> Self {
        Self { path: size.path.clone(), peak_bytes: size.growth_bytes, are_unknown: false }
    }

    /// Takes note of the `present` size. Returns true if the records may have shrunk by much.
    fn are_many(&mut self, present: &Size) -> bool {
        // A snapshot or a rewrite leaves a compact file.
        if self.path != present.path {
            *self = Self::none(present);
        }

        self.peak_bytes = self.peak_bytes.max(present.growth_bytes);
        let removed_bytes = self.peak_bytes.abs_diff(present.growth_bytes);
        self.are_unknown || removed_bytes >= present.file_bytes / REMOVED_DIVISOR
    }
}

impl Shrink {
    /// Time between two passes.
    pub const INTERVAL: Duration = Duration::from_secs(5);

    pub fn new(raft: Arc<RaftStore>) -> Self {
        Self { raft, measured: Instant::now(), removals: None, waste_factor: WASTE_FACTOR, live_bytes: None }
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
        let may_be_mostly_free = self.removals.get_or_insert_with(|| Removals::at_start(&present)).are_many(&present);
        if file_bytes >= FILE_BYTES_MIN && has_paused && may_be_mostly_free {
            self.measured = Instant::now();
            let live_bytes = stop.run_until_cancelled(state.live_bytes()).await.transpose()?;
            self.removals = Some(Removals::none(&present));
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

    fn size(path: &str, file_mib: u64, growth_mib: i64) -> Size {
        let file_bytes = file_mib << 20;
        Size { path: path.into(), file_bytes, opened_bytes: 0, room_bytes: 0, growth_bytes: growth_mib << 20 }
    }

    #[test]
    fn a_file_is_only_measured_after_many_removals() {
        let mut removals = Removals::at_start(&size("a", 160, 30));
        for (case, present, expected) in [
            ("filled", size("a", 320, 60), false),
            ("idle", size("a", 320, 60), false),
            ("few removals", size("a", 320, 51), false),
            ("many removals", size("a", 320, 50), true),
            ("replaced by a snapshot", size("b", 320, 0), false),
            ("removals from the snapshot", size("b", 320, -10), true),
        ] {
            assert_eq!(removals.are_many(&present), expected, "{case}");
        }
    }

    #[test]
    fn a_large_file_is_measured_once_after_a_start() {
        let idle = Size { opened_bytes: 320 << 20, ..size("a", 320, 0) };
        assert!(Removals::at_start(&idle).are_many(&idle));
        assert!(!Removals::none(&idle).are_many(&idle));
    }
}
