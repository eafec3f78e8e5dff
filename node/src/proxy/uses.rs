//! Records that cached manifests are in use. Nodes remember the pulls of a few seconds, and write only what changes the order in
//! which manifests are evicted, so few pulls cause a log entry.

use super::Proxy;
use crate::{
    metadata,
    workers::{Report, Scope, Worker},
};
use async_trait::async_trait;
use flotilla_proto::{
    metadata::WORK_MAX,
    oci::{Digest, RepositoryName},
    wire::metadata as wire,
};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeSet, HashSet},
    iter::once,
    mem::take,
    time::Duration,
};
use tokio_util::sync::CancellationToken;
use wire::manifest::Waits;

/// Maximum number of manifests that a node remembers. Further ones are ignored.
const NOTED_MAX: usize = 100_000;
/// A use is recorded if the last recorded one is older than this part of the time since which the longest unused manifest was not
/// pulled, or of `proxy.ttl`.
const SHARE: u64 = 16;

/// Manifests that clients have pulled since the last pass.
#[derive(Default)]
pub(super) struct Noted(Mutex<HashSet<(RepositoryName, Digest)>>);

impl Noted {
    /// Remembers that a manifest was pulled.
    pub(super) fn add(&self, repository: &RepositoryName, digest: Digest) {
        let mut noted = self.lock();
        if noted.len() < NOTED_MAX {
            noted.insert((repository.clone(), digest));
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<(RepositoryName, Digest)>> {
        self.0.lock()
    }
}

/// Worker that records which manifests are in use, and caches the tags of those that clients have requested by digest.
pub struct Uses(Proxy);

impl Uses {
    /// Time between two passes.
    pub const INTERVAL: Duration = Duration::from_secs(5);

    /// Creates the worker for the pulls through `proxy`.
    pub fn new(proxy: Proxy) -> Self {
        Self(proxy)
    }

    /// The pulled manifests whose recorded use is too old. The children of an index that are cached count as pulled, too, because
    /// clients only request what they lack.
    fn outdated(&self, noted: HashSet<(RepositoryName, Digest)>) -> Result<Vec<wire::LinkId>, metadata::Error> {
        let inner = &self.0.0;
        let view = inner.parts.metadata.view()?;
        let (mono, Some(oldest)) = (view.mono()?, view.longest_unused()?) else { return Ok(Vec::new()) };
        let age = match inner.config.ttl {
            Some(ttl) if inner.config.size.is_none() => u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
            _ => mono.saturating_sub(oldest),
        };
        let mut outdated = BTreeSet::new();
        for (name, digest) in noted {
            let Some(repository) = view.repository(&name)? else { continue };
            let Some(pulled) = view.manifest(repository.id, &digest)? else { continue };
            for digest in once(digest).chain(pulled.children.iter().filter_map(|child| Digest::from_bytes(child))) {
                let waits = view.manifest(repository.id, &digest)?.and_then(|manifest| manifest.waits);
                if let Some(Waits::UsedMono(at)) = waits
                    && mono.saturating_sub(at) > age / SHARE
                {
                    outdated.insert((repository.id, digest));
                }
            }
        }
        let id = |(repository, digest): (metadata::query::RepositoryId, Digest)| wire::LinkId {
            repository_id: repository.as_bytes().to_vec().into(),
            digest: digest.to_bytes().into(),
        };
        Ok(outdated.into_iter().map(id).collect())
    }
}

#[async_trait]
impl Worker for Uses {
    const NAME: &'static str = "proxy_uses";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        self.0.cache_resolved().await?;
        let noted = take(&mut *self.0.0.noted.lock());
        if noted.is_empty() {
            return Ok(Report::default());
        }
        let outdated = self.outdated(noted)?;
        for manifests in outdated.chunks(WORK_MAX) {
            self.0.0.parts.metadata.change(wire::UseManifests { manifests: manifests.to_vec() }).await?;
        }
        Ok(Report { done: outdated.len() as u64, more: false })
    }
}
