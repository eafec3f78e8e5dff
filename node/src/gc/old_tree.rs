//! Deletes what is left of registry:2 in a bucket after the commit: links, uploads, and blobs that are not recorded. No object
//! there is ever recorded again, so this races with nothing. The guard against the collector of registry:2 stays.
//!
//! It begins `gc.deletedelay` after the commit. Until then, the archive can restore moments that need the whole tree.

use super::{STEP, Setup, collects, sweep};
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker, pace::Pace};
use flotilla_blobstore::Key;
use flotilla_proto::{metadata::OLD_TREE, wire::metadata as wire};
use futures_util::{StreamExt as _, TryStreamExt as _};
use tokio_util::sync::CancellationToken;
use tracing::info;

pub(super) struct OldTree {
    setup: Setup,
    pace: Pace,
}

impl OldTree {
    pub(super) fn new(setup: Setup) -> Self {
        Self { pace: Pace::new(setup.rate), setup }
    }

    fn is_due(&self) -> anyhow::Result<bool> {
        let view = self.setup.metadata.view()?;
        let cluster = view.cluster()?;
        let committed =
            cluster.adoption.filter(|adoption| adoption.owns_tree).and_then(|adoption| adoption.committed_mono);
        let delay = view.gc()?.0.delete_ms;
        Ok(committed.is_some_and(|at| at.saturating_add(delay) <= cluster.mono) && collects(&view)?)
    }
}

#[async_trait]
impl Worker for OldTree {
    const NAME: &'static str = "gc_old_tree";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        if !self.is_due()? {
            return Ok(Report::default());
        }
        let (mut pages, mut done, mut failure) = (self.setup.blobs.old_files("").try_chunks(STEP).boxed(), 0, None);
        while let Some(page) = pages.try_next().await.map_err(|error| error.1).context("cannot list the old tree")? {
            if !self.pace.wait(stop).await || !self.is_due()? {
                return Ok(Report { done, more: false });
            }
            let (view, mut unneeded) = (self.setup.metadata.view()?, Vec::new());
            let files = page.iter().filter(|file| !file.path.starts_with(Key::OLD_GUARD));
            for key in files.filter_map(|file| Key::old(&file.path).ok()) {
                unneeded.extend(view.object(key.as_str())?.is_none().then_some(key));
            }
            drop(view);
            self.pace.spend(unneeded.len() as u64);
            let (count, error) = sweep::delete_strays(&self.setup, unneeded).await;
            (done, failure) = (done + count as u64, failure.or(error));
        }
        let uploads = self.setup.blobs.uploads(OLD_TREE).await.context("cannot list the old uploads")?;
        let (aborted, error) = sweep::abort_uploads(&self.setup, uploads).await;
        failure.or(error).map_or(Ok(()), Err)?;
        done += aborted as u64;
        if done == 0 {
            let step = Some(wire::update_adoption::Step::Cleaned(true));
            self.setup.metadata.change(wire::UpdateAdoption { step }).await?;
            info!("the tree of registry:2 has only blobs that are in use now");
        }
        Ok(Report { done, more: false })
    }
}
