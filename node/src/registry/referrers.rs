//! Lists the referrers of a manifest in digest order: manifests that name it as their `subject`, and manifests that a client
//! listed under the fallback tag (referrers tag schema).

use super::{Error, Registry, Served, read::Read};
use crate::auth::{Grant, Pull};
use flotilla_metadata::{View, query::RepositoryId};
use flotilla_proto::oci::{Digest, Manifest, attachment};
use flotilla_proto::wire::metadata as wire;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of records read for one page. With a filter, only few of them may match.
const EXAMINED_MAX: usize = 10_000;
/// Approximate limit for the size of these records and of the parsed manifests, in bytes.
const EXAMINED_BYTES_MAX: usize = 8 << 20;
/// Approximate limit for the size of the descriptors on a page, in bytes (clients accept manifests of up to 4 MiB).
const PAGE_BYTES_MAX: usize = 3 << 20;
/// Number of digests read from the index at a time.
const BATCH: usize = 100;

/// A manifest that refers to another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Referrer {
    /// Its digest.
    pub digest: Digest,
    /// Its media type.
    pub media_type: String,
    /// Its size in bytes.
    pub size: u64,
    /// Its artifact type, or else the media type of its config.
    pub artifact_type: Option<String>,
    /// Its annotations, by key.
    pub annotations: BTreeMap<String, String>,
}

/// One page of referrers, in digest order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Referrers {
    /// The referrers that match the filter.
    pub page: Vec<Referrer>,
    /// Set if more may follow: the next page starts after this digest, which need not be on this page.
    pub next_after: Option<Digest>,
}

impl Referrers {
    /// The first page of a list in digest order. It has at most `limit` referrers, and fewer if they are large.
    pub(crate) fn first_of<'a>(referrers: impl Iterator<Item = &'a Referrer>, limit: usize) -> Self {
        let (mut page, mut bytes) = (Vec::<Referrer>::new(), 0);
        for referrer in referrers {
            bytes += cost(referrer);
            if page.len() >= limit || bytes > PAGE_BYTES_MAX && !page.is_empty() {
                return Self { next_after: page.last().map(|last| last.digest), page };
            }
            page.push(referrer.clone());
        }
        Self { page, next_after: None }
    }
}

impl Registry {
    /// At most `limit` referrers of `subject` after the digest `after`, optionally of one artifact type. The page is empty if the
    /// repository does not exist.
    pub(crate) async fn referrers(
        &self,
        grant: &Grant<Pull>,
        subject: &Digest,
        artifact_type: Option<&str>,
        after: Option<Digest>,
        limit: usize,
    ) -> Result<Referrers, Error> {
        Ok(self.served_referrers(grant, subject, artifact_type, after, limit).await?.value)
    }

    /// Like [`Registry::referrers`], with the age of the state.
    pub(crate) async fn served_referrers(
        &self,
        grant: &Grant<Pull>,
        subject: &Digest,
        artifact_type: Option<&str>,
        after: Option<Digest>,
        limit: usize,
    ) -> Result<Served<Referrers>, Error> {
        let find =
            |view: &View, _| Ok(view.repository(grant.repository())?.map(|repository| (view.clone(), repository)));
        let Some(Served { value: (view, repository), degraded }) = self.find(Read::mutable(grant), find).await? else {
            return Ok(Served { value: Referrers::default(), degraded: None });
        };
        let mut walk = Walk { view: &view, repository: repository.id, subject, after, listed: BTreeSet::new() };
        walk.listed = walk.fallback()?;
        let mut found = Referrers::default();
        let subject_bytes = subject.to_bytes();
        let (mut examined, mut bytes, mut page_bytes) = (0, 0, 0);
        while let Some(digests) = walk.batch()? {
            for digest in digests {
                if examined >= EXAMINED_MAX || bytes > EXAMINED_BYTES_MAX {
                    found.next_after = walk.after;
                    return Ok(Served { value: found, degraded });
                }
                // The index under the fallback tag may list manifests that were never pushed (sparse index) or that name another
                // subject.
                let manifest = view.manifest(repository.id, &digest)?;
                (examined, bytes) = (examined + 1, bytes + manifest.as_ref().map_or(0, Message::encoded_len));
                let is_asked_for = |manifest: &wire::Manifest| {
                    belongs(manifest, &subject_bytes)
                        && artifact_type.is_none_or(|wanted| manifest.artifact_type.as_deref() == Some(wanted))
                };
                let Some(manifest) = manifest.filter(is_asked_for) else {
                    walk.after = Some(digest);
                    continue;
                };
                let body = view.manifest_body(repository.id, &digest)?.unwrap_or_default();
                bytes += body.len();
                let referrer = referrer(digest, manifest, &body);
                let cost = cost(&referrer);
                if found.page.len() >= limit || page_bytes + cost > PAGE_BYTES_MAX && !found.page.is_empty() {
                    found.next_after = walk.after;
                    return Ok(Served { value: found, degraded });
                }
                walk.after = Some(digest);
                page_bytes += cost;
                found.page.push(referrer);
            }
        }
        Ok(Served { value: found, degraded })
    }
}

/// Merges two ordered lists of referrers.
struct Walk<'a> {
    view: &'a View,
    repository: RepositoryId,
    subject: &'a Digest,
    /// The last digest that was examined.
    after: Option<Digest>,
    /// Digests listed under the fallback tag.
    listed: BTreeSet<Digest>,
}

impl Walk<'_> {
    /// Manifests of the index under the fallback tag; empty if the tag does not exist or belongs to an image.
    fn fallback(&self) -> Result<BTreeSet<Digest>, Error> {
        let tag = attachment::referrers_tag(self.subject);
        let Some(tagged) = self.view.tag(self.repository, &tag)? else { return Ok(BTreeSet::new()) };
        let body = self.view.manifest_body(self.repository, &tagged.digest)?.unwrap_or_default();
        if !(attachment::Target { digest: tagged.digest, body: &body }).lists_referrers_of(self.subject) {
            return Ok(BTreeSet::new());
        }

        let index = self.view.manifest(self.repository, &tagged.digest)?;
        let children = index.map(|index| index.children).unwrap_or_default();
        Ok(children.iter().filter_map(|digest| Digest::from_bytes(digest)).collect())
    }

    /// The next digests of both lists, in order and without duplicates; `None` at the end.
    fn batch(&self) -> Result<Option<BTreeSet<Digest>>, Error> {
        let by_subject = self.view.referrers(self.repository, self.subject, self.after.as_ref(), BATCH)?;
        let last = by_subject.last().copied().filter(|_| by_subject.len() == BATCH);
        let mut batch: BTreeSet<Digest> = by_subject.into_iter().collect();
        let is_next = |digest: &&Digest| {
            self.after.is_none_or(|after| **digest > after) && last.is_none_or(|last| **digest <= last)
        };
        batch.extend(self.listed.iter().filter(is_next));
        Ok(Some(batch).filter(|batch| !batch.is_empty()))
    }
}

/// True if the manifest names this subject, or none (then a client listed it under the fallback tag).
fn belongs(manifest: &wire::Manifest, subject: &[u8]) -> bool {
    manifest.subject.as_ref().is_none_or(|named| named == subject)
}

/// Approximate size of the descriptor in bytes.
fn cost(referrer: &Referrer) -> usize {
    let annotations = referrer.annotations.iter().map(|(key, value)| escaped(key) + escaped(value) + 8);
    256 + referrer.artifact_type.as_deref().map_or(0, escaped) + annotations.sum::<usize>()
}

/// Maximum size of a text in JSON, in bytes.
fn escaped(text: &str) -> usize {
    let cost = |byte: u8| match byte {
        0..=0x1f => 6,
        b'"' | b'\\' => 2,
        _ => 1,
    };
    text.bytes().map(cost).sum()
}

fn referrer(digest: Digest, manifest: wire::Manifest, body: &[u8]) -> Referrer {
    let wire::Manifest { media_type, size, artifact_type, .. } = manifest;
    // A manifest that an older version accepted may be invalid now; it is listed without annotations.
    let annotations = Manifest::parse_stored(body, &media_type).map(|parsed| parsed.annotations).unwrap_or_default();
    Referrer { digest, media_type, size, artifact_type, annotations }
}
