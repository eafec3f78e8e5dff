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

/// True if both directories exist, and are on the same volume.
pub(super) fn share_volume(one: &Path, other: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
    device(one).is_some_and(|one| Some(one) == device(other))
}

/// Bytes that blobs may still take on the volume of `directory`. Unlimited if the volume does not tell its size.
pub(super) fn spare_bytes(directory: &Path) -> u64 {
    let Some(volume) = rustix::fs::statvfs(directory).ok().filter(|volume| volume.f_blocks > 0) else {
        return u64::MAX;
    };
    let headroom = (volume.f_blocks.saturating_mul(volume.f_frsize) / SHARE).clamp(BYTES_MIN, BYTES_MAX);
    volume.f_bavail.saturating_mul(volume.f_frsize).saturating_sub(headroom)
}

/// Fails like a full disk if writing this many bytes would use up some of the headroom.
pub(super) fn check(directory: &Path, bytes: usize) -> io::Result<()> {
    if bytes as u64 <= spare_bytes(directory) { Ok(()) } else { Err(Errno::NOSPC.into()) }
}
