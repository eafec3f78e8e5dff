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

use super::prelude::*;
use crate::{
    admin::{context::Sender, names},
    auth::Delete,
};
use flotilla_base::workers::pace::backlog_cleared;
use flotilla_client::words::duration;
use flotilla_metadata::{
    View,
    inspect::{PurgePlan, PurgeTarget},
};
use flotilla_proto::{
    admin::purge::{EmptyTrash, Purge, PurgeImage},
    metadata::{PURGE_PLANS_LEVEL, WORK_MAX},
    oci::{Digest, ImageName, Selector},
    wire::metadata as wire,
};
use remainders::{Cleanup, Reach};
use tracing::{info, warn};

/// Longest reason in bytes.
const REASON_BYTES_MAX: usize = 256;

impl Handler for PurgeImage {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        let mut event = AuditEvent::about("manifest", "purge").mode(request.everywhere.then_some("everywhere"));
        event.reason = request.reason.as_deref().and_then(text);
        if let Ok(digest) = request.image.parse::<Digest>() {
            event.digest = Some(digest.to_string());
        } else if let Ok(image) = request.image.parse::<ImageName>() {
            event.repository = Some(image.repository.to_string());
            match image.selector {
                Selector::Tag(tag) => event.reference = Some(tag.to_string()),
                Selector::Digest(prefix) => event.digest = Some(prefix.to_string()),
            }
        }
        event.deletion().dry_run(request.dry_run)
    });

    async fn run(self, context: &Context) -> Result<Purge> {
        let reason = checked_reason(&self)?;
        let view = view_for_purge(context).await?;
        if self.everywhere && view.cluster()?.feature_level < PURGE_PLANS_LEVEL {
            refuse!(
                Conflict,
                "this purge needs feature level {PURGE_PLANS_LEVEL}: run `flotillactl cluster upgrade` first"
            );
        }
        let target = target::resolve(&view, &self)?;
        if let PurgeTarget::Image(name, digest) = &target {
            let grant = context.grant::<Delete>(name.clone())?;
            context.registry().check_deletable(&grant, *digest).await.map_err(target::explain_tags)?;
        }

        let notes = notes(&view)?;
        let planned = target.clone();
        let plan = spawn_blocking(move || view.plan_image_purge(&planned)).await??;
        let mut plan = plan.map_err(|reason| target::explain(&self, reason))?;
        plan.report.notes = notes;
        let has_changed = self.plan.is_some() && self.plan != plan.report.plan;
        if has_changed {
            refuse!(
                Outdated,
                "nothing was purged, because the plan has changed since the preview: run the command again"
            );
        }

        let is_by_operator = matches!(context.sender, Sender::Operator(_));
        let reach = match self.everywhere {
            true if is_by_operator => Reach::SecondStoreNow,
            true => Reach::SecondStoreLater,
            false => Reach::FirstStore,
        };
        if self.dry_run {
            return Cleanup::new(context, plan, reach)?.predict().await.map_err(Error::from);
        }

        remove_manifests(context, &target, &plan).await?;
        let secondary = &context.services()?.secondary;
        if let Some(delay) = secondary.purge_delay(is_by_operator).filter(|_| self.everywhere) {
            secondary.schedule_purge(plan.blobs.keys().cloned().collect(), delay, &context.who(), reason).await?;
        }
        info!(
            bytes = plan.report.bytes,
            "{} purged {}",
            context.who(),
            plan.report.image.as_deref().unwrap_or_default()
        );
        release_layers(context, plan, reach).await
    }
}

impl Handler for EmptyTrash {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> =
        Effect::Changes(|request| AuditEvent::about("trash", "purge").deletion().dry_run(request.dry_run));

    async fn run(self, context: &Context) -> Result<Purge> {
        let view = view_for_purge(context).await?;
        let until_wall = self.deleted_until.map_or(view.cluster()?.wall, |until| until.0);
        let notes = notes(&view)?;
        let mut plan = spawn_blocking(move || view.plan_trash_purge(until_wall)).await??;
        plan.report.notes = notes;
        if self.dry_run {
            return Cleanup::new(context, plan, Reach::FirstStore)?.predict().await.map_err(Error::from);
        }

        let metadata = context.metadata();
        for command in std::mem::take(&mut plan.trash_commands) {
            backlog_cleared(&**metadata).await;
            context.change(command).await?;
        }
        for id in &plan.repositories {
            let drain =
                wire::DrainRepository { repository_id: id.clone(), limit: WORK_MAX.try_into().unwrap_or(u32::MAX) };
            while context.change(drain.clone()).await?.count > 0 {
                backlog_cleared(&**metadata).await;
            }
        }

        // All these commands do nothing while collection is paused.
        let is_paused = !crate::gc::collects(&metadata.view()?)?;
        if is_paused {
            refuse!(Conflict, "garbage collection was paused, so the purge is incomplete");
        }
        info!(bytes = plan.report.bytes, items = plan.report.lost.count, "{} emptied the trash", context.who());
        release_layers(context, plan, Reach::FirstStore).await
    }
}

/// Frees the layers of a plan whose manifests are gone, and follows them to all places.
async fn release_layers(context: &Context, mut plan: PurgePlan, reach: Reach) -> Result<Purge> {
    let services = context.services()?;
    services.layer_release.free_removed_blobs(&plan.blobs).await?;

    // A failure from here on is only a delay, which the report names.
    services.raft.hear_all_members().await;
    if let Err(error) = services.layer_release.free_hidden_links().await {
        warn!("cannot free the purged layers yet; the leader will: {error:#}");
    }

    // An upload or a merge may have added a copy since the plan.
    let view = context.metadata().view()?;
    let digests = plan.blobs.keys().cloned().collect();
    for (digest, copies) in spawn_blocking(move || view.stored_copies(&digests)).await?? {
        plan.blobs.entry(digest).or_default().keys.extend(copies.keys);
    }
    Cleanup::new(context, plan, reach)?.run().await.map_err(Error::from)
}

/// Removes the manifests of the plan, and hides their layers.
async fn remove_manifests(context: &Context, target: &PurgeTarget, plan: &PurgePlan) -> Result<()> {
    let registry = context.registry();
    let protected = || {
        Error::Refused(Refused::Conflict(
            "the purge is incomplete, because an image has just become protected: run the command again for the reason"
                .to_owned(),
        ))
    };
    let (PurgeTarget::Image(_, digest) | PurgeTarget::Everywhere(digest)) = target;
    if let PurgeTarget::Image(name, _) = target
        && registry.metadata().view()?.cluster()?.feature_level < PURGE_PLANS_LEVEL
    {
        let grant = context.grant::<Delete>(name.clone())?;
        if !registry.purge_image(&grant, *digest).await? {
            return Err(protected());
        }
        return Ok(());
    }

    for command in &plan.image_commands {
        backlog_cleared(&**registry.metadata()).await;
        let grant = context.grant::<Delete>(names::repository_name(&command.repository)?)?;
        if !registry.purge_manifests(&grant, *digest, command).await? {
            return Err(protected());
        }
    }
    Ok(())
}

fn checked_reason(request: &PurgeImage) -> Result<&str> {
    let reason = request.reason.as_deref().unwrap_or_default().trim();
    if reason.len() > REASON_BYTES_MAX {
        return Err(Error::Refused(Refused::Invalid(format!("the reason is longer than {REASON_BYTES_MAX} bytes"))));
    }
    if reason.is_empty() && request.everywhere && !request.dry_run {
        return Err(Error::Refused(Refused::Invalid(
            "a purge in every repository needs a reason: add --reason".to_owned(),
        )));
    }
    Ok(reason)
}

/// The current state. Fails if it allows no purge.
async fn view_for_purge(context: &Context) -> Result<View> {
    let view = context.view().await?;

    // The reason may be a wrong reference count, or a restore that nobody has checked yet.
    let gc = view.gc()?.1;
    if gc.mode() != wire::GcMode::On {
        refuse!(
            Conflict,
            "garbage collection is paused ({}), so nothing can be purged: check the reason, then run `flotillactl gc resume`",
            gc.reason
        );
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
