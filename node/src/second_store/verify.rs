//! The part of `flotillactl verify` that concerns the archives and the second store. It runs on any node, beside the leader's copy.
//! That is safe because it only replaces damaged objects, with the bytes that the leader would copy, and adds snapshots.

use super::SecondaryStore;
use crate::{
    backup::{
        check, log,
        read::{Archive, Point},
    },
    integrity::{
        transfer::{self, Copied},
        verify::Backups,
    },
    storage::marker::{Claim, Marker, ensure_ours},
};
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_base::rate::Rate;
use flotilla_blobstore::BlobStore;
use flotilla_proto::wire::metadata::Segment;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// Longest wait for the second store to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(500);

#[async_trait]
impl Backups for SecondaryStore {
    async fn repair_first_archive(&self, report: &(dyn Fn(String) + Sync)) -> anyhow::Result<()> {
        if !self.has_archive {
            return Ok(());
        }
        let store = self.stores.current();
        let place = self.place()?;
        let Some(damage) = check::find_damage(store, &place).await? else { return Ok(()) };
        report(format!("the metadata backup in the first store is damaged, and gets a new snapshot: {damage}"));

        ensure_ours(&*self.raft, &**store).await?;
        check::begin_snapshot(&self.raft, store, &place).await?.finish(&**store).await.map(drop)
    }

    async fn repair_second_archive(&self, report: &(dyn Fn(String) + Sync)) -> anyhow::Result<()> {
        let Some(claim) = self.claim_of_whole_copy()? else { return Ok(()) };
        claim.ensure_holds().await?;
        let place = self.place()?;
        let Some(damage) = check::find_damage(&claim.store, &place).await? else { return Ok(()) };
        report(format!("the metadata backup in the second store is damaged, and gets a new snapshot: {damage}"));

        // With its last part, a restore would use the snapshot. So its blobs must be there first.
        let snapshot = check::begin_snapshot(&self.raft, &claim.store, &place).await?;
        self.wait_for_copy().await?;
        claim.ensure_holds().await?;
        snapshot.finish(&*claim.store).await.map(drop)
    }

    fn second_store(&self) -> anyhow::Result<Option<Arc<dyn BlobStore>>> {
        Ok(self.claim_of_whole_copy()?.map(|claim| claim.store))
    }

    async fn wait_for_copy(&self) -> anyhow::Result<()> {
        let pair = self.stores.pair().context("this node has no second store")?;
        let wanted = self.raft.applied_index();
        let catch_up = async {
            while !self.has_copied(&pair.secondary, wanted).await? {
                sleep(POLL).await;
            }
            Ok(())
        };
        timeout(CATCH_UP_TIMEOUT, catch_up).await.context("it has not caught up: see `flotillactl store status`")?
    }

    async fn copy_again(&self, segments: &[Segment], rate: &Rate) -> anyhow::Result<Copied> {
        let claim = self.claim_of_whole_copy()?.context("the leader has begun a new copy")?;
        claim.ensure_holds().await?;

        let mut damaged = Vec::new();
        for segment in segments {
            // Without checksums, only the digest of the whole blob shows damage.
            if segment.crcs.is_empty() || !transfer::is_intact(&claim.store, segment).await? {
                damaged.push(segment);
            }
        }

        for segment in damaged {
            if transfer::replace(self.stores.current(), &claim.store, segment, rate).await? == Copied::SourceLost {
                return Ok(Copied::SourceLost);
            }
        }
        Ok(Copied::Done)
    }
}

impl SecondaryStore {
    /// `None` unless the second store should have everything. The status reports why it does not.
    fn claim_of_whole_copy(&self) -> anyhow::Result<Option<Claim>> {
        let copy = self.copy_record()?.filter(|copy| copy.is_whole && !self.has_conflict());
        let Some((pair, copy)) = self.stores.pair().zip(copy) else { return Ok(None) };
        Ok(Some(Claim::new(pair.secondary, Marker::from(self.store_record()?), copy.id)))
    }

    /// True if `store` has the blobs of all log entries up to `index`. The leader archives an entry only after its blobs.
    async fn has_copied(&self, store: &Arc<dyn BlobStore>, index: u64) -> anyhow::Result<bool> {
        let Some(end) = Archive::open(store, self.place()?).await?.end().await? else { return Ok(false) };
        if end.index >= index {
            return Ok(true);
        }

        // Entries that only advance the clock are archived late, and are no lag. Its length, and so the time, does not matter here.
        let lag = log::lag(&self.raft, Point { index: end.index, wall_ms: 0 }).await?;
        Ok(lag.is_zero())
    }
}
