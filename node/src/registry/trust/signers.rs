//! The search for a signature of an image. Each time, the state says which signatures exist; only their verification is
//! remembered, because their content cannot change.

use super::TrustService;
use crate::{
    auth::{Grant, Pull},
    registry::Error,
    trust::signatures::{self, BUNDLE, Claim, Signers},
};
use flotilla_metadata::{View, query::RepositoryId};
use flotilla_proto::oci::{Digest, content::Kind, cosign};
use futures_util::{StreamExt as _, stream};
use quick_cache::sync::Cache;

use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{Instant, timeout},
};

/// Maximum number of indexes above an image, and of the referrers of all of them, that are examined.
const INDEXES_MAX: usize = 1_000;
const REFERRERS_MAX: usize = 2_000;
/// Larger blobs are no signatures.
const BLOB_BYTES_MAX: u64 = 256 << 10;
/// Number of blobs that are read at once for one manifest, of manifests for one image, and of blobs on this node.
const PARALLEL: usize = 8;
const READING_MAX: usize = 32;
/// Longest search. The next one continues with what it has not verified.
const LIMIT: Duration = Duration::from_secs(10);
const REMEMBERED_MAX: usize = 100_000;
/// Time after which a refused keyless signature is verified again: its log entry may have been ahead of the clock.
const KEYLESS_RETRY: Duration = Duration::from_secs(60);

/// A signed digest, the manifest with its signatures, and a hash over the keys.
type Question = (Digest, Digest, [u8; 32]);

/// Number of the rejected attachments that a verdict describes.
const REJECTED_MAX: usize = 3;

/// The result of a search for a signature.
#[derive(Clone, Default)]
pub(super) struct Evidence {
    pub(super) is_signed: bool,
    /// The attachments that do not count, each with its reason. They are sorted, so that all nodes give the same answer.
    pub(super) rejected: Vec<Arc<str>>,
}

impl Evidence {
    fn of(checked: Result<(), String>) -> Self {
        Self { is_signed: checked.is_ok(), rejected: checked.err().map(Arc::from).into_iter().collect() }
    }

    fn add(&mut self, rejected: Arc<str>) {
        if let Err(position) = self.rejected.binary_search(&rejected) {
            self.rejected.insert(position, rejected);
            self.rejected.truncate(REJECTED_MAX);
        }
    }

    fn add_all(&mut self, other: Self) {
        self.is_signed |= other.is_signed;
        for rejected in other.rejected {
            self.add(rejected);
        }
    }
}

/// The verifications of this node.
pub(super) struct Verified {
    answers: Cache<Question, (Evidence, Instant)>,
    reading: Arc<Semaphore>,
}

impl Default for Verified {
    fn default() -> Self {
        Self { answers: Cache::new(REMEMBERED_MAX), reading: Arc::new(Semaphore::new(READING_MAX)) }
    }
}

impl TrustService {
    /// Looks for a signature by one of the keys, of the image or of an index that lists it.
    pub(super) async fn find_signature(
        &self,
        grant: &Grant<Pull>,
        (id, digest): (RepositoryId, Digest),
        keys: Signers,
    ) -> Result<Evidence, Error> {
        let mut evidence = Evidence::default();
        let mut open = Vec::new();
        for (subject, holder) in holders(&self.registry.metadata().view()?, id, digest, &mut evidence)? {
            let question = (subject, holder, keys.hash);
            match self.state.verified.answers.get(&question) {
                Some((known, _)) if known.is_signed => return Ok(known),
                Some((_, at)) if keys.has_keyless() && at.elapsed() > KEYLESS_RETRY => {
                    self.state.verified.answers.remove(&question);
                    open.push(question);
                }
                Some((known, _)) => evidence.add_all(known),
                None => open.push(question),
            }
        }

        let keys = &Arc::new(keys);
        let answers = stream::iter(open).map(|question: Question| async move {
            let verify = async { self.verify(grant, id, question, keys).await.map(|found| (found, Instant::now())) };
            self.state.verified.answers.get_or_insert_async(&question, verify).await.map(|(found, _)| found)
        });
        let late = |_| Error::Busy;
        match timeout(LIMIT, first_signed(answers.buffer_unordered(PARALLEL))).await.map_err(late)? {
            // The cache may lack the blob of a signature, and another may just have been deleted.
            Err(Error::BlobUnknown(_)) => evidence.add("a signature whose blob is not in this registry".into()),
            found => evidence.add_all(found?),
        }
        Ok(evidence)
    }

    async fn verify(
        &self,
        grant: &Grant<Pull>,
        id: RepositoryId,
        (subject, holder, _): Question,
        keys: &Arc<Signers>,
    ) -> Result<Evidence, Error> {
        let body = self.registry.metadata().view()?.manifest_body(id, &holder)?.ok_or(Error::BlobUnknown(holder))?;
        let check = |claim: Claim| async move {
            let turn = self.state.verified.reading.clone().acquire_owned().await;
            let blob = self.registry.blob(grant, claim.blob).await?.value;
            let (size, keys) = (blob.size, keys.clone());
            if size > BLOB_BYTES_MAX {
                return Ok(Evidence::of(Err("an attachment of more than 256 KiB, which is not read".to_owned())));
            }
            let bytes = self.registry.read_start(blob, size).await?;
            let verify = move || {
                let _until_done = turn;
                Evidence::of(keys.check(claim, &bytes, &subject))
            };
            spawn_blocking(verify).await.map_err(|error| Error::Internal(error.to_string()))
        };
        first_signed(stream::iter(signatures::claims(&body)).map(check).buffer_unordered(PARALLEL)).await
    }
}

/// The first answer with a valid signature. Without one, an error counts, because that signature may be the right one.
async fn first_signed(
    mut answers: impl futures_util::Stream<Item = Result<Evidence, Error>> + Unpin,
) -> Result<Evidence, Error> {
    let mut evidence = Evidence::default();
    let mut failure = None;
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(found) if found.is_signed => return Ok(found),
            Ok(found) => evidence.add_all(found),
            // A missing blob does not hide a failure of the store.
            Err(Error::BlobUnknown(_)) if failure.is_some() => {}
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(evidence), Err)
}

/// The manifests that may have signatures of an image or of the indexes above it, each after the digest that it would sign.
/// Attachments that people take for such signatures are added to `evidence`.
fn holders(
    view: &View,
    id: RepositoryId,
    image: Digest,
    evidence: &mut Evidence,
) -> Result<Vec<(Digest, Digest)>, Error> {
    let mut found = Vec::new();
    let mut left = REFERRERS_MAX;
    for subject in with_indexes(view, id, image)? {
        let mut tags = cosign::tags(&subject).map(|(tag, _)| tag);
        if let Some(signature) = tags.next() {
            found.extend(view.tag(id, &signature)?.map(|tagged| (subject, tagged.digest)));
        }
        if let Some(attestation) = tags.next()
            && view.tag(id, &attestation)?.is_some()
        {
            evidence.add("an attestation, which is no signature: run cosign sign".into());
        }

        for referrer in view.referrers(id, &subject, None, left)? {
            let kind = view.manifest(id, &referrer)?.and_then(|record| record.artifact_type).unwrap_or_default();
            if kind.starts_with(BUNDLE) {
                found.push((subject, referrer));
            } else if Kind::of_type(&kind) == Kind::Signature {
                evidence
                    .add(format!("a signature of the type {kind:.100}, which this registry does not verify").into());
            }
            left -= 1;
        }
    }
    Ok(found)
}

/// An image, followed by the indexes above it.
pub(super) fn with_indexes(view: &View, id: RepositoryId, image: Digest) -> Result<Vec<Digest>, Error> {
    let mut all = vec![image];
    for at in 0.. {
        let Some(&child) = all.get(at) else { break };
        all.extend(view.parents(id, &child, 1 + INDEXES_MAX - all.len())?);
    }
    Ok(all)
}
