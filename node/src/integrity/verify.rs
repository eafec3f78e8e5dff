//! Verifies the invariants S1 to S5 of a running cluster and its store, while requests and workers continue. Metadata is read
//! from consistent views. Every difference between the metadata and the store is checked again, after a barrier, before it is
//! reported. The archives and the blobs in the second store are checked last, in `backups`.

mod backups;

pub(crate) use backups::Backups;

use super::{
    Healer,
    listing::Page,
    scan::{AllBlobs, Depth, Scan},
};
use anyhow::Context;
use flotilla_base::{lifecycle::Lifecycle, rate::Rate};
use flotilla_blobstore::{BlobStore, Key};
use flotilla_client::progress::Progress;
use flotilla_metadata::{
    MetadataStore, View,
    query::Blob,
    state::{
        invariants::violations,
        tables::{Pair, Tables, TablesError},
    },
};
use flotilla_proto::{
    admin::{Refused, Verification, Verify},
    oci::Digest,
};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Maximum number of differences in a report; further ones are only counted.
const DIFFERENCES_MAX: usize = 1_000;
/// Number of blobs that cannot be checked after which the run ends: the store itself seems to fail.
const UNREADABLE_MAX: usize = 20;
/// Time between the first and the second check. Requests that were running have ended or are recorded by then.
const PAUSE: Duration = Duration::from_secs(1);
/// Interval at which the check of a copy reports its progress.
const SHOWN_EVERY: Duration = Duration::from_millis(200);

/// Runs one verification at a time.
pub(crate) struct Verifier {
    run: Arc<Run>,
    lifecycle: Lifecycle,
}

struct Run {
    metadata: Arc<dyn MetadataStore>,
    store: Arc<dyn BlobStore>,
    backups: Option<Arc<dyn Backups>>,
    seen: Mutex<Verification>,
    /// Paces and counts the bytes that are read; `None` unless the blobs are hashed.
    rate: Mutex<Option<Arc<Rate>>>,
    /// True if no cluster uses the metadata. The store may then have further objects.
    is_copy: bool,
    /// The blobs that differ in such a copy.
    lost: Mutex<BTreeSet<Digest>>,
}

impl Verifier {
    pub(crate) fn new(
        metadata: Arc<dyn MetadataStore>,
        store: Arc<dyn BlobStore>,
        backups: Option<Arc<dyn Backups>>,
        lifecycle: Lifecycle,
    ) -> Self {
        let run = Run {
            metadata,
            store,
            backups,
            seen: Mutex::default(),
            rate: Mutex::default(),
            is_copy: false,
            lost: Mutex::default(),
        };
        Self { run: Arc::new(run), lifecycle }
    }

    /// The blob store.
    pub(crate) fn store(&self) -> &Arc<dyn BlobStore> {
        &self.run.store
    }

    /// Progress of the current verification, or result of the last one.
    pub(crate) fn look(&self) -> Verification {
        self.run.progress()
    }

    /// Starts a verification, unless one is running. It ends by itself, or when the node drains.
    pub(crate) fn start(&self, verify: Verify) -> Result<Verification, Refused> {
        let hash = verify.hash;
        if verify.rate == Some(0) {
            return Err(Refused::Invalid("the rate must be at least 1 byte per second".to_owned()));
        }
        let mut seen = self.run.seen();
        if seen.running {
            return Err(Refused::Conflict("a verification is already running".to_owned()));
        }
        let id = format!("{:016x}", rand::random::<u64>());
        *seen = Verification { run: id, running: true, hash, phase: "metadata".to_owned(), ..Verification::default() };
        let rate = hash.then(|| Arc::new(Rate::new(verify.rate)));
        self.run.rate.lock().clone_from(&rate);
        let begun = seen.clone();
        drop(seen);
        let (run, draining) = (self.run.clone(), self.lifecycle.draining().clone());
        self.lifecycle.spawn(async move {
            let ended = draining.run_until_cancelled(run.all(rate.as_deref(), &draining)).await;
            let error = match ended {
                Some(Ok(())) => None,
                Some(Err(error)) => Some(format!("{error:#}")),
                None => Some("the node is stopping".to_owned()),
            };
            run.end(error);
        });
        Ok(begun)
    }
}

/// Checks metadata that no cluster uses, and that `store` has its blobs. With `hash`, compares these with their digests.
/// Also returns the blobs that differ.
pub(crate) async fn find_lost_blobs(
    metadata: Arc<dyn MetadataStore>,
    store: Arc<dyn BlobStore>,
    hash: bool,
    progress: &Progress,
) -> (Verification, BTreeSet<Digest>) {
    let seen = Mutex::new(Verification { hash, ..Verification::default() });
    let rate = hash.then(|| Arc::new(Rate::new(None)));
    let run = Run {
        metadata,
        store,
        backups: None,
        seen,
        rate: Mutex::new(rate.clone()),
        is_copy: true,
        lost: Mutex::default(),
    };
    let stop = CancellationToken::new();
    let show = async {
        loop {
            progress.verification(&run.progress());
            sleep(SHOWN_EVERY).await;
        }
    };
    let result = tokio::select! {
        result = run.all(rate.as_deref(), &stop) => result,
        never = show => never,
    };
    run.end(result.err().map(|error| format!("{error:#}")));
    (run.progress(), run.lost.into_inner())
}

/// Tables that fail once the node drains: a scan on a blocking thread cannot be cancelled in any other way.
struct Until<'a> {
    tables: &'a (dyn Tables + Send + Sync),
    stop: CancellationToken,
}

impl Until<'_> {
    fn check(&self) -> Result<(), TablesError> {
        match self.stop.is_cancelled() {
            true => Err(TablesError("the node is stopping".into())),
            false => Ok(()),
        }
    }
}

impl Tables for Until<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        self.check()?;
        self.tables.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        self.check()?;
        self.tables.scan(start, end, limit)
    }
}

impl Run {
    fn seen(&self) -> MutexGuard<'_, Verification> {
        self.seen.lock()
    }

    fn progress(&self) -> Verification {
        let seen = self.seen();
        Verification { bytes: self.rate.lock().as_ref().map_or(0, |rate| rate.paid()), ..seen.clone() }
    }

    /// With a rate, it hashes the blobs.
    fn scan<'a>(&'a self, store: &Arc<dyn BlobStore>, rate: Option<&'a Rate>) -> Scan<'a> {
        let scan = Scan::new(&*self.metadata, store.clone(), rate.map_or(Depth::Length, Depth::Content));
        if self.is_copy { scan.without_new_checksums() } else { scan }
    }

    fn differs(&self, difference: String) {
        let mut seen = self.seen();
        seen.differences_all += 1;
        if seen.differences.len() < DIFFERENCES_MAX {
            seen.differences.push(difference);
        }
    }

    fn end(&self, error: Option<String>) {
        let mut seen = self.seen();
        seen.running = false;
        if error.is_none() {
            seen.phase = "done".to_owned();
        }
        seen.error = error;
        let (blobs, differences) = (seen.blobs, seen.differences_all);
        match &seen.error {
            None if differences == 0 => info!(blobs, "verified {blobs} blobs: no differences"),
            None => warn!(blobs, differences, "verified {blobs} blobs: {differences} differences"),
            Some(error) => warn!("the verification ended early: {error}"),
        }
    }

    async fn all(&self, rate: Option<&Rate>, stop: &CancellationToken) -> anyhow::Result<()> {
        self.metadata.catch_up().await?;
        let view = self.metadata.view()?;
        let cluster = view.cluster()?;
        self.seen().blobs_all = cluster.blobs;
        self.seen().bytes_all = cluster.blob_bytes;
        // A view is consistent, so a violation in it needs no second check.
        let until = stop.clone();
        let look = move || violations(&Until { tables: view.tables(), stop: until });
        match tokio::task::spawn_blocking(look).await.context("the check of the metadata could not be completed")? {
            Ok(found) => found.into_iter().for_each(|violation| self.differs(violation)),
            Err(error) if stop.is_cancelled() => return Err(error.into()),
            // A record that cannot be decoded is as bad as a wrong one.
            Err(error) => self.differs(format!("unreadable: {:#}", anyhow::Error::new(error))),
        }

        self.seen().phase = "blobs".to_owned();
        let unreadable = self.blobs(rate).await?;

        if !self.is_copy {
            self.seen().phase = "store".to_owned();
            self.store().await?;
        }
        if let Some(backups) = &self.backups {
            self.check_backups(&**backups, rate).await?;
        }
        anyhow::ensure!(unreadable.is_empty(), "some blobs could not be checked: {}", unreadable.join("; "));
        Ok(())
    }

    /// S1: the store has all segments of every blob with their recorded lengths and, if they are read, with the digest of the
    /// blob. Returns the blobs that could not be checked, with the reasons.
    async fn blobs(&self, rate: Option<&Rate>) -> anyhow::Result<Vec<String>> {
        let scan = self.scan(&self.store, rate);
        let mut scope = AllBlobs::default();
        let mut unreadable = Vec::new();
        let mut count = 0;
        while let Some(page) = scope.next_page(&scan, |passed| self.seen().blobs = passed).await? {
            count += page.count;
            let doubtful = Vec::from_iter(scan.run(page.blobs).await.into_iter().map(|finding| finding.item.0));
            self.seen().blobs = count;
            self.seen().suspects += page.suspects;

            self.look_again(&scan, &doubtful, &mut unreadable).await?;
            self.seen().new_checksums += scan.take_renewed();
        }
        Ok(unreadable)
    }

    /// Checks blobs a second time. Reports those that still differ, and adds those that cannot be checked or repaired to
    /// `unreadable`.
    async fn look_again(
        &self,
        scan: &Scan<'_>,
        doubtful: &[Digest],
        unreadable: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        if doubtful.is_empty() {
            return Ok(());
        }
        sleep(PAUSE).await;
        self.metadata.catch_up().await?;
        for digest in doubtful {
            let Some(blob) = self.metadata.view()?.blob_anywhere(digest)? else { continue };
            if blob.suspect {
                self.seen().suspects += 1;
                continue;
            }
            if let Err(error) = self.check_and_heal(scan, *digest, blob).await {
                unreadable.push(format!("{digest} ({error:#})"));
                anyhow::ensure!(
                    unreadable.len() < UNREADABLE_MAX,
                    "too many blobs could not be checked: {}",
                    unreadable.join("; ")
                );
            }
        }
        Ok(())
    }

    async fn check_and_heal(&self, scan: &Scan<'_>, digest: Digest, blob: Blob) -> anyhow::Result<()> {
        let Some(defect) = scan.check_blob(digest, &blob).await? else { return Ok(()) };
        self.differs(format!("S1: {digest}: {defect}"));
        if self.is_copy {
            self.lost.lock().insert(digest);
            return Ok(());
        }
        self.heal_or_mark(digest, blob).await
    }

    /// Repairs a blob from the secondary store, or marks it as suspect, so that the next push uploads it again.
    async fn heal_or_mark(&self, digest: Digest, blob: Blob) -> anyhow::Result<()> {
        let healer = Healer::new(self.metadata.clone(), self.store.clone());
        let is_marked = healer.heal_or_mark(digest, blob).await.with_context(|| format!("cannot repair {digest}"))?;
        self.seen().suspects += u64::from(is_marked);
        Ok(())
    }

    /// S5: every object in the store under this cluster's prefixes is recorded, or its session bucket is still to be swept.
    async fn store(&self) -> anyhow::Result<()> {
        let places = self.metadata.view()?.places()?;
        anyhow::ensure!(!places.is_empty(), "the store has no marker flotilla.json yet");
        for (cluster_id, incarnation) in places {
            self.place(&Key::prefix(&cluster_id, &incarnation)).await?;
        }
        Ok(())
    }

    async fn place(&self, prefix: &str) -> anyhow::Result<()> {
        let mut after: Option<String> = None;
        loop {
            let page = Page::compare(self.metadata.view()?, &*self.store, prefix, after.as_deref()).await?;
            self.seen().keys += page.listed as u64;
            let keys = page.unrecorded.iter().map(Key::to_string).chain(page.invalid).collect();
            self.listed(keys, unrecorded, |key| async move { self.is_there(&key).await }).await?;
            after = page.end;
            if after.is_none() {
                break;
            }
        }
        let uploads = async || -> anyhow::Result<Vec<String>> {
            let uploads = self.store.uploads(prefix).await.context("cannot list the uploads in the store")?;
            Ok(uploads.into_iter().map(|upload| upload.key.to_string()).collect())
        };
        let begun = uploads().await?;
        self.seen().keys += begun.len() as u64;
        self.listed(begun, left_over, |key| async move { Ok(uploads().await?.contains(&key)) }).await
    }

    /// Reports the keys that are `wrong` in two checks and `still` in the store after the second one.
    async fn listed<F>(&self, keys: Vec<String>, wrong: Wrong, still: impl Fn(String) -> F) -> anyhow::Result<()>
    where
        F: Future<Output = anyhow::Result<bool>>,
    {
        let view = self.metadata.view()?;
        let mut doubtful = Vec::new();
        for key in keys {
            if wrong(&view, &key)?.is_some() {
                doubtful.push(key);
            }
        }
        drop(view);
        if doubtful.is_empty() {
            return Ok(());
        }
        // After a barrier, the state contains what other nodes recorded or deleted in the meantime.
        sleep(PAUSE).await;
        self.metadata.catch_up().await?;
        for key in doubtful {
            let difference = wrong(&self.metadata.view()?, &key)?;
            if let Some(difference) = difference
                && still(key).await?
            {
                self.differs(difference);
            }
        }
        Ok(())
    }

    /// True if a listed object still exists. A key that is not a valid object key cannot be looked up, and counts as existing.
    async fn is_there(&self, key_text: &str) -> anyhow::Result<bool> {
        let Ok(key) = key_text.parse::<Key>() else { return Ok(true) };
        Ok(self.store.length(&key).await.with_context(|| format!("cannot get the length of {key}"))?.is_some())
    }
}

/// Check of a key in the store. Returns the difference, if any.
type Wrong = fn(&View, &str) -> anyhow::Result<Option<String>>;

/// Difference of an unfinished upload in the store, if any. A recorded object must not have one once its session bucket is over.
fn left_over(view: &View, key_text: &str) -> anyhow::Result<Option<String>> {
    let over = match key_text.parse::<Key>() {
        Ok(key) => view.hour_is_over(key.hour())?,
        Err(_) => false,
    };
    match view.object(key_text)? {
        Some(_) if over => Ok(Some(format!("S5: an unfinished upload to {key_text} was left in the store"))),
        Some(_) => Ok(None),
        None => unrecorded(view, key_text),
    }
}

/// Difference of a key in the store, if any.
fn unrecorded(view: &View, key_text: &str) -> anyhow::Result<Option<String>> {
    if view.object(key_text)?.is_some() {
        return Ok(None);
    }
    match key_text.parse::<Key>() {
        Ok(key) if !view.hour_is_over(key.hour())? => Ok(None),
        Ok(_) => Ok(Some(format!("S5: {key_text} is in the store but not recorded, and its session bucket was swept"))),
        Err(_) => Ok(Some(format!("S5: {key_text} is in the store but is not a valid object key"))),
    }
}
