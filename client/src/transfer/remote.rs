//! A registry as the source or the target of copies.

use super::{Document, Error, Feed, Head, Pieces, Source, Tagging, Target, host::Host, upload::Uploads};
use crate::{
    Registry, harbor,
    http::Answer,
    parallel::Limits,
    registry::{ACCEPT, Manifest, Upload, digest_of, is_referrers_list, refused},
    retry::{Policy, is_transient},
};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_proto::{
    metadata::PushTime,
    oci::{Algorithm, Digest, ManifestKind, Reference, RepositoryName, Tag, attachment::referrers_tag},
    time,
};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::{HeaderName, Method, StatusCode, header};
use serde_json::{Value, json};
use std::{io, ops::Range, sync::Arc, time::Duration};
use tokio::{
    sync::{OnceCell, Semaphore},
    time::timeout,
};

/// Header of a delete that no person has asked this registry for. Flotilla refuses it while the image runs.
pub const AUTOMATIC: HeaderName = HeaderName::from_static("flotilla-automatic");

/// Header with the time at which a tag was set at its home site. Flotilla answers with it if a read has it with any value.
pub const PUSHED: HeaderName = HeaderName::from_static("flotilla-pushed");
/// Header beside [`PUSHED`] for [`PushTime::is_unknown`].
pub const TIME_UNKNOWN: HeaderName = HeaderName::from_static("flotilla-time-unknown");
/// Header of a push with the time at which the source has last served the manifest.
pub const PULLED: HeaderName = HeaderName::from_static("flotilla-pulled");
const TAG_PARAMETER: &str = "?tag=";
/// Longest wait for an answer, or for the next bytes of an upload to leave.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A registry. Its requests are repeated after temporary errors. Clones share their connections and unfinished uploads.
#[derive(Clone)]
pub struct Remote {
    pub(super) registry: Registry,
    /// For messages.
    address: String,
    pub(super) uploads: Arc<Uploads>,
    pub(super) limits: Limits,
    /// True if a large blob goes in several chunks at once to a registry that takes them.
    pub(super) sends_in_parallel: bool,
    pub(super) host: Arc<Host>,
    /// The index under a fallback tag is read and then written, so two changes at once would lose one.
    fallback_turn: Arc<Semaphore>,
    token_service: Arc<OnceCell<Option<String>>>,
}

fn is_absent(error: &crate::Error) -> bool {
    error.status() == Some(StatusCode::NOT_FOUND)
}

/// A push by tag gives the manifest a SHA-256, so one with another digest is pushed by digest, with its tag as a parameter.
fn put_path(repository: &RepositoryName, digest: Digest, tagging: Option<Tagging<'_>>) -> String {
    match tagging {
        None => format!("/v2/{repository}/manifests/{digest}"),
        Some(Tagging { tag, .. }) if digest.algorithm() == Algorithm::Sha256 => {
            format!("/v2/{repository}/manifests/{tag}")
        }
        Some(Tagging { tag, .. }) => format!("/v2/{repository}/manifests/{digest}{TAG_PARAMETER}{tag}"),
    }
}

impl Remote {
    /// `address` names the registry in messages.
    pub fn new(registry: Registry, address: &str) -> Self {
        Self {
            registry,
            address: address.to_owned(),
            uploads: Arc::default(),
            limits: Limits::default(),
            sends_in_parallel: false,
            host: Host::at(address),
            fallback_turn: Arc::new(Semaphore::new(1)),
            token_service: Arc::default(),
        }
    }

    /// Makes it the target of copies: it asks for tokens with `pull,push` also to read. Quay creates a repository only then.
    #[must_use]
    pub fn for_pushes(self) -> Self {
        self.registry.expect_pushes();
        self
    }

    /// Sets the limits for its downloads over several connections.
    #[must_use]
    pub fn with_limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    /// Makes uploads to a Flotilla use several connections. That pays over a long distance; nearby it only adds work, because the
    /// Flotilla reads each chunk back, and merges them later.
    #[must_use]
    pub fn sending_in_parallel(self) -> Self {
        Self { sends_in_parallel: true, ..self }
    }

    /// Makes the manifests that it gets count as pulled at this time, in Unix milliseconds. Only Flotilla stores that.
    pub fn with_last_pull(self, at: u64) -> Result<Self, Error> {
        Ok(Self { registry: self.registry.with_header(PULLED, &time::rfc3339(at))?, ..self })
    }

    /// Harbor's own API, if the registry is one.
    pub async fn harbor(&self) -> Result<Option<harbor::Api>, crate::Error> {
        let service = match self.token_service.get_or_try_init(|| self.ask(|| self.registry.token_service())).await {
            // Some registries never serve `/v2/`. A proxy may also stand in for a Harbor that is down, so this is not remembered.
            Err(error) if error.status().is_some_and(|status| status.is_client_error() && status != 429) => {
                return Ok(None);
            }
            service => service?,
        };
        if service.as_deref() != Some(harbor::TOKEN_SERVICE) {
            return Ok(None);
        }
        Ok(Some(harbor::Api::new(self.registry.with_password().await?, &self.address)))
    }

    /// Ends the pause that the host has asked for with status 429.
    pub fn end_pause(&self) {
        self.host.end_pause();
    }

    /// Makes a request that can be repeated.
    pub(super) async fn ask<T, F>(&self, request: impl Fn() -> F) -> Result<T, crate::Error>
    where
        F: Future<Output = Result<T, crate::Error>>,
    {
        // The inner errors are not repeated: the pause is long, or the request has taken long already.
        let once = || async {
            if let Err(limit) = self.host.admit().await {
                return Ok(Err(limit));
            }
            match timeout(SILENCE_MAX, request()).await {
                Ok(answer) => answer.map(Ok).inspect_err(|error| self.host.note(error)),
                Err(_) => Ok(Err(self.silent())),
            }
        };
        Policy::default().run(once).await?
    }

    async fn get_manifest(&self, repository: &RepositoryName, reference: &Reference) -> Result<Manifest, crate::Error> {
        self.host.within_quota(self.ask(|| self.registry.get_manifest(repository, reference))).await
    }

    pub(super) fn silent(&self) -> crate::Error {
        crate::Error::Exchange {
            address: self.address.clone(),
            source: io::Error::from(io::ErrorKind::TimedOut).into(),
        }
    }

    /// Makes a request without a body or with a small one. The answer has one of the `expected` statuses.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        body: Bytes,
        expected: &[u16],
    ) -> Result<Answer, crate::Error> {
        let request = || async {
            let answer = self.registry.raw(method.clone(), path, headers, body.clone()).await?;
            if expected.contains(&answer.status.as_u16()) {
                Ok(answer)
            } else {
                Err(refused(method.clone(), path, &answer))
            }
        };
        self.ask(request).await
    }

    /// All repositories.
    pub async fn repositories(&self) -> Result<Vec<String>, Error> {
        Ok(self.ask(|| self.registry.repositories()).await?)
    }

    /// All tags of a repository; `None` if there is no such repository.
    pub async fn tags(&self, repository: &RepositoryName) -> Result<Option<Vec<Tag>>, Error> {
        match self.ask(|| self.registry.tags(repository)).await {
            Err(error) if is_absent(&error) => Ok(None),
            tags => Ok(Some(tags?.iter().filter_map(|tag| tag.parse().ok()).collect())),
        }
    }

    /// True if the registry itself answers that it has no such manifest. A proxy in front of it that has lost its route also
    /// answers 404, but not with an error code of a registry.
    pub async fn confirms_absence(&self, repository: &RepositoryName, reference: &Reference) -> Result<bool, Error> {
        // `NOT_FOUND` is Harbor's.
        const CODES: [&str; 3] = ["MANIFEST_UNKNOWN", "NAME_UNKNOWN", "NOT_FOUND"];

        // The answer to `HEAD` has no code, but `GET` would count as a pull if the manifest exists.
        if self.resolve(repository, reference).await?.is_some() {
            return Ok(false);
        }
        match self.get_manifest(repository, reference).await {
            Ok(_) => Ok(false),
            Err(error) if is_absent(&error) && CODES.iter().any(|code| error.has_code(code)) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// True if the registry has the referrers API, and so needs no fallback tags.
    pub async fn lists_referrers(&self, repository: &RepositoryName, subject: Digest) -> Result<bool, Error> {
        Ok(self.ask(|| self.registry.listed_referrers(repository, &subject)).await?.is_some())
    }

    /// Deletes a tag, and neither its manifest nor other tags. A Flotilla refuses that while the image runs.
    pub async fn delete_tag(&self, repository: &RepositoryName, tag: &Tag) -> Result<(), Error> {
        let path = format!("/v2/{repository}/manifests/{tag}");
        if self
            .send(Method::DELETE, &path, &[(AUTOMATIC, "1")], Bytes::new(), &[202, 400, 404, 405])
            .await?
            .status
            .as_u16()
            < 400
            || self.resolve(repository, &Reference::Tag(tag.clone())).await?.is_none()
        {
            return Ok(());
        }
        // registry:2 deletes only manifests, with all their tags. So the tag first moves to a manifest that no other tag has.
        let config = Bytes::from_static(b"{}");
        let (kind, digest) = (ManifestKind::OciManifest.as_str(), digest_of(&config));
        let described =
            json!({"mediaType": "application/vnd.oci.image.config.v1+json", "digest": digest.to_string(), "size": 2});
        let annotations =
            json!({"org.opencontainers.image.description": format!("stands in for the deleted tag {tag}")});
        let body = json!({"schemaVersion": 2, "mediaType": kind, "config": described, "layers": [], "annotations": annotations});
        let body = Bytes::from(body.to_string());
        let document = Document::new(digest_of(&body), kind, body)?;
        // This fails if deletes are disabled, before the tag has moved.
        self.delete(repository, document.digest).await?;
        self.ask(|| self.registry.push_blob(repository, &digest, config.clone().into())).await?;
        self.put_manifest(repository, &document, Some(Tagging { tag, if_absent: false, pushed: None })).await?;
        self.delete(repository, document.digest).await
    }

    /// Deletes a manifest if it refers to another one.
    pub async fn delete_referrer(&self, repository: &RepositoryName, digest: Digest) -> Result<(), Error> {
        let subject = match self.manifest(repository, digest).await {
            Err(Error::Missing(_)) => return Ok(()),
            document => document?.manifest.subject,
        };
        let Some(subject) = subject else { return Ok(()) };
        if !self.lists_referrers(repository, subject.digest).await? {
            self.change_fallback(repository, subject.digest, digest, None).await?;
        }
        self.delete(repository, digest).await
    }

    async fn delete(&self, repository: &RepositoryName, digest: Digest) -> Result<(), Error> {
        let path = format!("/v2/{repository}/manifests/{digest}");
        Ok(self.send(Method::DELETE, &path, &[(AUTOMATIC, "1")], Bytes::new(), &[202, 404]).await.map(drop)?)
    }

    /// Sends a manifest. The answer has the status 201, or 412 if the condition does not hold.
    async fn put(
        &self,
        repository: &RepositoryName,
        document: &Document,
        tagging: Option<Tagging<'_>>,
        condition: Option<(HeaderName, &str)>,
    ) -> Result<Answer, Error> {
        let pushed = tagging.and_then(|tagging| tagging.pushed);
        let pushed_text = pushed.map(|pushed| time::rfc3339(pushed.wall));
        let mut headers = vec![(header::CONTENT_TYPE, document.manifest.kind.as_str())];
        headers.extend(pushed_text.as_deref().map(|text| (PUSHED, text)));
        headers.extend(pushed.filter(|pushed| pushed.is_unknown).map(|_| (TIME_UNKNOWN, "1")));
        headers.extend(condition);

        let path = put_path(repository, document.digest, tagging);
        let answer = self.send(Method::PUT, &path, &headers, document.body.clone(), &[201, 412]).await?;
        let ignores_tag = path.contains(TAG_PARAMETER) && !answer.headers.contains_key("oci-tag");
        if answer.status == StatusCode::CREATED && ignores_tag {
            return Err(Error::Invalid(format!(
                "{} has stored {}, but cannot tag a manifest with this kind of digest",
                self.address, document.digest
            )));
        }
        Ok(answer)
    }

    /// Adds or removes the entry of a referrer in the index under the fallback tag, as the specification asks of clients.
    async fn change_fallback(
        &self,
        repository: &RepositoryName,
        subject: Digest,
        referrer: Digest,
        entry: Option<Value>,
    ) -> Result<(), Error> {
        let (path, kind) =
            (format!("/v2/{repository}/manifests/{}", referrers_tag(&subject)), ManifestKind::OciIndex.as_str());
        let _turn = self.fallback_turn.acquire().await;
        let answer = self.send(Method::GET, &path, &[(header::ACCEPT, ACCEPT)], Bytes::new(), &[200, 404]).await?;
        let index: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let mut entries = match index["manifests"].as_array() {
            _ if answer.status == StatusCode::NOT_FOUND => Vec::new(),
            entries if is_referrers_list(&subject, &answer.body) => entries.cloned().unwrap_or_default(),
            _ if entry.is_none() => return Ok(()),
            _ => {
                return Err(Error::Invalid(format!(
                    "this registry needs the tag of {path} to list referrers, but an image has it"
                )));
            }
        };
        let is_meant = |listed: &Value| listed["digest"] == referrer.to_string();
        if entries.iter().any(is_meant) == entry.is_some() {
            return Ok(());
        }
        entries.retain(|listed| !is_meant(listed));
        entries.extend(entry);
        let body = json!({"schemaVersion": 2, "mediaType": kind, "manifests": entries}).to_string();
        Ok(self.send(Method::PUT, &path, &[(header::CONTENT_TYPE, kind)], body.into(), &[201]).await.map(drop)?)
    }
}

#[async_trait]
impl Source for Remote {
    async fn resolve(&self, repository: &RepositoryName, reference: &Reference) -> Result<Option<Head>, Error> {
        let (path, headers) =
            (format!("/v2/{repository}/manifests/{reference}"), [(header::ACCEPT, ACCEPT), (PUSHED, "?")]);
        let answer = self.send(Method::HEAD, &path, &headers, Bytes::new(), &[200, 404]).await?;
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let stated =
            answer.text(&HeaderName::from_static("docker-content-digest")).and_then(|digest| digest.parse().ok());
        let digest = match (reference, stated) {
            (Reference::Digest(digest), _) => *digest,
            (Reference::Tag(_), Some(digest)) => digest,
            (Reference::Tag(_), None) => digest_of(&self.get_manifest(repository, reference).await?.body),
        };
        let is_unknown = answer.headers.contains_key(TIME_UNKNOWN);
        let pushed = answer.text(&PUSHED).and_then(time::parse).map(|wall| PushTime { wall, is_unknown });
        Ok(Some(Head { digest, pushed }))
    }

    async fn manifest(&self, repository: &RepositoryName, digest: Digest) -> Result<Document, Error> {
        let reference = Reference::Digest(digest);
        match self.get_manifest(repository, &reference).await {
            Err(error) if is_absent(&error) => Err(Error::Missing(format!("the manifest {digest}"))),
            Err(error) => Err(error.into()),
            Ok(manifest) => Document::new(digest, &manifest.media_type, manifest.body),
        }
    }

    async fn referrers(&self, repository: &RepositoryName, subject: Digest) -> Result<Vec<Digest>, Error> {
        let referrers = match self.ask(|| self.registry.listed_referrers(repository, &subject)).await? {
            Some(listed) => listed,
            None => self.ask(|| self.registry.tagged_referrers(repository, &subject)).await?,
        };
        Ok(referrers.into_iter().map(|referrer| referrer.digest).collect())
    }

    async fn size(&self, repository: &RepositoryName, digest: Digest) -> Result<Option<u64>, Error> {
        Ok(self.ask(|| self.registry.head_blob(repository, &digest)).await?)
    }

    async fn read(&self, repository: &RepositoryName, digest: Digest, range: Range<u64>) -> Result<Pieces, Error> {
        let blob = self.ask(|| self.registry.get_blob(repository, &digest, Some(range.clone()))).await?;
        Ok(blob.into_pieces().err_into().boxed())
    }

    async fn read_to_end(
        &self,
        repository: &RepositoryName,
        digest: Digest,
        rest: Range<u64>,
    ) -> Result<Pieces, Error> {
        let blob = self.ask(|| self.registry.get_rest_of_blob(repository, &digest, rest.clone())).await?;
        Ok(blob.into_parallel_pieces(self.limits.clone()).err_into().boxed())
    }
}

#[async_trait]
impl Target for Remote {
    async fn mount(&self, repository: &RepositoryName, digest: Digest, from: &RepositoryName) -> Result<bool, Error> {
        let path = format!("/v2/{repository}/blobs/uploads/?mount={digest}&from={from}");
        let answer = match self.send(Method::POST, &path, &[], Bytes::new(), &[201, 202]).await {
            // The upload shows if the push itself is refused.
            Err(error) if !is_transient(&error) => return Ok(false),
            answer => answer?,
        };
        if let Some(upload) = Upload::of(&answer, &path).ok().filter(|_| answer.status == StatusCode::ACCEPTED) {
            let _expires_anyway = timeout(SILENCE_MAX, self.registry.cancel_upload(&upload)).await;
        }
        Ok(answer.status == StatusCode::CREATED)
    }

    async fn put_blob(&self, repository: &RepositoryName, feed: &Feed<'_>) -> Result<(), Error> {
        self.upload(repository, feed).await
    }

    async fn put_manifest(
        &self,
        repository: &RepositoryName,
        document: &Document,
        tagging: Option<Tagging<'_>>,
    ) -> Result<(), Error> {
        let Document { digest, manifest, .. } = document;
        let reference = tagging.map_or(Reference::Digest(*digest), |tagging| Reference::Tag(tagging.tag.clone()));
        let is_ours =
            async || Ok::<_, Error>(self.resolve(repository, &reference).await?.map(|head| head.digest == *digest));
        let etag = format!("\"{digest}\"");
        let mut condition = None;
        if tagging.is_some_and(|tagging| tagging.if_absent) {
            // Most registries ignore the condition.
            condition = Some(match is_ours().await? {
                Some(false) => return Err(Error::Taken),
                Some(true) => (header::IF_MATCH, etag.as_str()),
                None => (header::IF_NONE_MATCH, "*"),
            });
        }
        let answer = self.put(repository, document, tagging, condition).await?;
        if answer.status == StatusCode::PRECONDITION_FAILED {
            match is_ours().await? {
                // An earlier attempt has set the tag.
                Some(true) => {}
                Some(false) if tagging.is_some_and(|tagging| tagging.if_absent) => return Err(Error::Taken),
                // Harbor's answer for an immutable tag.
                Some(false) | None => {
                    return Err(refused(Method::PUT, &put_path(repository, *digest, tagging), &answer).into());
                }
            }
        }
        match manifest.subject.as_ref().filter(|_| tagging.is_none() && !answer.headers.contains_key("oci-subject")) {
            Some(subject) => {
                let mut entry = document.descriptor();
                entry["annotations"] = json!(manifest.annotations);
                self.change_fallback(repository, subject.digest, *digest, Some(entry)).await
            }
            None => Ok(()),
        }
    }

    /// Needs a registry that follows conditions, as Flotilla does.
    async fn compare_and_set_tag(
        &self,
        repository: &RepositoryName,
        document: &Document,
        tagging: Tagging<'_>,
        expected: Option<Digest>,
    ) -> Result<(), Error> {
        let expected_etag = expected.map(|digest| format!("\"{digest}\""));
        let condition = match &expected_etag {
            Some(etag) => (header::IF_MATCH, etag.as_str()),
            None => (header::IF_NONE_MATCH, "*"),
        };
        let answer = self.put(repository, document, Some(tagging), Some(condition)).await?;
        if answer.status == StatusCode::PRECONDITION_FAILED { Err(Error::Taken) } else { Ok(()) }
    }
}
