//! Deletes and undeletes for people. Unlike those of `/v2/`, a delete takes effect at once, or says why it cannot.

use super::{Error, Registry, guards::Effect};
use crate::auth::{Delete, Grant};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::Refused,
    metadata::{
        TAGS_DELETED_MAX, WHOLE_IMAGES_LEVEL,
        changes::{
            DeleteImageOutcome, DeleteRepositoryOutcome, PurgeManifestsOutcome, PurgeOutcome, TrashRepositoryOutcome,
            UndeleteManifestOutcome, UndeleteTagOutcome,
        },
    },
    oci::{Digest, Reference, ReferenceError, RepositoryName},
    wire::metadata as wire,
};
use std::str::FromStr;

/// A tag or manifest to change: `tag`, `digest`, or `tag@digest` for a tag that must still point to this manifest.
#[derive(Clone, Debug)]
pub(crate) struct Selected {
    /// The tag or digest.
    pub reference: Reference,
    /// The manifest that the tag must point to.
    pub expected: Option<Digest>,
}

impl From<Reference> for Selected {
    fn from(reference: Reference) -> Self {
        Self { reference, expected: None }
    }
}

impl FromStr for Selected {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text.split_once('@') {
            Some((tag, digest)) => Self { reference: Reference::Tag(tag.parse()?), expected: Some(digest.parse()?) },
            None => Self { reference: text.parse()?, expected: None },
        })
    }
}

impl Registry {
    /// Deletes a tag, or an image with its tags, platforms and attachments. [`Error::Conflict`] if an index lists the image. With
    /// `tags_version` ([`View::tags_version`]), the image must still have the same tags.
    pub(crate) async fn delete(
        &self,
        grant: &Grant<Delete>,
        selected: &Selected,
        tags_version: Option<&str>,
    ) -> Result<(), Error> {
        let is_expected =
            |now: Option<&Digest>| now.zip(selected.expected).is_none_or(|(now, expected)| *now == expected);
        let digest = match &selected.reference {
            Reference::Tag(tag) => {
                let moved = format!("the tag {tag} points to another image by now, so it was not deleted");
                return self.delete_tag(grant, tag, Some(&is_expected)).await.map_err(|error| match error {
                    Error::PreconditionFailed => Error::Refused(Refused::Outdated(moved)),
                    error => error,
                });
            }
            Reference::Digest(digest) => *digest,
        };
        let Some(index) = self.delete_image(grant, digest, tags_version).await?.pop() else { return Ok(()) };
        let (name, view) = (grant.repository(), self.0.metadata.view()?);
        let tags = view.repository(name)?.map(|repository| view.tags_of(repository.id, &index, None, 1));
        let tag = tags.transpose()?.and_then(|mut tags| tags.pop()).map(|tag| format!(":{tag}")).unwrap_or_default();
        Err(Error::Conflict(format!("the index {name}{tag}@{index} holds this image: delete the index first")))
    }

    /// Changes nothing if indexes list the image, and then returns some of them.
    async fn delete_image(
        &self,
        grant: &Grant<Delete>,
        digest: Digest,
        mut tags_version: Option<&str>,
    ) -> Result<Vec<Digest>, Error> {
        let name = grant.repository();
        let other_tags = || {
            let reason = format!("the tags of the image {digest} have changed, so it was not deleted");
            Error::Refused(Refused::Outdated(reason))
        };
        let view = self.view().await?;
        let id = view.repository(name)?.ok_or_else(|| Error::NameUnknown(name.clone()))?.id;
        let has_level = view.cluster()?.feature_level >= WHOLE_IMAGES_LEVEL;
        match view.tags_version(id, &digest)? {
            // A list may name the platforms after their index.
            None if view.is_deleted_platform(id, &digest)? => return Ok(Vec::new()),
            Some(now) if tags_version.is_some_and(|shown| shown != now) => return Err(other_tags()),
            _ => drop(view),
        }
        if !has_level {
            return self.delete_unlisted(grant, digest).await;
        }

        loop {
            let command = |guard| wire::DeleteImage {
                repository: name.to_string(),
                digest: digest.to_bytes().into(),
                guard,
                tags_version: tags_version.map(str::to_owned),
            };
            match self.write_guarded(grant, Effect::DeleteManifest(digest), command).await? {
                DeleteImageOutcome::Done(_) => return Ok(Vec::new()),
                // It has lost its first tags by this delete.
                DeleteImageOutcome::ManifestShrunk(_) => tags_version = None,
                DeleteImageOutcome::PreconditionFailed(_) => return Err(other_tags()),
                DeleteImageOutcome::RepositoryUnknown(_) => return Err(Error::NameUnknown(name.clone())),
                DeleteImageOutcome::ManifestUnknown(_) => {
                    return Err(Error::ManifestUnknown(Reference::Digest(digest)));
                }
                DeleteImageOutcome::ManifestReferenced(listed) => {
                    return Ok(listed.parents.iter().filter_map(|parent| Digest::from_bytes(parent)).collect());
                }
            }
        }
    }

    /// Fails if the manifest has an immutable tag.
    pub(crate) async fn check_deletable(&self, grant: &Grant<Delete>, digest: Digest) -> Result<(), Error> {
        self.guard(grant, Effect::DeleteManifest(digest)).await.map(drop)
    }

    /// Executes one command of a plan that purges `image` (`metadata::state::purge`). Returns false if something protects an image.
    pub(crate) async fn purge_manifests(
        &self,
        grant: &Grant<Delete>,
        image: Digest,
        command: &wire::PurgeManifests,
    ) -> Result<bool, Error> {
        loop {
            let outcome = if command.ignores_guard {
                self.write(grant, command.clone()).await?
            } else {
                let guarded = |guard| wire::PurgeManifests { guard, ..command.clone() };
                self.write_guarded(grant, Effect::DeleteManifest(image), guarded).await?
            };
            if let PurgeManifestsOutcome::Done(done) = outcome {
                return Ok(done.count > 0);
            }
        }
    }

    /// The same for a whole plan at feature level 7.
    pub(crate) async fn purge_image(&self, grant: &Grant<Delete>, digest: Digest) -> Result<bool, Error> {
        let name = grant.repository();
        let command =
            |guard| wire::PurgeImage { repository: name.to_string(), digest: digest.to_bytes().into(), guard };
        loop {
            match self.write_guarded(grant, Effect::DeleteManifest(digest), command).await? {
                PurgeOutcome::Done(done) => return Ok(done.count > 0),
                PurgeOutcome::ManifestShrunk(_) => {}
                PurgeOutcome::ManifestReferenced(_) => return Ok(false),
                PurgeOutcome::ManifestUnknown(_) => return Err(Error::ManifestUnknown(Reference::Digest(digest))),
                PurgeOutcome::RepositoryUnknown(_) => return Err(Error::NameUnknown(name.clone())),
            }
        }
    }

    /// Puts a deleted tag or manifest back. A tag brings its manifest with it, and a manifest the tags that were deleted with it.
    /// So it is no error if it is back already: then the result is `None`, and else the number of restored tags.
    pub(crate) async fn undelete(&self, grant: &Grant<Delete>, selected: &Selected) -> Result<Option<u64>, Error> {
        let (name, mut tags) = (grant.repository(), None);
        // At most the manifest, and then the tag.
        for _ in 0..2 {
            let Some(next) = next_to_undelete(&self.view().await?, name, selected)? else { break };
            tags = Some(tags.unwrap_or(0) + self.restore(grant, &next).await?);
        }
        Ok(tags)
    }

    /// Restores a deleted tag, or a deleted manifest with its tags, except for tags that exist again. Returns the number of restored
    /// tags.
    pub(crate) async fn restore(&self, grant: &Grant<Delete>, reference: &Reference) -> Result<u64, Error> {
        // They come first, so that the image is never back without them.
        for part in self.parts_in_trash(grant.repository(), reference).await? {
            self.restore_one(grant, &Reference::Digest(part)).await?;
        }
        self.restore_one(grant, reference).await
    }

    /// The platforms and signatures that have followed an image into the trash.
    async fn parts_in_trash(&self, name: &RepositoryName, image: &Reference) -> Result<Vec<Digest>, Error> {
        let view = self.view().await?;
        match (image, view.repository(name)?) {
            (&Reference::Digest(image), Some(repository)) => {
                Ok(self.threads().in_turn(move || view.parts_in_trash(repository.id, &image)).await??)
            }
            _ => Ok(Vec::new()),
        }
    }

    async fn restore_one(&self, grant: &Grant<Delete>, reference: &Reference) -> Result<u64, Error> {
        let name = grant.repository();
        if !grant.has_all_tags() {
            return Err(Error::Forbidden(format!("an undelete requires permission to delete all tags of {name}")));
        }
        let too_late = || {
            let reason = format!("{reference} of {name} was not deleted, or was deleted too long ago to be restored");
            Error::Refused(Refused::NotFound(reason))
        };
        let text = |digest: &[u8]| Digest::from_bytes(digest).map(|digest| digest.to_string()).unwrap_or_default();
        let mut tags = 0;
        let reason = match reference {
            Reference::Tag(tag) => {
                match self
                    .write(grant, wire::UndeleteTag { repository: name.to_string(), tag: tag.to_string() })
                    .await?
                {
                    UndeleteTagOutcome::Undeleted(undeleted) => return Ok(undeleted.tags),
                    UndeleteTagOutcome::RepositoryUnknown(_) => return Err(Error::NameUnknown(name.clone())),
                    UndeleteTagOutcome::TagUnknown(_) => return Err(too_late()),
                    UndeleteTagOutcome::TagTaken(taken) => {
                        format!("the tag exists again and points to {}: nothing was changed", text(&taken.digest))
                    }
                    UndeleteTagOutcome::ManifestUnknown(_) => format!(
                        "the manifest of the tag was deleted, too: undelete it first ({name}@DIGEST); `flotillactl trash \
                 {name}` shows the digest"
                    ),
                }
            }
            Reference::Digest(digest) => loop {
                let command = |guard| wire::UndeleteManifest {
                    repository: name.to_string(),
                    digest: digest.to_bytes().into(),
                    tags_max: TAGS_DELETED_MAX,
                    guard,
                };
                match self.write_guarded(grant, Effect::Undelete, command).await? {
                    UndeleteManifestOutcome::Undeleted(undeleted) if undeleted.more => tags += undeleted.tags,
                    UndeleteManifestOutcome::Undeleted(undeleted) => return Ok(tags + undeleted.tags),
                    UndeleteManifestOutcome::RepositoryUnknown(_) => return Err(Error::NameUnknown(name.clone())),
                    UndeleteManifestOutcome::ManifestUnknown(_) => return Err(too_late()),
                    UndeleteManifestOutcome::ManifestRejected(missing) => {
                        let missing = missing.missing_blobs.iter().chain(&missing.missing_children).take(10);
                        let missing: Vec<_> = missing.map(|digest| text(digest)).collect();
                        break format!(
                            "the manifest needs content that is gone; restore it first: {}",
                            missing.join(", ")
                        );
                    }
                }
            },
        };
        Err(Error::Conflict(reason))
    }

    /// Moves a repository to the trash. Its name is free at once. A cached one is deleted for good.
    pub(crate) async fn delete_repository(&self, grant: &Grant<Delete>) -> Result<(), Error> {
        let name = grant.repository();
        let view = self.view().await?;
        let is_final = view.repository(name)?.is_some_and(|it| it.cached);
        drop(view);
        if is_final {
            return self.purge_repository(grant).await;
        }
        let command = |guard| wire::TrashRepository { repository: name.to_string(), guard };
        match self.write_guarded(grant, Effect::DeleteRepository, command).await? {
            TrashRepositoryOutcome::Done(_) => Ok(()),
            TrashRepositoryOutcome::RepositoryUnknown(_) => Err(Error::NameUnknown(name.clone())),
        }
    }

    /// Deletes a repository for good, or else those of its name in the trash. The contents are removed in the background.
    pub(crate) async fn purge_repository(&self, grant: &Grant<Delete>) -> Result<(), Error> {
        let name = grant.repository();
        let command = |guard| wire::DeleteRepository { repository: name.to_string(), guard };
        match self.write_guarded(grant, Effect::DeleteRepository, command).await? {
            DeleteRepositoryOutcome::Done(_) => Ok(()),
            DeleteRepositoryOutcome::RepositoryUnknown(_) => Err(Error::NameUnknown(name.clone())),
        }
    }
}

/// `None` if the selected tag or manifest is there.
fn next_to_undelete(view: &View, name: &RepositoryName, selected: &Selected) -> Result<Option<Reference>, Error> {
    let id = view.repository(name)?.ok_or_else(|| Error::NameUnknown(name.clone()))?.id;
    let lost =
        |digest: Digest| Ok::<_, Error>(view.manifest(id, &digest)?.is_none().then_some(Reference::Digest(digest)));
    let (now, deleted) = match &selected.reference {
        // An image that was pushed again may still have tags in the trash.
        Reference::Digest(digest) if view.is_in_trash(id, digest)? => return Ok(Some(selected.reference.clone())),
        Reference::Digest(digest) => return lost(*digest),
        Reference::Tag(tag) => (view.tag(id, tag)?.map(|tagged| tagged.digest), view.deleted_tag(id, tag)?),
    };
    match (now, deleted.or(now)) {
        (Some(_), _) if selected.expected == now => Ok(None),
        (_, Some(digest)) if selected.expected.is_some_and(|expected| expected != digest) => {
            Err(Error::PreconditionFailed)
        }
        (Some(now), Some(digest)) if now == digest => Ok(None),
        (None, Some(digest)) => Ok(lost(digest)?.or_else(|| Some(selected.reference.clone()))),
        _ => Ok(Some(selected.reference.clone())),
    }
}
