//! Manifests of the pull-through cache. Clients pull only the blobs that they lack, so a repository may not have all blobs of a
//! cached manifest. References to missing blobs are counted too, and a blob that is fetched later starts with this count.
//!
//! Only its last use keeps a cached manifest, whatever points to it. The blobs go with the last manifest that references them.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key, queued, split_queued};
use super::manifests::{is_well_formed, set};
use super::records::{damaged, scan};
use super::repositories::is_name;
use super::tables::TablesError;
use crate::Outcome;
use flotilla_proto::metadata::{TAGS_DELETED_MAX, WORK_MAX};
use flotilla_proto::{oci::RepositoryName, wire::metadata as wire};
use wire::manifest::Waits;

/// Number of removed manifests, tags and references after which a command removes no further manifest.
const ITEMS_MAX: usize = 2_000;

/// True for manifests of the pull-through cache.
pub(super) fn is_cached(manifest: &wire::Manifest) -> bool {
    matches!(manifest.waits, Some(Waits::UsedMono(_)))
}

impl Machine<'_> {
    pub(super) fn cache_manifest(&mut self, command: &wire::CacheManifest) -> Applied {
        let Some(manifest) = command.manifest.as_ref().filter(|manifest| is_well_formed(manifest)) else {
            return Ok(UNSUPPORTED);
        };
        let is_pushed = |repository: &wire::Repository| repository.manifests > 0 && !repository.cached;
        if self.repository(&manifest.repository)?.as_ref().is_some_and(is_pushed) {
            return Ok(UNSUPPORTED);
        }
        self.write_manifest(manifest, set(&manifest.blobs), set(&manifest.children), true)
    }

    /// Queues a cached manifest by its use now. The caller writes the record.
    pub(super) fn queue_used(
        &mut self,
        repository: &[u8],
        digest: &[u8],
        manifest: &mut wire::Manifest,
    ) -> Result<(), TablesError> {
        self.unqueue(repository, digest, manifest)?;
        manifest.waits = Some(Waits::UsedMono(self.cluster.mono));
        self.mark(&queued(Table::Used, self.cluster.mono, repository, digest))
    }

    pub(super) fn use_manifests(&mut self, command: &wire::UseManifests) -> Applied {
        if command.manifests.len() > WORK_MAX || command.pulls.len() > WORK_MAX || command.pullers.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        self.count_pulls(&command.pulls)?;
        self.record_pullers(&command.pullers)?;
        self.record_pulls(&command.manifests, false)
    }

    pub(super) fn record_past_pulls(&mut self, command: &wire::RecordPastPulls) -> Applied {
        if command.pulls.len() > WORK_MAX || self.cluster.retention.is_none() {
            return Ok(UNSUPPORTED);
        }

        let id = &command.repository_id;
        let mut count = 0;
        for wire::PastPull { digest, at_wall } in &command.pulls {
            let wall = self.cluster.wall.min(*at_wall);
            let manifest = self.manifest(id, digest)?;
            let Some(mut manifest) = manifest.filter(|manifest| manifest.pulled_wall < wall) else { continue };

            let age = self.cluster.wall - wall;
            manifest.pulled_wall = wall;
            manifest.pulled_mono = manifest.pulled_mono.max(self.cluster.mono.saturating_sub(age));
            self.put(&key(Table::Manifest, &[id, digest]), &manifest)?;
            self.record_past_pull(id, wall)?;
            count += 1;
        }
        Ok(Outcome::Done(wire::Done { count }))
    }

    pub(super) fn record_pulls(&mut self, manifests: &[wire::LinkId], is_elsewhere: bool) -> Applied {
        let mut count = 0;
        for wire::LinkId { repository_id, digest } in manifests {
            let has_pulls = self.cluster.retention.is_some();
            let manifest = self.manifest(repository_id, digest)?.filter(|manifest| has_pulls || is_cached(manifest));
            let Some(mut manifest) = manifest else { continue };
            if is_cached(&manifest) {
                self.queue_used(repository_id, digest, &mut manifest)?;
            }
            if has_pulls {
                (manifest.pulled_mono, manifest.pulled_wall) = (self.cluster.mono, self.cluster.wall.max(1));
                manifest.pulled_elsewhere = is_elsewhere;
                self.note_pull(repository_id)?;
            }
            self.put(&key(Table::Manifest, &[repository_id, digest]), &manifest)?;
            count += 1;
        }
        Ok(Outcome::Done(wire::Done { count }))
    }

    pub(super) fn evict_manifests(&mut self, command: &wire::EvictManifests) -> Applied {
        let limit = usize::try_from(command.limit).unwrap_or(WORK_MAX).min(WORK_MAX);
        let (mut count, mut items) = (0, 0);
        if self.collects() {
            for entry in self.due(Table::Used, command.until_mono, limit)? {
                if items >= ITEMS_MAX {
                    break;
                }
                let (_, repository, digest) = split_queued(&entry).ok_or_else(|| damaged("used manifest", &entry))?;
                items += self.evict(repository, digest)?;
                count += 1;
            }
        }
        Ok(Outcome::Done(wire::Done { count }))
    }

    /// Removes a cached manifest with its tags and with the blobs that only it references. Nothing goes to the trash, because the
    /// upstream has it. One that runs counts as used now. Returns the number of changed items.
    fn evict(&mut self, id: &[u8], digest: &[u8]) -> Result<usize, TablesError> {
        let record = key(Table::Manifest, &[id, digest]);
        let mut manifest = self.manifest(id, digest)?.ok_or_else(|| damaged("queued manifest", &record))?;
        let mut repository = self.repository_by_id(id)?;
        if !self.holds(&repository).sources(digest, &manifest, None)?.is_empty() {
            self.queue_used(id, digest, &mut manifest)?;
            self.put(&record, &manifest)?;
            return Ok(1 + manifest.children.len());
        }
        let prefix = key(Table::TagOf, &[id, digest]).len();
        let tags = scan(&*self.tables, Table::TagOf, &[id, digest], TAGS_DELETED_MAX as usize)?;
        for (entry, _) in &tags {
            self.drop_tag(id, &entry[prefix..])?;
            self.delete(entry)?;
            repository.tags = repository.tags.saturating_sub(1);
            manifest.tags = manifest.tags.saturating_sub(1);
        }
        if manifest.tags > 0 {
            // It stays in the queue for the next command.
            self.put(&record, &manifest)?;
        } else {
            self.remember_manifest(id, digest, &manifest, false)?;
            self.drop_manifest(&mut repository, digest, &mut manifest)?;
            if !repository.cached {
                // It may have held manifests that were pushed after the configuration had changed.
                self.orphan_children(id, digest, &manifest)?;
            }
            for blob in &manifest.blobs {
                // Leases are for clients that push, so they only matter in a repository with pushed manifests.
                let link = self.blob_link(id, blob)?.filter(|link| link.references == 0 && repository.cached);
                if let Some(link) = link {
                    self.drop_link(&mut repository, blob, link)?;
                }
            }
        }
        self.put_repository(&repository)?;
        Ok(1 + tags.len() + manifest.blobs.len())
    }

    pub(super) fn pause_upstream(&mut self, command: &wire::PauseUpstream) -> Applied {
        let wire::PauseUpstream { upstream, pause_ms, repository, reference } = command;
        if !is_name(upstream) || repository.len() > RepositoryName::MAX || reference.len() > RepositoryName::MAX {
            return Ok(UNSUPPORTED);
        }
        let record = key(Table::Pause, &[upstream.as_bytes()]);
        let until_mono = self.cluster.mono.saturating_add(*pause_ms);
        let before: Option<wire::Pause> = self.get(&record)?;
        // Several nodes may report the same limit.
        let changes = match (pause_ms, &before) {
            (0, before) => before.is_some(),
            (_, Some(before)) => before.until_mono < until_mono,
            (_, None) => true,
        };
        if changes && *pause_ms == 0 {
            self.delete(&record)?;
        } else if changes {
            let (repository, reference) = (repository.clone(), reference.clone());
            self.put(&record, &wire::Pause { until_mono, pause_ms: *pause_ms, repository, reference })?;
        }
        Ok(Outcome::Done(wire::Done { count: u64::from(changes) }))
    }
}
