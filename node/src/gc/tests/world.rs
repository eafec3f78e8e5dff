//! An in-memory registry that counts log entries and store requests, and whose store can be made to fail.

use super::super::*;
use crate::{
    auth::{Caller, Grant, Policy, Push},
    registry::{Chunk, Registry, Settings},
};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::{
    lifecycle::Lifecycle,
    workers::{Report, Worker},
};
use flotilla_blobstore::{ByteStream, Deleted, Error, Key, ObjectWriter, Page, Upload, memory::Memory};
use flotilla_metadata::{self as metadata, Command, Outcome, RequestInfo, local::LocalStore};
use flotilla_proto::oci::Hasher;
use flotilla_proto::oci::{Algorithm, Digest};
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    ops::Range,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// Marker of the store, with the fields that the workers read.
pub(crate) const MARKER: &str = r#"{"cluster_id":"c","incarnation":"i","token":"t"}"#;

/// Metadata store that counts changes, and loses one on demand.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) store: LocalStore,
    entries: AtomicU64,
    pub(crate) lose_next: AtomicBool,
    /// True while no majority confirms the history of this node.
    pub(crate) is_doubted: AtomicBool,
    pub(crate) has_clients: AtomicBool,
    pub(crate) is_backlogged: AtomicBool,
}

#[async_trait]
impl MetadataStore for Log {
    async fn propose_for(
        &self,
        request: Option<RequestInfo>,
        command: Command,
        deadline: Instant,
    ) -> Result<Outcome, metadata::Error> {
        if self.lose_next.swap(false, Relaxed) {
            return Err(metadata::Error::NoQuorum("lost".into()));
        }
        self.entries.fetch_add(1, Relaxed);
        self.store.propose_for(request, command, deadline).await
    }

    async fn barrier(&self, deadline: Instant) -> Result<(), metadata::Error> {
        self.store.barrier(deadline).await
    }

    fn fresh_age(&self) -> Option<Duration> {
        self.store.fresh_age()
    }

    fn has_active_clients(&self) -> bool {
        self.has_clients.load(Relaxed)
    }

    fn is_backlogged(&self) -> bool {
        self.is_backlogged.load(Relaxed)
    }

    fn is_agreed(&self) -> bool {
        !self.is_doubted.load(Relaxed)
    }

    fn view(&self) -> Result<View, metadata::Error> {
        self.store.view()
    }
}

/// Blob store that counts requests.
#[derive(Default)]
pub(crate) struct Store {
    pub(crate) memory: Memory,
    deletes: AtomicU64,
    lists: AtomicU64,
    /// Keys of all delete requests, in order.
    pub(crate) deleted: Mutex<Vec<Key>>,
    /// Keys that cannot be deleted.
    pub(crate) stuck: Mutex<BTreeSet<Key>>,
    /// True if requests for the length of an object fail.
    pub(crate) blind: AtomicBool,
    pub(crate) second_store_lags: AtomicBool,
}

#[async_trait]
impl BlobStore for Store {
    async fn writer(&self, key: Key) -> Result<Box<dyn ObjectWriter>, Error> {
        self.memory.writer(key).await
    }

    async fn read(&self, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
        self.memory.read(key, range).await
    }

    async fn is_replicated(&self, _key: &Key, _length: u64) -> Result<bool, Error> {
        Ok(!self.second_store_lags.load(Relaxed))
    }

    async fn length(&self, key: &Key) -> Result<Option<u64>, Error> {
        match self.blind.load(Relaxed) {
            true => Err(Error::Refused { context: "403".into(), source: None }),
            false => self.memory.length(key).await,
        }
    }

    async fn delete(&self, keys: Vec<Key>) -> Vec<Deleted> {
        assert!(keys.len() <= STEP, "more than a request takes");
        self.deletes.fetch_add(1, Relaxed);
        self.deleted.lock().extend(keys.iter().cloned());
        let stuck = self.stuck.lock().clone();
        let (bad, good): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| stuck.contains(key));
        let mut deleted = self.memory.delete(good).await;
        let refused = || Err(Error::Unavailable { context: "SlowDown".into(), source: None });
        deleted.extend(bad.into_iter().map(|key| Deleted { key, result: refused() }));
        deleted
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, Error> {
        self.lists.fetch_add(1, Relaxed);
        self.memory.list(prefix, after).await
    }

    async fn uploads(&self, prefix: &str) -> Result<Vec<Upload>, Error> {
        self.memory.uploads(prefix).await
    }

    async fn abort(&self, upload: &Upload) -> Result<(), Error> {
        self.memory.abort(upload).await
    }

    async fn tidy(&self, prefix: &str) -> Result<(), Error> {
        self.memory.tidy(prefix).await
    }

    async fn hazards(&self) -> Result<Vec<String>, Error> {
        self.memory.hazards().await
    }

    async fn presign(&self, key: &Key, _life: Duration) -> Result<Option<String>, Error> {
        Ok(Some(format!("https://store.example/{key}")))
    }

    async fn read_marker(&self) -> Result<Option<Bytes>, Error> {
        self.memory.read_marker().await
    }

    async fn write_marker(&self, marker: Bytes) -> Result<(), Error> {
        self.memory.write_marker(marker).await
    }

    async fn holds_distribution_layout(&self) -> Result<bool, Error> {
        Ok(false)
    }

    fn describe(&self) -> String {
        "a store that counts".to_owned()
    }
}

/// Registry, stores, and one worker of each kind.
pub(crate) struct World {
    pub(crate) log: Arc<Log>,
    pub(crate) store: Arc<Store>,
    pub(crate) registry: Registry,
    pub(crate) grant: Grant<Push>,
    pub(crate) setup: Setup,
    pub(crate) workers: Workers,
}

pub(crate) struct Workers {
    pub(super) collect: Shorten<queues::Links>,
    pub(super) manifests: Shorten<queues::Manifests>,
    pub(super) trash: Shorten<queues::Trash>,
    pub(super) drain: Shorten<queues::Repositories>,
    pub(super) start: Shorten<queues::Lists>,
    pub(crate) delete: delete::Delete,
    pub(crate) sweep: sweep::Sweep,
}

impl Workers {
    fn new(setup: &Setup) -> Self {
        Self {
            collect: Shorten::new(setup.clone()),
            manifests: Shorten::new(setup.clone()),
            trash: Shorten::new(setup.clone()),
            drain: Shorten::new(setup.clone()),
            start: Shorten::new(setup.clone()),
            delete: delete::Delete::new(setup.clone()),
            sweep: sweep::Sweep::new(setup.clone()),
        }
    }
}

/// Runs passes until one does not ask for another. Returns the number of changed items.
pub(crate) async fn passes<W: Worker>(worker: &mut W) -> u64 {
    let (stop, mut done) = (CancellationToken::new(), 0);
    for _ in 0..1_000 {
        let Report { done: now, more } = worker.pass(&stop).await.expect("pass");
        done += now;
        if !more {
            return done;
        }
    }
    panic!("{} does not end", W::NAME);
}

/// Deletes all objects that are due now.
pub(crate) async fn settle(metadata: Arc<dyn MetadataStore>, blobs: Arc<dyn BlobStore>) {
    blobs.write_marker(MARKER.into()).await.expect("written");
    let setup = setup(metadata, blobs, 0, 1);
    passes(&mut Shorten::<queues::Lists>::new(setup.clone())).await;
    passes(&mut delete::Delete::new(setup)).await;
}

pub(crate) fn setup(metadata: Arc<dyn MetadataStore>, blobs: Arc<dyn BlobStore>, index: usize, of: usize) -> Setup {
    let share: ShareOf = Arc::new(move || Some(Share { index, of, leads: index == 0 }));
    Setup { metadata, blobs, rate: usize::MAX, share, metrics: Metrics::default() }
}

pub(crate) fn digest(bytes: &[u8]) -> Digest {
    let mut hasher = Hasher::new(Algorithm::Sha256);
    hasher.update(bytes);
    hasher.finish()
}

impl World {
    pub(crate) async fn new() -> Self {
        let (log, store) = (Arc::new(Log::default()), Arc::new(Store::default()));
        let (cluster_id, incarnation, token) = ("c".to_owned(), "i".to_owned(), "t".to_owned());
        let create = wire::CreateStore { cluster_id, incarnation, token };
        log.store.apply(Command::CreateStore(create)).expect("applied");
        store.memory.write_marker(MARKER.into()).await.expect("written");
        let registry = Registry::new(log.clone(), store.clone(), Lifecycle::new(), Settings::default());
        let name = "team/app".parse().expect("name");
        let grant = Policy::open().grant(&Caller::Anonymous, &name).expect("open to all");
        let setup = setup(log.clone(), store.clone(), 0, 1);
        let workers = Workers::new(&setup);
        Self { log, store, registry, grant, setup, workers }
    }

    pub(crate) fn apply(&self, command: Command) -> Outcome {
        self.log.store.apply(command).expect("applied")
    }

    pub(crate) async fn push(&self, bytes: impl Into<Bytes>) -> Digest {
        let bytes = bytes.into();
        let digest = digest(&bytes);
        let body = stream::iter([Ok(bytes)]).boxed();
        self.registry.upload(&self.grant, digest, Chunk { body, start: None }).await.expect("pushed");
        digest
    }

    /// Begins an upload with `bytes`, and returns its id.
    pub(crate) async fn begin(&self, bytes: impl Into<Bytes>) -> Uuid {
        let upload = self.registry.open_upload(&self.grant, Algorithm::Sha256).await.expect("opened");
        let body = stream::iter([Ok(bytes.into())]).boxed();
        let chunk = Chunk { body, start: None };
        self.registry.write_chunk(&self.grant, upload.id, chunk).await.expect("written");
        upload.id
    }

    /// Begins and cancels an upload, so that its bytes are garbage at once.
    pub(crate) async fn abandon(&self, bytes: impl Into<Bytes>) {
        let upload = self.begin(bytes).await;
        self.registry.cancel_upload(&self.grant, upload).await.expect("cancelled");
    }

    /// Stores a manifest that references `blobs`, with a tag.
    pub(crate) fn put_manifest(&self, tag: &str, blobs: &[Digest]) -> Digest {
        let manifest = digest(tag.as_bytes());
        let mut blobs: Vec<Bytes> = blobs.iter().map(|blob| blob.to_bytes().into()).collect();
        blobs.sort();
        let outcome = self.apply(Command::PutManifest(wire::PutManifest {
            repository: "team/app".to_owned(),
            digest: manifest.to_bytes().into(),
            media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
            body: Bytes::from_static(b"{}"),
            blobs,
            tags: vec![tag.to_owned()],
            new_repository_id: Bytes::copy_from_slice(&[9; 16]),
            ..Default::default()
        }));
        assert!(matches!(outcome, Outcome::ManifestPut(_)), "{outcome:?}");
        manifest
    }

    /// Key of the first segment of a blob.
    pub(crate) fn key_of(&self, digest: &Digest) -> Key {
        let view = self.view();
        let list = view.blob_anywhere(digest).expect("read").expect("a blob").segment_list;
        view.segments(&list, 1).expect("read")[0].key.parse().expect("a key")
    }

    pub(crate) fn is_suspect(&self, digest: &Digest) -> bool {
        self.view().blob_anywhere(digest).expect("read").expect("a blob").suspect
    }

    pub(crate) fn advance(&self, time: Duration) {
        self.log.store.advance(time).expect("applied");
    }

    pub(crate) fn view(&self) -> View {
        self.log.view().expect("view")
    }

    /// Runs all workers until nothing is due.
    pub(crate) async fn collect(&mut self) -> u64 {
        let all = &mut self.workers;
        let mut done = passes(&mut all.trash).await + passes(&mut all.manifests).await;
        done += passes(&mut all.drain).await + passes(&mut all.collect).await;
        done += passes(&mut all.start).await + passes(&mut all.delete).await;
        done + passes(&mut all.sweep).await
    }

    /// Numbers of log entries, deletes and listings since the last call.
    pub(crate) fn spent(&self) -> (u64, u64, u64) {
        let take = |count: &AtomicU64| count.swap(0, Relaxed);
        (take(&self.log.entries), take(&self.store.deletes), take(&self.store.lists))
    }

    /// Keys of the store's objects.
    pub(crate) fn keys(&self) -> Vec<Key> {
        self.store.memory.keys()
    }
}
