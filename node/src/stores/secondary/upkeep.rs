//! Compares the second store with the state: for the first copy, for each new leader, and then regularly.

use super::{
    POLL, SecondaryStore, Task,
    claim::Claim,
    expiry,
    repair::{Losses, run_all},
};
use crate::{
    config,
    metadata::{MetadataStore as _, query::LiveObject},
    stores::{
        archive::{format::Place, lineage::Lineage},
        repair::{comparison::Comparison, transfer},
        roles::Pair,
    },
    workers::gc::Rate,
};
use std::{convert::Infallible, time::Duration};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// Limits of the time between two comparisons, and between two snapshots.
const INTERVAL_MIN: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
/// Time between two reports of the first copy's progress.
const REPORT: Duration = Duration::from_secs(2);

/// Time between two comparisons, and between two snapshots.
pub(super) fn interval(settings: &config::SecondStore) -> Duration {
    settings.delete_delay.map_or(INTERVAL_MAX, |delay| (delay / 8).clamp(INTERVAL_MIN, INTERVAL_MAX))
}

/// One pass over all objects.
struct Pass {
    comparison: Comparison,
    losses: Losses,
    /// True if it writes down the objects that are no longer needed.
    notes_unneeded: bool,
    /// True if the follower of the log runs beside it.
    has_follower: bool,
    /// Number of objects that the second store lacked.
    missing: usize,
}

impl Pass {
    fn for_first_copy(comparison: Comparison) -> Self {
        Self { comparison, losses: Losses::default(), notes_unneeded: false, has_follower: false, missing: 0 }
    }

    fn for_upkeep(comparison: Comparison, notes_unneeded: bool) -> Self {
        Self { notes_unneeded, has_follower: true, ..Self::for_first_copy(comparison) }
    }
}

impl SecondaryStore {
    /// Copies the objects that the second store lacks, and reports the progress. After an interruption, it passes those that are
    /// there at the speed of a listing.
    pub(super) async fn fill(&self, pair: &Pair, claim: &Claim, settings: &config::SecondStore) -> anyhow::Result<()> {
        let mut pass = Pass::for_first_copy(Comparison::new(&self.raft.view()?, &[])?);
        let rate = Rate::new(Some(settings.rate));
        // The bytes before the present page, and what the rate had counted at its start.
        let page_start = parking_lot::Mutex::new((0, 0));
        let copy = async {
            while persist!(self, Task::Copy, self.compare_page(pair, claim, &mut pass, &rate)) {
                *page_start.lock() = (pass.comparison.passed_bytes, rate.paid());
            }
            Ok(())
        };
        let report = async {
            loop {
                sleep(REPORT).await;
                let (passed, paid) = *page_start.lock();
                // The copy itself reports a cluster that takes no changes.
                _ = self.report(claim, false, passed + rate.paid() - paid).await;
            }
        };
        tokio::select! {
            result = copy => result,
            never = report => never,
        }
    }

    /// Repairs the second store, and deletes from it. The first pass begins at once if `is_due`.
    pub(super) async fn keep_up(
        &self,
        pair: &Pair,
        claim: &Claim,
        settings: &config::SecondStore,
        is_due: bool,
    ) -> anyhow::Result<Infallible> {
        if let Ok(hazards) = pair.secondary.hazards().await {
            hazards.iter().for_each(|hazard| warn!("second store: {hazard}"));
        }
        let rate = Rate::new(Some(settings.rate));
        // A node without a volume makes a first copy at each start, and may never run for a whole interval.
        let mut must_compare = is_due;
        loop {
            let earlier = persist!(self, Task::Upkeep, self.earlier_places(pair));
            let notes_unneeded = persist!(self, Task::Upkeep, self.are_notes_due(pair, settings, &earlier));
            let mut pass = Pass::for_upkeep(Comparison::new(&self.raft.view()?, &earlier)?, notes_unneeded);
            if must_compare || notes_unneeded {
                while persist!(self, Task::Upkeep, self.compare_page(pair, claim, &mut pass, &rate)) {}
                info!("compared all objects with the second store: it lacked {}", pass.missing);
            }
            if let Some(delay) = settings.delete_delay {
                persist!(self, Task::Upkeep, self.expire(pair, claim, delay, &earlier));
            }
            sleep(interval(settings)).await;
            must_compare = true;
        }
    }

    /// The clusters before this one that have used the second store. Data of any other cluster is never touched.
    async fn earlier_places(&self, pair: &Pair) -> anyhow::Result<Vec<Place>> {
        let ours = self.place()?;
        let lineage = Lineage::read(&*pair.secondary).await?;
        let recorded = self.raft.view()?.places()?;
        let is_earlier = |place: &&Place| {
            recorded.contains(&(place.cluster_id.clone(), place.incarnation.clone()))
                || lineage.ancestors(&ours).any(|ancestor| ancestor == *place)
        };
        Ok(lineage.places().filter(|place| **place != ours).filter(is_earlier).cloned().collect())
    }

    /// Copies what the next page lacks. Returns false at the end.
    async fn compare_page(&self, pair: &Pair, claim: &Claim, pass: &mut Pass, rate: &Rate) -> anyhow::Result<bool> {
        claim.ensure_holds(&*pair.secondary).await?;
        let Some(mut page) = pass.comparison.page(self.raft.view()?, &*pair.secondary).await? else {
            pass.losses.record(self).await?;
            return Ok(false);
        };
        if pass.has_follower && !page.missing.is_empty() {
            page.missing = self.still_missing(pair, page.missing).await?;
        }
        let missing = page.missing.iter().map(|object| object.segment.clone()).collect();
        self.copy_all(pair, missing, rate, &mut pass.losses).await?;
        pass.losses.record_if_many(self).await?;
        if pass.notes_unneeded {
            expiry::note_unneeded(&*pair.secondary, &self.place()?, self.raft.view()?, &page.unrecorded).await?;
        }
        pass.missing += page.missing.len();
        pass.comparison.pass(page);
        Ok(true)
    }

    /// Waits until the follower has caught up, and returns the objects that it has not brought. Two copies of one object at the
    /// same time would double the traffic after an outage, and abort each other's uploads.
    async fn still_missing(&self, pair: &Pair, objects: Vec<LiveObject>) -> anyhow::Result<Vec<LiveObject>> {
        let listed_at = Instant::now();
        while self.seen.lock().complete_at.is_none_or(|at| at < listed_at) {
            sleep(POLL).await;
        }
        let check = |object: LiveObject| async move {
            let length = pair.secondary.length(&transfer::key_of(&object.segment)?).await?;
            anyhow::Ok((length != Some(object.segment.length)).then_some(object))
        };
        let checked = run_all(transfer::COPIES, objects.into_iter().map(check).collect()).await?;
        Ok(checked.into_iter().flatten().collect())
    }
}
