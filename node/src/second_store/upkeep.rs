//! Compares the secondary store with the state: for the first copy, for each new leader, and then regularly.

use super::{
    backlog::{Need, Wanted},
    expiry,
    session::Session,
};
use crate::{
    integrity::{Losses, listing::Comparison, run_all, transfer},
    storage::task::retry,
};
use flotilla_base::{config, rate::Rate};
use flotilla_blobstore::Key;
use flotilla_metadata::{MetadataStore as _, View, query::LiveObject};
use std::{
    convert::Infallible,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::time::sleep;
use tracing::info;

/// Limits of [`interval`].
const INTERVAL_MIN: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
/// Time between two reports of the first copy's progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Time between two comparisons, two expiries, and two snapshots.
pub(super) fn interval(settings: &config::SecondStore) -> Duration {
    settings.delete_delay.map_or(INTERVAL_MAX, |delay| (delay / 8).clamp(INTERVAL_MIN, INTERVAL_MAX))
}

/// One pass over all objects.
struct Pass {
    comparison: Comparison,
    losses: Losses,
    /// True if it writes down the objects that are no longer needed.
    notes_unneeded: bool,
    /// True if the copier runs beside it.
    has_copier: bool,
    /// Number of objects that the store lacked.
    missing: usize,
}

impl Pass {
    fn new(comparison: Comparison) -> Self {
        Self { comparison, losses: Losses::default(), notes_unneeded: false, has_copier: false, missing: 0 }
    }
}

impl Session<'_> {
    /// Copies the objects that the store lacks, and reports the progress. After an interruption, it passes those that are there at
    /// the speed of a listing.
    pub(super) async fn fill(&self) -> anyhow::Result<()> {
        let mut pass = Pass::new(Comparison::new(&self.node.raft.view()?)?);
        let rate = Rate::new(Some(self.settings.rate));
        let skipped_bytes = AtomicU64::new(0);

        let copy = async {
            while retry!(self.node.tasks.copy, self.compare_page(&mut pass, &rate)) {
                skipped_bytes.store(pass.comparison.passed_bytes.saturating_sub(rate.paid()), Ordering::Relaxed);
            }
            Ok(())
        };
        let report = async {
            loop {
                sleep(REPORT_INTERVAL).await;
                // The copy itself reports a cluster that takes no changes.
                _ = self.report_incomplete(skipped_bytes.load(Ordering::Relaxed) + rate.paid()).await;
            }
        };
        tokio::select! {
            result = copy => result,
            never = report => never,
        }
    }

    /// Copies again what the store has lost, and notes what it no longer needs. `is_due` is false right after a first copy.
    pub(super) async fn keep_comparing(&self, mut is_due: bool) -> Infallible {
        let task = &self.node.tasks.comparison;
        let rate = Rate::new(Some(self.settings.rate));
        loop {
            let mut pass = retry!(task, self.plan_pass());
            // A node without a volume makes a first copy at each start, and may never run for a whole interval.
            if is_due || pass.notes_unneeded {
                while retry!(task, self.compare_page(&mut pass, &rate)) {}
                info!("compared all objects with the second store: it lacked {}", pass.missing);
            }

            sleep(interval(self.settings)).await;
            is_due = true;
        }
    }

    async fn plan_pass(&self) -> anyhow::Result<Pass> {
        let earlier = self.earlier_places().await?;
        let notes_unneeded = self.are_notes_due(&earlier).await?;
        let prefixes = earlier.iter().map(|place| Key::prefix(&place.cluster_id, &place.incarnation));
        let comparison = Comparison::new(&self.node.raft.view()?)?.including(prefixes);
        Ok(Pass { notes_unneeded, has_copier: true, ..Pass::new(comparison) })
    }

    /// Copies what the next page lacks. Returns false at the end.
    async fn compare_page(&self, pass: &mut Pass, rate: &Rate) -> anyhow::Result<bool> {
        let Self { node, pair, claim, .. } = self;
        claim.ensure_holds().await?;
        let Some(mut page) = pass.comparison.page(node.raft.view()?, &*pair.secondary).await? else {
            node.healer.record_losses(&mut pass.losses).await?;
            return Ok(false);
        };

        if pass.has_copier && !page.missing.is_empty() {
            page.missing = self.still_missing(page.missing).await?;
        }
        let missing = page.missing.iter().map(|object| object.segment.clone()).collect();
        self.copy_objects(missing, rate, &mut pass.losses).await?;
        node.healer.record_if_many(&mut pass.losses).await?;

        if pass.notes_unneeded {
            expiry::record_unneeded(&*pair.secondary, &node.place()?, node.raft.view()?, &page.unrecorded).await?;
        }
        pass.missing += page.missing.len();
        pass.comparison.pass(page);
        Ok(true)
    }

    /// Returns the objects that are not the copier's job, and that the store still lacks. Two copies of one object at the same time
    /// would double the traffic after an outage, and abort each other's uploads.
    async fn still_missing(&self, objects: Vec<LiveObject>) -> anyhow::Result<Vec<LiveObject>> {
        // In this order, the copier has read the commit of each object that is not among the chunks.
        let (chunks, mut objects) = split_off_open_uploads(objects, &self.node.raft.view()?)?;
        let applied = self.node.raft.applied_index();
        self.wait_for_backlog(|backlog| backlog.read() >= applied && backlog.has_room()).await;

        // A former leader may have left chunks behind. The copier gets them, because their commit can come at any time.
        self.change_backlog(|backlog| {
            for LiveObject { segment, .. } in chunks {
                backlog.add(Wanted { segment, need: Need::Upload { index: applied }, may_be_copied: true });
            }
        });
        objects.retain(|object| self.backlog.borrow().need_of(&object.segment.key).is_none());

        let check = |object: LiveObject| async move {
            let length = self.pair.secondary.length(&transfer::key_of(&object.segment)?).await?;
            anyhow::Ok((length != Some(object.segment.length)).then_some(object))
        };
        let checked = run_all(transfer::COPIES, objects.into_iter().map(check).collect()).await?;
        Ok(checked.into_iter().flatten().collect())
    }
}

/// Returns the chunks of open uploads, and the other objects.
fn split_off_open_uploads(objects: Vec<LiveObject>, view: &View) -> anyhow::Result<(Vec<LiveObject>, Vec<LiveObject>)> {
    let mut chunks = Vec::new();
    let mut others = Vec::new();
    for object in objects {
        // The segment list of an upload has the id of its session.
        match object.list.as_ref().try_into() {
            Ok(id) if view.session(id)?.is_some() => chunks.push(object),
            _ => others.push(object),
        }
    }
    Ok((chunks, others))
}
