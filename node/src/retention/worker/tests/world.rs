//! A registry whose images are numbers.

use super::*;
use crate::{
    admin::testing::TestOperator,
    auth::{self, Access, Grant, Listing},
    registry::Settings,
    retention::running::RunningImages,
};
use bytes::Bytes;
use flotilla_base::lifecycle::Lifecycle;
use flotilla_blobstore::memory::Memory;
use flotilla_metadata::{
    MetadataStore, RequestInfo,
    local::LocalStore,
    state::{MemoryTables, Tables, TablesError, change_cluster, invariants, keys::Table, tables::Pair},
};
use flotilla_proto::{
    admin::{retention::Removals, running::Report as Running},
    metadata::FEATURE_LEVEL,
    oci::{Algorithm, Digest, cosign},
};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(crate) const DAY: u64 = 24 * 3_600_000;
pub(crate) const NO_TAGS: &[&str] = &[];

pub(crate) struct World {
    pub store: Arc<LocalStore>,
    pub registry: Registry,
    pub operator: TestOperator,
    access: Access,
    worker: Retention,
    reads: Arc<AtomicU64>,
    ids: AtomicU64,
}

/// A store or its tables, which count the records that are read.
struct Counting<T>(Arc<T>, Arc<AtomicU64>);

impl Tables for Counting<MemoryTables> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        self.1.fetch_add(1, Relaxed);
        Tables::get(&*self.0, key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        self.0.scan(start, end, limit).inspect(|found| _ = self.1.fetch_add(found.len() as u64, Relaxed))
    }
}

#[async_trait]
impl MetadataStore for Counting<LocalStore> {
    async fn propose_for(
        &self,
        request: Option<RequestInfo>,
        command: Command,
        end: Instant,
    ) -> Result<Outcome, metadata::Error> {
        self.0.propose_for(request, command, end).await
    }

    async fn barrier(&self, _: Instant) -> Result<(), metadata::Error> {
        Ok(())
    }

    fn fresh_age(&self) -> Option<Duration> {
        self.0.fresh_age()
    }

    fn is_agreed(&self) -> bool {
        true
    }

    fn view(&self) -> Result<View, metadata::Error> {
        Ok(View::new(Arc::new(Counting(self.0.snapshot(), self.1.clone()))))
    }
}

pub(crate) fn digest(n: u32) -> Digest {
    Digest::new(Algorithm::Sha256, &[&n.to_be_bytes()[..], &[0; 28]].concat()).unwrap()
}

pub(crate) fn stored(n: u32) -> Bytes {
    digest(n).to_bytes().into()
}

pub(crate) fn signature_tag(image: u32) -> String {
    cosign::tags(&digest(image)).next().unwrap().0.to_string()
}

impl World {
    pub(crate) fn new() -> Self {
        Self::at_level(FEATURE_LEVEL)
    }

    pub(crate) fn at_level(level: u32) -> Self {
        let (store, reads) = (Arc::new(LocalStore::at_level(level)), Arc::<AtomicU64>::default());
        let counting = Arc::new(Counting(store.clone(), reads.clone()));
        let registry = Registry::new(counting, Arc::new(Memory::new()), Lifecycle::new(), Settings::default());
        let (operator, worker) = (TestOperator::new(registry.clone()), Retention::new(registry.clone()));
        let access = Access::open().with_state(store.clone(), None);
        Self { store, registry, operator, access, worker, reads, ids: AtomicU64::new(1) }
    }

    pub(crate) fn raise(&self, level: u32) {
        self.apply_command(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level }));
    }

    pub(crate) fn apply_command(&self, command: Command) -> Outcome {
        self.store.apply(command).unwrap()
    }

    pub(crate) fn view(&self) -> View {
        self.store.view().unwrap()
    }

    pub(crate) fn reads(&self) -> u64 {
        self.reads.load(Relaxed)
    }

    pub(crate) fn wait(&self, ms: u64) {
        self.store.corrupt(|tables| change_cluster(tables, |cluster| cluster.mono += ms).unwrap());
    }

    fn id(&self) -> Bytes {
        Bytes::copy_from_slice(&u128::from(self.ids.fetch_add(1, Relaxed)).to_be_bytes())
    }

    pub(crate) fn blob(&self, repository: &str, n: u32, size: u64) -> Bytes {
        let (view, name) = (self.view(), repository.parse().unwrap());
        let is_there =
            view.repository(&name).unwrap().is_some_and(|it| view.link(it.id, &digest(n)).unwrap().is_some());
        drop(view);
        if !is_there {
            let (session_id, repository) = (self.id(), repository.to_owned());
            let segment = Some(wire::Segment { key: hex::encode(&session_id), length: size, ..Default::default() });
            let open = wire::OpenSession {
                session_id: session_id.clone(),
                repository,
                algorithm: 1,
                idle_ms: DAY,
                hard_ms: DAY,
            };
            self.apply_command(Command::OpenSession(open));
            let commit =
                wire::CommitBlob { session_id, at: 0, segment, digest: stored(n), size, new_repository_id: self.id() };
            self.apply_command(Command::CommitBlob(commit));
        }
        stored(n)
    }

    pub(crate) fn put(&self, repository: &str, n: u32, tags: &[impl AsRef<str>], put: wire::PutManifest) {
        let outcome = self.apply_command(Command::PutManifest(wire::PutManifest {
            repository: repository.to_owned(),
            digest: stored(n),
            tags: tags.iter().map(|tag| tag.as_ref().to_owned()).collect(),
            new_repository_id: self.id(),
            guard: Some(wire::Guard {
                version: self.registry.rules(&self.view(), "").unwrap().guard().version,
                free: tags.iter().map(|tag| tag.as_ref().to_owned()).collect(),
                ..Default::default()
            }),
            ..put
        }));
        assert!(matches!(outcome, Outcome::ManifestPut(_)), "{outcome:?}");
    }

    /// Pushes an index with its children, or without any an image with 10 bytes of its own and one of three layers of 100.
    pub(crate) fn push(&self, repository: &str, n: u32, children: &[u32], tags: &[impl AsRef<str>]) {
        children.iter().for_each(|child| self.push(repository, *child, &[], NO_TAGS));
        let blobs = || vec![self.blob(repository, 1 << 20 | n, 10), self.blob(repository, 2 << 20 | (n % 3), 100)];
        let blobs = children.is_empty().then(blobs).unwrap_or_default();
        let children = children.iter().copied().map(stored).collect();
        self.put(repository, n, tags, wire::PutManifest { blobs, children, ..Default::default() });
    }

    /// Attaches a signature by a tag, and a referrer.
    pub(crate) fn sign(&self, repository: &str, image: u32) {
        let put = |n, subject| wire::PutManifest {
            blobs: vec![self.blob(repository, 1 << 20 | n, 10)],
            subject,
            ..Default::default()
        };
        let [signature, referrer] = Self::attached(image);
        self.put(repository, signature, &[signature_tag(image)], put(signature, None));
        self.put(repository, referrer, NO_TAGS, put(referrer, Some(stored(image))));
    }

    pub(crate) fn attached(image: u32) -> [u32; 2] {
        [1 << 16 | image, 2 << 16 | image]
    }

    pub(crate) fn push_signed_index(&self, repository: &str, n: u32, tags: &[String]) {
        self.push(repository, n, &[n + 1, n + 2], tags);
        self.sign(repository, n);
    }

    pub(crate) async fn pull(&self, repository: &str, image: u32) {
        self.registry.pulls().note(&Grant::of_operator(repository.parse().unwrap(), None), digest(image));
        self.registry.pulls().record(&self.registry, None).await.unwrap();
    }

    pub(crate) async fn delete(&self, repository: &str, image: u32) {
        self.operator.delete(repository, &digest(image).to_string()).await.unwrap();
    }

    pub(crate) async fn report(&self, images: &[String]) {
        let report = Running { images: images.to_vec(), ..Default::default() };
        RunningImages::of(&self.registry)
            .report("prod", "robot:prod", Listing::of_operator().scope(), report)
            .await
            .unwrap();
    }

    /// Lets time pass, and then everything happen that is due.
    pub(crate) async fn pass(&mut self, ms: u64) {
        self.wait(ms);
        self.apply_command(Command::Tick(wire::Tick::default()));
        self.run().await;
        self.collect();
    }

    /// `keys` are those about what is kept.
    pub(crate) async fn plan(&self, keys: &str) -> Removals {
        let plan = self.access.management().unwrap().plan(&format!("rules: []\n{keys}")).await.unwrap();
        assert_eq!(plan.mistakes, []);
        plan.removals.unwrap()
    }

    pub(crate) async fn try_apply(&self, keys: &str, removes: Option<u64>) -> Result<(), auth::Error> {
        let management = self.access.management().unwrap();
        management
            .apply(None, &format!("rules: []\n{keys}"), management.policy().await?.version, removes)
            .await
            .map(drop)
    }

    pub(crate) async fn apply(&self, keys: &str) {
        self.try_apply(keys, Some(self.plan(keys).await.tags)).await.unwrap();
    }

    /// Runs the worker until it has caught up with the time, and returns the number of removed tags.
    pub(crate) async fn run(&mut self) -> u64 {
        let (mut done, mut calm) = (0, 0);
        while calm < 3 {
            let report = self.worker.pass(&CancellationToken::new()).await.unwrap();
            (done, calm) = (done + report.done, if report.done > 0 { 0 } else { calm + 1 });
            tokio::time::advance(SETTLE).await;
        }
        done
    }

    /// Collects all that is due, also manifests without a tag.
    pub(crate) fn collect(&self) {
        let (limit, mut before) = (1_000, None);
        let records =
            || self.store.snapshot().keys().filter(|key| key[0] < Table::Remembered as u8).cloned().collect::<Vec<_>>();
        while before.replace(records()).is_none_or(|earlier| Some(earlier) != before) {
            self.apply_command(Command::SweepManifests(wire::SweepManifests { limit, untagged: true }));
            self.apply_command(Command::PurgeTrash(wire::PurgeTrash { limit }));
            for id in self.view().draining(10).unwrap() {
                let repository_id = id.as_bytes().to_vec().into();
                self.apply_command(Command::DrainRepository(wire::DrainRepository { repository_id, limit }));
            }
            self.apply_command(Command::Collect(wire::Collect { limit, links: Vec::new() }));
            self.apply_command(Command::StartDelete(wire::StartDelete { limit }));
        }
    }

    pub(crate) fn tags(&self, repository: &str) -> Vec<String> {
        let view = self.view();
        let id = view.repository(&repository.parse().unwrap()).unwrap().map(|repository| repository.id);
        id.iter().flat_map(|id| view.tags(*id, None, usize::MAX).unwrap()).map(|tag| tag.to_string()).collect()
    }

    pub(crate) fn has(&self, repository: &str, image: u32) -> bool {
        let view = self.view();
        let id = view.repository(&repository.parse().unwrap()).unwrap().unwrap().id;
        view.manifest(id, &digest(image)).unwrap().is_some()
    }

    pub(crate) fn used(&self, path: &str) -> u64 {
        self.view().usage(path).unwrap().bytes
    }

    /// The keys of all blobs, links, manifests, and tags with their targets.
    pub(crate) fn content(&self) -> Vec<Vec<u8>> {
        let tables =
            [Table::Blob, Table::Link, Table::Manifest, Table::TagOf, Table::TagPushed].map(|table| table as u8);
        let is_signature = |key: &&Vec<u8>| key[0] == Table::TagPushed as u8 && key.ends_with(b".sig");
        self.store.snapshot().keys().filter(|key| tables.contains(&key[0]) && !is_signature(key)).cloned().collect()
    }

    pub(crate) fn check(&self) {
        assert_eq!(invariants::violations(&*self.store.snapshot()).unwrap(), [""; 0]);
    }
}
