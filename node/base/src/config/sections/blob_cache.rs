//! Section `blobcache`.

use crate::config::{
    key::section,
    kind::{Kind, Wrong, is_off, size, wrong},
};
use serde_json::Value;

section! {
    /// Section `blobcache`: this node's copies of blobs in a bucket.
    #[derive(Clone, Copy, Debug)]
    pub struct BlobCache {
        /// Size of the in-memory [blob cache](storage.md), which holds blobs of up to 256 KiB. It is used only with an
        /// object store. `off` disables it.
        memory: Room = "blobcache.memory", "32MiB";
        /// Size of the on-disk blob cache in the data directory, which holds blobs larger than 256 KiB. `auto` chooses
        /// between 2 GiB and 64 GiB, depending on free disk space. `off` disables it.
        "blobcache.disk", "auto";
        fn(loader) {
            /// `blobcache.disk`; `u64::MAX` for `auto`.
            disk: Room = loader.read::<RoomOrAuto>("blobcache.disk").0;
        }
    }
}

/// A size in bytes; 0 for `off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room(pub u64);

impl Room {
    /// A size that follows the disk.
    pub const AUTO: Self = Self(u64::MAX);
}

struct RoomOrAuto(Room);

impl Kind for RoomOrAuto {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        if value.as_str().is_some_and(|text| text.eq_ignore_ascii_case("auto")) {
            return Ok(Self(Room::AUTO));
        }
        Room::parse(value)
            .map(Self)
            .map_err(|_| wrong("expected a size", "write a size, like `10GiB`, or `auto` or `off`"))
    }
}

impl Kind for Room {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let bytes = if is_off(value) { Some(0) } else { value.as_str().and_then(size) };
        bytes.map(Self).ok_or_else(|| wrong("expected a size", "write a size, like `256MiB` or `10GiB`, or `off`"))
    }
}
