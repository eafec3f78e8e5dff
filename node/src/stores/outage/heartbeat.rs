//! The leader's sign of life in the blob store, for members that cannot reach it.
//!
//! A beacon is the object `leader/<term>-<count>` in the archive of the cluster. Both numbers count down, so that a listing begins
//! with the newest one. A healthy cluster writes one for each term and each change of its content.

use super::{Outage, POLL, Store, rules::BEACON};
use crate::{
    blobstore::{Key, Listed},
    metadata::{self, MetadataStore as _, View},
    stores::archive::write,
    telemetry::Throttle,
};
use anyhow::Context as _;
use flotilla_proto::wire::cluster::Beacon;
use futures_util::{StreamExt as _, TryStreamExt as _, stream::FuturesUnordered};
use prost::Message as _;
use tokio::time::{Instant, sleep};

/// Largest beacon that is read, in bytes.
const BYTES_MAX: u64 = 1 << 20;
/// Largest number of beacons under way. A request that hangs must not hold up the next beacon.
const WRITES_MAX: usize = 16;

impl Outage {
    /// Writes beacons while this node leads a majority. Never returns.
    pub(super) async fn write_beacons(&self, store: &Store) {
        let warned = Throttle::default();
        let mut writes = FuturesUnordered::new();
        let mut last = None;
        let mut has_failed = false;
        let mut count = 0;
        let mut next = Instant::now();
        loop {
            if let Some((beacon, is_missed)) = self.beacon() {
                let term = self.raft.status().term;
                let current = Some((term, beacon.clone()));
                let is_due = current != last || (is_missed || has_failed) && Instant::now() >= next;
                if is_due && writes.len() < WRITES_MAX {
                    last = current;
                    next = Instant::now() + BEACON;
                    count += 1;
                    writes.push(store.replace_beacon(term, count, beacon));
                }
            }
            tokio::select! {
                () = sleep(POLL) => {}
                Some(written) = writes.next() => {
                    has_failed = written.is_err();
                    if let Err(error) = written {
                        warned.warn(|| format!("cannot write the beacon for nodes that are cut off: {error:#}"));
                    }
                }
            }
        }
    }

    /// The beacon, and true if a member does not follow this leader. `None` if this node writes none.
    fn beacon(&self) -> Option<(Beacon, bool)> {
        if !(self.raft.is_leader() && self.has_leader() && self.ownership.has_owned()) {
            return None;
        }
        let members = self.raft.members()?;
        let (membership, has_old_voter) = self.raft.committed_members()?;
        let was_always_alone = members.others().next().is_none() && membership.log_id.is_none_or(|id| id.index == 0);
        let is_missed = members.others().any(|id| members.answers.get(&id).is_none_or(|(_, answer)| !answer.serves));
        let has_policy = has_policy(&self.raft.view().ok()?).ok()?;
        (!was_always_alone).then_some((Beacon { membership: Some(membership), has_old_voter, has_policy }, is_missed))
    }
}

/// The field of the beacon. A greater value admits fewer callers by the configuration alone.
pub(super) fn has_policy(view: &View) -> Result<Option<bool>, metadata::Error> {
    Ok(view.cluster()?.access.map(|access| access.policy_version > 0))
}

impl Store {
    /// The beacons, the newest first.
    pub(super) async fn beacons(&self) -> anyhow::Result<Vec<Listed>> {
        Ok(self.blobs.list(&self.beacon_prefix(), None).await?.objects)
    }

    pub(super) async fn read_beacon(&self, listed: &Listed) -> anyhow::Result<Beacon> {
        let pieces = self.blobs.read(&Key::archived(&listed.key)?, 0..listed.length.min(BYTES_MAX)).await?;
        let bytes = pieces.try_collect::<Vec<_>>().await?.concat();
        Beacon::decode(bytes.as_slice()).with_context(|| format!("{} is damaged", listed.key))
    }

    /// Writes a beacon, and deletes the older ones. The next call deletes those that are left.
    async fn replace_beacon(&self, term: u64, count: u64, beacon: Beacon) -> anyhow::Result<()> {
        let key =
            Key::archived(&format!("{}{:016x}-{:016x}", self.beacon_prefix(), u64::MAX - term, u64::MAX - count))?;
        write::object(&*self.blobs, key.clone(), vec![beacon.encode_to_vec().into()]).await?;

        let older = self.blobs.list(&self.beacon_prefix(), Some(key.as_str())).await?.objects;
        self.blobs.delete(older.iter().filter_map(|listed| Key::archived(&listed.key).ok()).collect()).await;
        Ok(())
    }

    fn beacon_prefix(&self) -> String {
        format!("{}leader/", self.place.prefix())
    }
}
