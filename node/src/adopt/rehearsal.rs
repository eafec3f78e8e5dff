//! A pass that only counts. It remembers 8 bytes of each digest.

use super::pass::Pass;
use super::target::{Change, Item, Refusal, Target};
use crate::registry::Upstreams;
use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use flotilla_blobstore::{BlobStore, Key};
use flotilla_client::progress::{Done, Progress};
use flotilla_proto::{
    admin::adoption::Report,
    metadata::OLD_TREE,
    oci::{Digest, RepositoryName},
    wire::metadata as wire,
};
use futures_util::TryStreamExt as _;
use parking_lot::Mutex;
use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
};

/// Maximum number of findings that are listed.
const FINDINGS_MAX: usize = 100_000;

/// The result that a first pass would have.
#[derive(Debug)]
pub(crate) struct Rehearsed {
    /// Its report.
    pub report: Report,
    /// Number and bytes of the blobs that it would adopt.
    pub blobs: (u64, u64),
    /// Number and bytes of the blobs that no adopted manifest references.
    pub garbage: (u64, u64),
}

struct Tally<'a> {
    upstreams: Option<Arc<dyn Upstreams>>,
    progress: &'a Progress,
    hasher: RandomState,
    /// Hashes of blobs, and of manifests with and without their repository.
    seen: Mutex<HashSet<u64>>,
    blobs: Mutex<(u64, u64)>,
}

impl Tally<'_> {
    /// `place` is a repository for a manifest in it, `/` for a manifest anywhere, and empty for a blob.
    fn has(&self, place: &str, digest: &Digest) -> bool {
        self.seen.lock().contains(&self.hasher.hash_one((place, digest)))
    }

    fn add(&self, place: &str, digest: &Digest) -> bool {
        self.seen.lock().insert(self.hasher.hash_one((place, digest)))
    }
}

#[async_trait]
impl Target for Tally<'_> {
    fn is_cached(&self, repository: &RepositoryName) -> bool {
        self.upstreams.as_ref().is_some_and(|upstreams| upstreams.cached_as(repository).is_some())
    }

    fn has_blob(&self, digest: &Digest) -> Result<bool> {
        Ok(self.has("", digest))
    }

    fn has_manifest(&self, repository: &RepositoryName, digest: &Digest) -> Result<bool> {
        Ok(self.has(repository.as_str(), digest))
    }

    async fn take(&self, items: &[Item]) -> Result<HashMap<usize, Refusal>> {
        for item in items {
            let Change::Manifest(found) = &item.change else { continue };
            self.add(item.repository.as_str(), &found.digest);
            self.add("/", &found.digest);
            for (_, length) in found.blobs.iter().filter(|(digest, _)| self.add("", digest)) {
                let mut blobs = self.blobs.lock();
                *blobs = (blobs.0 + 1, blobs.1 + length.unwrap_or(0));
            }
        }
        Ok(HashMap::new())
    }

    async fn progress(&self, report: wire::AdoptionReport) -> Result<()> {
        self.progress.set("reading links", Done::Items(report.manifests + report.tags, 0, "link"));
        Ok(())
    }
}

/// Reads the data of registry:2 in a store, and writes nothing.
pub(crate) async fn rehearse(
    store: &dyn BlobStore,
    upstreams: Option<Arc<dyn Upstreams>>,
    progress: &Progress,
) -> Result<Rehearsed> {
    ensure!(store.holds_distribution_layout().await?, "{} has no data of registry:2 ({OLD_TREE})", store.describe());
    let (hasher, seen, blobs) = Default::default();
    let tally = Tally { upstreams, progress, hasher, seen, blobs };
    let report = super::findings::report(Pass::new(store, &tally, FINDINGS_MAX).run(false).await?);
    let (mut files, mut garbage, mut listed) = (store.old_files("blobs/"), (0, 0), 0);
    while let Some(file) = files.try_next().await.context("cannot list the blobs of registry:2")? {
        if Key::old_digest(&file.path).is_some_and(|digest| !tally.has("", &digest) && !tally.has("/", &digest)) {
            garbage = (garbage.0 + 1, garbage.1 + file.length);
        }
        listed += 1;
        if listed % 1_000 == 0 {
            progress.set("listing blobs", Done::Items(listed, 0, "blob"));
        }
    }
    Ok(Rehearsed { report, blobs: tally.blobs.into_inner(), garbage })
}
