//! The storage breakdown: what takes up the space in the first store, and when it is freed.
//!
//! Pushes and pulls keep no counters for it. A [`StorageSurvey`] reads the whole state on a thread of its own, when an operator asks,
//! and on the leader once an hour for the metrics. `advice` describes each category, and `listing` reads the store.

mod advice;
mod listing;
mod metrics;
mod survey;

pub(crate) use advice::untagged_removal;
pub(crate) use metrics::{StorageMetrics, StorageRefresh};
pub(crate) use survey::StorageSurvey;

use super::prelude::*;
use flotilla_proto::admin::storage::{GetStorage, Storage};

impl Handler for GetStorage {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Storage> {
        Ok(context.services()?.storage.answer(&self).await?)
    }
}
