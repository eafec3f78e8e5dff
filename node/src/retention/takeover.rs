//! What a replica would remove if its home no longer kept it.

use super::{RetentionDecision, Rules};
use flotilla_metadata::{Error, View, query::Repository, state::holds::Hold};
use flotilla_proto::admin::replication::TakeoverPlan;

/// Number of names in a plan.
const EXAMPLES_MAX: usize = 3;
/// Number of manifests that are read at a time.
const PAGE: usize = 1_000;

/// The time of a removal after a takeover.
#[derive(Clone, Copy)]
pub(super) enum When {
    AtOnce,
    /// As soon as it is old enough, and no longer in use.
    Later,
}

impl RetentionDecision {
    /// `None` if it does not depend on a home, or if this site's rules keep it for good.
    pub(super) fn removal_after_takeover(&self, mono: u64) -> Option<When> {
        if !self.has_home || !self.is_outranked() {
            return None;
        }
        let only_home_keeps_it = matches!(self.hold, Some(Hold::Home(_))) && self.until_mono <= mono;
        Some(if only_home_keeps_it { When::AtOnce } else { When::Later })
    }
}

impl Rules {
    /// Adds the removals in one repository to a plan. Reads all its tags if a rule names it.
    pub(crate) fn plan_takeover(
        &self,
        plan: &mut TakeoverPlan,
        view: &View,
        (name, repository): (&str, &Repository),
    ) -> Result<(), Error> {
        let cluster = view.cluster()?;
        add_fates(plan, name, &self.all_fates(view, (name, repository))?, cluster.mono);

        // Where no rule has `untagged`, `gc.deleteuntagged` removes the untagged images.
        let holds = self.holds(view, &cluster, (name, repository));
        if holds.untagged_rule().is_some() || view.gc()?.0.untagged_ms == 0 {
            return Ok(());
        }
        let mut after = None;
        loop {
            let page = view.manifests(repository.id, after.as_ref(), PAGE)?;
            let Some(last) = page.last() else { return Ok(()) };
            after = Some(*last);

            for digest in page {
                let Some(manifest) = view.untagged_image(repository.id, &digest)? else { continue };
                if holds.home(&manifest, None)?.is_some() {
                    add(plan, When::Later, format!("{name}@{digest}"));
                }
            }
        }
    }
}

/// Counts those of a repository's fates that depend on its home.
pub(super) fn add_fates(plan: &mut TakeoverPlan, repository: &str, decisions: &[RetentionDecision], mono: u64) {
    for decision in decisions {
        let Some(when) = decision.removal_after_takeover(mono) else { continue };
        let reference =
            if decision.is_untagged() { format!("@{}", decision.digest) } else { format!(":{}", decision.tag.name) };
        add(plan, when, format!("{repository}{reference}"));
    }
}

fn add(plan: &mut TakeoverPlan, when: When, image: String) {
    match when {
        When::AtOnce => plan.now += 1,
        When::Later => plan.later += 1,
    }
    if plan.examples.len() < EXAMPLES_MAX {
        plan.examples.push(image);
    }
}
