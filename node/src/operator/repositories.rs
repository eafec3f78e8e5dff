//! Requests about whole repositories: into the trash, out of it, or away for good.

use super::{Desk, desk::refusal, names::repository_name};
use crate::clock;
use anyhow::{Result, bail};
use flotilla_proto::{
    admin::{
        Refused,
        keeping::{DeletedRepository, UndeleteRepository},
    },
    browse::Time,
    metadata::changes::UndeleteRepositoryOutcome,
    wire::metadata as wire,
};
use tracing::info;

/// Maximum number of repositories in an answer.
const LISTED_MAX: usize = 10_000;
/// Number of the reported references of a repository whose sources are named.
const REPORTED_MAX: usize = 100;

impl Desk {
    /// Deletes a repository, like [`Registry::delete_repository`](crate::registry::Registry::delete_repository).
    pub async fn delete_repository(&self, repository: &str) -> Result<()> {
        self.registry().delete_repository(&self.grant(repository).await?).await.map_err(refusal)?;
        info!("an operator deleted the repository {repository}");
        Ok(())
    }

    pub(crate) async fn purge_repository(&self, repository: &str) -> Result<()> {
        self.registry().purge_repository(&self.permit(repository_name(repository)?)).await.map_err(refusal)?;
        info!("an operator deleted the repository {repository} for good");
        Ok(())
    }

    pub(crate) async fn undelete_repository(
        &self,
        UndeleteRepository { name, new_name, .. }: UndeleteRepository,
    ) -> Result<()> {
        let new_name = repository_name(new_name.as_ref().unwrap_or(&name))?;
        let unknown =
            || Refused(format!("the trash has no repository {name}; `flotillactl repository trash` shows all"));
        if self.deleted_repositories(Some(&name)).await?.is_empty() {
            bail!(unknown());
        }
        if self.registry().check_local(&new_name).is_err() {
            bail!(Refused(format!("{new_name} belongs to an upstream: choose a name of proxy.local with --as")));
        }
        match self.change(wire::UndeleteRepository { repository: name.clone(), new_name: new_name.to_string() }).await?
        {
            UndeleteRepositoryOutcome::RepositoryUnknown(_) => bail!(unknown()),
            UndeleteRepositoryOutcome::Done(wire::Done { count: 0 }) => bail!(Refused(format!(
                "the name {new_name} is in use: choose another one with --as, and copy the images back with `flotillactl copy`"
            ))),
            UndeleteRepositoryOutcome::Done(_) => info!("an operator restored the repository {name} as {new_name}"),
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
            let mut deleted = DeletedRepository::default();
            deleted.runs = view.sources_in(&record.name, REPORTED_MAX)?;
            deleted.name = record.name;
            deleted.tags = record.tags;
            deleted.size = record.bytes;
            deleted.deleted = Time(trashed.at_wall);
            deleted.until = Time(clock::wall_ms().saturating_add(trashed.until_mono).saturating_sub(mono));
            Ok(deleted)
        };
        view.trashed_repositories(name.as_ref(), LISTED_MAX)?.into_iter().map(describe).collect()
    }
}
