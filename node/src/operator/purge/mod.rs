//! Permanent deletion of an image, or of everything in the trash (`docs/gc.md`).
//!
//! A request makes a plan, which is all that a dry run does. It then proposes the first step, which removes the manifests and hides
//! their layers (`metadata::state::purge`), and lets `release` free the layers. `release` asks all members which layers a push in
//! progress relies on (`members`), and leaves those to its worker on the leader. That worker also completes a purge whose node has
//! failed. `notes` tells the operator where copies remain.

mod members;
mod notes;
mod release;

pub(crate) use members::with_push_reports;
pub(crate) use release::{LayerRelease, ReleaseWorker};

use super::{Desk, Operators, desk::refusal, names};
use crate::{
    auth::Delete,
    metadata::{
        View,
        inspect::{ImageRefusal, PurgePlan, TagTarget},
        state::sites,
    },
    workers::pace::backlog_cleared,
};
use anyhow::{Context as _, Result, bail, ensure};
use flotilla_proto::{
    admin::{
        Refused,
        purge::{EmptyTrash, Purge, PurgeImage},
    },
    metadata::{PURGE_LEVEL, WORK_MAX},
    oci::{Digest, ImageName, Selector},
    time::rfc3339,
    wire::metadata as wire,
};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

impl Operators {
    pub(super) async fn purge_image(&self, desk: &Desk, request: PurgeImage) -> Result<Purge> {
        let image: ImageName = names::parse(&request.image, "image")?;
        let view = view_for_purge(desk).await?;
        ensure_unambiguous(&view, &image)?;
        let digest = names::content(&view, &image)?;
        let grant = desk.permit::<Delete>(image.repository.clone())?;
        desk.registry().check_deletable(&grant, digest).await.map_err(refusal)?;

        let planned = view.clone();
        let name = image.repository.clone();
        let plan = spawn_blocking(move || planned.plan_image_purge(&name, &digest)).await??;
        let mut plan = plan.map_err(|reason| explain(&image, reason))?;
        plan.report.notes = notes::after_purge(&view, Some(&image.repository))?;
        drop(view);
        if request.dry_run {
            return Ok(plan.report);
        }

        let is_purged = desk.registry().purge_image(&grant, digest).await.map_err(refusal)?;
        ensure!(is_purged, Refused(format!("{image} has just become protected: run the command again for the reason")));
        info!(bytes = plan.report.bytes, "{} purged {}@{digest}", desk.who(), image.repository);
        self.release_layers(plan).await
    }

    pub(super) async fn empty_trash(&self, desk: &Desk, request: EmptyTrash) -> Result<Purge> {
        let view = view_for_purge(desk).await?;
        let until_wall = request.deleted_until.map_or(view.cluster()?.wall, |until| until.0);
        let notes = notes::after_purge(&view, None)?;
        let mut plan = spawn_blocking(move || view.plan_trash_purge(until_wall)).await??;
        plan.report.notes = notes;
        if request.dry_run {
            return Ok(plan.report);
        }

        let metadata = desk.registry().metadata();
        for command in std::mem::take(&mut plan.commands) {
            backlog_cleared(&**metadata).await;
            desk.change(command).await?;
        }
        for id in &plan.repositories {
            let drain = wire::DrainRepository { repository_id: id.clone(), limit: WORK_MAX.try_into()? };
            while desk.change(drain.clone()).await?.count > 0 {
                backlog_cleared(&**metadata).await;
            }
        }
        self.layer_release.free_removed_blobs().await?;

        // All these commands do nothing while collection is paused.
        let is_paused = !crate::gc::collects(&metadata.view()?)?;
        ensure!(!is_paused, Refused("garbage collection was paused, so the purge is incomplete".to_owned()));
        info!(bytes = plan.report.bytes, items = plan.report.lost.count, "{} emptied the trash", desk.who());
        self.release_layers(plan).await
    }

    /// The second step. The purge has already succeeded, so a failure here is only a delay: the leader completes it.
    async fn release_layers(&self, PurgePlan { mut report, blobs, .. }: PurgePlan) -> Result<Purge> {
        self.raft.hear_all_members().await;
        if let Err(error) = self.layer_release.free_hidden_links().await {
            warn!("cannot free the purged layers yet; the leader will: {error:#}");
        }

        let view = self.desk.registry().metadata().view()?;
        for (digest, bytes) in blobs {
            let digest = Digest::from_bytes(&digest).context("the plan has an invalid digest")?;
            if view.blob_anywhere(&digest)?.is_some() {
                report.waiting_bytes += bytes;
            }
        }
        Ok(report)
    }
}

/// The current state. Fails if it allows no purge.
async fn view_for_purge(desk: &Desk) -> Result<View> {
    let view = desk.view().await?;
    if view.cluster()?.feature_level < PURGE_LEVEL {
        bail!(Refused(format!("a purge needs feature level {PURGE_LEVEL}: run `flotillactl cluster upgrade` first")));
    }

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

/// Fails if the image is named by a tag that has had several images.
fn ensure_unambiguous(view: &View, image: &ImageName) -> Result<()> {
    let Selector::Tag(tag) = &image.selector else { return Ok(()) };
    let targets = view.tag_targets(names::repository(view, &image.repository)?, tag)?;
    if targets.len() <= 1 {
        return Ok(());
    }

    let describe = |TagTarget { digest, pushed, is_current, is_deleted }: &TagTarget| {
        let state = match (is_current, is_deleted) {
            (true, _) => "has the tag now",
            (false, true) => "in the trash",
            (false, false) => "no longer has the tag",
        };
        format!("{}@{digest} (pushed {}, {state})", image.repository, rfc3339(pushed.0))
    };
    let list = Vec::from_iter(targets.iter().map(describe)).join("; ");
    bail!(Refused(format!("{image} has pointed to several images, so name the one to purge by its digest: {list}")))
}

fn explain(image: &ImageName, reason: ImageRefusal) -> Refused {
    Refused(match reason {
        ImageRefusal::Unknown => format!("{image} is not an image; `flotillactl why {image}` shows what it is"),
        ImageRefusal::ListedBy(index) => {
            format!("{image} is a platform of {index}, which is live or in the trash: purge that image first")
        }
        ImageRefusal::Runs(sources) if sources.iter().all(|source| source.starts_with(sites::SOURCE_PREFIX)) => {
            format!(
                "another site uses {image} ({}): purge it there first, and wait for that site's next report",
                sources.join(", ")
            )
        }
        ImageRefusal::Runs(sources) => format!(
            "{image} is running in {}: stop it there, and wait for the next report (`flotillactl running list`)",
            sources.join(", ")
        ),
    })
}
