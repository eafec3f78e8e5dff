//! Receives the body of one upload request. The bytes are hashed and written to a new object while they arrive.

use super::{
    Body, Error, Registry,
    hashing::{HashPipeline, UploadHasher},
    session::{Received, Session},
};
use bytes::Bytes;
use flotilla_blobstore::{Key, ObjectWriter, blobcache::Copier, checksums::Sums};
use flotilla_metadata::{Terms, clock::millis};
use flotilla_proto::wire::metadata as wire;
use futures_util::{StreamExt, stream};
use std::{sync::atomic::Ordering, time::Duration};
use tokio::time::{Instant, timeout};
use tracing::debug;

/// Longest request in seconds (some stores drop multipart uploads after 24 h).
const REQUEST_SECONDS_MAX: u64 = 20 * 3_600;
/// A client that sends nothing for this time is slower than the hasher.
const CLIENT_PAUSE: Duration = Duration::from_millis(20);

/// The parts that become [`Received`] at the end of the body.
struct Progress {
    object: Option<(Key, Box<dyn ObjectWriter>)>,
    length: u64,
    hasher: HashPipeline,
    sums: Sums,
}

impl Registry {
    /// Receives `body` completely.
    pub(super) async fn receive(
        &self,
        session: &Session,
        mut body: Body,
        hasher: UploadHasher,
    ) -> Result<Received, Error> {
        let hasher = HashPipeline::new(hasher, &self.0.hash_buffers);
        let mut progress = Progress { object: None, length: 0, hasher, sums: Sums::default() };
        let result = self.stream(session, &mut body, &mut progress).await;

        let Progress { object, length, hasher, sums } = progress;
        if let Err(error) = result {
            if let Some((_, writer)) = object {
                writer.abort().await;
            }
            return Err(error);
        }
        Ok(Received { object, length, hasher: hasher.finish().await, sums })
    }

    async fn stream(&self, session: &Session, body: &mut Body, received: &mut Progress) -> Result<(), Error> {
        let began = Instant::now();
        let mut touched = began;
        let mut seen = session.looked_up; // not `began`: reading bytes back may have taken long
        let mut copier = None;
        while let Some(bytes) = self.next_for(&mut received.hasher, body).await? {
            received.length += bytes.len() as u64;
            received.hasher.update(&bytes).await;
            received.sums.update(&bytes);
            self.still_open(session, &mut seen).await?;
            if received.object.is_none() {
                let key = self.mint(session)?;
                let writer = self.0.blobs.writer(key.clone()).await.map_err(Error::NotStored)?;
                copier = self
                    .0
                    .blob_cache()
                    .map(|blob_cache| Copier::new(blob_cache.clone(), &key, self.0.settings.cached_push_bytes()));
                received.object = Some((key, writer));
            }
            if let Some(copier) = &mut copier {
                copier.add(&bytes);
            }
            if let Some((_, writer)) = &mut received.object {
                writer.write(bytes).await.map_err(Error::NotStored)?;
            }
            if touched.elapsed() >= session.idle / 4 {
                touched = Instant::now();
                self.touch(session).await;
            }
            if began.elapsed().as_secs() > REQUEST_SECONDS_MAX {
                return Err(Error::BodyIncomplete("the request took more than 20 hours".into()));
            }
        }
        if let Some(copier) = copier {
            copier.finish();
        }
        self.still_open(session, &mut seen).await
    }

    /// Like [`Registry::next`]. An upload whose client pauses must not keep faster ones from overlapping their hashing.
    async fn next_for(&self, hasher: &mut HashPipeline, body: &mut Body) -> Result<Option<Bytes>, Error> {
        if let Ok(next) = timeout(CLIENT_PAUSE, self.next(body)).await {
            return next;
        }
        hasher.flush().await;
        self.next(body).await
    }

    /// Checks that the session is still open, unless it was checked recently. After a long pause of this process, the session may
    /// have ended and the sweep may have deleted its objects: an object written after that would never be deleted.
    async fn still_open(&self, session: &Session, seen: &mut Instant) -> Result<(), Error> {
        if seen.elapsed() < self.0.settings.freshness {
            return Ok(());
        }
        let began = Instant::now();
        if self.view().await?.session(session.id.as_bytes())?.is_none() {
            return Err(Error::UploadUnknown(session.id));
        }
        *seen = began;
        Ok(())
    }

    /// Waits for the first bytes of a body, and leaves them in it. Returns false if it is empty.
    pub(super) async fn has_bytes(&self, body: &mut Body) -> Result<bool, Error> {
        let first = self.next(body).await?;
        let rest = std::mem::replace(body, stream::empty().boxed());
        let Some(first) = first else { return Ok(false) };

        *body = stream::iter([Ok(first)]).chain(rest).boxed();
        Ok(true)
    }

    /// The next bytes, never empty; `None` at the end of the body.
    async fn next(&self, body: &mut Body) -> Result<Option<Bytes>, Error> {
        loop {
            let frame = timeout(self.0.settings.body_idle, body.next()).await;
            match frame.map_err(|_| Error::BodyIncomplete("the client stopped sending".into()))? {
                Some(Ok(bytes)) if bytes.is_empty() => {}
                Some(Ok(bytes)) => return Ok(Some(bytes)),
                Some(Err(error)) => return Err(Error::BodyIncomplete(error)),
                None => return Ok(None),
            }
        }
    }

    /// A new object key that was never used before.
    fn mint(&self, session: &Session) -> Result<Key, Error> {
        let n = self.0.objects.fetch_add(1, Ordering::Relaxed);
        let id = session.id.as_simple().to_string();
        let (cluster_id, incarnation) = (&session.store.cluster_id, &session.store.incarnation);
        Key::new(cluster_id, incarnation, session.record.hour, &id, &self.0.boot_id, n)
            .map_err(|error| Error::Internal(error.to_string()))
    }

    /// Renews the session's lease while bytes arrive. A failure is ignored: the next renewal is still in time.
    pub(super) async fn touch(&self, session: &Session) {
        let idle_ms = millis(session.idle);
        let session_id = Bytes::copy_from_slice(session.id.as_bytes());
        let deadline = Instant::now() + self.0.settings.degraded_patience;
        let touch = wire::TouchSession { session_id, idle_ms };
        if let Err(error) = self.0.metadata.change_with(touch, Terms { deadline, ..Terms::default() }).await {
            debug!(upload.id = %session.id, %error, "could not renew the upload's lease");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        auth::{Caller, Policy},
        registry::{Chunk, Settings},
    };
    use flotilla_base::lifecycle::Lifecycle;
    use flotilla_blobstore::memory::Memory;
    use flotilla_metadata::{Command, local::LocalStore};
    use flotilla_proto::oci::Algorithm;
    use std::{sync::Arc, time::Duration};

    #[tokio::test(start_paused = true)]
    async fn after_a_pause_nothing_is_written_for_a_session_that_ended_meanwhile() {
        for ends in [false, true] {
            let (metadata, blobs) = (Arc::new(LocalStore::new()), Arc::new(Memory::new()));
            let (cluster_id, incarnation, token) = ("c".to_owned(), "i".to_owned(), "t".to_owned());
            let store = wire::CreateStore { cluster_id, incarnation, token };
            metadata.apply(Command::CreateStore(store)).unwrap();
            let registry = Registry::new(metadata, blobs.clone(), Lifecycle::new(), Settings::default());
            let name = "team/app".parse().unwrap();
            let grant = || Policy::open().grant(&Caller::Anonymous, &name).unwrap();
            let upload = registry.open_upload(&grant(), Algorithm::Sha256).await.unwrap();
            let pause = {
                let (registry, grant) = (registry.clone(), grant());
                async move {
                    tokio::time::advance(Duration::from_secs(3_600)).await;
                    if ends {
                        registry.cancel_upload(&grant, upload.id).await.unwrap();
                    }
                    Ok(Bytes::from_static(b"after"))
                }
            };
            let before = stream::iter([Ok(Bytes::from_static(b"before"))]);
            let body = before.chain(stream::once(pause)).boxed();
            let written = registry.write_chunk(&grant(), upload.id, Chunk { body, start: None }).await;
            match ends {
                true => assert!(matches!(written, Err(Error::UploadUnknown(id)) if id == upload.id)),
                false => assert_eq!(written.unwrap().offset, 11),
            }
            assert_eq!(blobs.keys().len(), usize::from(!ends));
        }
    }
}
