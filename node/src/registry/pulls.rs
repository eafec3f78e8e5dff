//! The last pull of each manifest. A node remembers the pulls of a few seconds, and records only those that retention or the
//! eviction of cached images must know, so few pulls cause a log entry. The numbers of pulls go with those entries, or
//! else are written every few minutes. The account behind a download is recorded at most once an hour for each manifest.

use super::{Manifest, Registry};
use crate::auth::{Caller, Grant, Policy, Pull};
use flotilla_metadata::{Error, clock, state::holds::platform_step_ms};
use flotilla_proto::{
    metadata::{CONFIGURATION_LEVEL, HOUR_MS, WORK_MAX},
    oci::{Digest, RepositoryName},
    wire::metadata as wire,
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    iter::once,
    mem::take,
    time::Duration,
};
use tokio::time::Instant;
use wire::manifest::Waits;

/// Maximum number of manifests that a node remembers. Further ones are ignored.
const NOTED_MAX: usize = 100_000;
/// The use of a cached manifest is recorded if the last recorded one is older than this part of the time for which it stays.
const SHARE: u64 = 16;

/// Longest time for which a number of pulls waits for a log entry.
const COUNT_INTERVAL: Duration = Duration::from_secs(300);

/// An account's further downloads of a manifest are not recorded for this long, in milliseconds.
const PULLER_STEP_MS: u64 = HOUR_MS;

/// The wall time of the last download, by repository, manifest and account.
type Downloads = HashMap<(RepositoryName, Digest, String), u64>;

/// A client that asks for a manifest.
pub(crate) struct Puller<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) user_agent: &'a [u8],
    /// True for the replication rules of another Flotilla.
    pub(crate) is_replication: bool,
}

impl Puller<'_> {
    /// False for scanners, replication rules and the callers in `ignorepulls`. They read images that nobody uses, and would keep
    /// retention from removing them.
    pub(crate) fn counts(&self, policy: &Policy, repository: &RepositoryName) -> bool {
        if self.is_replication || !policy.counts_pulls(self.caller) {
            return false;
        }

        let is_scan = policy.scans(self.caller, repository)
            && (self.user_agent.starts_with(b"trivy/") || self.caller.only_scans());
        !is_scan
    }
}

/// Numbers of pulls that this node has not recorded yet.
#[derive(Default)]
struct Counts(Mutex<Counted>);

#[derive(Default)]
struct Counted {
    by_repository: HashMap<RepositoryName, u64>,
    since: Option<Instant>,
}

impl Counts {
    /// Takes them if they have waited long enough, or if it `is_time` anyway.
    fn take(&self, is_time: bool) -> Vec<wire::PullCount> {
        let mut counted = self.0.lock();
        if !is_time && counted.since.is_none_or(|since| since.elapsed() < COUNT_INTERVAL) {
            return Vec::new();
        }
        let all = take(&mut *counted).by_repository.into_iter();
        drop(counted);
        all.map(|(name, count)| wire::PullCount { repository: name.to_string(), count }).collect()
    }
}

/// The pulls that this node has served, and not recorded yet.
#[derive(Default)]
pub(crate) struct PullTracker {
    noted: Mutex<HashSet<(RepositoryName, Digest)>>,
    counts: Counts,
    downloads: Mutex<Downloads>,
}

impl PullTracker {
    /// Adds the download of a manifest to the pulls of its repository. An index does not count: a client reads it only to find
    /// its platform.
    pub(crate) fn count(&self, grant: &Grant<Pull>, manifest: &Manifest) {
        let is_index =
            manifest.media_type.ends_with(".index.v1+json") || manifest.media_type.ends_with(".list.v2+json");
        if is_index {
            return;
        }

        let mut counted = self.counts.0.lock();
        counted.since.get_or_insert_with(Instant::now);
        if let Some(count) = counted.by_repository.get_mut(grant.repository()) {
            *count += 1;
        } else if counted.by_repository.len() < NOTED_MAX {
            counted.by_repository.insert(grant.repository().clone(), 1);
        }
    }

    /// Remembers that a client has asked for a manifest.
    pub(crate) fn note(&self, grant: &Grant<Pull>, digest: Digest) {
        let (pull, mut noted) = ((grant.repository().clone(), digest), self.noted.lock());
        if noted.len() < NOTED_MAX {
            noted.insert(pull);
        }
    }

    /// Remembers who has got the content of a manifest, also if that does not count as a use.
    pub(crate) fn note_download(&self, grant: &Grant<Pull>, digest: Digest, caller: &Caller) {
        let download = (grant.repository().clone(), digest, caller.name().unwrap_or_default().to_owned());
        let now = clock::wall_ms();
        let mut downloads = self.downloads.lock();
        if downloads.len() < NOTED_MAX {
            downloads.insert(download, now);
        }
    }

    /// Records the remembered pulls, and returns the number of changed manifests. After an error, they are still remembered.
    /// `cached_ttl` is the time for which cached images stay, if no size limits that.
    pub(crate) async fn record(&self, registry: &Registry, cached_ttl: Option<Duration>) -> Result<u64, Error> {
        let noted = take(&mut *self.noted.lock());
        let downloads = take(&mut *self.downloads.lock());
        let record = async {
            let pullers = if downloads.is_empty() { Vec::new() } else { new_pullers(registry, &downloads)? };
            let outdated = if noted.is_empty() { Vec::new() } else { outdated(registry, &noted, cached_ttl)? };
            // A write that fails may still be applied, so its numbers are dropped. Otherwise they could count twice.
            let pulls = if registry.is_degraded() {
                Vec::new()
            } else {
                self.counts
                    .take(!outdated.is_empty() || !pullers.is_empty() || registry.lifecycle().draining().is_cancelled())
            };
            let mut manifests = outdated.into_iter();
            let mut pulls = pulls.into_iter();
            let mut pullers = pullers.into_iter();
            let mut count = 0;
            while manifests.len() + pulls.len() + pullers.len() > 0 {
                let change = wire::UseManifests {
                    manifests: manifests.by_ref().take(WORK_MAX).collect(),
                    pulls: pulls.by_ref().take(WORK_MAX).collect(),
                    pullers: pullers.by_ref().take(WORK_MAX).collect(),
                };
                count += registry.metadata().change(change).await?.count;
            }
            Ok(count)
        };
        let recorded = record.await;
        if recorded.is_err() {
            let mut newer = self.noted.lock();
            let room = NOTED_MAX.saturating_sub(newer.len());
            newer.extend(noted.into_iter().take(room));

            let mut newer = self.downloads.lock();
            let room = NOTED_MAX.saturating_sub(newer.len());
            for (download, at_wall) in downloads.into_iter().take(room) {
                newer.entry(download).or_insert(at_wall);
            }
        }
        recorded
    }
}

/// The downloads of which the state has no recent record.
fn new_pullers(registry: &Registry, downloads: &Downloads) -> Result<Vec<wire::PullBy>, Error> {
    let view = registry.metadata().view()?;
    if view.cluster()?.feature_level < CONFIGURATION_LEVEL {
        return Ok(Vec::new());
    }

    let mut pullers = Vec::new();
    for ((name, digest, account), at_wall) in downloads {
        let name = view.renamed(name.as_str())?.unwrap_or_else(|| name.clone());
        let Some(id) = view.repository(&name)?.map(|repository| repository.id) else { continue };
        if view.last_pull_by(id, digest, account)?.is_none_or(|recorded| *at_wall >= recorded + PULLER_STEP_MS) {
            let manifest =
                wire::LinkId { repository_id: id.as_bytes().to_vec().into(), digest: digest.to_bytes().into() };
            pullers.push(wire::PullBy { manifest: Some(manifest), account: account.clone(), at_wall: *at_wall });
        }
    }
    Ok(pullers)
}

/// The pulled manifests whose record is too old. The cached children of a cached index count as pulled, too, because clients
/// only request what they lack.
fn outdated(
    registry: &Registry,
    noted: &HashSet<(RepositoryName, Digest)>,
    cached_ttl: Option<Duration>,
) -> Result<Vec<wire::LinkId>, Error> {
    let view = registry.metadata().view()?;
    let cluster = view.cluster()?;
    let platform_step = platform_step_ms(&cluster).unwrap_or(u64::MAX);
    let wire::Cluster { mono, retention, .. } = cluster;
    let cached_age = match cached_ttl {
        Some(ttl) => u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
        None => mono.saturating_sub(view.longest_unused()?.unwrap_or(mono)),
    };
    let is_outdated = |manifest: wire::Manifest, step: u64| match manifest.waits {
        _ if manifest.pulled_elsewhere => true,
        Some(Waits::UsedMono(at)) => mono.saturating_sub(at) > step.min(cached_age / SHARE),
        // Only a pull after the removal of its holder keeps it.
        Some(Waits::LostMono(_))
            if manifest.alone_mono.is_some_and(|lost| (manifest.pulled_mono..mono).contains(&lost)) =>
        {
            true
        }
        _ if manifest.tags == 0 && mono.saturating_sub(manifest.pulled_mono) >= platform_step => true,
        _ => retention.is_some() && (manifest.pulled_wall == 0 || mono >= manifest.pulled_mono + step),
    };
    let mut outdated = BTreeSet::new();
    for (name, digest) in noted {
        let Some(id) = view.repository(name)?.map(|repository| repository.id) else { continue };
        let Some(pulled) = view.manifest(id, digest)? else { continue };
        let step = registry.rules(&view, name.as_str())?.pull_step_ms();
        let children = pulled.children.iter().filter(|_| matches!(pulled.waits, Some(Waits::UsedMono(_))));
        for digest in once(*digest).chain(children.filter_map(|child| Digest::from_bytes(child))) {
            outdated
                .extend(view.manifest(id, &digest)?.is_some_and(|it| is_outdated(it, step)).then_some((id, digest)));
        }
    }
    let ids = outdated.into_iter().map(|(id, digest)| wire::LinkId {
        repository_id: id.as_bytes().to_vec().into(),
        digest: digest.to_bytes().into(),
    });
    Ok(ids.collect())
}
