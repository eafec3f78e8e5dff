use super::manifests::{CONDITION_ATTEMPTS, expectation};
use super::{
    Condition, Error, Page, Registry, Served, catalog::SHORT_MAX, guards::Effect, read::Read, uploads::new_id,
};
use crate::auth::{Delete, Grant, Pull, Push};
use flotilla_metadata::{self as metadata, state::required_blobs};
use flotilla_proto::metadata::PushTime;
use flotilla_proto::metadata::changes::{DeleteTagOutcome, PutOutcome};
use flotilla_proto::oci::{Digest, Reference, Tag};
use flotilla_proto::refuse;
use flotilla_proto::wire::metadata as wire;

impl Registry {
    /// At most `limit` tags of a repository after `last`.
    pub(crate) async fn tags(&self, grant: &Grant<Pull>, last: Option<&str>, limit: usize) -> Result<Page, Error> {
        Ok(self.served_tags(grant, last, limit, |page| page).await?.value)
    }

    /// Like [`Registry::tags`], with the age of the state. A long page is read in the caller's turn, and `write` runs there, too.
    pub(crate) async fn served_tags<T: Send + 'static>(
        &self,
        grant: &Grant<Pull>,
        last: Option<&str>,
        limit: usize,
        write: impl FnOnce(Page) -> T + Send + 'static,
    ) -> Result<Served<T>, Error> {
        let name = grant.repository().clone();
        let found = self.find(Read::mutable(grant), |view, _| view.repository(&name)).await?;
        let Served { value: repository, degraded } = found.ok_or_else(|| Error::NameUnknown(name.clone()))?;
        let metadata = self.0.metadata.clone();
        let last = last.map(str::to_owned);
        let read = move || {
            let view = metadata.view()?;
            let id = view.repository(&name)?.ok_or(Error::NameUnknown(name))?.id;
            let tags = view.tags(id, last.as_deref(), limit + 1)?;
            Ok(Served { value: write(Page::cut(tags.iter().map(ToString::to_string).collect(), limit)), degraded })
        };
        let is_long = grant.is_for_client() && repository.tags.min(limit as u64) > SHORT_MAX as u64;
        if is_long { self.0.threads.in_turn(read).await? } else { read() }
    }

    /// Time at which a tag was set, if it still has this digest. Call it after a read of the tag.
    pub(crate) fn pushed(&self, grant: &Grant<Pull>, tag: &Tag, digest: Digest) -> Result<Option<PushTime>, Error> {
        let view = self.0.metadata.view()?;
        let Some(repository) = view.repository(grant.repository())? else { return Ok(None) };
        let record = view.tag_record(repository.id, tag.as_str())?.filter(|record| record.digest == digest.to_bytes());
        Ok(record.map(|record| PushTime { wall: record.at_wall, is_unknown: record.time_unknown }))
    }

    /// Deletes a tag, but not its manifest.
    pub(crate) async fn delete_tag(
        &self,
        grant: &Grant<Delete>,
        tag: &Tag,
        condition: Option<Condition<'_>>,
    ) -> Result<(), Error> {
        let name = grant.repository();
        let reference = Reference::Tag(tag.clone());
        for _ in 0..CONDITION_ATTEMPTS {
            let expect = self.expect(name, &reference, condition).await?;
            match self.untag(grant, tag, expect).await? {
                DeleteTagOutcome::Done(_) => return Ok(()),
                DeleteTagOutcome::RepositoryUnknown(_) => return Err(Error::NameUnknown(name.clone())),
                DeleteTagOutcome::TagUnknown(_) => return Err(Error::ManifestUnknown(reference)),
                DeleteTagOutcome::PreconditionFailed(_) => {}
            }
        }
        Err(metadata::Error::Overloaded.into()) // the tag moved during every attempt
    }

    pub(super) async fn untag(
        &self,
        grant: &Grant<Delete>,
        tag: &Tag,
        expect: Option<wire::TagExpectation>,
    ) -> Result<DeleteTagOutcome, Error> {
        let repository = grant.repository().to_string();
        let command = wire::DeleteTag { repository, tag: tag.to_string(), expect, guard: None };
        self.write_guarded(grant, Effect::DeleteTag(tag.as_str()), |guard| wire::DeleteTag { guard, ..command.clone() })
            .await
    }

    /// Points a tag to another manifest of its repository, as a push does, if it still points to `from`.
    pub(crate) async fn move_tag(&self, grant: &Grant<Push>, tag: &Tag, from: Digest, to: Digest) -> Result<(), Error> {
        let (name, view) = (grant.repository(), self.view().await?);
        let id = view.repository(name)?.ok_or_else(|| Error::NameUnknown(name.clone()))?.id;
        let gone = || {
            let next = format!("if `flotillactl trash {name}` lists it, undelete it first");
            Error::Conflict(format!("{name}@{to} was deleted, or is missing a layer: {next}"))
        };
        let (manifest, body) = view.manifest(id, &to)?.zip(view.manifest_body(id, &to)?).ok_or_else(gone)?;
        let blobs = required_blobs(&manifest);
        let wire::Manifest { media_type, foreign_layers, children, subject, artifact_type, .. } = manifest;
        let command = wire::PutManifest {
            repository: name.to_string(),
            digest: to.to_bytes().into(),
            media_type,
            body,
            blobs,
            foreign_layers,
            children,
            subject,
            artifact_type,
            tags: vec![tag.to_string()],
            expect: expectation(&Reference::Tag(tag.clone()), Some(from)),
            allow_missing_children: self.0.settings.sparse_indexes,
            new_repository_id: new_id(),
            guard: None,
            pushed_wall: None,
            time_unknown: false,
        };
        let put = |guard| wire::PutManifest { guard, ..command.clone() };
        match self.write_guarded(grant, Effect::Push(&command.tags), put).await? {
            PutOutcome::ManifestPut(_) => Ok(()),
            PutOutcome::PreconditionFailed(_) => {
                refuse!(Outdated, "{name}:{tag} has just been changed by somebody else, and was left as it is")
            }
            PutOutcome::ManifestRejected(_) | PutOutcome::Unsupported(_) => Err(gone()),
        }
    }
}
