//! Gives the healer the objects that the primary lacks: those that pulls have missed, and all after the primary has changed.
//!
//! The marker of a new primary says that it is unchecked. After a loss, the check has two passes. The first only lists both stores
//! to find what neither has, because pushes wait for that. The second copies back the rest, which may take hours. A planned switch
//! only needs the second.

use super::SecondaryStore;
use crate::{
    integrity::{
        Losses,
        listing::Comparison,
        transfer::{COPIES, key_of},
    },
    storage::{
        marker::{Marker, Role, Unchecked},
        roles::marker_of,
        task::retry,
    },
};
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Scope, Worker};
use flotilla_blobstore::{BlobStore, Key};
use flotilla_metadata::{MetadataStore as _, query::LiveObject};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;
use tracing::info;

/// One pass over all objects of a new primary.
struct Check {
    cause: Unchecked,
    comparison: Comparison,
    /// `None` if there is none, or if it is the store that was lost.
    secondary: Option<Arc<dyn BlobStore>>,
    results: Results,
    /// True if the secondary has objects that this pass has not copied back.
    needs_refill: bool,
}

/// Largest number of failed objects that are tried again by themselves. If more fail, the cause is the store.
const FAILED_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Results {
    healed: u64,
    pub(super) losses: Losses,
    /// The last error.
    pub(super) failure: Option<anyhow::Error>,
    /// The objects that could not be checked or copied, as long as they are few.
    failed: BTreeSet<Key>,
}

impl Results {
    /// Takes the objects to try again. `None` if they are so many that the whole check must be repeated.
    pub(super) fn take_failed(&mut self) -> Option<Vec<Key>> {
        let failed = std::mem::take(&mut self.failed);
        (failed.len() <= FAILED_MAX).then(|| failed.into_iter().collect())
    }
}

/// The reason to check a primary with this role. No check resolves a conflict.
fn due_check(role: &Role) -> Option<Unchecked> {
    role.unchecked.filter(|cause| *cause != Unchecked::Conflict)
}

impl SecondaryStore {
    /// Checks the primary whenever its marker asks for that.
    pub(super) async fn keep_checking(&self) -> Infallible {
        loop {
            self.stores.wait_until(|roles| due_check(&roles.primary).is_some()).await;
            retry!(self.tasks.check, self.check_primary());
        }
    }

    /// Makes one pass, and notes in the marker what is left to do.
    async fn check_primary(&self) -> anyhow::Result<()> {
        let role = self.stores.roles().primary;
        let Some(cause) = due_check(&role) else { return Ok(()) };
        self.raft.catch_up().await?;
        self.record_generation().await?;

        let secondary = self.remaining_secondary().await;
        let comparison = Comparison::new(&self.raft.view()?)?;
        let mut check = Check { cause, comparison, secondary, results: Results::default(), needs_refill: false };
        loop {
            // A page is repeated in place, but only the whole pass counts as a success.
            match self.check_page(&mut check).await {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => self.tasks.check.pause_after(error).await,
            }
        }
        while let Some(failure) = check.results.failure.take() {
            let is_same_check = self.stores.roles().primary == role;
            let Some(failed) = check.results.take_failed().filter(|_| is_same_check) else { return Err(failure) };
            self.tasks.check.pause_after(failure).await;
            self.heal_all(failed, &mut check.results).await;
            self.healer.record_losses(&mut check.results.losses).await?;
        }

        let primary = self.stores.primary();
        let record = self.store_record()?;
        let marker = Marker::read(&*primary).await?.filter(|marker| marker.is_of(&record));
        let marker = marker.context("its marker is gone or has changed")?;
        if marker.role == role {
            let unchecked = check.needs_refill.then_some(Unchecked::Switch);
            Marker { role: Role { unchecked, ..role }, ..marker }.write(&*primary).await?;
            // Through `primary`, so that the roles show it at once.
            primary.read_marker().await?;
            info!("all objects were looked for in {}", primary.describe());
        }
        Ok(())
    }

    /// The secondary, unless it is a former primary that does not answer. A copy that fails is waited for.
    async fn remaining_secondary(&self) -> Option<Arc<dyn BlobStore>> {
        let id = self.stores.secondary_id()?;
        let secondary = self.stores.get(id);
        let was_copy = self.monitors.report(id).marker.is_some_and(|marker| marker.role.is_copy());
        (was_copy || marker_of(&**secondary).await.is_some()).then(|| secondary.clone())
    }

    /// Returns false at the end.
    async fn check_page(&self, check: &mut Check) -> anyhow::Result<bool> {
        let Some(page) = check.comparison.page(self.raft.view()?, &*self.stores.primary()).await? else {
            self.healer.record_losses(&mut check.results.losses).await?;
            return Ok(false);
        };

        if check.cause == Unchecked::Switch {
            let keys = page.missing.iter().map(|object| key_of(&object.segment)).collect::<anyhow::Result<_>>()?;
            self.heal_all(keys, &mut check.results).await;
        } else {
            let advice = "if the second store is lost, too, remove backup.store";
            let lost = match &check.secondary {
                Some(secondary) => check.comparison.also_missing_in(&page, &**secondary).await.context(advice)?,
                None => page.missing.clone(),
            };
            check.needs_refill |= lost.len() < page.missing.len();
            check.results.losses.extend(lost.into_iter().map(|object| object.list));
        }

        self.healer.record_if_many(&mut check.results.losses).await?;
        check.comparison.pass(page);
        Ok(true)
    }

    /// An object that fails does not hold up the others.
    pub(super) async fn heal_all(&self, keys: Vec<Key>, results: &mut Results) {
        let repairs: Vec<_> = keys.into_iter().map(|key| self.heal(key.clone()).map(|result| (key, result))).collect();
        let mut repairs = stream::iter(repairs).buffer_unordered(COPIES);
        while let Some((key, result)) = repairs.next().await {
            match result {
                Ok(None) => results.healed += 1,
                Ok(Some(lost)) => _ = results.losses.insert(lost.list),
                Err(error) => {
                    results.failure = Some(error);
                    if results.failed.len() <= FAILED_MAX {
                        results.failed.insert(key);
                    }
                }
            }
        }
    }

    /// Returns the object if no store has it.
    async fn heal(&self, key: Key) -> anyhow::Result<Option<LiveObject>> {
        let is_refilling = self.stores.roles().primary.unchecked == Some(Unchecked::Switch);
        let healer = self.healer.needing_secondary(is_refilling);
        let lost = match healer.live_object(key.as_str())? {
            Some(object) if !healer.heal_object(&object.segment).await? => Some(object),
            _ => None,
        };
        self.stores.forget_damage(&key);
        Ok(lost)
    }
}

/// Worker for the objects that pulls of this node have found missing or damaged in the primary.
pub(crate) struct RepairObjects(pub(crate) Arc<SecondaryStore>);

impl RepairObjects {
    pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
}

#[async_trait]
impl Worker for RepairObjects {
    const NAME: &'static str = "object_repair";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        // While the whole store is away, each object would fail in the same way.
        if self.0.monitors.primary_problem().is_some() {
            return Ok(Report::default());
        }

        let mut results = Results::default();
        stop.run_until_cancelled(self.0.heal_all(self.0.stores.damaged(), &mut results)).await;
        self.0.healer.record_losses(&mut results.losses).await?;
        results.failure.map_or(Ok(Report { done: results.healed, more: false }), Err)
    }
}
