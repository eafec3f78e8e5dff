//! Watches the heartbeats in one store. It compares listings, so it needs no clock but its own.

use super::Folders;
use crate::backup::format::Place;
use anyhow::Context as _;
use flotilla_blobstore::{BlobStore, Key, Listed};
use flotilla_proto::wire::cluster::Beacon;
use futures_util::{
    TryStreamExt as _,
    future::{try_join, try_join_all},
};
use prost::Message as _;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, timeout};

/// Longest wait for one round of requests.
pub(in crate::degraded) const READ_WAIT: Duration = Duration::from_secs(4);
/// Largest announcement that is read, in bytes.
const BYTES_MAX: u64 = 1 << 20;
/// Number of announcements whose pulses are watched. After the disks went back in time, the leader's may not sort first.
const WATCHED_MAX: usize = 3;

pub(in crate::degraded) struct HeartbeatReader {
    folders: Folders,
    /// The newest first.
    announcements: Vec<Listed>,
    /// The keys of all announcements and pulses at the last read.
    keys: Option<BTreeSet<String>>,
    /// Content of the newest announcement.
    pub(crate) newest: Option<Beacon>,
    /// End of the first read, or of the last one that found a new heartbeat.
    pub(crate) quiet_since: Instant,
    /// True if any read after the first has found a new heartbeat.
    pub(crate) has_seen_heartbeat: bool,
}

impl HeartbeatReader {
    pub(crate) fn new(place: Place) -> Self {
        Self {
            folders: Folders(place),
            announcements: Vec::new(),
            keys: None,
            newest: None,
            quiet_since: Instant::now(),
            has_seen_heartbeat: false,
        }
    }

    /// Updates the fields.
    pub(crate) async fn read(&mut self, store: &dyn BlobStore) -> anyhow::Result<()> {
        // The announcements seldom change, so one round trip is usually enough. That matters on a slow store.
        let both = try_join(list(store, self.folders.announcements()), self.list_pulses(store, &self.announcements));
        let (announcements, mut pulses) = timeout(READ_WAIT, both).await??;
        if announcements != self.announcements {
            let both = try_join(read_content(store, announcements.first()), self.list_pulses(store, &announcements));
            (self.newest, pulses) = timeout(READ_WAIT, both).await??;
            self.announcements = announcements;
        }

        // Objects that vanish are no sign of life: somebody may be emptying the store.
        let keys: BTreeSet<String> =
            self.announcements.iter().chain(&pulses).map(|listed| listed.key.clone()).collect();
        let has_new_key = self.keys.as_ref().is_some_and(|before| !keys.is_subset(before));
        if has_new_key || self.keys.is_none() {
            self.quiet_since = Instant::now();
        }
        self.has_seen_heartbeat |= has_new_key;
        self.keys = Some(keys);
        Ok(())
    }

    async fn list_pulses(&self, store: &dyn BlobStore, announcements: &[Listed]) -> anyhow::Result<Vec<Listed>> {
        let folders: Vec<String> =
            announcements.iter().take(WATCHED_MAX).filter_map(|listed| self.folders.pulses_of(&listed.key)).collect();
        Ok(try_join_all(folders.into_iter().map(|folder| list(store, folder))).await?.concat())
    }
}

async fn list(store: &dyn BlobStore, prefix: String) -> anyhow::Result<Vec<Listed>> {
    Ok(store.list(&prefix, None).await?.objects)
}

async fn read_content(store: &dyn BlobStore, announcement: Option<&Listed>) -> anyhow::Result<Option<Beacon>> {
    let Some(Listed { key, length }) = announcement else { return Ok(None) };
    let pieces = store.read(&Key::archived(key)?, 0..BYTES_MAX.min(*length)).await?;
    let bytes = pieces.try_collect::<Vec<_>>().await?.concat();
    Beacon::decode(bytes.as_slice()).map(Some).with_context(|| format!("{key} is damaged"))
}
