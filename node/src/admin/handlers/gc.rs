//! Garbage collection: its state, its mode, and a run on request.

use super::prelude::*;
use crate::gc::{self, mode_name};
use flotilla_base::workers::pace::backlog_cleared;
use flotilla_proto::{
    admin::{
        Collect, Collected, Collection,
        requests::{GetCollection, SetCollection},
    },
    metadata::{START_DELETE_MAX, WORK_MAX, changes::ModeOutcome},
    wire::metadata::{self as wire, GcMode},
};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::info;

/// Longest time for which one request releases objects.
const RELEASE_MAX: Duration = Duration::from_secs(20);
/// Longest wait of `gc run` for a member that is behind with its checkpoints. After that, it reports that more remains.
const BACKLOG_WAIT_MAX: Duration = Duration::from_secs(20);
/// Approximate maximum number of digests in one answer.
const LISTED_MAX: usize = 50_000;

impl Handler for GetCollection {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Collection> {
        Ok(gc::status(&context.metadata().view()?)?)
    }
}

/// Mode `on` also releases what the breaker held back.
impl Handler for SetCollection {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        reason: text(&request.reason).filter(|reason| !reason.is_empty()),
        ..AuditEvent::new("collection").mode(parse_mode(&request.mode).map(mode_name))
    });

    async fn run(self, context: &Context) -> Result<Collection> {
        let Self { mode, reason, expected_since_wall } = self;
        let Some(wanted) = parse_mode(&mode) else { refuse!(Invalid, "the mode must be `on`, `paused` or `verify`") };
        if let Some(expected) = expected_since_wall {
            let (_, present) = context.view().await?.gc()?;
            if present.mode_wall != expected {
                refuse!(Outdated, "garbage collection was paused or resumed in the meantime; review its present state");
            }
        }

        match context.change(wire::SetGcMode { mode: wanted.into(), reason: reason.clone() }).await? {
            ModeOutcome::Done(_) => info!("an operator set garbage collection to {mode}: {reason}"),
            ModeOutcome::Unsupported(_) => refuse!(Invalid, "the reason is longer than 1024 bytes"),
        }
        GetCollection {}.run(context).await
    }
}

impl Handler for Collect {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent::new("collect").dry_run(request.dry_run));

    async fn run(self, context: &Context) -> Result<Collected> {
        context.metadata().catch_up().await?;
        if self.dry_run {
            return Ok(gc::would_collect(context.metadata().view()?, self.delete_untagged).await?);
        }
        let (_, gc) = context.metadata().view()?.gc()?;
        if gc.mode() != GcMode::On {
            let why = if gc.reason.is_empty() { "no reason given" } else { gc.reason.as_str() };
            refuse!(
                Conflict,
                "garbage collection is {} ({why}): nothing was deleted; run `flotillactl gc resume` to resume it",
                match gc.mode() {
                    GcMode::Verify => "in mode verify",
                    mode => mode_name(mode),
                }
            );
        }
        let mut all = Collected::default();
        while all.blobs.len() + all.manifests.len() < LISTED_MAX {
            if timeout(BACKLOG_WAIT_MAX, backlog_cleared(&**context.metadata())).await.is_err() {
                all.more = true;
                break;
            }

            let round = collect_round(context, self.delete_untagged).await?;
            all.more = round.more;
            let done = round.links == 0 && round.manifests.is_empty();
            all.blobs.extend(round.blobs);
            all.manifests.extend(round.manifests);
            all.bytes += round.bytes;
            all.links += round.links;
            if done && !round.more {
                break;
            }
        }
        let more_lists;
        (all.lists, all.list_bytes, more_lists) = start_deletes(context).await?;
        all.more |= more_lists;
        let view = context.metadata().view()?;
        all.marked = view.cluster()?.blobs;
        let (_, gc) = view.gc()?;
        all.breaker = gc.breaker.then_some(gc.reason);
        let (blobs, bytes, manifests) = (all.blobs.len(), all.bytes, all.manifests.len());
        info!(blobs, bytes, manifests, "an operator collected {blobs} blobs, {bytes} bytes and {manifests} manifests");
        Ok(all)
    }
}

fn parse_mode(name: &str) -> Option<GcMode> {
    [GcMode::On, GcMode::Paused, GcMode::Verify].into_iter().find(|mode| mode_name(*mode) == name)
}

/// One step of each kind. Returns only what was really removed: apply may decide differently from the trial.
async fn collect_round(context: &Context, untagged: bool) -> Result<Collected> {
    let trial = context.metadata().view()?.try_collection(untagged, 1)?;
    let limit = u32::try_from(WORK_MAX).unwrap_or(u32::MAX);
    let swept = context.change(wire::SweepManifests { limit, untagged }).await?;
    let collected = gc::collect_links(&**context.metadata(), limit).await?;
    let view = context.metadata().view()?;
    let mut round = Collected {
        links: collected.links,
        bytes: collected.bytes,
        more: swept.more || collected.links == u64::from(limit),
        ..Collected::default()
    };
    for (id, digest) in trial.manifests {
        if !view.has_manifest(&id)? {
            round.manifests.push(digest.to_string());
        }
    }
    for (digest, _) in trial.blobs {
        if view.blob_anywhere(&digest)?.is_none() {
            round.blobs.push(digest.to_string());
        }
    }
    Ok(round)
}

/// Moves the objects of due segment lists to the queue `deleting`, until no list is due or `RELEASE_MAX` is over. Returns the
/// number of these lists, their bytes, and true if more lists are still due.
async fn start_deletes(context: &Context) -> Result<(u64, u64, bool)> {
    let (before, bytes_before, _) = context.metadata().view()?.due_lists()?;
    let until = Instant::now() + RELEASE_MAX;
    let mut is_done = false;
    while !is_done && Instant::now() < until && timeout_at(until, backlog_cleared(&**context.metadata())).await.is_ok()
    {
        is_done = context.change(wire::StartDelete { limit: START_DELETE_MAX }).await?.count == 0;
    }

    let (after, bytes_after, more) = context.metadata().view()?.due_lists()?;
    Ok((before.saturating_sub(after), bytes_before.saturating_sub(bytes_after), more || !is_done))
}
