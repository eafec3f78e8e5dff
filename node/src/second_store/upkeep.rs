//! Compares the second store with the state: for the first copy, for each new leader, and then regularly.

use super::{Keeper, Task, claim::Claim, compare::Comparison, expiry, repair::Losses};
use crate::{
    backup::{format::Place, lineage::Lineage},
    config,
    metadata::MetadataStore as _,
    stores::Pair,
    workers::gc::Rate,
};
use std::{convert::Infallible, time::Duration};
use tokio::time::sleep;
use tracing::warn;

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
    /// Number of objects that the second store lacked.
    missing: usize,
}

impl Pass {
    fn new(comparison: Comparison, notes_unneeded: bool) -> Self {
        Self { comparison, losses: Losses::default(), notes_unneeded, missing: 0 }
    }
}

impl Keeper {
    /// Copies the objects that the second store lacks, and reports the progress. After an interruption, it passes those that are
    /// there at the speed of a listing.
    pub(super) async fn fill(&self, pair: &Pair, claim: &Claim, settings: &config::SecondStore) -> anyhow::Result<()> {
        let mut pass = Pass::new(Comparison::new(&self.raft.view()?, &[])?, false);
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
        if let Ok(hazards) = pair.second.hazards().await {
            hazards.iter().for_each(|hazard| warn!("second store: {hazard}"));
        }
        let rate = Rate::new(Some(settings.rate));
        // A node without a volume makes a first copy at each start, and may never run for a whole interval.
        let mut must_compare = is_due;
        loop {
            let earlier = persist!(self, Task::Upkeep, self.earlier_places(pair));
            let notes_unneeded = persist!(self, Task::Upkeep, self.are_notes_due(pair, settings, &earlier));
            let mut pass = Pass::new(Comparison::new(&self.raft.view()?, &earlier)?, notes_unneeded);
            if must_compare || notes_unneeded {
                while persist!(self, Task::Upkeep, self.compare_page(pair, claim, &mut pass, &rate)) {}
            }
            if pass.missing > 0 {
                tracing::info!("a comparison has found {} objects that the second store lacked", pass.missing);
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
        let lineage = Lineage::read(&*pair.second).await?;
        let recorded = self.raft.view()?.places()?;
        let is_earlier = |place: &&Place| {
            recorded.contains(&(place.cluster_id.clone(), place.incarnation.clone()))
                || lineage.ancestors(&ours).any(|ancestor| ancestor == *place)
        };
        Ok(lineage.places().filter(|place| **place != ours).filter(is_earlier).cloned().collect())
    }

    /// Copies what the next page lacks. Returns false at the end.
    async fn compare_page(&self, pair: &Pair, claim: &Claim, pass: &mut Pass, rate: &Rate) -> anyhow::Result<bool> {
        claim.ensure_holds(&*pair.second).await?;
        let Some(page) = pass.comparison.page(self.raft.view()?, &*pair.second).await? else {
            pass.losses.record(self).await?;
            return Ok(false);
        };
        let missing = page.missing.iter().map(|object| object.segment.clone()).collect();
        self.copy_all(pair, missing, rate, &mut pass.losses).await?;
        pass.losses.record_if_many(self).await?;
        if pass.notes_unneeded {
            expiry::note_unneeded(&*pair.second, &self.place()?, self.raft.view()?, &page.unrecorded).await?;
        }
        pass.missing += page.missing.len();
        pass.comparison.pass(page);
        Ok(true)
    }
}
