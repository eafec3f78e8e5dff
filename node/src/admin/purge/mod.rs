//! Permanent deletion of an image, or of everything in the trash (`docs/purge.md`).
//!
//! A request makes a plan, which is all that a dry run does. It then proposes the first step, which removes the manifests and hides
//! their layers (`metadata::state::purge`), and lets `release` free the layers. `release` asks all members which layers a push in
//! progress relies on (`members`), and leaves those to its worker on the leader. That worker also completes a purge whose node has
//! failed. At last, `remainders` follows the layers to the stores and the caches, and reports where any are left.
//!
//! `target` resolves the name in a request, and `second_store` is the command `store purge`.

mod members;
mod release;
mod remainders;
mod second_store;
mod target;

pub(crate) use members::with_purge_answers;
pub(crate) use release::{LayerRelease, ReleaseWorker};

use super::{Desk, Operators, Sender, desk::refusal};
use crate::auth::Delete;
use anyhow::{Result, bail, ensure};
use flotilla_base::workers::pace::backlog_cleared;
use flotilla_client::words::duration;
use flotilla_metadata::{
    View,
    inspect::{PurgePlan, PurgeTarget},
};
use flotilla_proto::{
    admin::{
        Refused,
        purge::{EmptyTrash, Purge, PurgeImage},
    },
    metadata::{PURGE_PLANS_LEVEL, WORK_MAX},
    wire::metadata as wire,
};
use remainders::{Cleanup, Reach};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// Longest reason in bytes.
const REASON_BYTES_MAX: usize = 256;

impl Operators {
    pub(super) async fn purge_image(&self, from: &Sender, desk: &Desk, request: PurgeImage) -> Result<Purge> {
        let reason = checked_reason(&request)?;
        let view = view_for_purge(desk).await?;
        if request.everywhere && view.cluster()?.feature_level < PURGE_PLANS_LEVEL {
            bail!(Refused(format!(
                "this purge needs feature level {PURGE_PLANS_LEVEL}: run `flotillactl cluster upgrade` first"
            )));
        }
        let target = target::resolve(&view, &request)?;
        if let PurgeTarget::Image(name, digest) = &target {
            let grant = desk.permit::<Delete>(name.clone())?;
            desk.registry().check_deletable(&grant, *digest).await.map_err(target::explain_tags)?;
        }

        let notes = notes(&view)?;
        let planned = target.clone();
        let plan = spawn_blocking(move || view.plan_image_purge(&planned)).await??;
        let mut plan = plan.map_err(|reason| target::explain(&request, reason))?;
        plan.report.notes = notes;
        let has_changed = request.plan.is_some() && request.plan != plan.report.plan;
        ensure!(
            !has_changed,
            Refused(
                "nothing was purged, because the plan has changed since the preview: run the command again".to_owned()
            )
        );

        let is_by_operator = matches!(from, Sender::Operator(_));
        let reach = match request.everywhere {
            true if is_by_operator => Reach::SecondStoreNow,
            true => Reach::SecondStoreLater,
            false => Reach::FirstStore,
        };
        if request.dry_run {
            return Cleanup::new(self, plan, reach)?.predict().await;
        }

        remove_manifests(desk, &target, &plan).await?;
        let secondary = &self.secondary;
        if let Some(delay) = secondary.purge_delay(is_by_operator).filter(|_| request.everywhere) {
            secondary.schedule_purge(plan.blobs.keys().cloned().collect(), delay, &desk.who(), reason).await?;
        }
        info!(bytes = plan.report.bytes, "{} purged {}", desk.who(), plan.report.image.as_deref().unwrap_or_default());
        self.release_layers(plan, reach).await
    }

    pub(super) async fn empty_trash(&self, desk: &Desk, request: EmptyTrash) -> Result<Purge> {
        let view = view_for_purge(desk).await?;
        let until_wall = request.deleted_until.map_or(view.cluster()?.wall, |until| until.0);
        let notes = notes(&view)?;
        let mut plan = spawn_blocking(move || view.plan_trash_purge(until_wall)).await??;
        plan.report.notes = notes;
        if request.dry_run {
            return Cleanup::new(self, plan, Reach::FirstStore)?.predict().await;
        }

        let metadata = desk.registry().metadata();
        for command in std::mem::take(&mut plan.trash_commands) {
            backlog_cleared(&**metadata).await;
            desk.change(command).await?;
        }
        for id in &plan.repositories {
            let drain = wire::DrainRepository { repository_id: id.clone(), limit: WORK_MAX.try_into()? };
            while desk.change(drain.clone()).await?.count > 0 {
                backlog_cleared(&**metadata).await;
            }
        }

        // All these commands do nothing while collection is paused.
        let is_paused = !crate::gc::collects(&metadata.view()?)?;
        ensure!(!is_paused, Refused("garbage collection was paused, so the purge is incomplete".to_owned()));
        info!(bytes = plan.report.bytes, items = plan.report.lost.count, "{} emptied the trash", desk.who());
        self.release_layers(plan, Reach::FirstStore).await
    }

    /// Frees the layers of a plan whose manifests are gone, and follows them to all places.
    async fn release_layers(&self, mut plan: PurgePlan, reach: Reach) -> Result<Purge> {
        self.layer_release.free_removed_blobs(&plan.blobs).await?;

        // A failure from here on is only a delay, which the report names.
        self.raft.hear_all_members().await;
        if let Err(error) = self.layer_release.free_hidden_links().await {
            warn!("cannot free the purged layers yet; the leader will: {error:#}");
        }

        // An upload or a merge may have added a copy since the plan.
        let view = self.desk.registry().metadata().view()?;
        let digests = plan.blobs.keys().cloned().collect();
        for (digest, copies) in spawn_blocking(move || view.stored_copies(&digests)).await?? {
            plan.blobs.entry(digest).or_default().keys.extend(copies.keys);
        }
        Cleanup::new(self, plan, reach)?.run().await
    }
}

/// Removes the manifests of the plan, and hides their layers.
async fn remove_manifests(desk: &Desk, target: &PurgeTarget, plan: &PurgePlan) -> Result<()> {
    let registry = desk.registry();
    let protected = || {
        Refused(
            "the purge is incomplete, because an image has just become protected: run the command again for the reason"
                .to_owned(),
        )
    };
    let (PurgeTarget::Image(_, digest) | PurgeTarget::Everywhere(digest)) = target;
    if let PurgeTarget::Image(name, _) = target
        && registry.metadata().view()?.cluster()?.feature_level < PURGE_PLANS_LEVEL
    {
        let grant = desk.permit::<Delete>(name.clone())?;
        ensure!(registry.purge_image(&grant, *digest).await.map_err(refusal)?, protected());
        return Ok(());
    }

    for command in &plan.image_commands {
        backlog_cleared(&**registry.metadata()).await;
        let grant = desk.permit::<Delete>(command.repository.parse()?)?;
        ensure!(registry.purge_manifests(&grant, *digest, command).await.map_err(refusal)?, protected());
    }
    Ok(())
}

fn checked_reason(request: &PurgeImage) -> Result<&str, Refused> {
    let reason = request.reason.as_deref().unwrap_or_default().trim();
    if reason.len() > REASON_BYTES_MAX {
        return Err(Refused(format!("the reason is longer than {REASON_BYTES_MAX} bytes")));
    }
    if reason.is_empty() && request.everywhere && !request.dry_run {
        return Err(Refused("a purge in every repository needs a reason: add --reason".to_owned()));
    }
    Ok(reason)
}

/// The current state. Fails if it allows no purge.
async fn view_for_purge(desk: &Desk) -> Result<View> {
    let view = desk.view().await?;

    // The reason may be a wrong reference count, or a restore that nobody has checked yet.
    let gc = view.gc()?.1;
    if gc.mode() != wire::GcMode::On {
        bail!(Refused(format!(
            "garbage collection is paused ({}), so nothing can be purged: check the reason, then run `flotillactl gc resume`",
            gc.reason
        )));
    }
    Ok(view)
}

/// The facts that hold for every purge.
fn notes(view: &View) -> Result<Vec<String>> {
    let window = duration(view.gc()?.0.delete_ms);
    Ok(vec![
        format!(
            "The restore points of the last {window} lose the purged images, and older ones that shared a freed layer. The \
             metadata backup keeps their manifests for that time, but no layer or configuration."
        ),
        "Stateless nodes that are offline drop the layers when they return. No purge reaches unfinished uploads, clients or \
         pull-through caches, so revoke any leaked secret."
            .to_owned(),
    ])
}
