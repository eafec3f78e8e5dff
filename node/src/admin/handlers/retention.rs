//! The runs of retention, and their undo.

use super::prelude::*;
use super::quotas::{change_within_quotas, quota_needs};
use crate::auth::Right;
use bytes::Bytes;
use flotilla_metadata::clock;
use flotilla_proto::{
    admin::retention::{GetRetention, Retention, Run, UndoRun, Undone},
    browse::Time,
    wire::metadata::{self as wire, restore_within_quotas::Restore},
};
use tracing::info;

impl Handler for GetRetention {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Login, List];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Retention> {
        let view = context.view().await?;
        let (rules, cluster, mut runs) = (context.registry().policy_rules(&view)?, view.cluster()?, Vec::new());
        let owned = context.restricted_user().map(|user| user.policy.scope_of(&user.caller, Right::Own));
        let sees = |name: &str| {
            owned.as_ref().is_none_or(|scope| {
                !name.is_empty() && scope.as_ref().is_some_and(|scope| scope.contains_all(&format!("{name}/")))
            })
        };
        let in_documents: u64 =
            view.namespaces()?.iter().filter(|(name, _)| sees(name)).map(|(_, record)| record.retention_rules).sum();
        for (run, wire::Run { policy_version: version, began_wall, tags, images, undone, namespace, .. }) in
            view.runs()?
        {
            let is_hidden =
                context.restricted_user().is_some() && !view.is_run_of_present_namespace(run, &namespace)?;
            if is_hidden || !sees(&namespace) {
                continue;
            }
            let namespace = Some(namespace).filter(|name| !name.is_empty());
            let left = view.run_kept_until(run)?.map(|until| until.saturating_sub(cluster.mono));
            let until = left.map(|left| Time(clock::wall_ms().saturating_add(left)));
            runs.push(Run { run, version, namespace, began: Time(began_wall), tags, images, undone, until });
        }
        let read_only = context
            .registry()
            .settings()
            .read_only
            .then_some("retention waits while the leader is read-only, as this node is");
        Ok(Retention {
            rules: rules.retention_rules() + usize::try_from(in_documents).unwrap_or(usize::MAX),
            waits: rules.obstacle(&cluster).or(read_only).map(str::to_owned),
            runs,
        })
    }
}

/// It can be repeated.
impl Handler for UndoRun {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnRun(run)];
    const EFFECT: Effect<Self> =
        Effect::Changes(|request| AuditEvent { run: Some(request.run), ..AuditEvent::about("retention", "undo") });

    async fn run(self, context: &Context) -> Result<Undone> {
        let Self { run } = self;
        let view = context.view().await?;
        let Some(record) = view.run(run)? else {
            refuse!(NotFound, "there is no run {run}; `flotillactl retention status` lists them");
        };
        if view.run_kept_until(run)?.is_none() && !record.undone {
            refuse!(NotFound, "the trash has nothing of run {run} any more");
        }
        let folder = format!("{}/", record.namespace);
        drop(view);

        let mut after = Bytes::new();
        loop {
            let needs = needs_of_undo(context, run, &folder).await?;
            let is_first_step = after.is_empty();
            after = match change_within_quotas(context, needs, wire::UndoRun { run, after }, Restore::UndoRun).await {
                Ok(undone) => undone.next,
                Err(error) if is_first_step && error.refusal().is_some() => return Err(error),
                Err(error) => return Err(error.incomplete("the run is not undone completely; repeat the command")),
            };
            if after.is_empty() {
                break;
            }
        }
        let view = context.metadata().view()?;
        let record = view.run(run)?.unwrap_or(record);
        let rules = context.registry().rules(&view, &folder)?;
        let goes_on = rules.version() == record.policy_version
            && rules.document_version() == record.document_version
            && rules.obstacle(&view.cluster()?).is_none();
        info!(tags = record.restored, "{} undid run {run} of retention", context.who());
        let left = (record.tags + record.untagged).saturating_sub(record.restored + record.restored_untagged);
        Ok(Undone { tags: record.restored, untagged: record.restored_untagged, left, goes_on })
    }
}

/// The room that this caller needs for all that is left of a run in the trash.
async fn needs_of_undo(context: &Context, run: u64, folder: &str) -> Result<Vec<wire::QuotaNeed>> {
    if context.restricted_user().is_none() {
        return Ok(Vec::new());
    }
    let view = context.metadata().view()?;
    let growth = spawn_blocking(move || view.growth_by_undo(run)).await??;
    quota_needs(context, folder, &growth)
}
