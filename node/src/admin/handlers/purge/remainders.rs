//! Deletes purged layers from each place that a purge can reach, and reports all places that still have a copy.
//!
//! A purge is only complete if all places have confirmed it. A place that does not answer in time counts as having a copy.

use super::members::CacheSurvey;
use crate::{
    admin::{Services, context::Context},
    gc,
    registry::Registry,
    second_store::{SecondaryStore, is_live_in_first_store},
};
use anyhow::{Context as _, Result};
use flotilla_blobstore::{BlobStore, OldVersions};
use flotilla_client::words::{count, size};
use flotilla_metadata::{
    MetadataStore as _, View,
    clock::millis,
    inspect::{PurgePlan, digest_text},
    state::sites,
};
use flotilla_proto::{
    admin::purge::{Place, Purge, Remainder},
    browse::Time,
    metadata::{HOUR_MS, PURGE_PLANS_LEVEL, WORK_MAX},
    time::rfc3339,
    wire::metadata as wire,
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

/// Longest wait for one request to a store, and for the caches.
const WAIT_MAX: Duration = Duration::from_secs(8);
/// Longest wait for the members to agree on their history.
const AGREEMENT_WAIT: Duration = Duration::from_secs(20);
/// Time between two looks during these waits.
const POLL: Duration = Duration::from_millis(100);
/// Number of objects that a purge deletes from the first store itself, looks for in the second store, and lists.
const KEYS_MAX: usize = WORK_MAX;

/// The stores from which a purge deletes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    FirstStore,
    /// Both; the second one after the delay for admins.
    SecondStoreLater,
    SecondStoreNow,
}

/// The end of one purge.
pub(super) struct Cleanup<'a> {
    node: &'a Services,
    registry: &'a Registry,
    secondary: &'a SecondaryStore,
    plan: PurgePlan,
    reach: Reach,
    cluster: wire::Cluster,
    /// The objects of the blobs that go.
    keys: BTreeSet<String>,
}

impl<'a> Cleanup<'a> {
    pub(super) fn new(context: &'a Context, plan: PurgePlan, reach: Reach) -> Result<Self> {
        let node = context.services()?;
        let keys = plan.blobs.values().flat_map(|copies| copies.keys.iter().cloned()).collect();
        Ok(Self {
            node,
            registry: context.registry(),
            secondary: &node.secondary,
            plan,
            reach,
            cluster: node.raft.view()?.cluster()?,
            keys,
        })
    }

    /// The report of a dry run.
    pub(super) async fn predict(self) -> Result<Purge> {
        let mut remaining = Vec::from_iter(self.kept_in_registry());
        if self.reach != Reach::SecondStoreNow {
            remaining.extend(self.in_second_store(self.keys.clone(), None)?);
        }
        remaining.extend(self.out_of_reach().await?);
        Ok(Purge { remaining, ..self.plan.report })
    }

    /// Deletes the freed objects, waits for the backups and the caches, and returns the final report.
    pub(super) async fn run(mut self) -> Result<Purge> {
        let raft = &*self.node.raft;
        let first_store = self.node.verifier.store();
        let index = raft.applied_index();
        let mut remaining = Vec::from_iter(self.kept_in_registry());
        remaining.extend(self.find_survivors(&raft.view()?)?);

        if let Err(error) = self.delete_from_first_store().await {
            warn!("cannot delete the purged objects yet; garbage collection will: {error:#}");
        }
        remaining.extend(self.in_first_store(&raft.view()?)?);

        let first_backup = self.secondary.await_backup(first_store, index);
        let (has_backup, in_second_store, in_caches) =
            tokio::join!(first_backup, self.follow_to_second_store(index), self.await_caches());
        remaining.extend((!has_backup).then(|| missing_backup(&**first_store)));
        remaining.extend(in_second_store?.into_iter().chain(in_caches));
        remaining.extend(self.out_of_reach().await?);
        Ok(Purge { complete: remaining.is_empty(), remaining, ..self.plan.report })
    }

    /// The parts and layers that the plan leaves.
    fn kept_in_registry(&self) -> Option<Remainder> {
        let Purge { kept_manifests, kept_layers, running, more, .. } = &self.plan.report;
        let detail = match self.plan.leaked_layer.map(|layer| layer.to_string()) {
            Some(leaked) if kept_layers.iter().any(|layer| layer.digest == leaked) => {
                format!("The layer {leaked} stays.")
            }
            Some(_) => return None,
            None if kept_manifests.len() + kept_layers.len() > 0 => {
                "The registry still serves what the plan lists as staying. If any of it contains a secret, run \
                 `flotillactl delete --purge --everywhere` with its digest."
                    .to_owned()
            }
            None if *more => "The trash has more than one purge handles: run the command again.".to_owned(),
            None if running.count > 0 => format!("The trash keeps {}.", count(running.count, "running item")),
            None => return None,
        };
        Some(Remainder::new(Place::Registry, detail))
    }

    /// The planned manifests and layers that have not gone. Their objects no longer count as purged.
    fn find_survivors(&mut self, view: &View) -> Result<Vec<Remainder>> {
        let mut used = Vec::new();
        for command in &self.plan.image_commands {
            for digest in command.images.iter().chain(&command.parts) {
                if view.live_or_deleted(&command.repository_id, digest)?.is_some() {
                    used.push(format!("{}@{}", command.repository, digest_text(digest)));
                }
            }
        }

        let mut waiting_keys = BTreeSet::new();
        for (digest, copies) in &self.plan.blobs {
            if view.is_being_purged(digest)? {
                self.plan.report.waiting_bytes += copies.bytes;
                waiting_keys.extend(copies.keys.iter().cloned());
            } else if view.stored_blob(digest)?.is_some() {
                used.push(digest_text(digest));
                self.plan.report.bytes -= copies.bytes;
                copies.keys.iter().for_each(|key| _ = self.keys.remove(key));
            }
        }

        let mut remaining = Vec::new();
        if !used.is_empty() {
            let detail =
                format!("A client has begun to use these during the purge, so they stay: {}.", used.join(", "));
            remaining.push(Remainder::new(Place::Registry, detail));
        }
        if self.plan.report.waiting_bytes > 0 {
            let detail = format!(
                "A push in progress may need {}, or a member that has restarted or is down may have served one. These \
                 layers cannot be pulled. They leave the stores and the blob caches once their \
                 repository has had no push, and no node has restarted, for a minute.",
                size(self.plan.report.waiting_bytes)
            );
            remaining.push(with_keys(Place::FirstStore, detail, &waiting_keys, ""));
        }
        Ok(remaining)
    }

    async fn delete_from_first_store(&self) -> Result<()> {
        let Services { raft, verifier, layer_release, .. } = self.node;

        // Nothing may be deleted until the members have compared their histories, which takes a moment after a start.
        let deadline = Instant::now() + AGREEMENT_WAIT;
        while !raft.is_agreed() && !self.keys.is_empty() && Instant::now() < deadline {
            sleep(POLL).await;
        }
        layer_release.start_deletes().await?;
        let some_keys = Vec::from_iter(self.keys.iter().take(KEYS_MAX));
        in_time(gc::delete_now(&**raft, &**verifier.store(), &some_keys)).await
    }

    /// The freed objects whose deletion the first store has not confirmed.
    fn in_first_store(&self, view: &View) -> Result<Option<Remainder>> {
        let mut left = BTreeSet::new();
        for (digest, copies) in &self.plan.blobs {
            for key in &copies.keys {
                if view.object(key)?.is_some() && view.stored_blob(digest)?.is_none() {
                    left.insert(key.clone());
                }
            }
        }
        let detail = format!(
            "Garbage collection is still deleting {} from {}: see `flotillactl gc status`.",
            count(left.len() as u64, "object"),
            self.node.verifier.store().describe()
        );
        Ok((!left.is_empty()).then(|| with_keys(Place::FirstStore, detail, &left, "")))
    }

    /// Waits until the second store knows of the purge at `index`, and deletes its copies if the caller may do that.
    async fn follow_to_second_store(&self, index: u64) -> Result<Vec<Remainder>> {
        let Some(store) = self.secondary.store() else { return Ok(Vec::new()) };

        // The backup follows the copies of its blobs. Without it, a copy may still be on its way, and would outlast a deletion.
        if !self.secondary.await_backup(&store, index).await {
            let copies = self.in_second_store(self.keys.clone(), None)?;
            return Ok([missing_backup(&*store)].into_iter().chain(copies).collect());
        }

        let failure = match self.reach {
            Reach::SecondStoreNow => self.delete_from_second_store().await.err(),
            Reach::FirstStore | Reach::SecondStoreLater => None,
        };
        let mut copies = self.keys.clone();
        if copies.len() <= KEYS_MAX
            && let Ok(found) = in_time(self.secondary.copies_among(&copies)).await
        {
            copies = found.into_iter().map(|(key, _)| key.to_string()).collect();
        }
        Ok(Vec::from_iter(self.in_second_store(copies, failure)?))
    }

    async fn delete_from_second_store(&self) -> Result<()> {
        let view = self.node.raft.view()?;
        let mut freed = BTreeSet::new();
        for (digest, copies) in &self.plan.blobs {
            for key in &copies.keys {
                if view.stored_blob(digest)?.is_none() && !is_live_in_first_store(&view, key)? {
                    freed.insert(key.clone());
                }
            }
        }
        drop(view);
        self.secondary.delete_purged(&freed).await?;
        self.secondary.end_finished_purges().await
    }

    /// Describes the `copies` that the second store has. `failure` is that of their deletion.
    fn in_second_store(&self, copies: BTreeSet<String>, failure: Option<anyhow::Error>) -> Result<Option<Remainder>> {
        let Some(store) = self.secondary.store().filter(|_| !copies.is_empty()) else { return Ok(None) };
        let until = self.second_store_deadline()?;
        let detail = format!(
            "The second store, {}, keeps {} {}. {}",
            store.describe(),
            count(copies.len() as u64, "object"),
            until.map_or("for ever".to_owned(), |until| format!("until {}", rfc3339(until.0))),
            failure.map_or(
                "An operator can end that with `flotillactl store purge`, once the first store is done.".to_owned(),
                |error| { format!("Their deletion has failed: {error:#}.") }
            )
        );
        Ok(Some(Remainder { until, ..with_keys(Place::SecondStore, detail, &copies, "") }))
    }

    /// The time by which the second store loses the last of the blobs.
    fn second_store_deadline(&self) -> Result<Option<Time>> {
        let unscheduled = match self.reach {
            Reach::FirstStore => self.secondary.retention(),
            reach => self.secondary.purge_delay(reach == Reach::SecondStoreNow),
        };
        let Some(unscheduled_ms) = unscheduled.map(millis) else { return Ok(None) };

        let scheduled = self.node.raft.view()?.scheduled_purges()?;
        let wait_ms = |blob| {
            let first = scheduled.iter().find(|it| it.purge.blobs.binary_search(blob).is_ok());
            first.map_or(unscheduled_ms, |it| it.purge.due_mono.saturating_sub(self.cluster.mono))
        };
        Ok(self.plan.blobs.keys().map(wait_ms).max().map(|ms| Time(self.cluster.wall.saturating_add(ms))))
    }

    async fn await_caches(&self) -> Option<Remainder> {
        if self.keys.is_empty() || self.cluster.feature_level < PURGE_PLANS_LEVEL {
            return None;
        }
        let Services { raft, fleet, .. } = self.node;
        let deadline = Instant::now() + WAIT_MAX;
        let survey = loop {
            let survey = CacheSurvey::take(raft, self.registry, fleet, self.cluster.removed).await;
            if survey.running.is_empty() || Instant::now() >= deadline {
                break survey;
            }
            sleep(POLL).await;
        };

        let nodes = Vec::from_iter(survey.silent.into_iter().chain(survey.running));
        let detail =
            format!("These nodes drop the layers from their blob caches when they are back: {}.", nodes.join(", "));
        (!nodes.is_empty()).then(|| Remainder::new(Place::BlobCache, detail))
    }

    /// The places from which no purge of this cluster deletes.
    async fn out_of_reach(&self) -> Result<Vec<Remainder>> {
        let mut remaining = Vec::new();
        if !self.keys.is_empty() {
            remaining.extend(old_versions(&**self.node.verifier.store(), &self.keys, self.cluster.wall).await);
            if let Some(store) = self.secondary.store() {
                remaining.extend(unknown_copies(self.secondary, &self.cluster));
                let deleted = if self.reach == Reach::SecondStoreNow { None } else { self.second_store_deadline()? };
                remaining.extend(old_versions(&*store, &self.keys, deleted.map_or(self.cluster.wall, |at| at.0)).await);
            } else if self.cluster.second_store.is_some() {
                let detail = "The cluster has a second store, but this node has no backup.store: repeat the purge at a node that has.";
                remaining.push(Remainder::new(Place::SecondStore, detail.to_owned()));
            }
            if self.cluster.feature_level < PURGE_PLANS_LEVEL {
                let detail = "The blob caches of members and stateless nodes keep the layers until `flotillactl cluster upgrade`.";
                remaining.push(Remainder::new(Place::BlobCache, detail.to_owned()));
            }
        }
        if self.cluster.adoption.is_some_and(|adoption| adoption.committed_mono.is_none()) {
            let detail = "Layers that were adopted from registry:2 stay in its storage, and in the blob caches. Purge them after \
                          `flotillactl adopt commit`.";
            remaining.push(Remainder::new(Place::AdoptedStorage, detail.to_owned()));
        }
        remaining.extend(self.at_other_sites(&self.node.raft.view()?)?);
        Ok(remaining)
    }

    fn at_other_sites(&self, view: &View) -> Result<Vec<Remainder>> {
        let repositories = BTreeSet::from_iter(self.plan.image_commands.iter().map(|command| &command.repository));
        let is_trash = self.plan.report.deleted_until.is_some() && self.plan.report.lost.count > 0;
        // Nothing records which repositories have had a layer.
        let may_concern_all = is_trash || self.plan.leaked_layer.is_some();
        let mut details = Vec::new();
        for pairing in view.pairings()? {
            if may_concern_all || repositories.iter().any(|name| sites::applies_to(&pairing, name)) {
                let address = [&pairing.url, &pairing.peer_url].into_iter().find(|url| !url.is_empty());
                details.push(format!(
                    "The other side of the replication rule {}{} may keep a copy, also in its trash. Purge it there, too.",
                    pairing.rule,
                    address.map(|url| format!(", {url},")).unwrap_or_default()
                ));
            }
        }
        for name in repositories {
            if view.repository(&name.parse()?)?.is_some_and(|repository| repository.cached) {
                details.push(format!(
                    "The next pull of {name} fetches the image from its upstream again, unless it is deleted there."
                ));
            }
        }
        Ok(details.into_iter().map(|detail| Remainder::new(Place::OtherSite, detail)).collect())
    }
}

pub(super) fn missing_backup(store: &dyn BlobStore) -> Remainder {
    let detail = format!(
        "The metadata backup in {} does not have the purge yet, so a restore from there would undo it: see `flotillactl status`.",
        store.describe()
    );
    Remainder::new(Place::MetadataBackup, detail)
}

/// Copies in the second store whose keys the state cannot know, because they were collected before its records begin.
pub(super) fn unknown_copies(secondary: &SecondaryStore, cluster: &wire::Cluster) -> Option<Remainder> {
    let since_mono = if cluster.feature_level < PURGE_PLANS_LEVEL { cluster.mono } else { cluster.removed_since_mono };
    let since = cluster.wall.saturating_sub(cluster.mono.saturating_sub(since_mono));
    let until = secondary.retention().map(|retention| Time(since.saturating_add(millis(retention))));
    if since_mono == 0 || until.is_some_and(|until| until.0 < cluster.wall) {
        return None;
    }
    let detail = format!(
        "If garbage collection or a restore removed another upload of a layer before {}, the second store keeps that copy {}.",
        rfc3339(since),
        until.map_or("for ever".to_owned(), |until| format!("until {} at most", rfc3339(until.0)))
    );
    Some(Remainder { until, ..Remainder::new(Place::SecondStore, detail) })
}

/// The versions that a bucket keeps of objects that are deleted at the wall time `deleted`.
pub(super) async fn old_versions(store: &dyn BlobStore, keys: &BTreeSet<String>, deleted: u64) -> Option<Remainder> {
    let unknown = OldVersions { prefix: String::new(), is_certain: false, expiry_days: None };
    let OldVersions { prefix, is_certain, expiry_days } =
        timeout(WAIT_MAX, store.old_versions()).await.unwrap_or(Some(unknown))?;

    // S3 rounds the time up to the next midnight.
    let until = expiry_days.map(|days| Time((deleted + u64::from(days) * 24 * HOUR_MS).next_multiple_of(24 * HOUR_MS)));
    let bucket = store.describe();
    let keeps = match is_certain {
        true => format!("Versioning is enabled, so {bucket} keeps old versions"),
        false => format!("If versioning or soft deletion is enabled, {bucket} keeps old versions"),
    };
    let end = match until {
        Some(until) => format!("Its lifecycle rule removes them, and frees their space, at {}", rfc3339(until.0)),
        None => "No lifecycle rule is known to remove them, or to free their space".to_owned(),
    };
    let detail =
        format!("{keeps} of {}. {end}. The store's own tools can delete them now.", count(keys.len() as u64, "object"));
    Some(Remainder { until, ..with_keys(Place::OldVersions, detail, keys, &prefix) })
}

fn with_keys(place: Place, detail: String, keys: &BTreeSet<String>, prefix: &str) -> Remainder {
    let listed = keys.iter().filter(|_| keys.len() <= KEYS_MAX).map(|key| format!("{prefix}{key}"));
    Remainder { keys: listed.collect(), ..Remainder::new(place, detail) }
}

async fn in_time<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(WAIT_MAX, request).await.context("the store does not answer")?
}
