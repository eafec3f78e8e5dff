//! Blobs of upstreams.

use super::{
    Error, Image, Proxy,
    downloads::{Incoming, Phase},
    ranges::Shortcut,
};
use crate::{
    auth::{Grant, Pull},
    registry::{self, Served},
};
use bytes::Bytes;
use flotilla_blobstore::{self as blobstore, ByteStream, fs::spool::Spool};
use flotilla_proto::oci::Digest;
use futures_util::{StreamExt as _, stream};
use std::{
    future::ready,
    ops::Range,
    sync::{Arc, Weak},
};
use tokio::{sync::watch, time::Instant};
use uuid::Uuid;

/// Number of attempts to find a blob that was just stored.
const LOOKS: u32 = 3;

/// A blob of an upstream.
pub(crate) enum Blob {
    /// The registry has it.
    Stored(Served<registry::Blob>),
    /// It is still arriving.
    Arriving(Arriving),
}

/// A blob that is still arriving.
#[derive(Clone)]
pub(crate) struct Arriving {
    pub(super) proxy: Proxy,
    pub(super) image: Image,
    grant: Grant<Pull>,
    pub(super) digest: Digest,
    size: u64,
    attempt: Uuid,
    pub(super) spool: Weak<Spool>,
    pub(super) since: Instant,
    pub(super) phase: watch::Receiver<Phase>,
    is_likely_to_stay: bool,
}

impl Proxy {
    /// Size of a blob. It is not fetched.
    pub(crate) async fn blob_size(&self, grant: &Grant<Pull>, image: &Image, digest: Digest) -> Result<u64, Error> {
        match self.0.parts.registry.stat_blob(grant, digest).await {
            Ok(found) => return Ok(found.value.size),
            Err(registry::Error::BlobUnknown(_)) => {}
            Err(registry::Error::MissingWhileDegraded) => {}
            Err(error) => return Err(error.into()),
        }
        let look = || {
            let (proxy, image) = (self.clone(), image.clone());
            let look = move || async move {
                let result = proxy.upstream(&image).head_blob(&image, &digest).await;
                let life = proxy.life(&result);
                (result, life)
            };
            self.0.sizes.get((grant.repository().clone(), digest), look)
        };
        self.patiently(image, look).await
    }

    /// A blob. If the registry does not have it, starts to fetch it, and returns as soon as its size is known.
    pub(crate) async fn blob(&self, grant: &Grant<Pull>, image: &Image, digest: Digest) -> Result<Blob, Error> {
        self.patiently(image, || self.open_blob(grant, image, digest)).await
    }

    /// A blob whose blocks a stateless node asks for, one by one. `None` if it is gone.
    ///
    /// Another member may have offered it, so this can start a download. But it repeats none that has just ended: if the blob cannot be stored,
    /// each further block would fetch all of it from the upstream again.
    pub(crate) async fn blob_for_ticket(
        &self,
        grant: &Grant<Pull>,
        image: &Image,
        digest: Digest,
    ) -> Result<Option<Blob>, Error> {
        if !self.0.downloads.has_just_ended(&(grant.repository().clone(), digest)) {
            return match self.open_blob(grant, image, digest).await {
                Err(Error::Absent { .. }) => Ok(None),
                opened => opened.map(Some),
            };
        }

        match self.0.parts.registry.blob(grant, digest).await {
            Ok(found) => Ok(Some(Blob::Stored(found))),
            Err(registry::Error::BlobUnknown(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until the registry has a blob. Only then are its bytes verified.
    pub(crate) async fn store_blob(&self, grant: &Grant<Pull>, image: &Image, digest: Digest) -> Result<(), Error> {
        match self.open_blob(grant, image, digest).await? {
            Blob::Stored(_) => Ok(()),
            Blob::Arriving(arriving) => arriving.stored().await,
        }
    }

    /// Like [`Proxy::blob`], but does not wait for an upstream that is away.
    pub(super) async fn open_blob(&self, grant: &Grant<Pull>, image: &Image, digest: Digest) -> Result<Blob, Error> {
        for _ in 0..LOOKS {
            let can_store = match self.0.parts.registry.blob(grant, digest).await {
                Ok(found) => return Ok(Blob::Stored(found)),
                // A damaged blob is fetched again.
                Err(registry::Error::BlobUnknown(_) | registry::Error::BlobDamaged(_)) => true,
                Err(registry::Error::MissingWhileDegraded) => false,
                Err(error) => return Err(error.into()),
            };
            let key = (grant.repository().clone(), digest);
            if let Some(Err(absent @ Error::Absent { .. })) = self.0.sizes.known(&key) {
                return Err(absent);
            }
            let mut phase = self.download(image, digest);
            let asked = phase.wait_for(|phase| !matches!(phase, Phase::Asked)).await.map(|phase| phase.clone());
            match asked {
                Ok(Phase::Arriving(incoming) | Phase::NotStored(incoming, _)) => {
                    let Incoming { size, spool, attempt, since } = incoming;
                    let (proxy, grant, spool) = (self.clone(), grant.clone(), Arc::downgrade(&spool));
                    return Ok(Blob::Arriving(Arriving {
                        proxy,
                        image: image.clone(),
                        grant,
                        digest,
                        size,
                        attempt,
                        spool,
                        since,
                        phase,
                        is_likely_to_stay: can_store && !self.0.downloads.has_just_ended(&key),
                    }));
                }
                Ok(Phase::Failed(absent @ Error::Absent { .. })) => {
                    _ = self.0.sizes.get(key, || ready((Err(absent.clone()), self.0.config.recheck))).await;
                    return Err(absent);
                }
                Ok(Phase::Failed(error)) => return Err(error),
                // Now the registry has it.
                Ok(Phase::Stored | Phase::Asked) => {}
                Err(_) => break,
            }
        }
        Err(registry::Error::Internal(format!("the download of blob {digest} has ended without a result")).into())
    }
}

impl Arriving {
    /// Size of the blob in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Id of the request to the upstream that supplies the bytes. If they are stored, their segment list has the same id.
    pub(crate) fn attempt(&self) -> Uuid {
        self.attempt
    }

    /// False if the registry will probably not store the blob. Its bytes can then only be read through this value.
    pub(crate) fn is_likely_to_stay(&self) -> bool {
        self.is_likely_to_stay
    }

    /// Reads the bytes `range`, which must lie within the size. They come while they arrive.
    pub(crate) fn read(&self, range: Range<u64>) -> ByteStream {
        self.read_with(range, None)
    }

    /// The same, but `shortcut` supplies the bytes that the download's file cannot supply soon.
    pub(super) fn read_with(&self, range: Range<u64>, shortcut: Option<Shortcut>) -> ByteStream {
        let reader = Reader { arriving: self.clone(), range, shortcut, rest: None };
        let next = |mut reader: Reader| async move {
            let bytes = reader.next().await?;
            Ok::<_, blobstore::Error>(bytes.map(|bytes| (bytes, reader)))
        };
        stream::try_unfold(reader, next).boxed()
    }

    /// Waits until the registry has the blob.
    pub(super) async fn stored(&self) -> Result<(), Error> {
        let mut phase = self.phase.clone();
        let ended =
            phase.wait_for(|phase| matches!(phase, Phase::Stored | Phase::NotStored(..) | Phase::Failed(_))).await;
        match ended.map(|phase| phase.clone()) {
            Ok(Phase::NotStored(_, error) | Phase::Failed(error)) => Err(error),
            Ok(_) => Ok(()),
            Err(_) => Err(registry::Error::Internal("the download has ended early".to_owned()).into()),
        }
    }

    /// Opens the rest of the blob in the registry.
    async fn rest(&self, range: Range<u64>) -> Result<ByteStream, Error> {
        self.stored().await?;
        let registry = &self.proxy.0.parts.registry;
        let blob = registry.blob(&self.grant, self.digest).await?.value;
        Ok(registry.read_blob(blob, range).await?)
    }
}

/// Reads an arriving blob from its file, as long as this has the next bytes, and then from the registry.
struct Reader {
    arriving: Arriving,
    range: Range<u64>,
    shortcut: Option<Shortcut>,
    rest: Option<ByteStream>,
}

impl Reader {
    async fn next(&mut self) -> Result<Option<Bytes>, blobstore::Error> {
        if let Some(rest) = &mut self.rest {
            return rest.next().await.transpose();
        }
        if self.range.is_empty() {
            return Ok(None);
        }
        let mut bytes = self.next_by_shortcut().await;
        if bytes.is_none()
            && let Some(spool) = self.arriving.spool.upgrade()
        {
            bytes = spool.read(self.range.start, self.range.end).await?;
        }
        // The file may have lost them just now.
        if bytes.is_none() {
            bytes = self.next_by_shortcut().await;
        }
        if let Some(bytes) = bytes {
            self.range.start += bytes.len() as u64;
            return Ok(Some(bytes));
        }

        let opened = self.arriving.rest(self.range.clone()).await;
        let rest = self.rest.insert(opened.map_err(|error| of_the_store(self.arriving.digest, error))?);
        rest.next().await.transpose()
    }

    async fn next_by_shortcut(&mut self) -> Option<Bytes> {
        self.shortcut.as_mut()?.next(&self.arriving, &self.range).await
    }
}

/// Converts an error that several clients may share. It keeps its cause, and tells if a retry can help.
fn of_the_store(digest: Digest, error: Error) -> blobstore::Error {
    use blobstore::Error::{NotFound, Refused, Unavailable};
    let is_lasting = matches!(&error, Error::Registry(error)
        if matches!(**error, registry::Error::BlobStore(NotFound { .. } | Refused { .. })));
    let (context, source) = (format!("reading blob {digest}"), Some(error.into()));
    if is_lasting { Refused { context, source } } else { Unavailable { context, source } }
}
