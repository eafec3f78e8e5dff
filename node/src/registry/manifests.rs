//! Reading, putting and deleting manifests. Their bytes are stored in the metadata, exactly as received.

use super::{Deleted, Error, Registry, Served, guards::Effect, nesting, read::Read, uploads::new_id};
use crate::auth::{Delete, Grant, Pull, Push};
use bytes::Bytes;
use flotilla_metadata::{self as metadata, View, query::RepositoryId};
use flotilla_proto::metadata::changes::{DeleteManifestOutcome, PutOutcome, TouchManifestOutcome};
use flotilla_proto::metadata::{CONTENT_LEVEL, PushTime, TAGS_DELETED_MAX};
use flotilla_proto::oci::{self, Algorithm, Digest, Reference, RepositoryName, Tag, cosign};
use flotilla_proto::wire::metadata as wire;
use regex_lite::Regex;
use std::{collections::BTreeSet, time::Duration};

/// Maximum number of attempts of a conditional write. It is repeated if the tag moved in the meantime and the condition still
/// holds.
pub(super) const CONDITION_ATTEMPTS: u32 = 8;

/// A manifest without its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// Its digest.
    pub digest: Digest,
    /// The media type it was put with.
    pub media_type: String,
    /// Its size in bytes.
    pub size: u64,
}

/// A manifest with its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredManifest {
    /// Digest, media type and size of the manifest.
    pub manifest: Manifest,
    /// The bytes as received.
    pub body: Bytes,
}

/// A manifest to put.
pub(crate) struct NewManifest<'a> {
    /// Its digest, or the tag that will point to it.
    pub reference: &'a Reference,
    /// More tags that will point to it.
    pub tags: Vec<Tag>,
    /// Content type stated by the client.
    pub content_type: Option<&'a str>,
    /// The bytes as received.
    pub body: Bytes,
    /// Condition of the write, if the client set one.
    pub condition: Option<Condition<'a>>,
    /// Time at which its tags were set at their home site; `None` unless they are copies.
    pub pushed: Option<PushTime>,
}

/// Returns true if a write may proceed. The argument is the digest to which its reference currently resolves; for a push by
/// digest with one tag, that of the tag.
pub(crate) type Condition<'a> = &'a (dyn Fn(Option<&Digest>) -> bool + Send + Sync);

/// A manifest that was put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ManifestPut {
    /// Its digest.
    pub digest: Digest,
    /// Digest of its `subject`.
    pub subject: Option<Digest>,
    /// Number of its layers that are stored outside the registry.
    pub elsewhere: usize,
    /// True if it states a wrong size for a blob, or none.
    pub wrong_size: bool,
}

/// Allowed URLs of layers that are stored outside the registry.
#[derive(Clone, Debug, Default)]
pub(crate) struct LayerUrls {
    /// If not empty, a URL must match at least one of them.
    pub allow: Vec<Regex>,
    /// A URL must match none of them.
    pub deny: Vec<Regex>,
}

impl LayerUrls {
    /// True if `url` is an absolute http(s) URL without a fragment, and the lists permit it.
    fn permits(&self, url: &str) -> bool {
        let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
        let absolute = rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with(['/', '?', ':']));
        let plain = url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
        let allowed = self.allow.is_empty() || self.allow.iter().any(|allow| allow.is_match(url));
        absolute && plain && allowed && !self.deny.iter().any(|deny| deny.is_match(url))
    }
}

impl Registry {
    /// A manifest without its bytes. A manifest that needs a damaged blob counts as absent, so that clients push both again.
    pub(crate) async fn stat_manifest(
        &self,
        grant: &Grant<Pull>,
        reference: &Reference,
    ) -> Result<Served<Manifest>, Error> {
        let intact = |view: &View, repository: RepositoryId, manifest: Manifest| {
            let damaged = view.needs_suspect(repository, &manifest.digest)?;
            Ok(Some(manifest).filter(|_| !damaged))
        };
        self.look_up(grant, reference, true, intact).await
    }

    /// A manifest with its bytes.
    pub(crate) async fn manifest(
        &self,
        grant: &Grant<Pull>,
        reference: &Reference,
    ) -> Result<Served<StoredManifest>, Error> {
        let with_body = |view: &View, repository: RepositoryId, manifest: Manifest| {
            let body = view.manifest_body(repository, &manifest.digest)?;
            Ok(body.map(|body| StoredManifest { manifest, body }))
        };
        self.look_up(grant, reference, false, with_body).await
    }

    async fn look_up<T>(
        &self,
        grant: &Grant<Pull>,
        reference: &Reference,
        promises: bool,
        then: impl Fn(&View, RepositoryId, Manifest) -> Result<Option<T>, metadata::Error> + Send + Sync,
    ) -> Result<Served<T>, Error> {
        let unknown = || Error::ManifestUnknown(reference.clone());
        let find = |view: &View, age: Duration| -> Result<Option<Lookup<T>>, metadata::Error> {
            let Some(repository) = view.repository(grant.repository())? else { return Ok(None) };
            let digest = match reference {
                Reference::Tag(tag) => view.tag(repository.id, tag)?.map(|tag| tag.digest),
                Reference::Digest(digest) => Some(*digest),
            };
            let Some(digest) = digest else { return Ok(None) };
            let Some(record) = view.manifest(repository.id, &digest)? else { return Ok(None) };
            let must_renew = view.manifest_must_renew(&record, age)?;
            let manifest = Manifest { digest, media_type: record.media_type, size: record.size };
            let value = then(view, repository.id, manifest)?;
            Ok(value.map(|value| Lookup { value, digest, must_renew }))
        };
        let read = match reference {
            Reference::Digest(_) => Read::Immutable,
            Reference::Tag(_) => Read::mutable(grant),
        };
        let found = match self.find(read, find).await {
            // Podman and CRI-O ask for the signature of an image, and give up their pull after a 503.
            Err(Error::MissingWhileDegraded) if self.has_subject(grant.repository(), reference)? => None,
            found => found?,
        };
        let found = found.ok_or_else(unknown)?;
        let Served { value: Lookup { value, digest, must_renew }, degraded } = found;
        // Renewing the lease needs the leader. On a node that is cut off, a `GET` succeeds anyway. An existence check (`HEAD`) fails,
        // because the client may rely on it and not push the manifest again. Full disks have the same effect.
        if must_renew && !self.is_degraded() && (promises || degraded.is_none()) {
            match self.touch_manifest(grant.repository(), digest, reference).await {
                Err(Error::Metadata(metadata::Error::Full)) if !promises => {}
                renewed => renewed?,
            }
        }
        Ok(Served { value, degraded })
    }

    /// True for a tag of cosign whose image the repository has.
    fn has_subject(&self, name: &RepositoryName, reference: &Reference) -> Result<bool, Error> {
        let Reference::Tag(tag) = reference else { return Ok(false) };
        let view = self.0.metadata.view()?;
        let Some((repository, image)) = view.repository(name)?.zip(cosign::subject(tag.as_str())) else {
            return Ok(false);
        };
        Ok(view.manifest(repository.id, &image)?.is_some())
    }

    /// Renews the lease of an unreferenced manifest, because the client may rely on its existence.
    async fn touch_manifest(&self, name: &RepositoryName, digest: Digest, reference: &Reference) -> Result<(), Error> {
        let command = wire::TouchManifest { repository: name.to_string(), digest: digest.to_bytes().into() };
        match self.change(command).await? {
            TouchManifestOutcome::Done(_) => Ok(()),
            TouchManifestOutcome::ManifestUnknown(_) | TouchManifestOutcome::RepositoryUnknown(_) => {
                Err(Error::ManifestUnknown(reference.clone()))
            }
        }
    }

    /// True if an index may list manifests that its repository does not have.
    pub(crate) fn accepts_sparse_indexes(&self) -> bool {
        self.0.settings.sparse_indexes
    }

    /// Stores a manifest and its tags in one atomic step.
    pub(crate) async fn put_manifest(&self, grant: &Grant<Push>, new: NewManifest<'_>) -> Result<ManifestPut, Error> {
        self.put_manifest_with_gaps(grant, new, false).await
    }

    /// The same. If it `allows_gaps`, an index may lack platforms whatever the configuration says.
    pub(crate) async fn put_manifest_with_gaps(
        &self,
        grant: &Grant<Push>,
        new: NewManifest<'_>,
        allows_gaps: bool,
    ) -> Result<ManifestPut, Error> {
        let name = grant.repository();
        let NewManifest { reference, tags, content_type, body, condition, pushed: push_time } = new;
        let manifest = oci::Manifest::parse(&body, content_type)?;
        let (algorithm, own_tag) = match reference {
            Reference::Digest(digest) => (digest.algorithm(), None),
            Reference::Tag(tag) => (Algorithm::Sha256, Some(tag)),
        };
        let digest = Digest::of(algorithm, &body);
        if let Reference::Digest(expected) = reference
            && *expected != digest
        {
            return Err(Error::DigestMismatch { expected: *expected, actual: Box::new(digest) });
        }
        let mut urls = manifest.elsewhere.iter().flat_map(|layer| &layer.urls);
        if let Some(url) = urls.find(|url| !self.0.settings.layer_urls.permits(url)) {
            return Err(Error::LayerUrl(url.clone()));
        }

        self.check_nesting(name, digest, &manifest.children).await?;

        // Only a push by digest can tag a manifest that has a SHA-512, so its condition must be able to protect the tag.
        let conditioned = match tags.as_slice() {
            [tag] if own_tag.is_none() => Reference::Tag(tag.clone()),
            _ => reference.clone(),
        };
        let tags: BTreeSet<String> = own_tag.into_iter().chain(&tags).map(ToString::to_string).collect();
        let subject = manifest.subject.as_ref().map(|subject| subject.digest);
        // Some clients push layers that can be stored elsewhere. Those are references as well.
        let mut pushed = self.held(name, &manifest.elsewhere).await?;
        let elsewhere = manifest.elsewhere.len() - pushed.len();
        let level = self.0.metadata.view()?.cluster()?.feature_level;
        let command = wire::PutManifest {
            tags: tags.into_iter().collect(),
            allow_missing_children: allows_gaps || self.accepts_sparse_indexes(),
            pushed_wall: push_time.map(|time| time.wall),
            time_unknown: level >= CONTENT_LEVEL && push_time.is_some_and(|time| time.is_unknown),
            foreign_layers: foreign_layers(&manifest, level),
            ..put_command(name, digest, &manifest, body)
        };
        for _ in 0..CONDITION_ATTEMPTS {
            let expect = self.expect(name, &conditioned, condition).await?;
            let blobs = [command.blobs.as_slice(), &pushed].concat();
            let put =
                |guard| wire::PutManifest { expect: expect.clone(), blobs: blobs.clone(), guard, ..command.clone() };
            match self.write_guarded(grant, Effect::Push(&command.tags), put).await? {
                PutOutcome::ManifestPut(put) => {
                    self.pushes().settle(name.as_str(), &blobs, put.created);
                    // The manifest is stored, so an error here must not fail the request.
                    let wrong_size = self.states_wrong_size(name, &manifest.blobs).unwrap_or_default();
                    return Ok(ManifestPut { digest, subject, elsewhere, wrong_size });
                }
                PutOutcome::ManifestRejected(missing) if missing.missing_blobs.iter().any(|it| pushed.contains(it)) => {
                    pushed.clear(); // one was deleted meanwhile
                }
                PutOutcome::ManifestRejected(missing) => {
                    let all = missing.missing_blobs.iter().chain(&missing.missing_children);
                    let digests = all.filter_map(|digest| Digest::from_bytes(digest)).collect();
                    return Err(match missing.missing_blobs.is_empty() {
                        true => Error::PlatformsUnknown(digests),
                        false => Error::ManifestBlobUnknown(digests),
                    });
                }
                // The manifest has more descriptors than a command may have. All other fields are known to be valid.
                PutOutcome::Unsupported(_) => return Err(oci::ManifestError::TooManyDescriptors.into()),
                PutOutcome::PreconditionFailed(_) => {}
            }
        }
        Err(metadata::Error::Overloaded.into()) // the tag moved during every attempt
    }

    /// An index that is stored already can always be pushed again.
    async fn check_nesting(
        &self,
        name: &RepositoryName,
        index: Digest,
        children: &[oci::Descriptor],
    ) -> Result<(), Error> {
        if children.is_empty() {
            return Ok(());
        }
        let view = self.view().await?;
        let Some(repository) = view.repository(name)? else { return Ok(()) };
        let children = children.iter().map(|child| child.digest).collect();
        if view.manifest(repository.id, &index)?.is_none()
            && nesting::is_too_deep(&view, repository.id, index, children)?
        {
            return Err(oci::ManifestError::TooDeep.into());
        }
        Ok(())
    }

    /// Digests of the layers that the repository has.
    async fn held(&self, name: &RepositoryName, layers: &[oci::ForeignLayer]) -> Result<Vec<Bytes>, Error> {
        let mut held = Vec::new();
        if !layers.is_empty() {
            let view = self.view().await?;
            if let Some(repository) = view.repository(name)? {
                for layer in layers {
                    held.extend(view.blob(repository.id, &layer.digest)?.map(|_| Bytes::from(layer.digest.to_bytes())));
                }
            }
        }
        Ok(held)
    }

    /// Checks the condition of a write against the digest to which its reference currently resolves. For a tag, returns the
    /// expectation that the write must carry, so that it fails if the tag moves in between. A digest always resolves to itself
    /// and needs none.
    pub(super) async fn expect(
        &self,
        name: &RepositoryName,
        reference: &Reference,
        condition: Option<Condition<'_>>,
    ) -> Result<Option<wire::TagExpectation>, Error> {
        let Some(holds) = condition else { return Ok(None) };
        let current = self.current(name, reference).await?;
        if !holds(current.as_ref()) {
            return Err(Error::PreconditionFailed);
        }
        Ok(expectation(reference, current))
    }

    /// Digest to which a reference currently resolves.
    async fn current(&self, name: &RepositoryName, reference: &Reference) -> Result<Option<Digest>, Error> {
        let view = self.view().await?;
        let Some(repository) = view.repository(name)? else { return Ok(None) };
        Ok(match reference {
            Reference::Tag(tag) => view.tag(repository.id, tag)?.map(|tag| tag.digest),
            Reference::Digest(digest) => view.manifest(repository.id, digest)?.map(|_| *digest),
        })
    }

    /// True if the size of a stored blob is not the stated one. Only clients use the stated size. No barrier is needed: this node
    /// has just applied a command for the manifest.
    fn states_wrong_size(&self, name: &RepositoryName, blobs: &[oci::Descriptor]) -> Result<bool, Error> {
        let view = self.0.metadata.view()?;
        let Some(repository) = view.repository(name)? else { return Ok(false) };
        for descriptor in blobs {
            let blob = view.blob(repository.id, &descriptor.digest)?;
            if blob.is_some_and(|blob| descriptor.size != Some(blob.size)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Deletes a manifest and all its tags. If an index lists the manifest, only the tags are deleted: garbage collection removes
    /// the manifest after its last index.
    pub(crate) async fn delete_manifest(
        &self,
        grant: &Grant<Delete>,
        digest: Digest,
        condition: Option<Condition<'_>>,
    ) -> Result<Deleted, Error> {
        let name = grant.repository();
        self.expect(name, &Reference::Digest(digest), condition).await?;
        if self.delete_unlisted(grant, digest).await?.is_empty() {
            return Ok(Deleted::Now);
        }
        self.delete_tags_of(grant, &digest).await?;
        Ok(Deleted::Later)
    }

    /// Deletes a manifest and all its tags, unless indexes list it. Then it returns some of them.
    pub(crate) async fn delete_unlisted(&self, grant: &Grant<Delete>, digest: Digest) -> Result<Vec<Digest>, Error> {
        let name = grant.repository();
        loop {
            let command = |guard| wire::DeleteManifest {
                guard,
                repository: name.to_string(),
                digest: digest.to_bytes().into(),
                tags_max: TAGS_DELETED_MAX,
            };
            match self.write_guarded(grant, Effect::DeleteManifest(digest), command).await? {
                DeleteManifestOutcome::Done(_) => return Ok(Vec::new()),
                DeleteManifestOutcome::ManifestShrunk(_) => {}
                DeleteManifestOutcome::RepositoryUnknown(_) => return Err(Error::NameUnknown(name.clone())),
                DeleteManifestOutcome::ManifestUnknown(_) => {
                    return Err(Error::ManifestUnknown(Reference::Digest(digest)));
                }
                DeleteManifestOutcome::ManifestReferenced(listed) => {
                    return Ok(listed.parents.iter().filter_map(|parent| Digest::from_bytes(parent)).collect());
                }
            }
        }
    }

    /// Deletes the tags of a manifest, one by one. A tag that moves in the meantime is kept.
    async fn delete_tags_of(&self, grant: &Grant<Delete>, digest: &Digest) -> Result<(), Error> {
        let (name, mut last) = (grant.repository(), None);
        while let Some(tag) = self.next_tag_of(name, digest, last.as_ref())? {
            let expect = expectation(&Reference::Tag(tag.clone()), Some(*digest));
            self.untag(grant, &tag, expect).await?;
            last = Some(tag);
        }
        Ok(())
    }

    /// The first tag of a manifest after `last`. No barrier is needed: this node has just applied a command for the manifest.
    fn next_tag_of(&self, name: &RepositoryName, digest: &Digest, last: Option<&Tag>) -> Result<Option<Tag>, Error> {
        let view = self.0.metadata.view()?;
        let Some(repository) = view.repository(name)? else { return Ok(None) };
        Ok(view.tags_of(repository.id, digest, last, 1)?.pop())
    }
}

/// Result of a look-up. If `must_renew` is set, the lease must be renewed before the client gets the answer.
struct Lookup<T> {
    value: T,
    digest: Digest,
    must_renew: bool,
}

/// Expected target of the tag in a conditional write; `None` if the reference is a digest.
pub(super) fn expectation(reference: &Reference, current: Option<Digest>) -> Option<wire::TagExpectation> {
    use wire::tag_expectation::Kind;
    let kind = match (reference, current) {
        (Reference::Digest(_), _) => return None,
        (Reference::Tag(_), Some(digest)) => Kind::Digest(digest.to_bytes().into()),
        (Reference::Tag(_), None) => Kind::Absent(true),
    };
    Some(wire::TagExpectation { kind: Some(kind) })
}

/// The command that stores a manifest without tags. Its blobs do not include layers that can be stored elsewhere.
pub(crate) fn put_command(
    name: &RepositoryName,
    digest: Digest,
    manifest: &oci::Manifest,
    body: Bytes,
) -> wire::PutManifest {
    wire::PutManifest {
        repository: name.to_string(),
        digest: digest.to_bytes().into(),
        media_type: manifest.kind.as_str().to_owned(),
        body,
        blobs: stored(&manifest.blobs),
        children: stored(&manifest.children),
        subject: manifest.subject.as_ref().map(|subject| subject.digest.to_bytes().into()),
        artifact_type: manifest.artifact_type.clone(),
        new_repository_id: new_id(),
        ..wire::PutManifest::default()
    }
}

/// The `foreign_layers` of the command that stores a manifest at this feature level.
pub(crate) fn foreign_layers(manifest: &oci::Manifest, level: u32) -> Vec<Bytes> {
    manifest.foreign_layers().filter(|_| level >= CONTENT_LEVEL).map(|digest| digest.to_bytes().into()).collect()
}

/// Digests in their stored form. The descriptors are already sorted by digest, without duplicates.
fn stored(descriptors: &[oci::Descriptor]) -> Vec<Bytes> {
    descriptors.iter().map(|descriptor| descriptor.digest.to_bytes().into()).collect()
}
