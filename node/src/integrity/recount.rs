//! Checks the counts of the state by counting everything again, slowly, and pauses collection on any difference: a count that is
//! too low would delete live data.
//!
//! Every node checks its own state, so that a damaged replica is found before it becomes the leader. The leader has other work
//! and does not recount, unless it is the only node. A view is consistent, so a difference needs no second check. The worker
//! never resumes collection: an operator has to find the cause first.

use crate::gc::Setup;
use anyhow::Context;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Scope, Worker};
use flotilla_metadata::{
    View,
    state::{Tables, TablesError, invariants::violations},
};
use flotilla_proto::wire::metadata as wire;
use std::{cell::Cell, io, thread, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
use wire::GcMode;

/// The first recount starts after `gc.recount` divided by this number. A leader waits as long before it checks again if it still
/// leads.
const FIRST: u32 = 24;
/// Maximum number of characters of a violation in the reason.
const QUOTED: usize = 500;
/// Working time before each rest of three times that length: a recount uses a quarter of a core, however large the state is.
const WORK: Duration = Duration::from_millis(10);
const REST: Duration = Duration::from_millis(30);

pub(super) struct Recount {
    setup: Setup,
    every: Duration,
    next: Instant,
    /// Reason for a pause that the cluster has not recorded yet.
    untold: Option<String>,
}

/// Tables that are read slowly, and that fail once `stop` is cancelled: a blocking thread cannot be ended in any other way.
struct Slow<'a> {
    tables: &'a dyn Tables,
    stop: &'a CancellationToken,
    began: Cell<std::time::Instant>,
}

impl Slow<'_> {
    fn rest(&self) -> Result<(), TablesError> {
        if self.began.get().elapsed() >= WORK {
            if self.stop.is_cancelled() {
                return Err(TablesError(Box::new(io::Error::from(io::ErrorKind::Interrupted))));
            }
            thread::sleep(REST);
            self.began.set(std::time::Instant::now());
        }
        Ok(())
    }
}

impl Tables for Slow<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        self.rest()?;
        self.tables.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>, TablesError> {
        self.rest()?;
        self.tables.scan(start, end, limit)
    }
}

/// Invariants that a view violates.
fn count(view: &View, stop: &CancellationToken) -> Result<Vec<String>, TablesError> {
    violations(&Slow { tables: view.tables(), stop, began: Cell::new(std::time::Instant::now()) })
}

/// Reason for a pause, from the violations found; `None` if there are none.
fn select(found: &[String]) -> Option<String> {
    let first = found.first()?;
    let quoted: String = first.chars().take(QUOTED).collect();
    Some(match found.len() {
        1 => format!("recount: {quoted}"),
        all => format!("recount: {quoted} (and {} more)", all - 1),
    })
}

impl Recount {
    pub(super) fn new(setup: Setup, every: Duration) -> Self {
        Self { setup, every, next: Instant::now() + every / FIRST, untold: None }
    }

    /// Number of recounts, and of differences that they found.
    #[cfg(test)]
    pub(super) fn metrics(&self) -> (u64, u64) {
        (self.setup.metrics.recounts.get(), self.setup.metrics.miscounts.get())
    }

    /// Time between two checks if a recount is due.
    pub(super) fn interval(every: Duration) -> Duration {
        (every / FIRST).min(Duration::from_secs(60)).max(Duration::from_millis(10))
    }

    /// Pauses collection if damage was found. Each pass calls it again until the cluster has recorded the pause.
    async fn pause(&mut self) -> anyhow::Result<()> {
        let Some(reason) = self.untold.clone() else { return Ok(()) };
        error!("the state is damaged: {reason}; do not resume garbage collection, see docs/gc.md");
        // Keep an operator's pause and its reason: the log and the metrics report the damage. Replace a pause by the breaker: an
        // operator who intended the large delete would resume it.
        let (_, gc) = self.setup.metadata.view()?.gc()?;
        if gc.mode() != GcMode::Paused || gc.breaker {
            let mode = GcMode::Paused.into();
            self.setup.metadata.change(wire::SetGcMode { mode, reason }).await?;
        }
        self.untold = None;
        Ok(())
    }
}

#[async_trait]
impl Worker for Recount {
    const NAME: &'static str = "gc_recount";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        self.pause().await?;
        if Instant::now() < self.next {
            return Ok(Report::default());
        }
        if !(self.setup.share)().is_some_and(|share| !share.leads || share.of == 1) {
            self.next = Instant::now() + self.every / FIRST;
            return Ok(Report::default());
        }
        let (view, stopped) = (self.setup.metadata.view()?, stop.clone());
        let counted = tokio::task::spawn_blocking(move || count(&view, &stopped)).await.context("recount")?;
        if stop.is_cancelled() {
            return Ok(Report::default());
        }
        self.next = Instant::now() + self.every;
        // A record that cannot be decoded is as bad as a wrong one.
        let found = counted.unwrap_or_else(|error| vec![format!("unreadable: {:#}", anyhow::Error::new(error))]);
        let metrics = &self.setup.metrics;
        metrics.recounts.inc();
        metrics.miscounts.inc_by(found.len() as u64);
        if found.is_empty() {
            info!("recount of the state finished: all counts are correct");
        }
        self.untold = select(&found);
        self.pause().await?;
        Ok(Report { done: found.len() as u64, more: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_names_the_first_difference() {
        let found: Vec<String> = ["S3: a has a wrong tag count", "S2: x"].map(str::to_owned).into();
        assert_eq!(select(&[]), None);
        assert_eq!(select(&found[..1]).as_deref(), Some("recount: S3: a has a wrong tag count"));
        assert_eq!(select(&found).as_deref(), Some("recount: S3: a has a wrong tag count (and 1 more)"));
        let long = select(&["ä".repeat(10_000)]).expect("a reason");
        assert!(long.len() < 1_024, "longer than the state keeps");
    }
}
