//! The cache's share of its disk, which also holds the Raft log, and on a shared machine the files of others.

use flotilla_base::config::Room;
use rustix::fs::statvfs;
use std::path::Path;

/// The cache leaves free the disk's size divided by this number, or [`SPARE_MAX`] bytes if that is less.
const SPARE_SHARE: u64 = 4;
const SPARE_MAX: u64 = 16 << 30;
/// Bounds of the size `auto`. The upper one limits the memory of the index, and the number of files.
const AUTO_MIN: u64 = 2 << 30;
const AUTO_MAX: u64 = 64 << 30;

/// The bytes of a disk.
#[derive(Clone, Copy, Default)]
pub(super) struct DiskSpace {
    total: u64,
    free: u64,
}

impl DiskSpace {
    /// The disk of a directory; one of size zero if it is unknown. Blocks.
    pub(super) fn of(directory: &Path) -> Self {
        // The directory of a stateless node may be deleted while it runs.
        let Some(disk) = directory.ancestors().find_map(|dir| statvfs(dir).ok()) else { return Self::default() };
        Self { total: disk.f_blocks * disk.f_frsize, free: disk.f_bavail * disk.f_frsize }
    }

    /// Bytes that new files of the cache may take.
    pub(super) fn usable(self) -> u64 {
        self.free.saturating_sub(SPARE_MAX.min(self.total / SPARE_SHARE))
    }

    /// The capacity of a cache with the setting `blobcache.disk`, whose files take `held` bytes of this disk now.
    pub(super) fn capacity(self, setting: Room, held: u64) -> u64 {
        let without_cache = Self { free: self.free + held, ..self };
        let wanted = if setting == Room::AUTO { without_cache.automatic_size() } else { setting.0 };

        // A third is for the excess that `Folder::reserve` allows.
        wanted.min(without_cache.usable() / 3 * 2)
    }

    /// [`SPARE_MAX`] does not count here, because alerts and the evictions of Kubernetes go by percent.
    fn automatic_size(self) -> u64 {
        let surplus = self.free.saturating_sub(self.total / SPARE_SHARE);
        (surplus / 2).clamp(AUTO_MIN, AUTO_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn the_capacity_follows_the_disk_but_not_the_files_of_the_cache() {
        for (total, free, setting, expected) in [
            (100, 95, Room::AUTO, 35),
            (1_000, 900, Room::AUTO, 64),
            (1_000, 200, Room::AUTO, 2),
            (8, 2, Room::AUTO, 0),
            (1_000, 900, Room(500 * GIB), 500),
            (100, 46, Room(500 * GIB), 20),
            (100, 95, Room(0), 0),
        ] {
            for held in [0, expected] {
                let disk = DiskSpace { total: total * GIB, free: (free - held) * GIB };
                assert_eq!(disk.capacity(setting, held * GIB), expected * GIB, "{free} of {total} GiB are free");
            }
        }
    }
}
