//! The last pull of each manifest. A node remembers the pulls of a few seconds, and records only those that retention or the
//! eviction of cached images must know, so few pulls cause a log entry.

use super::Registry;
use crate::auth::{Grant, Pull};
use crate::metadata::Error;
use flotilla_proto::{
    metadata::WORK_MAX,
    oci::{Digest, RepositoryName},
    wire::metadata as wire,
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, HashSet},
    iter::once,
    mem::take,
    time::Duration,
};
use wire::manifest::Waits;

/// Maximum number of manifests that a node remembers. Further ones are ignored.
const NOTED_MAX: usize = 100_000;
/// The use of a cached manifest is recorded if the last recorded one is older than this part of the time for which it stays.
const SHARE: u64 = 16;

/// Manifests whose pulls this node has not recorded yet.
pub(super) type Noted = Mutex<HashSet<(RepositoryName, Digest)>>;

impl Registry {
    /// Remembers that a client has asked for a manifest.
    pub fn note_pull(&self, grant: &Grant<Pull>, digest: Digest) {
        let (pull, mut noted) = ((grant.repository().clone(), digest), self.0.pulls.lock());
        if noted.len() < NOTED_MAX {
            noted.insert(pull);
        }
    }

    /// Records the remembered pulls, and returns the number of changed manifests. After an error, they are still remembered.
    /// `cached_ttl` is the time for which cached images stay, if no size limits that.
    pub async fn record_pulls(&self, cached_ttl: Option<Duration>) -> Result<u64, Error> {
        let noted = take(&mut *self.0.pulls.lock());
        if noted.is_empty() {
            return Ok(0);
        }
        let record = async {
            let mut count = 0;
            for manifests in self.outdated(&noted, cached_ttl)?.chunks(WORK_MAX) {
                count += self.0.metadata.change(wire::UseManifests { manifests: manifests.to_vec() }).await?.count;
            }
            Ok(count)
        };
        let recorded = record.await;
        if recorded.is_err() {
            let mut newer = self.0.pulls.lock();
            let room = NOTED_MAX.saturating_sub(newer.len());
            newer.extend(noted.into_iter().take(room));
        }
        recorded
    }

    /// The pulled manifests whose record is too old. The cached children of a cached index count as pulled, too, because clients
    /// only request what they lack.
    fn outdated(
        &self,
        noted: &HashSet<(RepositoryName, Digest)>,
        cached_ttl: Option<Duration>,
    ) -> Result<Vec<wire::LinkId>, Error> {
        let view = self.0.metadata.view()?;
        let (wire::Cluster { mono, keeping, .. }, step) = (view.cluster()?, self.rules(&view)?.pull_step_ms());
        let cached_age = match cached_ttl {
            Some(ttl) => u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
            None => mono.saturating_sub(view.longest_unused()?.unwrap_or(mono)),
        };
        let is_outdated = |manifest: wire::Manifest| match manifest.waits {
            Some(Waits::UsedMono(at)) => mono.saturating_sub(at) > cached_age / SHARE,
            // Only a pull after the removal of its holder keeps it.
            Some(Waits::LostMono(_))
                if manifest.alone_mono.is_some_and(|lost| (manifest.pulled_mono..mono).contains(&lost)) =>
            {
                true
            }
            _ => keeping.is_some() && (manifest.pulled_wall == 0 || mono >= manifest.pulled_mono + step),
        };
        let mut outdated = BTreeSet::new();
        for (name, digest) in noted {
            let Some(id) = view.repository(name)?.map(|repository| repository.id) else { continue };
            let Some(pulled) = view.manifest(id, digest)? else { continue };
            let children = pulled.children.iter().filter(|_| matches!(pulled.waits, Some(Waits::UsedMono(_))));
            for digest in once(*digest).chain(children.filter_map(|child| Digest::from_bytes(child))) {
                outdated.extend(view.manifest(id, &digest)?.is_some_and(is_outdated).then_some((id, digest)));
            }
        }
        let ids = outdated.into_iter().map(|(id, digest)| wire::LinkId {
            repository_id: id.as_bytes().to_vec().into(),
            digest: digest.to_bytes().into(),
        });
        Ok(ids.collect())
    }
}
