//! Chunks that arrive before their turn, because another site sends a large blob over several connections.
//!
//! Each may arrive at another node, which writes it to the store at once. A hash needs the bytes in order, so the request then waits
//! until the upload has reached the chunk, reads it back, and records it like any other. The log knows nothing about all this.

use super::{
    Chunk, Error, Registry, Upload,
    hashing::{HashPipeline, UploadHasher},
    session::{Received, Session},
};
use crate::auth::{Grant, Push};
use flotilla_proto::wire::metadata as wire;
use futures_util::TryStreamExt as _;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;
use uuid::Uuid;

/// Time between two looks at the progress of the upload. They are local.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

impl Registry {
    /// Like [`Registry::write_chunk`], but the chunk may begin beyond the end of the upload.
    pub(crate) async fn write_chunk_in_any_order(
        &self,
        grant: &Grant<Push>,
        id: Uuid,
        chunk: Chunk,
    ) -> Result<Upload, Error> {
        self.check_write(grant)?;
        let _request = self.begin_push_request(grant.repository().as_str());
        let session = self.open_session(grant, id).await?;
        let Some(start) = chunk.start.filter(|start| *start > session.record.offset) else {
            return self.write_chunk(grant, id, chunk).await;
        };

        let Received { object, length, sums, .. } = self.receive(&session, chunk.body, UploadHasher::none()).await?;
        let object = object.ok_or(Error::OffsetMismatch { id, offset: session.record.offset })?;

        // A task of its own, so that the object is discarded if the client leaves.
        let client_has_left = CancellationToken::new();
        let _while_client_waits = client_has_left.clone().drop_guard();
        let (registry, grant) = (self.clone(), grant.clone());
        let record = async move {
            let segment = registry.store(object, length, sums).await?;
            let hashed = client_has_left.run_until_cancelled(registry.hash_in_turn(&grant, id, start, &segment)).await;
            match hashed.unwrap_or(Err(Error::UploadUnknown(id))) {
                Ok((session, hasher)) => registry.record_chunk(&session, segment, hasher.into_state().into()).await,
                Err(error) => {
                    registry.discard(segment).await;
                    Err(error)
                }
            }
        };
        let recorded = self.0.lifecycle.spawn(record.in_current_span()).await;
        recorded.map_err(|error| Error::Internal(format!("the task of a chunk failed: {error}")))?
    }

    /// Waits until the upload ends at `start`. Returns its session, and its hash with the bytes of `segment` added.
    async fn hash_in_turn(
        &self,
        grant: &Grant<Push>,
        id: Uuid,
        start: u64,
        segment: &wire::Segment,
    ) -> Result<(Session, UploadHasher), Error> {
        let session = self.wait_for_offset(grant, id, start).await?;
        let mut hasher = HashPipeline::new(self.hasher_for_chunk(&session, true).await?, &self.0.hash_buffers);

        let mut pieces = self.read_segments(std::slice::from_ref(segment), None)?;
        let mut length = 0;
        while let Some(piece) = pieces.try_next().await? {
            hasher.update(&piece).await;
            length += piece.len() as u64;
        }
        if length != segment.length {
            return Err(Error::Internal(format!("reading back a chunk of upload {id} returned too few bytes")));
        }
        Ok((session, hasher.finish().await))
    }

    async fn wait_for_offset(&self, grant: &Grant<Push>, id: Uuid, wanted: u64) -> Result<Session, Error> {
        let deadline = Instant::now() + self.0.settings.body_idle;
        loop {
            let session = self.open_session_in(&self.0.metadata.view()?, grant, id)?;
            let offset = session.record.offset;
            if offset == wanted {
                return Ok(session);
            }
            if offset > wanted || Instant::now() >= deadline {
                return Err(Error::OffsetMismatch { id, offset });
            }
            sleep(LOOK_INTERVAL).await;
        }
    }
}
