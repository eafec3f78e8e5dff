//! Downloads of blobs. Each is a task of its own, so it goes on when its clients leave. All clients of this node read the bytes from
//! one file while they arrive, and other nodes read them from this one.
//!
//! A layer that was pushed, or came from another upstream, is fetched again: an upstream's claim to have a layer must
//! not grant access to it.
//!
//! Stateless nodes cache the bytes of a download before they are verified, so each request to an upstream has an id, its
//! *attempt*, which names these copies. Members that follow another member's download use its attempt. The attempt is also the id
//! of the upload session, so the record of a stored blob tells every member which copies have turned out right.

use super::{
    Error, Image, Kind, Proxy,
    endpoint::Endpoint,
    nodes::{ArrivingAtNode, members_deadline},
};
use crate::registry::{self, Body, BodyError, Committed};
use bytes::Bytes;
use flotilla_blobstore::fs::spool::{Spool, Writer};
use flotilla_client::{parallel::Limits, registry::Blob};
use flotilla_metadata::state::keys::Table;
use flotilla_proto::oci::Hasher;
use flotilla_proto::oci::{Digest, RepositoryName};
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use parking_lot::{Mutex, MutexGuard};
use quick_cache::sync::Cache;
use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, timeout_at},
};
use tracing::{debug, warn};
use uuid::Uuid;

/// Maximum number of running downloads. Clients that need another one wait.
const RUNNING_MAX: usize = 256;
/// Time for which clients can read the file of a download that has ended. Slower ones continue in the store.
const LINGER: Duration = Duration::from_secs(60);
/// Number of the repositories with a blob that are searched for one of the same upstream.
const HOLDERS_MAX: usize = 100;
/// Number of ended downloads that are remembered, and for how long.
const ENDED_MAX: usize = 4_096;
const ENDED_MEMORY: Duration = Duration::from_secs(60);
const TOO_SHORT: &str = "sent fewer bytes than the blob has";

/// State of a download.
#[derive(Clone)]
pub(super) enum Phase {
    /// No byte has arrived, so clients get no response yet, and can still be sent an error.
    Asked,
    /// The bytes that have arrived are in the file.
    Arriving(Incoming),
    /// The registry has the blob.
    Stored,
    /// All bytes have arrived in the file and are verified, but the registry could not store them. A client that has not seen
    /// `Arriving`, because a small blob passes it within a moment, still gets them.
    NotStored(Incoming, Error),
    /// The download has failed.
    Failed(Error),
}

/// The bytes of a download.
#[derive(Clone)]
pub(super) struct Incoming {
    /// Size of the whole blob.
    pub(super) size: u64,
    pub(super) spool: Arc<Spool>,
    pub(super) attempt: Uuid,
    /// The time at which the bytes of this attempt began to arrive.
    pub(super) since: Instant,
}

type Key = (RepositoryName, Digest);
type Running = HashMap<Key, watch::Receiver<Phase>>;

/// The running downloads, and what is remembered of the last ones.
pub(super) struct Downloads {
    running: Mutex<Running>,
    ended: Cache<Key, Instant>,
}

impl Default for Downloads {
    fn default() -> Self {
        Self { running: Mutex::default(), ended: Cache::new(ENDED_MAX) }
    }
}

impl Downloads {
    fn lock(&self) -> MutexGuard<'_, Running> {
        self.running.lock()
    }

    /// If the registry still lacks such a blob, its download has failed or could not be stored. The next one may fare no better.
    pub(super) fn has_just_ended(&self, key: &Key) -> bool {
        self.ended.get(key).is_some_and(|at| at.elapsed() < ENDED_MEMORY)
    }
}

impl Proxy {
    /// Joins the running download of a blob, or starts one.
    pub(super) fn download(&self, image: &Image, digest: Digest) -> watch::Receiver<Phase> {
        let key = (image.repository().clone(), digest);
        let mut running = self.0.downloads.lock();
        if let Some(phase) = running.get(&key) {
            return phase.clone();
        }
        if running.len() >= RUNNING_MAX {
            return watch::channel(Phase::Failed(Error::busy(&self.upstream(image).name))).1;
        }
        let (sender, receiver) = watch::channel(Phase::Asked);
        running.insert(key.clone(), receiver.clone());
        let (proxy, image) = (self.clone(), image.clone());
        self.0.parts.lifecycle.spawn(async move {
            let entry = Entry { proxy: &proxy, key };
            let mut download =
                Download { proxy: &proxy, image: &image, digest, phase: &sender, begun: None, is_complete: false };
            let end = match download.run().await {
                Ok(()) => Phase::Stored,
                Err(error) => {
                    match error {
                        Error::Wrong(_) => warn!("received wrong bytes for blob {digest}: {error}"),
                        _ => debug!("the download of blob {digest} of {} failed: {error}", image.repository()),
                    }
                    match sender.borrow().clone() {
                        Phase::Arriving(incoming) if download.is_complete => Phase::NotStored(incoming, error),
                        _ => Phase::Failed(error),
                    }
                }
            };
            drop(download);
            proxy.0.downloads.ended.insert(entry.key.clone(), Instant::now());
            let _file = sender.send_replace(end.clone());
            drop(entry);
            _ = tokio::time::timeout(LINGER, sender.closed()).await;

            // Slow clients must not keep the file.
            if let Phase::NotStored(_, error) = end {
                sender.send_replace(Phase::Failed(error));
            }
        });
        receiver
    }
}

/// Removes a download from the list when its task ends.
struct Entry<'a> {
    proxy: &'a Proxy,
    key: Key,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.proxy.0.downloads.lock().remove(&self.key);
    }
}

/// Bytes from an upstream or another node.
type Source<'a> = BoxStream<'a, Result<Bytes, Error>>;

/// A download. Its bytes can come from several sources, one after the other.
struct Download<'a> {
    proxy: &'a Proxy,
    image: &'a Image,
    digest: Digest,
    phase: &'a watch::Sender<Phase>,
    begun: Option<Begun>,
    /// True once the upstream has sent all bytes, and they have the right digest.
    is_complete: bool,
}

/// The part that has arrived.
struct Begun {
    size: u64,
    hasher: Hasher,
    crc: u32,
    /// The CRC-32C of the whole blob, once its digest is verified.
    verified_crc: Arc<OnceLock<u32>>,
    writer: Writer,
}

impl<'a> Download<'a> {
    /// Downloads the blob from a node that is earlier in the order, or else from the upstream.
    async fn run(&mut self) -> Result<(), Error> {
        let mut deadline = members_deadline();
        for node in self.proxy.earlier(&self.digest).await {
            let answer = timeout_at(deadline, self.proxy.blob_of(node, self.image, &self.digest, self.end())).await;
            let Ok(answer) = answer else { break };
            let Some(found) = answer else { continue };
            let Some(ArrivingAtNode { size, attempt, content }) = found? else { return Ok(()) };

            let mut source = content.map_err(|error| Error::from(registry::Error::Internal(error.to_string()))).boxed();
            match self.receive(size, attempt, &mut source).await {
                Ok(()) => {
                    // It ends when the other node has stored the blob. Even if this fails, all bytes are here.
                    while let Some(Ok(_)) = source.next().await {}
                    return Ok(());
                }
                Err(error @ Error::Wrong(_)) => return Err(error),
                Err(error) => debug!("the transfer of {} from node {node} ended early: {error}", self.digest),
            }
            deadline = members_deadline();
        }
        self.fetch().await
    }

    async fn fetch(&mut self) -> Result<(), Error> {
        let (image, digest, upstream) = (self.image, self.digest, self.proxy.upstream(self.image));
        if self.begun.is_none() && self.is_here().await? {
            return Ok(());
        }
        let (blob, endpoint) = self.open_rest().await?;
        let size = match (&self.begun, blob.size) {
            (Some(begun), _) => begun.size,
            (None, Some(size)) => size,
            (None, None) => endpoint.head_blob(image, &digest).await?,
        };
        let attempt = Uuid::new_v4();
        let upload = self.upload(size, attempt).await?;
        let mut received = self.receive_from(endpoint, blob, size, attempt).await;

        // Clients have their status already, so only another endpoint can still save their pulls.
        for _ in 1..upstream.endpoints().len() {
            if !received.as_ref().is_err_and(Error::is_outage) {
                break;
            }
            let Ok((blob, endpoint)) = self.open_rest().await else { break };
            received = self.receive_from(endpoint, blob, size, attempt).await;
        }

        // Without its writer, the file ends here: an incomplete upload fails.
        self.begun = None;
        received?;
        self.is_complete = true;
        let stored = match upload {
            Some(upload) => upload.await.unwrap_or_else(|error| Err(registry::Error::Internal(error.to_string()))),
            None => Err(registry::Error::Internal("its first bytes were lost".to_owned())),
        };
        stored.map(drop).map_err(|error| {
            warn!(%error, "cannot cache blob {digest} of {}", image.repository());
            error.into()
        })
    }

    /// Asks the upstream for the bytes that have not arrived.
    async fn open_rest(&self) -> Result<(Blob, &'a Endpoint), Error> {
        let part = self.begun.as_ref().map(|begun| begun.writer.end()..begun.size).filter(|part| part.start > 0);
        let proxy: &'a Proxy = self.proxy;
        proxy.upstream(self.image).blob(self.image, &self.digest, part).await
    }

    /// Receives the rest of the blob from an endpoint. If that fails to deliver it, the next requests prefer the others.
    async fn receive_from(&mut self, endpoint: &Endpoint, blob: Blob, size: u64, attempt: Uuid) -> Result<(), Error> {
        let (proxy, image, digest) = (self.proxy, self.image, self.digest);
        let is_only_source = self.end() == 0;

        // `receive` checks the digest, over the bytes of all sources.
        let blob = blob.unverified();
        let pieces = if endpoint.counts_requests() && blob.storage_url().is_none() {
            blob.into_pieces()
        } else {
            let memory = proxy.0.parts.registry.settings().spare_memory.clone();
            blob.into_parallel_pieces(Limits { memory, rate: None })
        };
        let metrics = &proxy.0.parts.metrics;
        let mut source: Source<'_> = pieces
            .inspect_ok(|bytes| metrics.pulled(Kind::Blob, bytes.len() as u64))
            .or_else(|error| async move { Err(endpoint.broke_off(image, &digest, &error).await) })
            .boxed();

        let error = match self.receive(size, attempt, &mut source).await {
            Err(Error::Wrong(_)) if is_only_source => Error::Wrong(endpoint.name.clone()),
            Err(error) if error.is_outage() => error,
            other => return other,
        };
        endpoint.demote();
        Err(error)
    }

    /// True if the registry has the blob, or if the same upstream has supplied it for another repository, and confirms that
    /// it has it in this one, too.
    async fn is_here(&self) -> Result<bool, Error> {
        let (grant, registry) = (&self.image.grant, &self.proxy.0.parts.registry);
        // Another request may have stored it since this one looked.
        if registry.blob(&grant.to(), self.digest).await.is_ok() {
            return Ok(true);
        }
        if !registry.has_anywhere(grant, self.digest).await? || !self.came_from_same_upstream()? {
            return Ok(false);
        }
        self.proxy.upstream(self.image).head_blob(self.image, &self.digest).await?;
        Ok(registry.cache_link(grant, self.digest).await?)
    }

    /// For any other blob, the upstream has to send the bytes. Otherwise its mere claim would open a private layer to each client of
    /// the cache who knows the digest.
    fn came_from_same_upstream(&self) -> Result<bool, Error> {
        let holders = self.proxy.0.parts.metadata.view()?.located(Table::Link, &self.digest, HOLDERS_MAX)?;
        let mut images = holders.iter().filter_map(|(name, _)| self.proxy.image_cached_as(&name.parse().ok()?));
        Ok(images.any(|image| image.upstream == self.image.upstream))
    }

    /// Number of bytes that have arrived.
    fn end(&self) -> u64 {
        self.begun.as_ref().map_or(0, |begun| begun.writer.end())
    }

    /// The part that has arrived. If this is the first one, creates the file for it. Tells new readers that the next bytes come
    /// from `attempt`.
    async fn begin(&mut self, size: u64, attempt: Uuid) -> Result<&mut Begun, Error> {
        let upstream = self.proxy.upstream(self.image);
        // The head of the response would be all of it.
        if size == 0 && Hasher::new(self.digest.algorithm()).finish() != self.digest {
            return Err(Error::Wrong(upstream.name.clone()));
        }
        if self.begun.is_none() {
            let writer = self.proxy.0.spools.open(size).await?;
            // An empty blob was verified above.
            let verified_crc = Arc::new(if size == 0 { OnceLock::from(0) } else { OnceLock::new() });
            self.begun =
                Some(Begun { size, hasher: Hasher::new(self.digest.algorithm()), crc: 0, verified_crc, writer });
        }

        let begun = self.begun.as_mut().filter(|begun| begun.size == size);
        let begun = begun.ok_or_else(|| Error::Wrong(upstream.name.clone()))?;
        self.phase.send_replace(Phase::Arriving(Incoming {
            size,
            spool: begun.writer.spool().clone(),
            attempt,
            since: Instant::now(),
        }));
        Ok(begun)
    }

    /// Receives the rest of the blob. Readers get the last bytes only after the digest was checked.
    async fn receive(&mut self, size: u64, attempt: Uuid, source: &mut Source<'_>) -> Result<(), Error> {
        let (phase, digest, upstream) = (self.phase, self.digest, self.proxy.upstream(self.image));
        let draining = self.proxy.0.parts.lifecycle.draining().clone();
        let begun = self.begin(size, attempt).await?;
        while begun.writer.end() < size {
            // The list of downloads has one receiver.
            if draining.is_cancelled() && phase.receiver_count() <= 1 {
                return Err(registry::Error::Internal("the node is stopping".to_owned()).into());
            }
            let bytes =
                source.next().await.unwrap_or_else(|| Err(Error::Unusable(upstream.name.clone(), TOO_SHORT)))?;
            begun.hasher.update(&bytes);
            begun.crc = crc32c::crc32c_append(begun.crc, &bytes);
            begun.writer.write(bytes).await?;
            if begun.writer.end() >= size {
                let is_right = begun.writer.end() == size && begun.hasher.clone().finish() == digest;
                if !is_right {
                    return Err(Error::Wrong(upstream.name.clone()));
                }
                begun.verified_crc.get_or_init(|| begun.crc);
            }
            begun.writer.release(begun.writer.end());
        }
        Ok(())
    }

    /// Starts to store the blob, from its first byte on. `None` if the file does not have this byte any more.
    async fn upload(
        &mut self,
        size: u64,
        attempt: Uuid,
    ) -> Result<Option<JoinHandle<Result<Committed, registry::Error>>>, Error> {
        let begun = self.begin(size, attempt).await?;
        let spool = begun.writer.spool().clone();
        let Some(keeper) = begun.writer.keep() else { return Ok(None) };
        let body = stream::try_unfold((0, spool, keeper), move |(at, spool, keeper)| async move {
            if at == size {
                return Ok(None);
            }
            let Some(bytes) = spool.read(at, size).await? else {
                return Err(BodyError::from("the download has ended early"));
            };
            let at = at + bytes.len() as u64;
            keeper.advance(at);
            Ok(Some((bytes, (at, spool, keeper))))
        });
        let body = end_only_if_verified(body.boxed(), begun.verified_crc.clone());
        let (registry, grant, digest) = (self.proxy.0.parts.registry.clone(), self.image.grant.clone(), self.digest);
        let upload = async move { registry.cache_verified_blob(&grant, attempt, digest, body).await };
        Ok(Some(self.proxy.0.parts.lifecycle.spawn(upload)))
    }
}

/// Ends `body` with an error unless it had the bytes whose digest was verified. They have been on the disk since then, and a CRC
/// finds damage there for a small part of the cost of a second hash.
fn end_only_if_verified(body: Body, verified_crc: Arc<OnceLock<u32>>) -> Body {
    let next = move |(mut body, crc): (Body, u32)| {
        let verified_crc = verified_crc.clone();
        async move {
            match body.try_next().await? {
                Some(piece) => {
                    let crc = crc32c::crc32c_append(crc, &piece);
                    Ok(Some((piece, (body, crc))))
                }
                None if verified_crc.get() == Some(&crc) => Ok(None),
                None => Err(BodyError::from("the download was damaged on the local disk")),
            }
        }
    };
    stream::try_unfold((body, 0), next).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_verified_bytes_reach_their_end() {
        let crc = crc32c::crc32c(b"layer");
        for (pieces, verified, ends) in [
            (["la", "yer"], OnceLock::from(crc), true),
            (["la", "ter"], OnceLock::from(crc), false),
            (["la", "yer"], OnceLock::new(), false),
        ] {
            let body = stream::iter(pieces.map(|piece| Ok(Bytes::from(piece)))).boxed();
            let read = end_only_if_verified(body, Arc::new(verified)).try_collect::<Vec<_>>().await;
            assert_eq!(read.is_ok(), ends, "{pieces:?}");
        }
    }
}
