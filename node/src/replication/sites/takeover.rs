//! A replica keeps all that its home keeps. When that ends, its own retention decides, and may be stricter. So it waits for an
//! operator, as after a restore.

use super::Sites;
use crate::registry::Error;
use flotilla_base::frozen_text::LOST_HOME;
use flotilla_metadata::{
    View,
    state::sites::{applies_to, has_ended, is_home, is_own},
};
use flotilla_proto::{
    admin::replication::TakeoverPlan,
    metadata::WORK_MAX,
    wire::metadata::{self as wire, GcMode},
};
use tracing::warn;

/// Longest reason for a pause, in bytes. The state takes 1,024.
const REASON_BYTES_MAX: usize = 1_000;

/// True if collection is paused because a home has stopped to protect this site's images.
pub(crate) fn is_paused_for_lost_home(gc: &wire::Gc) -> bool {
    gc.mode() != GcMode::On && gc.reason.contains(LOST_HOME)
}

/// True if the other site decides what the repositories of this pairing keep.
fn follows_home(pairing: &wire::Pairing) -> bool {
    !is_home(pairing) && !pairing.peer().is_empty() && !has_ended(pairing)
}

/// The reason, if a change of a pairing may take the home's protection from some repositories.
fn loss_of_protection(before: &wire::Pairing, after: &wire::Pairing) -> Option<String> {
    if !follows_home(before) {
        return None;
    }
    // The repositories of this site's own rule only change with its configuration, which its operator has seen.
    let has_other_repositories =
        !is_own(before) && (before.repositories != after.repositories || before.scope != after.scope);

    let id = &before.id;
    if is_home(after) {
        Some(format!("this site has taken over {id}"))
    } else if has_ended(after) {
        Some(format!("the pairing {id} has ended"))
    } else {
        has_other_repositories.then(|| format!("the pairing {id} has fewer repositories"))
    }
}

impl Sites {
    /// The removals that would follow if this site decided about the repositories of a pairing.
    pub(crate) async fn plan_takeover(&self, pairing: &wire::Pairing) -> Result<TakeoverPlan, Error> {
        let pairing = pairing.clone();
        self.plan_without_home(move |name| applies_to(&pairing, name)).await
    }

    async fn plan_without_home(&self, is_meant: impl Fn(&str) -> bool + Send + 'static) -> Result<TakeoverPlan, Error> {
        let view = self.registry.view().await?;
        let sites = self.clone();
        self.registry.threads().run(move || sites.read_plan_without_home(&view, &is_meant)).await?
    }

    fn read_plan_without_home(&self, view: &View, is_meant: &dyn Fn(&str) -> bool) -> Result<TakeoverPlan, Error> {
        let mut plan = TakeoverPlan::default();
        let mut after = None;
        loop {
            let page = view.repository_records("", after.as_deref(), WORK_MAX)?;
            let Some(last) = page.last() else { return Ok(plan) };
            after = Some(last.name.clone());

            for name in page.iter().map(|record| record.name.as_str()).filter(|name| is_meant(name)) {
                if let Some(repository) = view.repository(&super::parse(name)?)? {
                    self.registry.rules(view, name)?.plan_takeover(&mut plan, view, (name, &repository))?;
                }
            }
        }
    }

    /// Pauses collection, and with it retention, if this change of a pairing would let them remove what the home has kept. Call it
    /// before the change is stored, so that nothing goes in between.
    pub(super) async fn pause_if_unprotected(
        &self,
        before: &wire::Pairing,
        after: &wire::Pairing,
    ) -> Result<(), Error> {
        let Some(cause) = loss_of_protection(before, after) else { return Ok(()) };
        let before = before.clone();
        let after = after.clone();
        let loses_protection = move |name: &str| {
            let stays_protected = follows_home(&after) && applies_to(&after, name);
            applies_to(&before, name) && !stays_protected
        };
        let Some(removals) = self.plan_without_home(loses_protection).await?.removals() else { return Ok(()) };

        let mut reason = format!("{cause}: {LOST_HOME}; {removals}");
        // One `gc resume` ends both pauses, so the operator must see both reasons.
        let gc = self.registry.view().await?.cluster()?.gc.unwrap_or_default();
        if gc.mode() != GcMode::On && !gc.reason.is_empty() {
            reason.push_str(&format!("; it was paused already: {}", gc.reason));
        }
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));

        warn!("garbage collection and retention are paused: {reason}");
        self.registry.change(wire::SetGcMode { mode: GcMode::Paused.into(), reason }).await.map(drop)
    }
}
