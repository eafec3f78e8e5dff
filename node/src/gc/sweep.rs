//! Deletes objects that were never recorded: the writes of a node that died, or that reached the store late.
//!
//! Upload sessions are grouped into buckets by time, and the number of the bucket is part of their object keys. A bucket is swept
//! long after its last session ended, and then removed from the state.
//!
//! A bucket is only due when no session is open in it and none can open. From then on nothing is recorded under its keys, so an
//! object that this node's state does not record never will be.

use super::{STEP, Setup, collects, ok_or_keep};
use anyhow::Context;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker, pace::Pace};
use flotilla_blobstore::{Key, Listed, Upload};
use flotilla_metadata::View;
use flotilla_proto::wire::metadata as wire;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use wire::object::State;

/// Maximum number of session buckets in one pass.
const HOURS: usize = 24;
/// Maximum number of times that one pass lists a bucket in which it keeps finding something.
const ROUNDS: usize = 4;

pub(crate) struct Sweep {
    setup: Setup,
    pace: Pace,
    /// Last bucket that was swept. The next pass continues after it, so that buckets with errors do not block the others.
    last: Option<u64>,
}

/// Listed objects that the state does not record. Objects whose key was not made by this registry are ignored.
pub(super) fn select(view: &View, listed: &[Listed]) -> anyhow::Result<Vec<Key>> {
    let mut strays = Vec::new();
    for object in listed {
        match object.key.parse::<Key>() {
            Ok(key) if view.object(key.as_str())?.is_none() => strays.push(key),
            Ok(_) => {}
            Err(_) => {
                warn!({ object.key }, "ignoring an object in the store whose key was not made by this registry")
            }
        }
    }
    Ok(strays)
}

/// Deletes objects that are not recorded and never will be. Returns the number of deleted objects and the first error.
pub(crate) async fn delete_strays(setup: &Setup, strays: Vec<Key>) -> (usize, Option<anyhow::Error>) {
    let (mut count, mut failure) = (0, None);
    if strays.is_empty() {
        return (count, failure);
    }
    if let Err(error) = setup.ensure_deletable().await {
        return (count, Some(error));
    }
    for deleted in setup.blobs.delete(strays).await {
        match deleted.result {
            Ok(()) => count += 1,
            Err(error) => {
                let context = format!("cannot delete the unrecorded object {}", deleted.key);
                failure.get_or_insert_with(|| anyhow::Error::new(error).context(context));
            }
        }
    }
    setup.metrics.strays.inc_by(count as u64);
    (count, failure)
}

/// Aborts abandoned uploads to the store. Returns their number and the first error.
pub(crate) async fn abort_uploads(setup: &Setup, uploads: Vec<Upload>) -> (usize, Option<anyhow::Error>) {
    let (mut aborted, mut failure) = (0, None);
    for upload in uploads {
        let done = abort(setup, &upload).await.with_context(|| format!("cannot abort the upload of {}", upload.key));
        aborted += usize::from(ok_or_keep(done, &mut failure) == Some(true));
    }
    setup.metrics.uploads.inc_by(aborted as u64);
    (aborted, failure)
}

async fn abort(setup: &Setup, upload: &Upload) -> anyhow::Result<bool> {
    let object = setup.metadata.view()?.object(upload.key.as_str())?;
    // In some stores, an abort can delete the finished object. So for the key of a live object only an upload without parts is
    // aborted: the answer to its creation was lost, and the object was written by a second upload.
    let live = matches!(object, Some(wire::Object { state: Some(State::Live(_)) }));
    if live && !setup.blobs.has_no_parts(upload).await? {
        return Ok(false);
    }
    setup.ensure_deletable().await?;
    setup.blobs.abort(upload).await?;
    Ok(true)
}

impl Sweep {
    pub(super) fn new(setup: Setup) -> Self {
        let pace = Pace::new(setup.rate);
        Self { setup, pace, last: None }
    }

    /// Lists a bucket once, deletes unrecorded objects and aborts uploads. Returns their number; `None` if stopped or paused
    /// before the end. An object that cannot be deleted does not block the others, but its error is returned at the end.
    async fn round(&mut self, prefix: &str, stop: &CancellationToken) -> anyhow::Result<Option<usize>> {
        let (mut found, mut after, mut failure) = (0, None, None);
        loop {
            if !self.pace.wait(stop).await {
                return Ok(None);
            }
            let page = self.setup.blobs.list(prefix, after.as_deref()).await.context("cannot list the objects")?;
            let view = self.setup.metadata.view()?;
            if !collects(&view)? {
                return Ok(None);
            }
            let strays = select(&view, &page.objects)?;
            drop(view);
            let (count, failed) = delete_strays(&self.setup, strays).await;
            self.pace.spend(count as u64);
            found += count;
            failure = failure.or(failed);
            match page.objects.into_iter().next_back().filter(|_| page.more) {
                Some(last) => after = Some(last.key),
                None => break,
            }
        }
        let uploads = self.setup.blobs.uploads(prefix).await.context("cannot list the uploads")?;
        let (aborted, failed) = abort_uploads(&self.setup, uploads).await;
        found += aborted;
        failure = failure.or(failed);
        failure.map_or(Ok(Some(found)), Err)
    }

    /// Sweeps a bucket until nothing is left to delete; true if that was reached.
    async fn sweep(&mut self, prefix: &str, stop: &CancellationToken) -> anyhow::Result<bool> {
        for _ in 0..ROUNDS {
            match self.round(prefix, stop).await? {
                None => return Ok(false),
                Some(0) => {
                    self.setup.blobs.tidy(prefix).await.context("cannot remove empty directories")?;
                    return Ok(true);
                }
                Some(count) => {
                    info!(count, "deleted {count} unrecorded objects and uploads under {prefix}")
                }
            }
        }
        Ok(false)
    }
}

#[async_trait]
impl Worker for Sweep {
    const NAME: &'static str = "gc_sweep";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let view = self.setup.metadata.view()?;
        let places = view.places()?;
        if places.is_empty() {
            return Ok(Report::default());
        }
        let mut due = if collects(&view)? { view.due_hours(STEP)? } else { Vec::new() };
        drop(view);
        let next = due.iter().position(|hour| Some(*hour) > self.last).unwrap_or(0);
        due.rotate_left(next);
        due.truncate(HOURS);
        let (mut clean, mut failure, looked) = (Vec::new(), None, due.len());
        for hour in due {
            self.last = Some(hour);
            let mut is_clean = true;
            for (cluster_id, incarnation) in &places {
                let prefix = Key::hour_prefix(cluster_id, incarnation, hour);
                let swept = self.sweep(&prefix, stop).await.with_context(|| format!("cannot sweep {prefix}"));
                is_clean &= ok_or_keep(swept, &mut failure) == Some(true);
            }
            if is_clean {
                clean.push(hour);
            }
        }
        let mut done = 0;
        if !clean.is_empty() {
            debug_assert!(clean.len() <= STEP);
            done = self.setup.metadata.change(wire::HoursSwept { hours: clean }).await?.count;
            self.setup.metrics.hours.inc_by(done);
        }
        match failure {
            Some(error) => Err(error),
            None => Ok(Report { done, more: looked == HOURS && done > 0 && !stop.is_cancelled() }),
        }
    }
}
