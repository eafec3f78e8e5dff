//! The free space that blobs leave on a volume which also holds the node's metadata.
//!
//! A node whose volume is nearly full refuses every change, including deletes, and stops garbage collection. If blobs could fill
//! the volume that far, nothing but a larger volume would help. So they stop much earlier, and the store counts as full. The
//! archive of the metadata may use the headroom.

use rustix::io::Errno;
use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path};

/// The headroom is the size of the volume divided by this number, within the limits. The lower one is twice the free space from
/// which the metadata accepts changes again.
const SHARE: u64 = 20;
const BYTES_MIN: u64 = 192 << 20;
const BYTES_MAX: u64 = 1 << 30;
/// The pull-through cache keeps the same share free above the headroom, up to this size.
const MARGIN_MAX: u64 = 10 << 30;

/// True if both directories exist, and are on the same volume.
pub(super) fn share_volume(one: &Path, other: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
    device(one).is_some_and(|one| Some(one) == device(other))
}

struct Volume {
    size: u64,
    free: u64,
}

impl Volume {
    /// `None` if the volume does not tell its size.
    fn of(directory: &Path) -> Option<Self> {
        let found = rustix::fs::statvfs(directory).ok().filter(|found| found.f_blocks > 0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Some(Self { size: bytes(found.f_blocks), free: bytes(found.f_bavail) })
    }

    fn headroom(&self) -> u64 {
        (self.size / SHARE).clamp(BYTES_MIN, BYTES_MAX)
    }
}

/// Bytes that blobs may still take on the volume of `directory`. Unlimited if the volume does not tell its size.
pub(super) fn spare_bytes(directory: &Path) -> u64 {
    Volume::of(directory).map_or(u64::MAX, |volume| volume.free.saturating_sub(volume.headroom()))
}

/// Bytes that the pull-through cache should give up, so that new layers fit above the headroom.
pub(super) fn shortage(directory: &Path) -> u64 {
    Volume::of(directory).map_or(0, |volume| {
        let margin = (volume.size / SHARE).clamp(BYTES_MIN, MARGIN_MAX);
        (volume.headroom() + margin).saturating_sub(volume.free)
    })
}

/// Fails like a full disk if writing this many bytes would use up some of the headroom.
pub(super) fn check(directory: &Path, bytes: usize) -> io::Result<()> {
    if bytes as u64 <= spare_bytes(directory) { Ok(()) } else { Err(Errno::NOSPC.into()) }
}
