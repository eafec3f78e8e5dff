//! Proof that a cluster can be restored: restores it in a temporary directory, and looks for its blobs in the store. Nothing else is
//! written.

use super::{read::Point, restore::Source};
use crate::integrity::verify::find_lost_blobs;
use anyhow::Context;
use async_trait::async_trait;
use flotilla_blobstore::BlobStore;
use flotilla_metadata::{Command, Error, MetadataStore, Outcome, RequestInfo, View};
use flotilla_proto::{admin::Verification, oci::Digest};
use flotilla_raft::{make_dir, offline::Restored};
use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{task::spawn_blocking, time::Instant};

/// Result of a drill.
pub(crate) struct Drill {
    /// The last moment that was restored.
    pub reached: Point,
    /// SHA-256 of the state.
    pub sha256: [u8; 32],
    /// Damage that was found in the archive.
    pub notes: Vec<String>,
    /// Duration of the restore.
    pub took: Duration,
    /// Comparison of the state with the blob store.
    pub found: Verification,
    /// The blobs that differ.
    pub lost: BTreeSet<Digest>,
    /// The restored state.
    pub view: View,
    /// Has the file of that state.
    _dir: Temporary,
}

/// Restores `source` in a temporary directory, and checks that `blobs` has everything that the state needs. With `hash`, also
/// compares all blobs with their digests. `adjust` may change the restored state before it is checked.
pub(crate) async fn drill(
    source: &Source,
    blobs: Arc<dyn BlobStore>,
    hash: bool,
    adjust: impl AsyncFnOnce(&Restored) -> anyhow::Result<()>,
) -> anyhow::Result<Drill> {
    let dir = Temporary::new()?;
    let begun = Instant::now();
    let loaded = source.load(&dir.0).await?;
    let took = begun.elapsed();
    adjust(&loaded.state).await?;
    let (state, reached, notes) = (loaded.state, loaded.reached, loaded.notes);
    let (view, sha256) = (state.view()?, spawn_blocking(move || state.hash()).await??);
    let (found, lost) = find_lost_blobs(Arc::new(Still(view.clone())), blobs, hash, &source.progress).await;
    Ok(Drill { reached, sha256, notes, took, found, lost, view, _dir: dir })
}

/// Reads something of the state at the last readable moment of the source's archive, which is restored in a temporary directory for
/// this. Also returns that moment if damage hides later ones.
pub(crate) async fn peek_at_end<T>(
    source: Source,
    read: impl FnOnce(&View) -> Result<T, Error>,
) -> anyhow::Result<(T, Option<Point>)> {
    let dir = Temporary::new()?;
    let loaded = source.to_last_readable().load(&dir.0).await?;
    Ok((read(&loaded.state.view()?)?, loaded.is_cut_short.then_some(loaded.reached)))
}

/// Directory that is deleted when this is dropped.
pub(crate) struct Temporary(PathBuf);

impl Temporary {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn new() -> anyhow::Result<Self> {
        let dir = env::temp_dir().join(format!("flotilla-drill-{:016x}", rand::random::<u64>()));
        make_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(Self(dir))
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::warn!("cannot delete {}: {error}", self.0.display());
        }
    }
}

/// A state that no cluster changes.
struct Still(View);

#[async_trait]
impl MetadataStore for Still {
    async fn propose_for(
        &self,
        _request: Option<RequestInfo>,
        _command: Command,
        _deadline: Instant,
    ) -> Result<Outcome, Error> {
        Err(Error::Refused("this is a copy of the metadata".to_owned()))
    }

    async fn barrier(&self, _deadline: Instant) -> Result<(), Error> {
        Ok(())
    }

    fn fresh_age(&self) -> Option<Duration> {
        None
    }

    fn is_agreed(&self) -> bool {
        false
    }

    fn view(&self) -> Result<View, Error> {
        Ok(self.0.clone())
    }
}
