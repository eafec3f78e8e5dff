//! This registry as the source or the target of a rule. It uses the operations of clients, but its reads are no pulls.

use super::Promotion;
use crate::{
    auth::{Grant, Pull, Push},
    registry::{self, Chunk, NewManifest, Registry},
};
use async_trait::async_trait;
use flotilla_client::transfer::{Document, Error, Feed, Head, Pieces, Source, Tagging, Target};
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::oci::{Digest, Reference, RepositoryName};
use flotilla_proto::wire::metadata::Replicated;
use futures_util::{StreamExt as _, TryStreamExt as _, future::ready, stream};
use parking_lot::Mutex;
use std::{collections::HashMap, ops::Range};
use uuid::Uuid;

/// Number of names that are read at a time.
const PAGE: usize = 1_000;
/// Maximum number of unfinished uploads that are remembered.
const UPLOADS_MAX: usize = 1_000;

pub(super) struct Local {
    registry: Registry,
    authority: Authority,
    /// True if an index may lack platforms, whatever the configuration says.
    allows_gaps: bool,
    /// Uploads whose source has failed. The next copy of the blob continues them.
    uploads: Mutex<HashMap<(RepositoryName, Digest), Uuid>>,
}

/// The source of the permissions.
enum Authority {
    Rule(String, Replicated),
    Promotion(Box<Promotion>),
}

pub(super) fn failed(error: impl Into<registry::Error>) -> Error {
    Error::Other(Box::new(error.into()))
}

/// `None` for content that does not exist.
fn found<T>(result: Result<T, registry::Error>) -> Result<Option<T>, Error> {
    use registry::Error::{BlobUnknown, ManifestUnknown, NameUnknown};
    match result {
        Err(BlobUnknown(_) | ManifestUnknown(_) | NameUnknown(_)) => Ok(None),
        result => result.map(Some).map_err(failed),
    }
}

/// The repositories of this registry, without the cached ones.
pub(super) fn repositories(view: &View) -> Result<Vec<RepositoryName>, metadata::Error> {
    let (mut all, mut last) = (Vec::new(), None::<RepositoryName>);
    loop {
        let page = view.repositories(last.as_ref().map(RepositoryName::as_str), PAGE)?;
        let Some(end) = page.last().cloned() else { return Ok(all) };
        for name in page {
            all.extend(view.repository(&name)?.is_some_and(|record| !record.cached).then_some(name));
        }
        last = Some(end);
    }
}

impl Local {
    pub(super) fn new(registry: Registry, rule: &str, replicated: Replicated, allows_gaps: bool) -> Self {
        Self {
            registry,
            authority: Authority::Rule(rule.to_owned(), replicated),
            allows_gaps,
            uploads: Mutex::default(),
        }
    }

    pub(super) fn promoting(registry: Registry, promotion: Promotion) -> Self {
        Self {
            registry,
            authority: Authority::Promotion(Box::new(promotion)),
            allows_gaps: false,
            uploads: Mutex::default(),
        }
    }

    fn grant(&self, repository: &RepositoryName) -> Grant<Pull> {
        match &self.authority {
            Authority::Rule(rule, _) => Grant::of_rule(repository.clone(), rule),
            Authority::Promotion(promotion) if promotion.to.repository() == repository => promotion.to.to_pull(),
            Authority::Promotion(promotion) => promotion.from.clone(),
        }
    }

    fn push_grant(&self, repository: &RepositoryName) -> Grant<Push> {
        match &self.authority {
            Authority::Rule(rule, replicated) => {
                Grant::of_rule(repository.clone(), rule).replicating(Some(replicated.clone()))
            }
            Authority::Promotion(promotion) => promotion.to.clone(),
        }
    }
}

#[async_trait]
impl Source for Local {
    /// A tag exists even if its image is damaged: otherwise it would count as deleted. A damaged manifest is absent, so that it is
    /// copied here again.
    async fn resolve(&self, repository: &RepositoryName, reference: &Reference) -> Result<Option<Head>, Error> {
        let grant = self.grant(repository);
        let Reference::Tag(tag) = reference else {
            let stated = found(self.registry.stat_manifest(&grant, reference).await)?;
            return Ok(stated.map(|stated| Head { digest: stated.value.digest, pushed: None }));
        };
        let Some(stored) = found(self.registry.manifest(&grant, reference).await)? else { return Ok(None) };
        let digest = stored.value.manifest.digest;
        Ok(Some(Head { digest, pushed: self.registry.pushed(&grant, tag, digest).map_err(failed)? }))
    }

    async fn manifest(&self, repository: &RepositoryName, digest: Digest) -> Result<Document, Error> {
        let stored = found(self.registry.manifest(&self.grant(repository), &Reference::Digest(digest)).await)?;
        let stored = stored.ok_or_else(|| Error::Missing(format!("the manifest {digest}")))?.value;
        if let Authority::Promotion(promotion) = &self.authority {
            promotion.admit(&self.registry, digest, &stored.body).await.map_err(failed)?;
        }
        Document::new(digest, &stored.manifest.media_type, stored.body)
    }

    async fn referrers(&self, repository: &RepositoryName, subject: Digest) -> Result<Vec<Digest>, Error> {
        let (grant, mut all, mut after) = (self.grant(repository), Vec::new(), None);
        loop {
            let listed = self.registry.referrers(&grant, &subject, None, after, PAGE).await.map_err(failed)?;
            all.extend(listed.page.iter().map(|referrer| referrer.digest));
            after = listed.next_after;
            if after.is_none() {
                return Ok(all);
            }
        }
    }

    async fn size(&self, repository: &RepositoryName, digest: Digest) -> Result<Option<u64>, Error> {
        Ok(found(self.registry.stat_blob(&self.grant(repository), digest).await)?.map(|blob| blob.value.size))
    }

    async fn can_skip(&self, repository: &RepositoryName, digest: Digest) -> Result<bool, Error> {
        Ok(found(self.registry.stat_blob_for_push(&self.grant(repository), digest).await)?.is_some())
    }

    async fn read(&self, repository: &RepositoryName, digest: Digest, range: Range<u64>) -> Result<Pieces, Error> {
        let blob = self.registry.blob(&self.grant(repository), digest).await.map_err(failed)?.value;
        Ok(self.registry.read_blob(blob, range).await.map_err(failed)?.map_err(failed).boxed())
    }
}

#[async_trait]
impl Target for Local {
    async fn mount(&self, repository: &RepositoryName, digest: Digest, from: &RepositoryName) -> Result<bool, Error> {
        let source = registry::Source::Repository(self.grant(from));
        Ok(self.registry.mount(&source, &self.push_grant(repository), digest).await.map_err(failed)?.is_some())
    }

    async fn put_blob(&self, repository: &RepositoryName, feed: &Feed<'_>) -> Result<(), Error> {
        let (registry, grant, key) = (&self.registry, self.push_grant(repository), (repository.clone(), feed.digest));
        let earlier = self.uploads.lock().remove(&key);
        let continued = match earlier {
            Some(id) => registry.upload_status(&grant, id).await.ok().filter(|upload| upload.offset <= feed.size),
            None => None,
        };
        let upload = match continued {
            Some(upload) => upload,
            None => registry.open_upload(&grant, feed.digest.algorithm()).await.map_err(failed)?,
        };
        {
            let mut uploads = self.uploads.lock();
            if uploads.len() >= UPLOADS_MAX {
                uploads.clear();
            }
            uploads.insert(key.clone(), upload.id);
        }
        // If the source fails, the chunk ends there, so that what has arrived is kept.
        let body = feed.open(upload.offset..feed.size).await?.filter_map(|piece| ready(piece.ok().map(Ok))).boxed();
        // A first chunk without a position gets the fast hasher.
        let start = Some(upload.offset).filter(|offset| *offset > 0);
        registry.write_chunk(&grant, upload.id, Chunk { body, start }).await.map_err(failed)?;
        feed.check()?;
        self.uploads.lock().remove(&key);
        let end = Chunk { body: stream::empty().boxed(), start: None };
        let finished = registry.finish_upload(&grant, upload.id, feed.digest, end).await;
        if let Err(registry::Error::DigestMismatch { .. }) = finished {
            let _expires_anyway = registry.cancel_upload(&grant, upload.id).await;
            return Err(Error::Missing(format!("the blob {}", feed.digest)));
        }
        finished.map(drop).map_err(failed)
    }

    async fn put_manifest(
        &self,
        repository: &RepositoryName,
        document: &Document,
        tagging: Option<Tagging<'_>>,
    ) -> Result<(), Error> {
        let may_overwrite = |present: Digest| match &self.authority {
            Authority::Promotion(promotion) => promotion.overwrite.allows(present),
            Authority::Rule(..) => false,
        };
        let is_free = |present: Option<&Digest>| {
            present.is_none_or(|present| *present == document.digest || may_overwrite(*present))
        };
        let condition = tagging.filter(|tagging| tagging.if_absent).map(|_| &is_free as registry::Condition<'_>);
        self.put_manifest_if(repository, document, tagging, condition).await
    }

    async fn compare_and_set_tag(
        &self,
        repository: &RepositoryName,
        document: &Document,
        tagging: Tagging<'_>,
        expected: Option<Digest>,
    ) -> Result<(), Error> {
        let is_unchanged = |present: Option<&Digest>| present == expected.as_ref();
        self.put_manifest_if(repository, document, Some(tagging), Some(&is_unchanged)).await
    }
}

impl Local {
    async fn put_manifest_if(
        &self,
        repository: &RepositoryName,
        document: &Document,
        tagging: Option<Tagging<'_>>,
        condition: Option<registry::Condition<'_>>,
    ) -> Result<(), Error> {
        // A push by tag would give the manifest a SHA-256, whatever digest it has at the source.
        let new = NewManifest {
            reference: &Reference::Digest(document.digest),
            tags: tagging.iter().map(|tagging| tagging.tag.clone()).collect(),
            content_type: Some(document.manifest.kind.as_str()),
            body: document.body.clone(),
            condition,
            pushed: tagging.and_then(|tagging| tagging.pushed),
        };
        match self.registry.put_manifest_with_gaps(&self.push_grant(repository), new, self.allows_gaps).await {
            Err(registry::Error::PreconditionFailed) => Err(Error::Taken),
            put => put.map(drop).map_err(failed),
        }
    }
}
