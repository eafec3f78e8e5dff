//! Checks that a store has blobs and objects as the metadata records them. The caller chooses the scope and the [`Depth`].
//!
//! A scan changes nothing in the store. An item that cannot be checked is a finding like a damaged one, and does not hold up the others. The
//! cluster goes on meanwhile, so callers check a finding again, with a newer state, before they act on it.

use super::{
    listing::{Comparison, unlisted_blobs},
    transfer::{self, key_of},
};
use crate::storage::diagnosis::diagnose;
use anyhow::Context as _;
use flotilla_base::rate::Rate;
use flotilla_blobstore::{BlobStore, Key, checksums::Renewal, read_objects};
use flotilla_metadata::{MetadataStore, query::Blob};
use flotilla_proto::{
    oci::{Digest, Hasher},
    wire::metadata::Segment,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// Number of items that are checked at the same time.
const CHECKS_AT_ONCE: usize = 8;
/// Number of blobs that are read from one view.
const BLOBS_PER_PAGE: usize = 200;
/// Number of blobs that are asked for one by one, although the listing has them.
const SAMPLE_BLOBS: usize = 20;

/// How much of each object is read.
#[derive(Clone, Copy)]
pub(crate) enum Depth<'a> {
    /// Nothing: the store is asked for its length.
    Length,
    /// Its last byte, which was written last. A store can keep the name and the length of an object without its data.
    LastByte,
    /// Its length and all its bytes. A blob is read at this rate and compared with its digest, a single object with its checksums.
    Content(&'a Rate),
}

/// An item of a scope: a blob with its digest, or a single object.
pub(crate) trait Item: Send + Sync {
    /// `None` if the item is intact.
    fn check(&self, scan: &Scan<'_>) -> impl Future<Output = anyhow::Result<Option<Defect>>> + Send;
}

impl Item for (Digest, Blob) {
    async fn check(&self, scan: &Scan<'_>) -> anyhow::Result<Option<Defect>> {
        scan.check_blob(self.0, &self.1).await
    }
}

impl Item for Segment {
    async fn check(&self, scan: &Scan<'_>) -> anyhow::Result<Option<Defect>> {
        scan.check_object(self).await
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Defect {
    #[error("its segment list is incomplete")]
    IncompleteRecord,
    #[error("object {0} is missing")]
    Missing(Key),
    #[error("object {key} has {found} bytes, not {recorded}")]
    WrongLength { key: Key, found: u64, recorded: u64 },
    #[error("object {0} does not have its recorded bytes")]
    Corrupt(Key),
    #[error("the store lists its objects, but cannot read them")]
    Unreadable,
    #[error("its bytes have the digest {0}")]
    WrongDigest(Digest),
}

/// An item that is not known to be intact.
pub(crate) struct Finding<T> {
    pub(crate) item: T,
    /// `Ok` has the damage. An error says nothing about the item: the store has failed, or has refused the request.
    pub(crate) defect: anyhow::Result<Defect>,
}

pub(crate) struct Scan<'a> {
    metadata: &'a dyn MetadataStore,
    store: Arc<dyn BlobStore>,
    depth: Depth<'a>,
    /// False if the metadata must not change.
    renews_checksums: bool,
    renewed: AtomicU64,
}

impl<'a> Scan<'a> {
    /// At the depth [`Depth::Content`], an intact blob without current checksums gets them.
    pub(crate) fn new(metadata: &'a dyn MetadataStore, store: Arc<dyn BlobStore>, depth: Depth<'a>) -> Self {
        Self { metadata, store, depth, renews_checksums: true, renewed: AtomicU64::new(0) }
    }

    pub(crate) fn without_new_checksums(self) -> Self {
        Self { renews_checksums: false, ..self }
    }

    /// The number of blobs that have got new checksums since the last call.
    pub(crate) fn take_renewed(&self) -> u64 {
        self.renewed.swap(0, Ordering::Relaxed)
    }

    /// Checks all items of a scope. The findings have no order.
    pub(crate) async fn run<T: Item>(&self, scope: Vec<T>) -> Vec<Finding<T>> {
        let checks = Vec::from_iter(scope.into_iter().map(|item| self.finding(item)));
        stream::iter(checks).buffer_unordered(CHECKS_AT_ONCE).filter_map(std::future::ready).collect().await
    }

    async fn finding<T: Item>(&self, item: T) -> Option<Finding<T>> {
        let defect = item.check(self).await.transpose()?;
        Some(Finding { item, defect })
    }

    /// `None` if the object is intact.
    pub(crate) async fn check_object(&self, segment: &Segment) -> anyhow::Result<Option<Defect>> {
        let key = key_of(segment)?;
        let is_intact = match self.depth {
            Depth::Length => return self.check_length(segment).await,
            Depth::LastByte => {
                let mut pieces = self.store.read(&key, segment.length.saturating_sub(1)..segment.length).await?;
                let mut has_last_byte = false;
                while pieces.try_next().await?.is_some() {
                    has_last_byte = true;
                }
                has_last_byte
            }
            Depth::Content(_) => transfer::is_intact(&self.store, segment).await?,
        };
        Ok((!is_intact).then_some(Defect::Corrupt(key)))
    }

    /// `None` if the blob is intact.
    pub(crate) async fn check_blob(&self, digest: Digest, blob: &Blob) -> anyhow::Result<Option<Defect>> {
        let segments = self.metadata.view()?.segments(&blob.segment_list, blob.segments)?;
        if segments.len() != blob.segments as usize {
            return Ok(Some(Defect::IncompleteRecord));
        }
        for segment in &segments {
            let defect = match self.depth {
                Depth::Content(_) => self.check_length(segment).await?,
                Depth::Length | Depth::LastByte => self.check_object(segment).await?,
            };
            if defect.is_some() {
                return Ok(defect);
            }
        }
        match self.depth {
            Depth::Content(rate) => self.check_digest(digest, blob, &segments, rate).await,
            Depth::Length | Depth::LastByte => Ok(None),
        }
    }

    async fn check_length(&self, segment: &Segment) -> anyhow::Result<Option<Defect>> {
        let key = key_of(segment)?;
        Ok(match self.store.length(&key).await.with_context(|| format!("cannot get the length of {key}"))? {
            None => Some(Defect::Missing(key)),
            Some(found) if found != segment.length => {
                Some(Defect::WrongLength { key, found, recorded: segment.length })
            }
            Some(_) => None,
        })
    }

    async fn check_digest(
        &self,
        digest: Digest,
        blob: &Blob,
        segments: &[Segment],
        rate: &Rate,
    ) -> anyhow::Result<Option<Defect>> {
        let objects = segments.iter().map(|segment| Ok((key_of(segment)?, segment.length)));
        let objects: Vec<(Key, u64)> = objects.collect::<anyhow::Result<_>>()?;
        let mut pieces = read_objects(self.store.clone(), objects.clone(), rate.per_second());
        let mut hasher = Hasher::new(digest.algorithm());
        let mut renewal = Renewal::new(blob, segments);
        while let Some(piece) = pieces.next().await {
            let piece = match piece {
                Ok(piece) => piece,
                Err(error) => {
                    diagnose(&*self.store, &objects, error).await.context("cannot read it")?;
                    return Ok(Some(Defect::Unreadable));
                }
            };
            hasher.update(&piece);
            renewal.update(&piece);
            rate.pay(piece.len() as u64).await;
        }

        let found = hasher.finish();
        if found != digest {
            return Ok(Some(Defect::WrongDigest(found)));
        }
        // New checksums also make each member's blob cache drop the blocks that it has read while they were damaged.
        if self.renews_checksums && renewal.store(self.metadata).await.context("cannot store its new checksums")? {
            self.renewed.fetch_add(1, Ordering::Relaxed);
        }
        Ok(None)
    }
}

/// The scope of all blobs of a store, in pages. Each page comes from the newest state.
#[derive(Default)]
pub(crate) struct AllBlobs {
    after: Option<Digest>,
    is_done: bool,
}

/// A page of [`AllBlobs`].
pub(crate) struct BlobPage {
    /// The blobs to check. Suspect ones are left out, and so are those that a listing has shown to be there.
    pub(crate) blobs: Vec<(Digest, Blob)>,
    /// Number of all blobs that the page stands for.
    pub(crate) count: u64,
    /// Number of the suspect ones among them.
    pub(crate) suspects: u64,
}

impl AllBlobs {
    /// `None` at the end. At the depth [`Depth::Length`], one listing stands for all blobs, and `show_progress` gets the number of
    /// objects that it has passed.
    pub(crate) async fn next_page(
        &mut self,
        scan: &Scan<'_>,
        show_progress: impl Fn(u64),
    ) -> anyhow::Result<Option<BlobPage>> {
        if self.is_done {
            return Ok(None);
        }
        if let Depth::Length = scan.depth {
            self.is_done = true;
            return from_listing(scan, show_progress).await.map(Some);
        }

        let mut blobs = scan.metadata.view()?.blobs(self.after.as_ref(), BLOBS_PER_PAGE)?;
        let Some((last, _)) = blobs.last() else { return Ok(None) };
        self.after = Some(*last);
        let count = blobs.len() as u64;
        blobs.retain(|(_, blob)| !blob.suspect);
        Ok(Some(BlobPage { suspects: count - blobs.len() as u64, count, blobs }))
    }
}

/// The blobs that the listing lacks, and a sample of the others: a store may list objects that it refuses to serve.
async fn from_listing(scan: &Scan<'_>, show_progress: impl Fn(u64)) -> anyhow::Result<BlobPage> {
    let cluster = scan.metadata.view()?.cluster()?;
    let show_progress = |at: &Comparison| show_progress(at.passed_objects.min(cluster.blobs));
    let unlisted = unlisted_blobs(|| scan.metadata.view(), &*scan.store, show_progress).await?;

    let view = scan.metadata.view()?;
    let sample = view.blobs(None, BLOBS_PER_PAGE)?.into_iter().filter(|(_, blob)| !blob.suspect);
    let mut blobs = BTreeMap::from_iter(sample.take(SAMPLE_BLOBS));
    for digest in unlisted {
        blobs.extend(view.blob_anywhere(&digest)?.filter(|blob| !blob.suspect).map(|blob| (digest, blob)));
    }
    Ok(BlobPage { blobs: blobs.into_iter().collect(), count: cluster.blobs, suspects: cluster.suspects })
}
