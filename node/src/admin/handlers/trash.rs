//! The way of images and repositories into the trash, and out of it.

use super::prelude::*;
use super::quotas::{change_within_quotas, quota_needs};
use crate::{
    admin::names::{self, repository_name},
    auth::{Delete, Obstacle},
    registry::Selected,
};
use flotilla_metadata::clock;
use flotilla_proto::{
    admin::{
        Deleted, Undeleted,
        repositories::RepositoryContent,
        requests::{DeleteImage, DeleteRepository, GetTrash, Undelete},
        retention::{DeletedRepository, ListDeletedRepositories, PurgeRepository, UndeleteRepository},
    },
    browse::Time,
    metadata::changes::UndeleteRepositoryOutcome,
    oci::{Digest, Reference, RepositoryName},
    wire::metadata::{self as wire, restore_within_quotas::Restore},
};
use tracing::info;

/// Maximum number of repositories in an answer.
const LISTED_MAX: usize = 10_000;

impl Handler for GetTrash {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Login, FormerImages(repository)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Deleted> {
        let name = repository_name(&self.repository)?;
        let view = context.view().await?;
        names::repository(&view, &name)?;
        let trash = spawn_blocking(move || view.trash(&name)).await??;
        trash
            .ok_or_else(|| Error::Refused(Refused::NoRepository(format!("there is no repository {}", self.repository))))
    }
}

impl Handler for DeleteImage {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Delete(repository)];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        let name = if request.reference.parse::<Digest>().is_ok() { "delete" } else { "untag" };
        image_event(name, &request.repository, &request.reference).deletion()
    });

    async fn run(self, context: &Context) -> Result<()> {
        let selected: Selected = names::parse(&self.reference, "tag or digest")?;
        let grant = context.grant_for_existing(&self.repository).await?;
        context.registry().delete(&grant, &selected, self.tags_version.as_deref()).await?;
        info!("{} deleted {} of {}", context.who(), selected.reference, self.repository);
        Ok(())
    }
}

impl Handler for Undelete {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Delete(repository)];
    const EFFECT: Effect<Self> =
        Effect::Changes(|request| image_event("undelete", &request.repository, &request.reference));

    async fn run(self, context: &Context) -> Result<Undeleted> {
        let selected: Selected = names::parse(&self.reference, "tag or digest")?;
        let grant = context.grant_for_existing(&self.repository).await?;
        let tags = match context.registry().undelete(&grant, &selected).await? {
            Some(tags) => tags,
            // The route takes a list, in which a tag may have brought its manifest back already.
            None if context.is_from_route => return Ok(Undeleted { tags: 0 }),
            // Its error says why nothing is restored.
            None => context.registry().restore(&grant, &selected.reference).await?,
        };
        info!(tags, "{} undeleted {} of {}", context.who(), selected.reference, self.repository);
        Ok(Undeleted { tags })
    }
}

impl Handler for DeleteRepository {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Delete(name)];
    const EFFECT: Effect<Self> =
        Effect::Changes(|request| AuditEvent::about("repository", "delete").repository(&request.name).deletion());

    async fn run(self, context: &Context) -> Result<()> {
        let grant = context.grant_for_existing(&self.name).await?;
        let view = context.metadata().view()?;
        if let Some(found) = view.repository(grant.repository())? {
            let content = RepositoryContent { tags: found.tags, size: found.bytes, pushed: Time(found.pushed_wall) };
            if self.expected.is_some_and(|expected| expected != content) {
                return Err(Obstacle::RepositoryChanged(self.name).into());
            }
            // A cached repository has no trash.
            if found.cached
                && let Some(running) = view.running_images_of(grant.repository().as_str())?
            {
                return Err(Obstacle::CachedImagesRunning { running }.into());
            }
        }
        drop(view);

        context.registry().delete_repository(&grant).await?;
        info!("{} deleted the repository {}", context.who(), self.name);
        Ok(())
    }
}

impl Handler for PurgeRepository {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> =
        Effect::Changes(|request| AuditEvent::about("repository", "purge").repository(&request.name).deletion());

    async fn run(self, context: &Context) -> Result<()> {
        let grant = context.grant(repository_name(&self.name)?)?;
        if !self.force
            && let Some(running) = context.registry().view().await?.running_images_of(&self.name)?
        {
            return Err(Obstacle::ImagesRunning { running }.into());
        }

        context.registry().purge_repository(&grant).await?;
        info!("{} deleted the repository {} for good", context.who(), self.name);
        Ok(())
    }
}

impl Handler for UndeleteRepository {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Delete(name)];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        reference: request.new_name.as_deref().and_then(valid::<RepositoryName>),
        ..AuditEvent::about("repository", "undelete").repository(&request.name)
    });

    async fn run(self, context: &Context) -> Result<()> {
        let Self { name, new_name, .. } = self;
        let new_name = repository_name(new_name.as_ref().unwrap_or(&name))?;
        let unknown = || {
            Error::Refused(Refused::NoRepository(format!(
                "the trash has no repository {name}; `flotillactl repository trash` shows all"
            )))
        };
        let deleted = ListDeletedRepositories { name: Some(name.clone()) }
            .run(context)
            .await?
            .into_iter()
            .next()
            .ok_or_else(unknown)?;
        let mut needs = Vec::new();
        if context.restricted_user().is_some() {
            // Another name has other rules.
            if new_name.as_str() != name {
                refuse!(Denied, "only an operator can restore a repository under another name");
            }
            let grant = context.grant::<Delete>(new_name.clone())?;
            context.registry().check_write(&grant)?;
            if !grant.has_all_tags() {
                refuse!(Denied, "this requires permission to delete all tags of {name}");
            }
            needs = quota_needs(context, &name, &[(name.clone(), deleted.size)])?;
        }
        if context.registry().check_local(&new_name).is_err() {
            refuse!(Conflict, "{new_name} belongs to an upstream: choose a name of proxy.local with --as");
        }
        let undelete = wire::UndeleteRepository { repository: name.clone(), new_name: new_name.to_string() };
        match change_within_quotas(context, needs, undelete, Restore::UndeleteRepository).await? {
            UndeleteRepositoryOutcome::RepositoryUnknown(_) => return Err(unknown()),
            UndeleteRepositoryOutcome::Done(wire::Done { count: 0 }) => {
                return Err(Obstacle::RepositoryNameInUse(new_name.to_string()).into());
            }
            UndeleteRepositoryOutcome::Done(_) => {
                info!("{} restored the repository {name} as {new_name}", context.who())
            }
        }
        Ok(())
    }
}

impl Handler for ListDeletedRepositories {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Login, List];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<DeletedRepository>> {
        let name = self.name.as_deref().map(repository_name).transpose()?;
        let view = context.view().await?;
        let mono = view.mono()?;
        let describe = |record: wire::Repository| {
            let trashed = record.trashed.unwrap_or_default();
            Ok(DeletedRepository {
                runs: view.sources_in(&record.name)?,
                name: record.name,
                tags: record.tags,
                size: record.bytes,
                deleted: Time(trashed.at_wall),
                until: Time(clock::wall_ms().saturating_add(trashed.until_mono).saturating_sub(mono)),
            })
        };
        let scope = context.listing()?.scope();
        let mut visible = Vec::new();
        // The repositories of others must not crowd out a user's own.
        let limit = if context.is_restricted { usize::MAX } else { LISTED_MAX };
        for record in view.trashed_repositories(name.as_ref(), limit)? {
            if scope.contains(&record.name)
                && (context.restricted_user().is_none() || view.is_trash_of_present_namespace(&record)?)
            {
                visible.push(record);
            }
        }
        visible.into_iter().take(LISTED_MAX).map(describe).collect()
    }
}

fn image_event(name: &'static str, repository: &str, reference: &str) -> AuditEvent {
    let event = |object| AuditEvent::about(object, name).repository(repository);
    match reference.parse().map(|selected: Selected| selected.reference) {
        Ok(Reference::Digest(digest)) => AuditEvent { digest: Some(digest.to_string()), ..event("manifest") },
        Ok(Reference::Tag(tag)) => event("tag").tag(tag.as_str()),
        Err(_) => event("tag"),
    }
}
