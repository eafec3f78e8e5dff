//! Requests of admins that create, transfer and delete namespaces. `auth::management::ownership` changes the rights; this file deals
//! with the repositories.

use super::{
    Desk, Operators, access::refused, desk::refusal, names::repository_name, namespaces::checked,
    repositories::REPORTED_MAX,
};
use crate::{
    auth::{
        Obstacle, OwnershipChange,
        plan::{Change, OwnershipEffects},
    },
    registry::{self, Registry},
    warning::Warning,
};
use anyhow::{Context as _, Result, bail, ensure};
use flotilla_base::config;
use flotilla_client::words::{count, size};
use flotilla_metadata::{View, query::Order};
use flotilla_proto::{
    admin::{
        Refused,
        ownership::{CreateNamespace, DeleteNamespace, SetNamespaceQuota, TransferNamespace},
    },
    wire::metadata as wire,
};
use futures_util::future::try_join_all;
use tracing::info;

/// Number of repositories that are read, or moved to the trash, at a time.
const PAGE: usize = 32;
/// Maximum number of repositories that a plan names.
const LISTED_MAX: usize = 1_000;

impl Operators {
    pub(super) async fn create_namespace(&self, desk: &Desk, asked: CreateNamespace) -> Result<OwnershipEffects> {
        let quota_bytes = asked.quota.as_deref().map_or(Ok(0), parse_quota)?;
        self.change_ownership(desk, &asked.namespace, OwnershipChange::Create { owners: asked.owners, quota_bytes })
            .await
    }

    pub(super) async fn set_namespace_quota(&self, desk: &Desk, asked: SetNamespaceQuota) -> Result<OwnershipEffects> {
        let quota_bytes = parse_quota(&asked.quota)?;
        self.change_ownership(desk, &asked.namespace, OwnershipChange::SetQuota { quota_bytes }).await
    }

    pub(super) async fn transfer_namespace(&self, desk: &Desk, asked: TransferNamespace) -> Result<OwnershipEffects> {
        let change = OwnershipChange::Transfer { owners: asked.owners, keep_team: asked.keep_team };
        if asked.dry_run {
            return self.preview_ownership(&asked.namespace, change).await;
        }
        self.change_ownership(desk, &asked.namespace, change).await
    }

    /// This takes many entries of the log. The name stays in use until the last one, and a repeated request does the rest.
    pub(super) async fn delete_namespace(&self, desk: &Desk, asked: DeleteNamespace) -> Result<OwnershipEffects> {
        let namespace = &asked.namespace;
        let mut report = self.preview_ownership(namespace, OwnershipChange::Delete).await?;

        let registry = desk.registry().clone();
        let folder = format!("{namespace}/");
        let content =
            tokio::task::spawn_blocking(move || survey(&registry, &folder)).await.context("the query failed")??;
        let only_warns = asked.force || asked.dry_run;
        if !only_warns && let Some(running) = content.running.first() {
            bail!(Obstacle::ImagesRunning { running: running.clone() });
        }
        report.changes.extend(content.changes);
        report.warnings.extend(content.running.into_iter().map(Warning::Other));
        if asked.dry_run {
            return Ok(report);
        }

        let incomplete = || format!("{namespace} may be deleted in part; repeat the command");
        self.change_ownership(desk, namespace, OwnershipChange::BeginDeletion).await.with_context(incomplete)?;
        trash_repositories(desk, &format!("{namespace}/")).await.with_context(incomplete)?;
        self.change_ownership(desk, namespace, OwnershipChange::Delete).await.with_context(incomplete)?;
        info!("{} deleted the namespace {namespace}", desk.who());
        Ok(report)
    }

    async fn preview_ownership(&self, namespace: &str, change: OwnershipChange) -> Result<OwnershipEffects> {
        Ok(self.management()?.plan_ownership(checked(namespace)?, change).await.map_err(refused)?.report)
    }

    async fn change_ownership(
        &self,
        desk: &Desk,
        namespace: &str,
        change: OwnershipChange,
    ) -> Result<OwnershipEffects> {
        let management = self.management()?;
        let plan = management.plan_ownership(checked(namespace)?, change).await.map_err(refused)?;
        management.apply_ownership(plan, desk.actor()).await.map_err(refused)
    }
}

/// 0 for `default`.
fn parse_quota(text: &str) -> Result<u64, Refused> {
    if text == "default" {
        return Ok(0);
    }
    let bytes = config::size(text).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| Refused("a quota is a size above 0 with its unit, like 500GiB, or `default`".to_owned()))
}

/// The content of a namespace, as lines of a plan.
#[derive(Default)]
struct Content {
    /// One line for each repository.
    changes: Vec<Change>,
    /// The repositories whose images are reported to run.
    running: Vec<String>,
}

/// Fails if one of the repositories cannot go to the trash, so that a deletion does not stop halfway.
fn survey(registry: &Registry, folder: &str) -> Result<Content> {
    let view = registry.metadata().view()?;
    let mut content = Content::default();
    let mut unlisted: u64 = 0;
    let mut after: Option<String> = None;
    loop {
        let page = view.repository_records(folder, after.as_deref(), PAGE)?;
        let Some(last) = page.last() else { break };
        after = Some(last.name.clone());

        for repository in &page {
            ensure_deletable(registry, &view, repository)?;
            let name = &repository.name;
            let sources = view.sources_in(name, REPORTED_MAX)?;
            if !sources.is_empty() && content.running.len() < LISTED_MAX {
                content.running.push(format!("images of {name} run in {}", sources.join(", ")));
            }
            if content.changes.len() < LISTED_MAX {
                content.changes.push(Change::removes(format!(
                    "repository {name} ({}, {})",
                    count(repository.tags, "tag"),
                    size(repository.bytes)
                )));
            } else {
                unlisted += 1;
            }
        }
    }

    content.changes.extend((unlisted > 0).then(|| Change::removes(format!("and {unlisted} more repositories"))));
    Ok(content)
}

fn ensure_deletable(registry: &Registry, view: &View, repository: &wire::Repository) -> Result<()> {
    let name = &repository.name;
    ensure!(
        !repository.cached,
        Refused(format!("{name} is cached, and would have no trash: run `flotillactl proxy purge` first"))
    );

    // The document's own rules end with the namespace.
    let rules = registry.policy_rules(view)?;
    let id = view.repository(&repository_name(name)?)?.context("a listed repository has no record")?.id;
    let immutable = view.list_tags(Order::Name, id, &[], 1, &|tag| rules.immutable(view, name, tag).is_some())?;
    if let Some(tag) = immutable.first() {
        bail!(Refused(format!(
            "the policy makes {name}:{} immutable, so nothing was deleted: change its `immutable` first",
            tag.name
        )));
    }
    Ok(())
}

async fn trash_repositories(desk: &Desk, folder: &str) -> Result<()> {
    let metadata = desk.registry().metadata();
    let mut after: Option<String> = None;
    loop {
        let page = metadata.view()?.repository_records(folder, after.as_deref(), PAGE)?;
        let Some(last) = page.last() else { break };
        after = Some(last.name.clone());

        let mut deletions = Vec::new();
        for repository in &page {
            deletions.push(trash_repository(desk, &repository.name));
        }
        try_join_all(deletions).await?;
    }

    // Rights from the policy go on during a deletion.
    if let Some(new) = desk.view().await?.repository_records(folder, None, 1)?.first() {
        bail!(Refused(format!("somebody still pushes to {}", new.name)));
    }
    Ok(())
}

async fn trash_repository(desk: &Desk, name: &str) -> Result<()> {
    match desk.registry().delete_repository(&desk.permit(repository_name(name)?)?).await {
        Ok(()) | Err(registry::Error::NameUnknown(_)) => Ok(()),
        Err(error) => Err(refusal(error)),
    }
}
