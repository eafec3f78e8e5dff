//! Finds and repairs damage in the blob stores and in the metadata.
//!
//! These checks share one `scan`, each with its own scope and depth:
//!
//! | check | scope | depth |
//! |---|---|---|
//! | `scrub` | objects that the `listing` lacks, one page at a time | length |
//! | `rehash` | all blobs, one at a time | content |
//! | `verify`, and the drill of a restore | blobs that the `listing` lacks; with `--hash`, all | length; with `--hash`, content |
//! | `second_store::lost_writes` | the newest objects | last byte, and content after damage |
//!
//! Damage goes to the `healer`. It copies an object back from the second store (`transfer`), or marks the blob as suspect, so that
//! the next push replaces it. `suspects` clears the mark of a blob that is back. `recount` checks the counts of the metadata.

mod healer;
pub(crate) mod listing;
mod recount;
mod rehash;
pub(crate) mod scan;
mod scrub;
mod suspects;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;
pub(crate) mod verify;

pub(crate) use healer::{Healer, Losses};

use crate::gc;
use flotilla_base::{config, workers::Supervisor};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

/// Starts the periodic checks. Their settings and their metrics are among those of garbage collection.
pub(crate) fn run(supervisor: &Supervisor, setup: &gc::Setup, config: &config::Gc) {
    supervisor.run(scrub::Scrub::new(setup.clone()), scrub::interval(config.scrub));
    supervisor.run(suspects::RecheckSuspects::new(setup.clone()), suspects::INTERVAL);
    if config.rehash != config::Rehash::Off {
        supervisor.run(rehash::Rehash::new(setup.clone(), config.rehash), rehash::INTERVAL);
    }
    if let Some(every) = config.recount {
        supervisor.run(recount::Recount::new(setup.clone(), every), recount::Recount::interval(every));
    }
}

/// Runs the futures, a limited number at a time, until one fails.
pub(crate) async fn run_all<T>(
    limit: usize,
    futures: Vec<impl Future<Output = anyhow::Result<T>>>,
) -> anyhow::Result<Vec<T>> {
    stream::iter(futures).buffer_unordered(limit).try_collect().await
}
