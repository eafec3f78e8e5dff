//! Progress of the archive, as the leader knows it.

use super::{format::SnapshotName, read::Point};

/// Cost of reading one more object during a restore, in bytes.
pub(crate) const OBJECT_COST: u64 = 16 << 10;
/// Cost of the log from which a new snapshot is due, even if the last one was smaller.
const LOG_COST_MIN: u64 = 32 << 20;

/// Content of the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Generation of the store when this node has read the archive.
    pub(crate) generation: u64,
    /// Index of the last archived entry.
    pub(crate) last: u64,
    /// Term of this entry; 0 if it is unknown.
    pub(crate) last_term: u64,
    /// Latest time in the archive, in Unix milliseconds.
    pub(crate) wall_ms: u64,
    /// All entries from this index up to `last` are archived.
    pub(crate) since: u64,
    /// The newest snapshot, and its length in bytes.
    pub(crate) snapshot: Option<(SnapshotName, u64)>,
    /// Cost of reading the log after this snapshot, in bytes.
    pub(crate) log_cost: u64,
}

impl Progress {
    /// An archive without a snapshot, whose log begins after this index.
    pub(super) fn starting_after(index: u64) -> Self {
        Self { last: index, since: index + 1, ..Self::default() }
    }

    /// The last moment that can be restored.
    pub(super) fn restorable(&self) -> Option<Point> {
        Some(Point { index: self.reach()?, wall_ms: self.wall_ms })
    }

    /// Last entry up to which the cluster can be restored. `None` until there is a snapshot after the last hole. Entries that only
    /// the snapshot has do not count: a restore that has begun with an earlier one reads them from the log.
    pub(crate) fn reach(&self) -> Option<u64> {
        let (snapshot, _) = self.snapshot.as_ref()?;
        (snapshot.index + 1 >= self.since).then_some(self.last)
    }

    /// True if a new snapshot is needed: to restore the cluster at all, to restore it faster, or because the last one is older than
    /// `age_max_ms`. `mono_ms` is the replicated time.
    pub(crate) fn is_snapshot_due(&self, mono_ms: u64, age_max_ms: u64) -> bool {
        let Some((snapshot, bytes)) = self.snapshot.as_ref().filter(|_| self.reach().is_some()) else { return true };
        self.log_cost > LOG_COST_MIN.max(*bytes) || snapshot.mono_ms.saturating_add(age_max_ms) <= mono_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(since: u64, last: u64, snapshot: Option<(u64, u64)>) -> Progress {
        let snapshot = snapshot.map(|(index, bytes)| (SnapshotName::new(index, 1, 1_000, 0), bytes));
        Progress { wall_ms: 0, generation: 0, last, last_term: 1, since, snapshot, log_cost: 0 }
    }

    #[test]
    fn the_archive_reaches_as_far_as_its_entries_have_no_gap() {
        assert_eq!(progress(5, 9, None).reach(), None);
        assert_eq!(progress(5, 9, Some((3, 1))).reach(), None, "entry 4 is missing");
        assert_eq!(progress(5, 9, Some((4, 1))).reach(), Some(9));
        assert_eq!(progress(5, 4, Some((7, 1))).reach(), Some(4), "the log lacks the entries 5 to 7");
    }

    #[test]
    fn a_snapshot_is_due_after_a_hole_a_long_log_or_a_long_time() {
        let day = 86_400_000;
        assert!(progress(5, 9, None).is_snapshot_due(0, day) && progress(5, 9, Some((3, 1))).is_snapshot_due(0, day));
        let of_cost = |log_cost, bytes| Progress { log_cost, ..progress(5, 9, Some((4, bytes))) };
        assert!(!of_cost(LOG_COST_MIN, 1).is_snapshot_due(1_000, day));
        assert!(of_cost(LOG_COST_MIN + 1, 1).is_snapshot_due(1_000, day));
        assert!(!of_cost(LOG_COST_MIN + 1, LOG_COST_MIN + 1).is_snapshot_due(1_000, day));
        assert!(of_cost(0, 1).is_snapshot_due(1_000 + day, day) && !of_cost(0, 1).is_snapshot_due(999 + day, day));
    }
}
