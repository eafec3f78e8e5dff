//! The search for a signature of an image. Each time, the state says which signatures exist; only their verification is
//! remembered, because their content cannot change.

use super::{Error, Registry};
use crate::{
    auth::{Grant, Pull},
    metadata::{View, query::RepositoryId},
    trust::signatures::{self, BUNDLE, Claim, Signers},
};
use flotilla_proto::oci::{Digest, cosign};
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

/// The verifications of this node.
pub(super) struct Verified {
    answers: Cache<Question, (bool, Instant)>,
    reading: Arc<Semaphore>,
}

impl Default for Verified {
    fn default() -> Self {
        Self { answers: Cache::new(REMEMBERED_MAX), reading: Arc::new(Semaphore::new(READING_MAX)) }
    }
}

impl Registry {
    /// True if one of the keys has signed the image, or an index that lists it.
    pub(super) async fn is_signed(
        &self,
        grant: &Grant<Pull>,
        (id, digest): (RepositoryId, Digest),
        keys: Signers,
    ) -> Result<bool, Error> {
        let hash = keys.hash;
        let mut open = Vec::new();
        for (subject, holder) in holders(&self.0.metadata.view()?, id, digest)? {
            match self.0.signers.answers.get(&(subject, holder, hash)) {
                Some((true, _)) => return Ok(true),
                Some((false, at)) if keys.has_keyless() && at.elapsed() > KEYLESS_RETRY => {
                    self.0.signers.answers.remove(&(subject, holder, hash));
                    open.push((subject, holder, hash));
                }
                Some((false, _)) => {}
                None => open.push((subject, holder, hash)),
            }
        }
        let keys = &Arc::new(keys);
        let answers = stream::iter(open).map(|question: Question| async move {
            let verify = async { self.verify(grant, id, question, keys).await.map(|holds| (holds, Instant::now())) };
            self.0.signers.answers.get_or_insert_async(&question, verify).await.map(|(holds, _)| holds)
        });
        let late = |_| Error::Busy;
        match timeout(LIMIT, any(answers.buffer_unordered(PARALLEL))).await.map_err(late)? {
            // The cache may lack the blob of a signature, and another may just have been deleted.
            Err(Error::BlobUnknown(_)) => Ok(false),
            is_signed => is_signed,
        }
    }

    async fn verify(
        &self,
        grant: &Grant<Pull>,
        id: RepositoryId,
        (subject, holder, _): Question,
        keys: &Arc<Signers>,
    ) -> Result<bool, Error> {
        let body = self.0.metadata.view()?.manifest_body(id, &holder)?.ok_or(Error::BlobUnknown(holder))?;
        let holds = |claim: Claim| async move {
            let turn = self.0.signers.reading.clone().acquire_owned().await;
            let blob = self.blob(grant, claim.blob).await?.value;
            let (size, keys) = (blob.size, keys.clone());
            if size > BLOB_BYTES_MAX {
                return Ok(false);
            }
            let bytes = self.read_start(blob, size).await?;
            let verify = move || {
                let _until_done = turn;
                keys.have_signed(claim, &bytes, &subject)
            };
            spawn_blocking(verify).await.map_err(|error| Error::Internal(error.to_string()))
        };
        any(stream::iter(signatures::claims(&body)).map(holds).buffer_unordered(PARALLEL)).await
    }
}

/// True if any answer is. Otherwise an error counts, because that signature may be the right one.
async fn any(mut answers: impl futures_util::Stream<Item = Result<bool, Error>> + Unpin) -> Result<bool, Error> {
    let mut result = Ok(false);
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            // A missing blob does not hide a failure of the store.
            Err(Error::BlobUnknown(_)) if result.is_err() => {}
            Err(error) => result = Err(error),
        }
    }
    result
}

/// The manifests that may have signatures of an image or of the indexes above it, each after the digest that it would sign.
fn holders(view: &View, id: RepositoryId, image: Digest) -> Result<Vec<(Digest, Digest)>, Error> {
    let mut found = Vec::new();
    let mut left = REFERRERS_MAX;
    for subject in with_indexes(view, id, image)? {
        if let Some((tag, _)) = cosign::tags(&subject).next() {
            found.extend(view.tag(id, &tag)?.map(|tagged| (subject, tagged.digest)));
        }
        for referrer in view.referrers(id, &subject, None, left)? {
            let kind = view.manifest(id, &referrer)?.and_then(|record| record.artifact_type);
            found.extend(kind.is_some_and(|kind| kind.starts_with(BUNDLE)).then_some((subject, referrer)));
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
