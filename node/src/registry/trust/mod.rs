//! Applies the trust rules to the images of the registry. The computations that need no I/O are in `crate::trust`.
//!
//! - `gate` blocks or allows a pull. It asks `signers` whether an image is signed, and `runnable` whether a manifest is an image
//!   at all.
//! - `scans` hands out work to scanners. `reports` stores their results, and `report_cache` keeps them in memory for searches.
//! - `image_state` combines the verdicts of all platforms of an image, for the web UI and the CLI.
//! - `survey` judges all images, for the plan of a policy and for the events about blocks.
//!
//! The HTTP handler asks this service before it sends a manifest. The methods of `Registry` never call it; it calls them, to read
//! signatures and to store reports.
//!
//! If a manifest does not show whether it is runnable, a node reads its config and the start of up to three layers,
//! once. Each signature is also verified once per node. If the blob store is unavailable for either, the pull gets 503.
//! A denial describes up to three attachments that do not count as signatures. A node without a leader decides by its
//! last known state.
//!
//! Identical reports are stored once, and stay with their image in the trash. A damaged report counts as a damaged blob
//! until its image is rescanned. Vulnerabilities that a filter such as `.trivyignore` hides stay hidden until the
//! rescan with the next database. A copy that takes over a result causes no `finding` event. The leader looks for newly
//! blocked images only if an endpoint subscribes to `blocked`.

mod gate;
pub(crate) mod image_state;
pub(crate) mod report_cache;
mod reports;
mod runnable;
pub(crate) mod scanner_metrics;
mod scans;
mod signers;
mod survey;

pub(crate) use gate::Objection;

use super::Registry;
use report_cache::ReportCache;
use std::sync::Arc;

/// Cheap to clone. [`Registry::trust`] returns it.
#[derive(Clone)]
pub(crate) struct TrustService {
    registry: Registry,
    state: Arc<State>,
}

/// Caches and limits. The listeners, workers and searches of a node all share them.
#[derive(Default)]
pub(super) struct State {
    rules: gate::Latest,
    verified: signers::Verified,
    probed: runnable::Probed,
    report_reads: reports::Turns,
    report_cache: ReportCache,
}

impl TrustService {
    pub(super) fn new(registry: Registry, state: Arc<State>) -> Self {
        Self { registry, state }
    }

    pub(crate) fn report_cache(&self) -> &ReportCache {
        &self.state.report_cache
    }
}
