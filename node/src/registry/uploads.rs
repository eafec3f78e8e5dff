//! Upload sessions, and the commit of a pushed blob. A session is recorded in the metadata before its first byte is written to the
//! store. Each request writes its own object. After the last byte of the body, a separate task does the remaining work, so that it
//! completes even if the client disconnects.

use super::{
    Body, Error, Registry,
    blobs::linked,
    hashing::UploadHasher,
    pushes::Use,
    session::{Received, Session},
};
use crate::auth::{Everything, Grant, Pull, Push};
use bytes::Bytes;
use flotilla_blobstore::{Key, ObjectWriter, checksums::Sums};
use flotilla_metadata::{RequestInfo, View, clock::millis};
use flotilla_proto::{
    metadata::changes::{CancelOutcome, ChunkOutcome, CommitOutcome, MountOutcome},
    oci::{Algorithm, Digest, RepositoryName},
    wire::metadata as wire,
};
use futures_util::{StreamExt, stream};
use std::{future::Future, time::Duration};
use tokio::time::{Instant, timeout};
use tracing::Instrument as _;
use tracing::{info, warn};
use uuid::Uuid;

/// An open upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Upload {
    /// Its id.
    pub id: Uuid,
    /// Number of bytes received: the offset of the next chunk.
    pub offset: u64,
}

/// Source of a mounted blob.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// A repository that the caller may read.
    Repository(Grant<Pull>),
    /// Any repository that holds the blob.
    Any(Everything),
}

/// An upload that became a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    /// Digest of the blob.
    pub digest: Digest,
    /// Size of the blob in bytes.
    pub size: u64,
}

/// Body of one upload request.
pub(crate) struct Chunk {
    /// The bytes.
    pub body: Body,
    /// Position of the first one in the blob, if the client stated it.
    pub start: Option<u64>,
}

impl Chunk {
    /// Checks that the chunk begins where the upload ends. Otherwise bytes would be lost or doubled.
    fn check(&self, session: &Session) -> Result<(), Error> {
        let offset = session.record.offset;
        match self.start {
            Some(start) if start != offset => Err(Error::OffsetMismatch { id: session.id, offset }),
            Some(_) | None => Ok(()),
        }
    }
}

/// State of a session id in a repository.
enum SessionState {
    Open(Session),
    Committed(Committed),
    Unknown,
}

impl Registry {
    /// Opens an upload whose bytes are hashed with `algorithm`.
    pub(crate) async fn open_upload(&self, grant: &Grant<Push>, algorithm: Algorithm) -> Result<Upload, Error> {
        self.begin_session_if_allowed(grant, Uuid::new_v4(), algorithm).await
    }

    async fn begin_session_if_allowed(
        &self,
        grant: &Grant<Push>,
        id: Uuid,
        algorithm: Algorithm,
    ) -> Result<Upload, Error> {
        self.check_write(grant)?;
        let _request = self.begin_push_request(grant.repository().as_str());
        self.check_room(grant).await?;
        self.begin_session(grant, id, algorithm).await
    }

    async fn begin_session(&self, grant: &Grant<Push>, id: Uuid, algorithm: Algorithm) -> Result<Upload, Error> {
        self.change(self.open_command(grant, id, algorithm)).await?;
        Ok(Upload { id, offset: 0 })
    }

    pub(super) fn open_command(&self, grant: &Grant<Push>, id: Uuid, algorithm: Algorithm) -> wire::OpenSession {
        wire::OpenSession {
            session_id: id_bytes(id),
            repository: grant.repository().to_string(),
            algorithm: algorithm as u32,
            idle_ms: millis(self.0.settings.upload_idle),
            hard_ms: millis(self.0.settings.upload_age),
        }
    }

    /// Uploads a whole blob in one request.
    pub(crate) async fn upload(&self, grant: &Grant<Push>, digest: Digest, chunk: Chunk) -> Result<Committed, Error> {
        let id = Uuid::new_v4();
        let session = self.open_new_session(grant, id, digest.algorithm()).await?;
        let result = self.finish_session(grant, session, digest, chunk).await;
        self.cancel_if_failed(grant, id, result).await
    }

    /// The same without hashing, in a new session `id`. The body must end with an error unless its bytes have this digest.
    pub(super) async fn upload_verified(
        &self,
        grant: &Grant<Push>,
        id: Uuid,
        digest: Digest,
        body: Body,
    ) -> Result<Committed, Error> {
        let session = self.open_new_session(grant, id, digest.algorithm()).await?;
        let result = self.receive_and_commit(grant, session, digest, body, UploadHasher::Verified(digest)).await;
        self.cancel_if_failed(grant, id, result).await
    }

    /// Ends the session of an upload in one request. No client knows its id, so nobody could resume it.
    async fn cancel_if_failed(
        &self,
        grant: &Grant<Push>,
        id: Uuid,
        result: Result<Committed, Error>,
    ) -> Result<Committed, Error> {
        // A running commit may still succeed. After a failure of the metadata store, a further change would fail, too.
        if let Ok(_) | Err(Error::CommitRunning(_) | Error::Metadata(_)) = &result {
            return result;
        }
        match self.cancel_upload(grant, id).await {
            Ok(()) | Err(Error::UploadUnknown(_)) => {}
            Err(error) => info!(upload.id = %id, %error, "could not cancel a failed upload; it will expire"),
        }
        result
    }

    async fn open_new_session(&self, grant: &Grant<Push>, id: Uuid, algorithm: Algorithm) -> Result<Session, Error> {
        self.begin_session_if_allowed(grant, id, algorithm).await?;
        // No barrier is needed: this node has already applied the command that opened the session.
        self.open_session_in(&self.0.metadata.view()?, grant, id)
    }

    /// Writes content of the registry itself to the store. Returns the command that commits it.
    pub(super) async fn stage(
        &self,
        name: &RepositoryName,
        digest: Digest,
        bytes: Bytes,
    ) -> Result<wire::CommitBlob, Error> {
        let grant = Grant::of_operator(name.clone(), None);
        let Upload { id, .. } = self.begin_session(&grant, Uuid::new_v4(), digest.algorithm()).await?;
        let session = self.open_session(&grant, id).await?;
        self.0.check_duplicate(digest, &session.record).await?;
        let Received { object, length, sums, .. } =
            self.receive(&session, stream::iter([Ok(bytes)]).boxed(), UploadHasher::Verified(digest)).await?;
        let segment = self.store(object.ok_or(Error::Invalid("the content is empty"))?, length, sums).await?;
        Ok(wire::CommitBlob {
            session_id: id_bytes(id),
            at: 0,
            segment: Some(segment),
            digest: digest.to_bytes().into(),
            size: length,
            new_repository_id: new_id(),
        })
    }

    /// Mounts a blob from another repository into `to`. Returns its size, or `None` if the source does not have it.
    pub(crate) async fn mount(&self, from: &Source, to: &Grant<Push>, digest: Digest) -> Result<Option<u64>, Error> {
        let request = self.claim_layer(to.repository().as_str(), &digest, Use::Mount);
        let view = self.view().await?;
        let there = match from {
            // Only this repository is searched: the response time must not reveal what other repositories hold.
            Source::Repository(grant) => linked(&view, grant.repository(), digest)?,
            Source::Any(_) => view.blob_anywhere(&digest)?,
        };
        if there.is_none_or(|blob| blob.suspect) {
            return Ok(None); // saves a Raft log entry for a mount that cannot succeed
        }
        drop(view);
        let command = wire::MountBlob {
            from: match from {
                Source::Repository(grant) => Some(grant.repository().to_string()),
                Source::Any(_) => None,
            },
            to: to.repository().to_string(),
            digest: digest.to_bytes().into(),
            new_repository_id: new_id(),
        };
        match self.write(to, command).await? {
            MountOutcome::BlobMounted(mounted) => {
                request.confirm();
                Ok(Some(mounted.size))
            }
            MountOutcome::BlobUnknown(_) | MountOutcome::RepositoryUnknown(_) => Ok(None),
        }
    }

    /// Progress of an upload.
    pub(crate) async fn upload_status(&self, grant: &Grant<Push>, id: Uuid) -> Result<Upload, Error> {
        let session = self.open_session(grant, id).await?;
        Ok(Upload { id, offset: session.record.offset })
    }

    /// Appends a chunk. Nothing is recorded if the body ends early.
    pub(crate) async fn write_chunk(&self, grant: &Grant<Push>, id: Uuid, mut chunk: Chunk) -> Result<Upload, Error> {
        self.check_write(grant)?;
        let _request = self.begin_push_request(grant.repository().as_str());
        let session = self.open_session(grant, id).await?;
        chunk.check(&session)?;
        let from = session.record.offset;
        // The hasher may have to read the earlier bytes back, which an empty chunk is not worth.
        if !self.has_bytes(&mut chunk.body).await? {
            return Ok(Upload { id, offset: from });
        }
        let hasher = self.hasher_for_chunk(&session, chunk.start.is_some()).await?;
        let received = self.receive(&session, chunk.body, hasher).await?;
        let Some(object) = received.object else { return Ok(Upload { id, offset: from }) };

        // The store may need minutes to join the parts of a large chunk, and after an error Docker sends the whole layer again.
        let patience = self.0.settings.patience + Duration::from_secs(received.length >> 20);
        let registry = self.clone();
        self.outlive(id, patience, async move {
            let segment = registry.store(object, received.length, received.sums).await?;
            registry.record_chunk(&session, segment, received.hasher.into_state().into()).await
        })
        .await
    }

    /// Adds a stored object to the session.
    pub(super) async fn record_chunk(
        &self,
        session: &Session,
        segment: wire::Segment,
        hash_state: Bytes,
    ) -> Result<Upload, Error> {
        let id = session.id;
        let command = wire::RecordChunk {
            session_id: id_bytes(id),
            from: session.record.offset,
            hash_state,
            segment: Some(segment),
            idle_ms: millis(session.idle),
        };
        match self.change_long(None, command).await? {
            ChunkOutcome::ChunkRecorded(recorded) => Ok(Upload { id, offset: recorded.offset }),
            ChunkOutcome::SessionUnknown(_) => Err(Error::UploadUnknown(id)),
            ChunkOutcome::OffsetMismatch(actual) => Err(Error::OffsetMismatch { id, offset: actual.offset }),
            ChunkOutcome::SessionFull(_) => Err(Error::UploadFull(id)),
        }
    }

    /// Appends the last chunk and commits the upload as the blob `digest`. Repeating a successful call succeeds again.
    pub(crate) async fn finish_upload(
        &self,
        grant: &Grant<Push>,
        id: Uuid,
        digest: Digest,
        chunk: Chunk,
    ) -> Result<Committed, Error> {
        self.check_write(grant)?;
        if let Some(running) = self.0.commits.running(id) {
            timeout(self.0.settings.patience, running.cancelled()).await.map_err(|_| Error::CommitRunning(id))?;
        }
        // A separate statement: inside the `match`, the view would be kept alive until the whole body is received.
        let found = self.session_in(&self.view().await?, grant, id)?;
        match found {
            SessionState::Open(session) => self.finish_session(grant, session, digest, chunk).await,
            SessionState::Committed(committed) if committed.digest == digest => self.repeat(grant, id, committed).await,
            SessionState::Committed(_) | SessionState::Unknown => Err(Error::UploadUnknown(id)),
        }
    }

    /// Answers a repeated commit. The client relies on the blob again, so its lease is renewed if necessary. The blob may have
    /// been deleted since the first commit.
    async fn repeat(&self, grant: &Grant<Push>, id: Uuid, committed: Committed) -> Result<Committed, Error> {
        let (name, digest) = (grant.repository(), committed.digest);
        let must_renew = {
            // No barrier is needed: the look-up of the session has just passed one.
            let view = self.0.metadata.view()?;
            let repository = view.repository(name)?.ok_or(Error::UploadUnknown(id))?;
            let blob = view.blob(repository.id, &digest)?.filter(|blob| !blob.suspect);
            blob.ok_or(Error::UploadUnknown(id))?;
            view.link_must_renew(repository.id, &digest, Duration::ZERO)?
        };
        match must_renew {
            true => self.touch_link(name, digest).await.map(|()| committed).map_err(|error| match error {
                Error::BlobUnknown(_) => Error::UploadUnknown(id),
                other => other,
            }),
            false => Ok(committed),
        }
    }

    /// Cancels an upload.
    pub(crate) async fn cancel_upload(&self, grant: &Grant<Push>, id: Uuid) -> Result<(), Error> {
        self.check_write(grant)?;
        let name = grant.repository();
        match self.change(wire::CancelSession { session_id: id_bytes(id), repository: name.to_string() }).await? {
            CancelOutcome::Done(_) => Ok(()),
            CancelOutcome::SessionUnknown(_) => Err(Error::UploadUnknown(id)),
        }
    }

    async fn finish_session(
        &self,
        grant: &Grant<Push>,
        session: Session,
        digest: Digest,
        mut chunk: Chunk,
    ) -> Result<Committed, Error> {
        // Some clients state the range of the whole blob in a request without bytes.
        let adds_bytes = self.has_bytes(&mut chunk.body).await?;
        if adds_bytes {
            chunk.check(&session)?;
        }
        let hasher = self.hasher_for_end(&session, digest.algorithm(), adds_bytes).await?;
        self.receive_and_commit(grant, session, digest, chunk.body, hasher).await
    }

    async fn receive_and_commit(
        &self,
        grant: &Grant<Push>,
        session: Session,
        digest: Digest,
        body: Body,
        hasher: UploadHasher,
    ) -> Result<Committed, Error> {
        let _request = self.begin_push_request(grant.repository().as_str());
        let Received { object, length, hasher, sums } = self.receive(&session, body, hasher).await?;
        let actual = hasher.finish();
        let verdict = match actual == digest {
            true => self.check_loose(grant, session.record.offset.saturating_add(length)),
            false => Err(Error::DigestMismatch { expected: digest, actual: Box::new(actual) }),
        };
        if let Err(refusal) = verdict {
            if let Some((_, writer)) = object {
                writer.abort().await; // the object is never created
            }
            if matches!(refusal, Error::OverQuota(_)) {
                self.cancel_upload(grant, session.id).await?;
            }
            return Err(refusal);
        }

        let has_several_objects = session.record.segments + u32::from(object.is_some()) > 1;
        let (id, at) = (session.id, session.record.offset);
        let (registry, running, request) = (self.clone(), self.0.commits.begin(id), grant.request());
        self.outlive(id, self.0.settings.patience, async move {
            registry.0.check_duplicate(digest, &session.record).await?;
            let segment = match object {
                Some(object) => Some(registry.store(object, length, sums).await?),
                None => None,
            };
            let commit = wire::CommitBlob {
                session_id: id_bytes(id),
                at,
                segment,
                digest: digest.to_bytes().into(),
                size: at.saturating_add(length),
                new_repository_id: new_id(),
            };
            let claim = registry.claim_layer(&session.record.repository, &digest, Use::Upload);
            let result = registry.commit(request.as_deref(), id, digest, commit).await;
            if result.is_ok() {
                claim.confirm();
            }
            drop(running); // waiting requests now read the recorded result
            if let Ok(committed) = &result
                && has_several_objects
            {
                registry.merges().enqueue(digest, committed.size);
            }
            result
        })
        .await
    }

    async fn commit(
        &self,
        request: Option<&RequestInfo>,
        id: Uuid,
        digest: Digest,
        command: wire::CommitBlob,
    ) -> Result<Committed, Error> {
        match self.change_long(request, command).await? {
            CommitOutcome::BlobCommitted(blob) => Ok(Committed { digest, size: blob.size }),
            CommitOutcome::SessionUnknown(unknown) => match unknown.ended.as_ref().and_then(committed) {
                Some(committed) if committed.digest == digest => Ok(committed),
                Some(_) | None => Err(Error::UploadUnknown(id)),
            },
            CommitOutcome::OffsetMismatch(actual) => Err(Error::OffsetMismatch { id, offset: actual.offset }),
            CommitOutcome::SessionFull(_) => Err(Error::UploadFull(id)),
        }
    }

    /// Makes a received object durable. After a failure the object may exist anyway, so it is recorded as garbage.
    pub(super) async fn store(
        &self,
        (key, writer): (Key, Box<dyn ObjectWriter>),
        length: u64,
        sums: Sums,
    ) -> Result<wire::Segment, Error> {
        let segment = sums.segment(key.to_string());
        let error = match writer.finish().await {
            Ok(written) if written == length => return Ok(segment),
            Ok(written) => Error::Internal(format!("object {key} has {written} bytes instead of {length}")),
            Err(error) => Error::NotStored(error),
        };
        self.discard(segment).await;
        Err(error)
    }

    /// Records an object that no session has as garbage.
    pub(super) async fn discard(&self, segment: wire::Segment) {
        let key = segment.key.clone();
        if let Err(error) = self.change(wire::DiscardObject { segment: Some(segment) }).await {
            warn!(object.key = %key, %error, "could not record a failed write as garbage; the sweep will find it");
        }
    }

    /// Runs the work after the last byte of the body in its own task, and waits up to `patience` for the result.
    async fn outlive<T: Send + 'static>(
        &self,
        id: Uuid,
        patience: Duration,
        task: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let task = self.0.lifecycle.spawn(task.in_current_span());
        match timeout(patience, task).await {
            Ok(Ok(result)) => result,
            Ok(Err(error)) => Err(Error::Internal(format!("the commit task failed: {error}"))),
            Err(_) => Err(Error::CommitRunning(id)),
        }
    }

    pub(super) async fn open_session(&self, grant: &Grant<Push>, id: Uuid) -> Result<Session, Error> {
        self.open_session_in(&self.view().await?, grant, id)
    }

    pub(super) fn open_session_in(&self, view: &View, grant: &Grant<Push>, id: Uuid) -> Result<Session, Error> {
        match self.session_in(view, grant, id)? {
            SessionState::Open(session) => Ok(session),
            SessionState::Committed(_) | SessionState::Unknown => Err(Error::UploadUnknown(id)),
        }
    }

    fn session_in(&self, view: &View, grant: &Grant<Push>, id: Uuid) -> Result<SessionState, Error> {
        let name = grant.repository();
        if let Some(record) = view.session(id.as_bytes())? {
            if record.repository != name.as_str() {
                return Ok(SessionState::Unknown);
            }
            let store =
                view.cluster()?.store.ok_or_else(|| Error::Internal("the cluster has no blob store yet".into()))?;
            return Ok(SessionState::Open(Session {
                id,
                record,
                store,
                idle: self.0.settings.upload_idle,
                looked_up: Instant::now(),
            }));
        }
        let ended = view.ended(id.as_bytes())?.filter(|ended| ended.repository == name.as_str());
        Ok(ended.as_ref().and_then(committed).map_or(SessionState::Unknown, SessionState::Committed))
    }
}

/// The blob of an ended session, if it was committed.
fn committed(ended: &wire::Ended) -> Option<Committed> {
    match ended.result.as_ref()? {
        wire::ended::Result::Committed(blob) => {
            Some(Committed { digest: Digest::from_bytes(&blob.digest)?, size: blob.size })
        }
        wire::ended::Result::Cancelled(_) | wire::ended::Result::Expired(_) => None,
    }
}

pub(super) fn id_bytes(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

/// Id for a repository or a segment list that a command may have to create.
pub(crate) fn new_id() -> Bytes {
    id_bytes(Uuid::new_v4())
}
