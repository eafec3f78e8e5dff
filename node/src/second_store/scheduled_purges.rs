//! Deletes the layers of a `delete --purge --everywhere` from the second store, after a delay.
//!
//! The second store must survive a stolen admin login. A second admin's approval would not ensure that, because an admin can create
//! admins. So the delay comes from the configuration file, which no login can change, and `status` reports the purge meanwhile.

use super::SecondaryStore;
use crate::gc::collects;
use anyhow::Result;
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::workers::{Report, Worker};
use flotilla_client::{text::visible, words};
use flotilla_metadata::{MetadataStore, View, clock::millis, query::ScheduledPurge};
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// The purge of an admin waits for this fraction of `backup.deletedelay`.
const DELAY_DIVISOR: u32 = 10;
/// An operator's command deletes the copies itself. The leader takes over after this time, in case the command has failed.
const OPERATOR_DELAY: Duration = Duration::from_secs(60);

impl SecondaryStore {
    /// The time for which a purge waits. `None` if there is no second store, or nothing is ever deleted from it.
    pub(crate) fn purge_delay(&self, is_by_operator: bool) -> Option<Duration> {
        let of_admin = self.settings.as_ref()?.delete_delay? / DELAY_DIVISOR;
        Some(if is_by_operator { OPERATOR_DELAY.min(of_admin) } else { of_admin })
    }

    /// Schedules the deletion of the copies of these blobs after `delay`, unless it is scheduled for an earlier time already.
    pub(crate) async fn schedule_purge(
        &self,
        mut blobs: BTreeSet<Bytes>,
        delay: Duration,
        by: &str,
        reason: &str,
    ) -> Result<()> {
        let view = self.raft.view()?;
        let due_mono = view.mono()?.saturating_add(millis(delay));
        for earlier in view.scheduled_purges()?.into_iter().filter(|earlier| earlier.purge.due_mono <= due_mono) {
            earlier.purge.blobs.iter().for_each(|blob| _ = blobs.remove(blob));
        }
        drop(view);

        for blobs in Vec::from_iter(blobs).chunks(WORK_MAX) {
            let purge = wire::SecondStorePurge {
                blobs: blobs.to_vec(),
                due_mono,
                delay_ms: millis(delay),
                by: by.to_owned(),
                reason: reason.to_owned(),
            };
            self.change_schedule(wire::ScheduleSecondStorePurge { purge: Some(purge), finished: Vec::new() }).await?;
        }
        Ok(())
    }

    /// Ends the scheduled purges whose copies an operator has deleted before their time.
    pub(crate) async fn end_finished_purges(&self) -> Result<()> {
        let all = self.raft.view()?.scheduled_purges()?;
        for ScheduledPurge { id, purge } in all {
            let keys = keys_of(&self.raft.view()?, &purge)?;
            if let Some(keys) = keys
                && self.copies_among(&keys).await?.is_empty()
            {
                self.end_purge(id).await?;
            }
        }
        Ok(())
    }

    /// One problem for each person with a scheduled purge, if this node leads.
    pub(super) fn scheduled_purge_problems(&self) -> Vec<String> {
        let is_responsible = self.settings.is_some() && self.leads_since.lock().is_some();
        let purges = is_responsible.then(|| self.describe_scheduled_purges().ok()).flatten().unwrap_or_default();
        purges.into_iter().map(|purge| format!("the second store will lose {purge}")).collect()
    }

    /// One text for each person, with the time and the reason of their first purge.
    pub(crate) fn describe_scheduled_purges(&self) -> Result<Vec<String>> {
        let view = self.raft.view()?;
        let mono = view.mono()?;
        let mut by_person: BTreeMap<String, (wire::SecondStorePurge, usize)> = BTreeMap::new();
        for ScheduledPurge { purge, .. } in view.scheduled_purges()? {
            let layers = purge.blobs.len();
            by_person.entry(purge.by.clone()).or_insert((purge, 0)).1 += layers;
        }

        let describe = |(first, layers): (wire::SecondStorePurge, usize)| {
            let layers = words::count(layers as u64, "layer");
            let left = words::duration(first.due_mono.saturating_sub(mono));
            visible(&format!(
                "{layers} that {} has purged, due in {left}, with the reason {:?}",
                first.by, first.reason
            ))
            .into()
        };
        Ok(by_person.into_values().map(describe).collect())
    }

    async fn end_purge(&self, id: Bytes) -> Result<()> {
        self.change_schedule(wire::ScheduleSecondStorePurge { purge: None, finished: vec![id] }).await
    }

    async fn change_schedule(&self, change: wire::ScheduleSecondStorePurge) -> Result<()> {
        let metadata: &dyn MetadataStore = &*self.raft;
        Ok(metadata.change(change).await.map(drop)?)
    }
}

/// The keys to delete. `None` while the purge has not ended in the first store. A blob that was pushed again keeps all its copies.
fn keys_of(view: &View, purge: &wire::SecondStorePurge) -> Result<Option<BTreeSet<String>>> {
    let mut gone = BTreeSet::new();
    for blob in &purge.blobs {
        if view.is_being_purged(blob)? {
            return Ok(None);
        }
        gone.extend(view.stored_blob(blob)?.is_none().then(|| blob.clone()));
    }

    let keys = BTreeSet::from_iter(view.stored_copies(&gone)?.into_values().flat_map(|copies| copies.keys));
    for key in &keys {
        if super::purge::is_live_in_first_store(view, key)? {
            return Ok(None);
        }
    }
    Ok(Some(keys))
}

/// True if each blob has been gone for the whole delay. Otherwise an intruder could push the images again to hide the purge, and
/// purge them a second time just before it is due.
fn has_waited(view: &View, purge: &wire::SecondStorePurge) -> Result<bool> {
    for blob in &purge.blobs {
        let is_recent = view.last_removal_of(blob)?.saturating_add(purge.delay_ms) > view.mono()?;
        if is_recent && view.stored_blob(blob)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Carries out the purges that are due, on the leader.
pub(crate) struct ScheduledPurges(pub(crate) Arc<SecondaryStore>);

impl ScheduledPurges {
    pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
}

#[async_trait]
impl Worker for ScheduledPurges {
    const NAME: &'static str = "copy_purge";

    async fn pass(&mut self, _stop: &CancellationToken) -> Result<Report> {
        let store = &self.0;
        let view = store.raft.view()?;
        let mono = view.mono()?;
        let mut due = if collects(&view)? { view.scheduled_purges()? } else { Vec::new() };
        due.retain(|scheduled| scheduled.purge.due_mono <= mono);
        drop(view);

        let mut report = Report::default();
        for ScheduledPurge { id, purge } in due {
            let view = store.raft.view()?;
            let Some(keys) = keys_of(&view, &purge)? else { continue };
            if !has_waited(&view, &purge)? {
                continue;
            }
            drop(view);

            let bytes = store.delete_purged(&keys).await?;
            warn!("deleted {} from the second store, which {} had purged", words::size(bytes), purge.by);
            store.end_purge(id).await?;
            report.done += 1;
        }
        Ok(report)
    }
}
