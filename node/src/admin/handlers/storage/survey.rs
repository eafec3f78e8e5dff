//! Computes the storage breakdown in the background, and keeps the last one.

use super::{advice, listing};
use crate::registry::Registry;
use anyhow::{Context as _, Result, anyhow};
use flotilla_base::lifecycle::Lifecycle;
use flotilla_blobstore::BlobStore;
use flotilla_metadata::{
    self as metadata, clock,
    query::{Breakdown, Footprint},
};
use flotilla_proto::{
    admin::storage::{Category, Comparison, GetStorage, Holder, Storage},
    browse::Time,
};
use std::{cmp::Reverse, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, timeout},
};

/// Longest wait of a request for a new report.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// A report is reused for this many times as long as it took, up to a limit. So a small registry shows each change at once, and a
/// client that had to ask again finds its report.
const REUSE_FACTOR: u32 = 10;
const REUSE_MAX: Duration = Duration::from_secs(600);
/// A report that took less than this is not reused at all.
const CHEAP: Duration = Duration::from_secs(1);
/// Number of namespaces or repositories in an answer.
const HOLDERS_MAX: usize = 1_000;

/// Computes reports, one at a time, and keeps the last.
pub(crate) struct StorageSurvey {
    pub(super) registry: Registry,
    store: Arc<dyn BlobStore>,
    lifecycle: Lifecycle,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    is_running: bool,
    /// The last report that has succeeded.
    report: Option<Arc<Report>>,
    /// Set if the last attempt has failed.
    failure: Option<String>,
    /// True if the last attempt included a comparison.
    has_compared: bool,
    reusable_until: Option<Instant>,
}

pub(super) struct Report {
    pub(super) measured: Time,
    pub(super) began: Instant,
    pub(super) categories: Vec<Category>,
    pub(super) breakdown: Breakdown,
    comparison: Option<Comparison>,
}

impl State {
    /// A failure is reused, too, for the same kind of request. A client that has to ask again might otherwise never see it.
    fn is_reusable(&self, wants_comparison: bool) -> bool {
        let is_recent = self.reusable_until.is_some_and(|until| Instant::now() < until);
        let answers_request = self.has_compared == wants_comparison || self.has_compared && self.failure.is_none();
        is_recent && answers_request
    }
}

impl StorageSurvey {
    pub(crate) fn new(registry: Registry, store: Arc<dyn BlobStore>, lifecycle: Lifecycle) -> Arc<Self> {
        Arc::new(Self { registry, store, lifecycle, state: watch::Sender::default() })
    }

    pub(super) async fn answer(self: &Arc<Self>, asked: &GetStorage) -> Result<Storage> {
        self.begin_unless_recent(asked.compare);
        let has_ended = timeout(WAIT_MAX, self.finished()).await.ok().transpose()?.is_some();

        let report = self.last_report();
        let mut storage = report.map(|report| report.answer(asked)).unwrap_or_default();
        // The report may have been begun for a request without a comparison.
        storage.pending = !has_ended || asked.compare && storage.comparison.is_none();
        Ok(storage)
    }

    pub(super) fn last_report(&self) -> Option<Arc<Report>> {
        self.state.borrow().report.clone()
    }

    /// Waits until no report is being computed. Fails if the last one has.
    pub(super) async fn finished(&self) -> Result<()> {
        let mut state = self.state.subscribe();
        let failure = state.wait_for(|state| !state.is_running).await?.failure.clone();
        failure.map_or(Ok(()), |failure| Err(anyhow!("cannot compute the storage breakdown: {failure}")))
    }

    pub(super) fn begin_unless_recent(self: &Arc<Self>, compare: bool) {
        let begins = self.state.send_if_modified(|state| {
            let begins = !state.is_running && !state.is_reusable(compare);
            state.is_running |= begins;
            begins
        });
        if begins {
            self.lifecycle.spawn(self.clone().run(compare));
        }
    }

    async fn run(self: Arc<Self>, compare: bool) {
        let began = Instant::now();
        let result = self.lifecycle.draining().run_until_cancelled(self.compute(compare)).await;
        let result = result.unwrap_or_else(|| Err(metadata::Error::Stopping.into()));

        let took = began.elapsed();
        let reuse = if result.is_ok() { REUSE_MAX.min(took * REUSE_FACTOR) } else { WAIT_MAX };
        self.state.send_modify(|state| {
            state.is_running = false;
            state.has_compared = compare;
            state.reusable_until = (took >= CHEAP).then(|| Instant::now() + reuse);
            state.failure = result.as_ref().err().map(|error| format!("{error:#}"));
            state.report = result.ok().map(Arc::new).or(state.report.take());
        });
    }

    async fn compute(&self, compare: bool) -> Result<Report> {
        let metadata = self.registry.metadata();
        metadata.catch_up().await?;
        let measured = Time(clock::wall_ms());
        let began = Instant::now();

        let view = metadata.view()?;
        let places = view.places()?;
        let settings = advice::Settings::of(&self.registry, &view)?;
        let draining = self.lifecycle.draining().clone();
        let view_for_listing = compare.then(|| view.clone());
        let read = spawn_blocking(move || view.storage_breakdown(&|| draining.is_cancelled()));
        let breakdown = read.await.context("the query failed")??.ok_or(metadata::Error::Stopping)?;

        let backup_bytes = listing::backup_bytes(&*self.store, &places).await?;
        let comparison = match view_for_listing {
            Some(view) => Some(listing::compare(&*self.store, view, breakdown.bytes.values().sum()).await?),
            None => None,
        };
        let categories = advice::categories(&settings, &breakdown, backup_bytes);
        Ok(Report { measured, began, categories, breakdown, comparison })
    }
}

impl Report {
    fn answer(&self, asked: &GetStorage) -> Storage {
        let namespace = asked.namespace.trim_end_matches('/');
        let folder = format!("{namespace}/");
        let mut holders: Vec<(&String, &Footprint)> = match namespace {
            "" => self.breakdown.namespaces.iter().collect(),
            _ => {
                let repositories = self.breakdown.repositories.iter().map(|(name, footprint)| (name, footprint));
                repositories.filter(|(name, _)| *name == namespace || name.starts_with(&folder)).collect()
            }
        };
        holders.sort_by_key(|(_, footprint)| Reverse((footprint.exclusive_bytes, footprint.bytes)));

        Storage {
            measured: Some(self.measured),
            bytes: self.categories.iter().map(|category| category.bytes).sum(),
            categories: self.categories.clone(),
            more_holders: holders.len().saturating_sub(HOLDERS_MAX) as u64,
            holders: holders.into_iter().take(HOLDERS_MAX).map(holder).collect(),
            comparison: self.comparison.clone().filter(|_| asked.compare),
            ..Default::default()
        }
    }
}

fn holder((name, footprint): (&String, &Footprint)) -> Holder {
    let mut holder = Holder::default();
    holder.name.clone_from(name);
    holder.exclusive_bytes = footprint.exclusive_bytes;
    holder.shared_bytes = footprint.bytes - footprint.exclusive_bytes;
    holder
}
