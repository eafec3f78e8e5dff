//! Merges the objects of a blob that came in chunks, because a redirect can lead to only one object.
//!
//! A node remembers such blobs when it commits them, and when it would have redirected a pull. So nothing walks the registry, and a
//! blob that a restart has made it forget returns with its next pull.
//!
//! A merge is an upload whose bytes come from the store. It has a session, so collection removes what a killed node leaves behind,
//! and its bytes are compared with the digest before they replace the old ones. They have to pass the node anyway, because the
//! blocks of the new object begin at other offsets, and need new checksums.
//!
//! With a second store, the new object replaces the chunks only once that store has it. This invalidates the blob
//! caches of members, so pulls need the bucket until they have fetched the blob again; stateless nodes keep their
//! blocks. The chunks stay for `gc.deletedelay`, for running pulls and restores. A failed merge leaves the blob
//! unchanged.

use super::{
    Body, BodyError, Error, Inner, Registry,
    blobs::key,
    hashing::UploadHasher,
    session::{Received, Session},
    uploads::{id_bytes, new_id},
};
use crate::auth::Grant;
use bytes::Bytes;
use flotilla_base::backoff::Backoff;
use flotilla_blobstore::Key;
use flotilla_metadata::{View, clock::millis};
use flotilla_proto::{
    metadata::changes::MergeOutcome,
    oci::{Algorithm, Digest, RepositoryName},
    wire::metadata as wire,
};
use futures_util::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use tracing::debug;
use uuid::Uuid;

/// Number of blobs that wait for a merge at one node. Further ones wait for a later pull.
const QUEUE_MAX: usize = 256;
/// Time after which the session of a killed node ends, so that another node can try.
const SESSION_IDLE: Duration = Duration::from_secs(5 * 60);
/// Number of attempts for one blob within an hour, which is the time for which the state remembers an ended session.
const ATTEMPTS_MAX: u8 = 3;
/// Longest wait for the second store, and the first pause between two looks at it.
const REPLICA_WAIT_MAX: Duration = Duration::from_secs(6 * 3_600);
const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// A session must name a repository. A merge links nothing there, and does not create it.
const SESSION_REPOSITORY: &str = "flotilla/merge";

/// The blobs that this node would like to redirect, the oldest wish first.
#[derive(Default)]
pub(super) struct MergeQueue {
    blobs: Mutex<VecDeque<Digest>>,
    has_grown: Arc<Notify>,
}

/// [`Registry::merges`] returns it.
pub(crate) struct Merges<'a> {
    pub(super) registry: &'a Registry,
}

impl Merges<'_> {
    /// Queues a blob that has several objects, if some client would be redirected to a single one.
    pub(super) fn enqueue(&self, digest: Digest, size: u64) {
        let Inner { settings, blobs, merge_queue, .. } = &*self.registry.0;
        let is_directory = blobs.links();
        let would_redirect = !is_directory && settings.redirects_anyone() && size > settings.redirect_above;
        if !would_redirect || size > blobs.object_bytes_max() {
            return;
        }

        let mut queue = merge_queue.blobs.lock();
        if queue.len() < QUEUE_MAX && !queue.contains(&digest) {
            queue.push_back(digest);
            merge_queue.has_grown.notify_one();
        }
    }

    /// Is notified when a blob is queued.
    pub(crate) fn wake_up(&self) -> Arc<Notify> {
        self.registry.0.merge_queue.has_grown.clone()
    }

    /// Takes the next blob from the queue.
    pub(crate) fn dequeue(&self) -> Option<Digest> {
        self.registry.0.merge_queue.blobs.lock().pop_front()
    }

    /// Copies a blob into one object, and swaps that in. The bytes pass through `throttle`, which keeps them to `rate`. Returns
    /// false if there was nothing to do, or if another node does it.
    pub(crate) async fn run(
        &self,
        digest: Digest,
        rate: Option<u64>,
        throttle: impl FnOnce(Body) -> Body,
    ) -> Result<bool, Error> {
        let Some(segments) = self.segments_to_merge(digest).await? else { return Ok(false) };
        let Some(id) = next_session_id(&self.registry.metadata().view()?, &segments[0])? else { return Ok(false) };

        // Some stores need a request to sign a URL, so this comes after the cheap checks.
        let store_has_urls =
            self.registry.blob_store().presign(&key(&segments[0])?, self.registry.settings().url_life).await?.is_some();
        if !store_has_urls {
            return Ok(false);
        }
        let body = throttle(self.registry.read_segments(&segments, rate)?.map_err(BodyError::from).boxed());

        let repository: RepositoryName = SESSION_REPOSITORY.parse().expect("the name is valid");
        let grant = Grant::of_operator(repository, None);
        let idle = SESSION_IDLE.min(self.registry.settings().upload_idle);
        self.registry
            .change(wire::OpenSession {
                idle_ms: millis(idle),
                ..self.registry.open_command(&grant, id, digest.algorithm())
            })
            .await?;

        let copy = async {
            let session = Session { idle, ..self.registry.open_session(&grant, id).await? };
            self.copy_and_swap(&session, digest, body).await
        };
        let result = copy.await;

        // Nodes that begin at the same moment share the session. The first to record its object goes on.
        let has_lost_race = matches!(result, Err(Error::UploadUnknown(_) | Error::OffsetMismatch { .. }));
        if has_lost_race {
            return Ok(false);
        }

        let is_committed = matches!(result, Ok(true));
        if !is_committed && let Err(error) = self.registry.cancel_upload(&grant, id).await {
            debug!(upload.id = %id, %error, "the session of a merge is not cancelled; it has ended or will expire");
        }
        result
    }

    /// The objects of the blob, if it still has several.
    async fn segments_to_merge(&self, digest: Digest) -> Result<Option<Vec<wire::Segment>>, Error> {
        let view = self.registry.view().await?;
        let Some(blob) = view.blob_anywhere(&digest)?.filter(|blob| blob.segments > 1 && !blob.suspect) else {
            return Ok(None);
        };
        let segments = view.segments(&blob.segment_list, blob.segments)?;
        Ok((!segments.is_empty()).then_some(segments))
    }

    async fn copy_and_swap(&self, session: &Session, digest: Digest, body: Body) -> Result<bool, Error> {
        let Received { object, length, hasher, sums } =
            self.registry.receive(session, body, UploadHasher::fast(digest.algorithm())).await?;
        // Dropping the object aborts its write.
        let (new_key, writer) = object.filter(|_| hasher.finish() == digest).ok_or(Error::BlobDamaged(digest))?;

        // The leader copies an object to the second store as soon as the log names it.
        let segment = self.registry.store((new_key.clone(), writer), length, sums).await?;
        let no_hash_state = Bytes::new();
        self.registry.record_chunk(session, segment, no_hash_state).await?;
        self.wait_for_replica(session, &new_key, length).await?;

        let commit = wire::CommitBlob {
            session_id: id_bytes(session.id),
            at: length,
            segment: None,
            digest: digest.to_bytes().into(),
            size: length,
            new_repository_id: new_id(),
        };
        match self.registry.change_long(None, wire::MergeBlob { commit: Some(commit) }).await? {
            MergeOutcome::BlobCommitted(_) => Ok(true),
            MergeOutcome::BlobUnknown(_) | MergeOutcome::SessionUnknown(_) | MergeOutcome::OffsetMismatch(_) => {
                Ok(false)
            }
        }
    }

    /// Waits until a second store has the new object, too. An earlier swap would leave an old image with a single copy.
    async fn wait_for_replica(&self, session: &Session, key: &Key, length: u64) -> Result<(), Error> {
        let wait = async {
            let mut backoff = Backoff::new(FIRST_PAUSE, session.idle / 4);
            while !matches!(self.registry.blob_store().is_replicated(key, length).await, Ok(true)) {
                sleep(backoff.next_pause()).await;
                self.registry.touch(session).await;
            }
        };
        match self.registry.lifecycle().draining().run_until_cancelled(timeout(REPLICA_WAIT_MAX, wait)).await {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) | None => Err(Error::Conflict("the second store has not got the new object".to_owned())),
        }
    }
}

/// The id for the next attempt; `None` while one runs, and after too many. In a rollout all nodes queue the same blob. They derive
/// the same ids from its first object, and so see each other's sessions.
fn next_session_id(view: &View, first: &wire::Segment) -> Result<Option<Uuid>, Error> {
    for attempt in 0..ATTEMPTS_MAX {
        let hash = Digest::of(Algorithm::Sha256, format!("merge {attempt} {}", first.key).as_bytes());
        let id = Uuid::from_bytes(*hash.raw().first_chunk().expect("SHA-256 has 32 bytes"));

        if view.session(id.as_bytes())?.is_some() {
            return Ok(None);
        }
        if view.ended(id.as_bytes())?.is_none() {
            return Ok(Some(id));
        }
    }
    Ok(None)
}
