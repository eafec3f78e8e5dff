//! Admins create, transfer and delete namespaces. `auth::management::ownership` changes the rights; this file deals with the
//! repositories.

use super::prelude::*;
use crate::{
    admin::names::{self, repository_name},
    auth::{
        Obstacle, OwnershipChange,
        plan::{Change, OwnershipEffects},
    },
    registry::{self, Registry},
    warning::Warning,
};
use anyhow::Context as _;
use flotilla_base::config;
use flotilla_client::words::{count, size};
use flotilla_metadata::{View, query::Order};
use flotilla_proto::{
    admin::ownership::{CreateNamespace, DeleteNamespace, OWNERS_MAX, SetNamespaceQuota, TransferNamespace},
    wire::metadata as wire,
};
use futures_util::future::try_join_all;
use tracing::info;

/// Number of repositories that are read, or moved to the trash, at a time.
const PAGE: usize = 32;
/// Maximum number of repositories that a plan names.
const LISTED_MAX: usize = 1_000;

impl Handler<OwnershipEffects> for CreateNamespace {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        quota: request.quota.as_deref().and_then(text),
        ..namespace_event("create", &request.namespace, &request.owners)
    });

    async fn run(self, context: &Context) -> Result<OwnershipEffects> {
        let quota_bytes = self.quota.as_deref().map_or(Ok(0), parse_quota)?;
        change_ownership(context, &self.namespace, OwnershipChange::Create { owners: self.owners, quota_bytes }).await
    }
}

impl Handler<OwnershipEffects> for SetNamespaceQuota {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        quota: text(&request.quota),
        ..namespace_event("quota", &request.namespace, &[])
    });

    async fn run(self, context: &Context) -> Result<OwnershipEffects> {
        let quota_bytes = parse_quota(&self.quota)?;
        change_ownership(context, &self.namespace, OwnershipChange::SetQuota { quota_bytes }).await
    }
}

impl Handler<OwnershipEffects> for TransferNamespace {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        namespace_event("transfer", &request.namespace, &request.owners)
            .mode(request.keep_team.then_some("keep team"))
            .dry_run(request.dry_run)
    });

    async fn run(self, context: &Context) -> Result<OwnershipEffects> {
        let change = OwnershipChange::Transfer { owners: self.owners, keep_team: self.keep_team };
        let management = context.management()?;
        let plan = management.plan_ownership(names::namespace(&self.namespace)?, change).await?;
        plan.report.ensure_as_previewed(self.plan.as_deref())?;
        if self.dry_run {
            return Ok(plan.report);
        }
        Ok(management.apply_ownership(plan, context.actor()).await?)
    }
}

/// This takes many entries of the log. The name stays in use until the last one, and a repeated request does the rest.
impl Handler<OwnershipEffects> for DeleteNamespace {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        namespace_event("delete", &request.namespace, &[]).deletion().dry_run(request.dry_run)
    });

    async fn run(self, context: &Context) -> Result<OwnershipEffects> {
        let namespace = names::namespace(&self.namespace)?;
        let mut report = context.management()?.plan_ownership(namespace, OwnershipChange::Delete).await?.report;

        let registry = context.registry().clone();
        let folder = format!("{namespace}/");
        let content = spawn_blocking(move || survey(&registry, &folder)).await??;
        let only_warns = self.force || self.dry_run;
        if !only_warns && let Some(running) = content.running.first() {
            return Err(Obstacle::ImagesRunning { running: running.clone() }.into());
        }
        report.changes.extend(content.changes);
        report.warnings.extend(content.running.into_iter().map(Warning::Other));
        report.ensure_as_previewed(self.plan.as_deref())?;
        if self.dry_run {
            return Ok(report);
        }

        let incomplete =
            |error: Error| error.incomplete(format!("{namespace} may be deleted in part; repeat the command"));
        change_ownership(context, namespace, OwnershipChange::BeginDeletion).await.map_err(incomplete)?;
        trash_repositories(context, namespace, &content.repositories).await.map_err(incomplete)?;
        change_ownership(context, namespace, OwnershipChange::Delete).await.map_err(incomplete)?;
        info!("{} deleted the namespace {namespace}", context.who());
        Ok(report)
    }
}

fn namespace_event(name: &'static str, namespace: &str, owners: &[String]) -> AuditEvent {
    let owners = owners.iter().take(OWNERS_MAX).filter_map(|owner| text(owner)).collect();
    AuditEvent { namespace: text(namespace), owners, ..AuditEvent::about("namespace", name) }
}

async fn change_ownership(context: &Context, namespace: &str, change: OwnershipChange) -> Result<OwnershipEffects> {
    let management = context.management()?;
    let plan = management.plan_ownership(names::namespace(namespace)?, change).await?;
    management.apply_ownership(plan, context.actor()).await.map_err(Error::from)
}

/// 0 for `default`.
fn parse_quota(text: &str) -> Result<u64> {
    if text == "default" {
        return Ok(0);
    }
    let bytes = config::size(text).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| {
        Error::Refused(Refused::Invalid(
            "a quota is a size above 0 with its unit, like 500GiB, or `default`".to_owned(),
        ))
    })
}

/// The content of a namespace, as lines of a plan.
#[derive(Default)]
struct Content {
    /// The names of all repositories, also of those that the plan only counts.
    repositories: Vec<String>,
    /// One line for each repository.
    changes: Vec<Change>,
    /// The repositories whose images are reported to run.
    running: Vec<String>,
}

/// Fails if one of the repositories cannot go to the trash, so that a deletion does not stop halfway.
fn survey(registry: &Registry, folder: &str) -> Result<Content> {
    let view = registry.metadata().view()?;
    let mut content = Content::default();
    let mut after: Option<String> = None;
    loop {
        let page = view.repository_records(folder, after.as_deref(), PAGE)?;
        let Some(last) = page.last() else { break };
        after = Some(last.name.clone());

        for repository in &page {
            ensure_deletable(registry, &view, repository)?;
            let name = &repository.name;
            content.repositories.push(name.clone());
            if content.running.len() < LISTED_MAX {
                content.running.extend(view.running_images_of(name)?);
            }
            if content.changes.len() < LISTED_MAX {
                content.changes.push(Change::removes(format!(
                    "repository {name} ({}, {})",
                    count(repository.tags, "tag"),
                    size(repository.bytes)
                )));
            }
        }
    }

    let unlisted = content.repositories.len().saturating_sub(LISTED_MAX);
    content.changes.extend((unlisted > 0).then(|| Change::removes(format!("and {unlisted} more repositories"))));
    Ok(content)
}

fn ensure_deletable(registry: &Registry, view: &View, repository: &wire::Repository) -> Result<()> {
    let name = &repository.name;
    if repository.cached {
        refuse!(Conflict, "{name} is cached, and would have no trash: run `flotillactl proxy purge` first");
    }

    // The document's own rules end with the namespace.
    let rules = registry.policy_rules(view)?;
    let id = view.repository(&repository_name(name)?)?.context("a listed repository has no record")?.id;
    let immutable = view.list_tags(Order::Name, id, &[], 1, &|tag| rules.immutable(view, name, tag).is_some())?;
    if let Some(tag) = immutable.first() {
        refuse!(
            Immutable,
            "the policy makes {name}:{} immutable, so nothing was deleted: change its `immutable` first",
            tag.name
        );
    }
    Ok(())
}

/// Deletes only the repositories of the plan, and fails if the namespace has got another one since.
async fn trash_repositories(context: &Context, namespace: &str, planned: &[String]) -> Result<()> {
    for page in planned.chunks(PAGE) {
        let mut deletions = Vec::new();
        for name in page {
            deletions.push(trash_repository(context, name));
        }
        try_join_all(deletions).await?;
    }

    // Rights from the policy go on during a deletion.
    let folder = format!("{namespace}/");
    if let Some(new) = context.view().await?.repository_records(&folder, None, 1)?.first() {
        refuse!(Conflict, "somebody still pushes to {}", new.name);
    }
    Ok(())
}

async fn trash_repository(context: &Context, name: &str) -> Result<()> {
    match context.registry().delete_repository(&context.grant(repository_name(name)?)?).await {
        Ok(()) | Err(registry::Error::NameUnknown(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
