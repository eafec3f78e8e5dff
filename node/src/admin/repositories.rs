//! Requests about repositories: their descriptions, new tags, and the way into the trash and out of it.

use super::{
    Desk,
    desk::refusal,
    names::{self, repository_name},
};
use crate::{auth::Delete, replication::Promotion};
use anyhow::{Result, bail, ensure};
use flotilla_metadata::clock;
use flotilla_proto::{
    admin::{
        Refused,
        repositories::{Description, PlanTag, SetDescription, TagImage},
        retention::{DeletedRepository, UndeleteRepository},
    },
    browse::Time,
    metadata::changes::UndeleteRepositoryOutcome,
    oci::{Digest, ImageName, Selector},
    trust::ImageState,
    wire::metadata::{self as wire, restore_within_quotas::Restore},
};
use tracing::info;

/// Maximum number of repositories in an answer.
const LISTED_MAX: usize = 10_000;
/// Number of the reported references of a repository whose sources are named.
pub(super) const REPORTED_MAX: usize = 100;

impl Desk {
    pub(super) async fn description(&self, repository: &str) -> Result<Description> {
        self.registry().description(&self.grant(repository).await?).await.map_err(refusal)
    }

    pub(super) async fn describe(&self, SetDescription { repository, text, replaces }: SetDescription) -> Result<()> {
        self.registry().describe(&self.grant(&repository).await?, text, replaces).await.map_err(refusal)
    }

    pub(super) async fn plan_tag(&self, PlanTag { from, to }: PlanTag) -> Result<ImageState> {
        let source: ImageName = names::parse(&from, "image")?;
        let target: ImageName = names::parse(&to, "image")?;
        let digest = self.resolve(&source).await?;
        let source = self.permit(source.repository)?;
        self.registry()
            .trust()
            .state_after_promotion(&source, digest, &self.permit(target.repository)?)
            .await
            .map_err(refusal)
    }

    pub(super) async fn tag(&self, TagImage { from, to, replace, allow_blocked }: TagImage) -> Result<Digest> {
        let source: ImageName = names::parse(&from, "image")?;
        let target: ImageName = names::parse(&to, "image")?;
        let tag = match target.selector {
            Selector::Tag(tag) if ImageName::without_host(&to).contains(':') => tag,
            _ => bail!(Refused("write the target with its tag, like prod/api:v1".to_owned())),
        };
        self.registry().check_local(&target.repository).map_err(refusal)?;
        let digest = self.resolve(&source).await?;
        // An immutable tag could be neither pulled nor corrected afterwards.
        if !allow_blocked {
            let plan = PlanTag { from: format!("{}@{digest}", source.repository), to: to.clone() };
            if let Some(warning) = self.plan_tag(plan).await?.warning_for(&to) {
                bail!(Refused(format!("{warning}; nothing was changed. To set the tag anyway, add `allow_blocked`")));
            }
        }

        let caller = self.user().map(|user| (user.policy.clone(), user.caller.clone()));
        let promotion =
            Promotion { from: self.permit(source.repository)?, to: self.permit(target.repository)?, caller };
        promotion.run(self.registry(), digest, &tag, replace).await.map_err(refusal)?;
        Ok(digest)
    }

    /// Deletes a repository, like [`Registry::delete_repository`](crate::registry::Registry::delete_repository).
    pub(crate) async fn delete_repository(&self, repository: &str) -> Result<()> {
        self.registry().delete_repository(&self.grant(repository).await?).await.map_err(refusal)?;
        info!("{} deleted the repository {repository}", self.who());
        Ok(())
    }

    pub(crate) async fn purge_repository(&self, repository: &str) -> Result<()> {
        self.registry().purge_repository(&self.permit(repository_name(repository)?)?).await.map_err(refusal)?;
        info!("{} deleted the repository {repository} for good", self.who());
        Ok(())
    }

    pub(crate) async fn undelete_repository(
        &self,
        UndeleteRepository { name, new_name, .. }: UndeleteRepository,
    ) -> Result<()> {
        let new_name = repository_name(new_name.as_ref().unwrap_or(&name))?;
        let unknown =
            || Refused(format!("the trash has no repository {name}; `flotillactl repository trash` shows all"));
        let deleted = self.deleted_repositories(Some(&name)).await?.into_iter().next().ok_or_else(unknown)?;
        let mut needs = Vec::new();
        if self.user().is_some() {
            // Another name has other rules.
            ensure!(
                new_name.as_str() == name,
                Refused("only an operator can restore a repository under another name".to_owned())
            );
            let grant = self.permit::<Delete>(new_name.clone())?;
            self.registry().check_write(&grant).map_err(refusal)?;
            ensure!(grant.has_all_tags(), Refused(format!("this requires permission to delete all tags of {name}")));
            needs = self.quota_needs(&name, &[(name.clone(), deleted.size)])?;
        }
        if self.registry().check_local(&new_name).is_err() {
            bail!(Refused(format!("{new_name} belongs to an upstream: choose a name of proxy.local with --as")));
        }
        let undelete = wire::UndeleteRepository { repository: name.clone(), new_name: new_name.to_string() };
        match self.change_within_quotas(needs, undelete, Restore::UndeleteRepository).await? {
            UndeleteRepositoryOutcome::RepositoryUnknown(_) => bail!(unknown()),
            UndeleteRepositoryOutcome::Done(wire::Done { count: 0 }) => bail!(Refused(format!(
                "the name {new_name} is in use: choose another one with --as, and copy the images back with `flotillactl copy`"
            ))),
            UndeleteRepositoryOutcome::Done(_) => info!("{} restored the repository {name} as {new_name}", self.who()),
        }
        Ok(())
    }

    pub(crate) async fn deleted_repositories(&self, name: Option<&str>) -> Result<Vec<DeletedRepository>> {
        let name = name.map(repository_name).transpose()?;
        self.registry().metadata().catch_up().await?;
        let view = self.registry().metadata().view()?;
        let mono = view.mono()?;
        let describe = |record: wire::Repository| {
            let trashed = record.trashed.unwrap_or_default();
            Ok(DeletedRepository {
                runs: view.sources_in(&record.name, REPORTED_MAX)?,
                name: record.name,
                tags: record.tags,
                size: record.bytes,
                deleted: Time(trashed.at_wall),
                until: Time(clock::wall_ms().saturating_add(trashed.until_mono).saturating_sub(mono)),
            })
        };
        let scope = self.listing()?.scope();
        let mut visible = Vec::new();
        for record in view.trashed_repositories(name.as_ref(), LISTED_MAX)? {
            if scope.contains(&record.name) && (self.user().is_none() || view.is_trash_of_present_namespace(&record)?) {
                visible.push(record);
            }
        }
        visible.into_iter().map(describe).collect()
    }
}
