//! The queues of manifests that nothing may hold any more; `review` takes them from there. A manifest is held by a tag, by an index
//! that lists it, or by a subject that is itself held.
//!
//! A manifest without tags stays, with two exceptions:
//! - A manifest that loses an index or its subject by a delete or a sweep is `lost`, and so is a signature that goes with its
//!   image (`signatures`). It is reviewed after the grace period.
//! - Any manifest without a tag is reviewed if `untagged_ms` is set.
//!
//! The review waits while the manifest is in use, or an undo may need it (`holds`).
//!
//! Cached manifests have a queue of their own (`cached`): only their last use counts.

use super::apply::{Applied, Machine};
use super::cached::is_cached;
use super::keys::{Table, key, queued};
use super::manifests::MANIFEST_UNKNOWN;
use super::mutant::Mutant;
use super::records::scan;
use super::tables::TablesError;
use crate::Outcome;
use flotilla_proto::wire::metadata as wire;
use wire::manifest::Waits;

impl Machine<'_> {
    /// Removes a manifest that stays from its queue. The caller writes the record.
    pub(super) fn unqueue(
        &mut self,
        repository: &[u8],
        digest: &[u8],
        manifest: &mut wire::Manifest,
    ) -> Result<(), TablesError> {
        self.leave_queue(repository, digest, manifest)?;
        self.set_uncounted(repository, manifest, false)
    }

    /// Like [`Machine::unqueue`], but leaves the usage as it is.
    pub(super) fn leave_queue(
        &mut self,
        repository: &[u8],
        digest: &[u8],
        manifest: &mut wire::Manifest,
    ) -> Result<(), TablesError> {
        match manifest.waits.take() {
            Some(Waits::LostMono(at)) => self.delete(&queued(Table::ManifestDue, at, repository, digest)),
            Some(Waits::UntaggedMono(at)) => self.delete(&queued(Table::Untagged, at, repository, digest)),
            Some(Waits::UsedMono(at)) => self.delete(&queued(Table::Used, at, repository, digest)),
            None => Ok(()),
        }
    }

    /// Queues a manifest that lost an index or its subject. The caller writes the record.
    pub(super) fn queue_lost(
        &mut self,
        repository: &[u8],
        digest: &[u8],
        manifest: &mut wire::Manifest,
    ) -> Result<(), TablesError> {
        self.postpone(repository, digest, manifest)?;
        self.set_uncounted(repository, manifest, !self.has_holder(repository, digest, manifest)?)
    }

    /// Queues a manifest for a later review, and leaves the usage as it is. The caller writes the record.
    pub(super) fn postpone(
        &mut self,
        repository: &[u8],
        digest: &[u8],
        manifest: &mut wire::Manifest,
    ) -> Result<(), TablesError> {
        self.leave_queue(repository, digest, manifest)?;
        let at = self.lease_end().max(manifest.held_mono);
        manifest.waits = Some(Waits::LostMono(at));
        self.mark(&queued(Table::ManifestDue, at, repository, digest))
    }

    /// True if an index lists the manifest, or its subject exists.
    pub(super) fn has_holder(&self, id: &[u8], digest: &[u8], manifest: &wire::Manifest) -> Result<bool, TablesError> {
        let subject = manifest.subject.as_ref().map(|subject| self.manifest(id, subject)).transpose()?.flatten();
        Ok(subject.is_some() || !scan(&*self.tables, Table::Parent, &[id, digest], 1)?.is_empty())
    }

    /// Queues a manifest that has no tag any more. The caller writes the record.
    pub(super) fn queue_untagged(
        &mut self,
        repository: &[u8],
        digest: &[u8],
        manifest: &mut wire::Manifest,
    ) -> Result<(), TablesError> {
        self.unqueue(repository, digest, manifest)?;
        manifest.alone_mono = self.has_removal_level().then_some(self.cluster.mono);
        self.requeue_untagged(repository, digest, manifest, self.cluster.mono)
    }

    /// Lets the wait of an untagged manifest for its review begin at `since`. The caller writes the record.
    pub(super) fn requeue_untagged(
        &mut self,
        repository: &[u8],
        digest: &[u8],
        manifest: &mut wire::Manifest,
        since: u64,
    ) -> Result<(), TablesError> {
        if let Some(Waits::UntaggedMono(before)) = manifest.waits.filter(|_| self.has_removal_level()) {
            manifest.alone_mono.get_or_insert(before);
        }
        self.leave_queue(repository, digest, manifest)?;
        manifest.waits = Some(Waits::UntaggedMono(since));
        self.mark(&queued(Table::Untagged, since, repository, digest))
    }

    /// Updates the queue entry of a manifest after a push or an undelete. The caller writes the record.
    pub(super) fn settle(
        &mut self,
        repository: &[u8],
        digest: &[u8],
        manifest: &mut wire::Manifest,
    ) -> Result<(), TablesError> {
        if manifest.tags > 0 {
            return self.unqueue(repository, digest, manifest);
        }
        // A listed manifest is never removed before its index, so it need not be queued.
        let listed = !scan(&*self.tables, Table::Parent, &[repository, digest], 1)?.is_empty();
        if manifest.waits.is_some() || !listed {
            self.queue_untagged(repository, digest, manifest)?;
        }
        Ok(())
    }

    /// Removes a manifest from its queue, because a new index lists it.
    pub(super) fn hold(&mut self, repository: &[u8], digest: &[u8]) -> Result<(), TablesError> {
        let has_queue = |child: &wire::Manifest| (child.waits.is_some() || child.uncounted) && !is_cached(child);
        if let Some(mut child) = self.manifest(repository, digest)?.filter(has_queue) {
            self.unqueue(repository, digest, &mut child)?;
            self.put(&key(Table::Manifest, &[repository, digest]), &child)?;
        }
        Ok(())
    }

    /// Queues the manifests that a removed manifest held: its children now, its referrers in later sweeps.
    pub(super) fn orphan_children(
        &mut self,
        repository: &[u8],
        digest: &[u8],
        manifest: &wire::Manifest,
    ) -> Result<(), TablesError> {
        for child in &manifest.children {
            self.lose(repository, child)?;
        }
        if !scan(&*self.tables, Table::Referrer, &[repository, digest], 1)?.is_empty() {
            self.mark(&key(Table::LostSubjects, &[repository, digest]))?;
        }
        Ok(())
    }

    pub(super) fn lose(&mut self, repository: &[u8], digest: &[u8]) -> Result<(), TablesError> {
        let Some(mut manifest) = self.manifest(repository, digest)? else { return Ok(()) };
        let waits = matches!(manifest.waits, Some(Waits::LostMono(_)));
        let is_lost = manifest.tags == 0 && !is_cached(&manifest) && !(waits && self.broken(Mutant::LoseOnce));
        manifest.held_mono = manifest.held_mono.max(self.removal.map_or(0, |removal| removal.until_mono));
        if is_lost {
            manifest.alone_mono = self.has_removal_level().then_some(self.cluster.mono);
            // Restart the wait of a queued manifest: it must stay as long as the last of its holders can be undeleted.
            self.queue_lost(repository, digest, &mut manifest)?;
        }
        if is_lost || self.removal.is_some() {
            self.put(&key(Table::Manifest, &[repository, digest]), &manifest)?;
        }
        Ok(())
    }

    pub(super) fn touch_manifest(&mut self, command: &wire::TouchManifest) -> Applied {
        let Some(repository) = self.repository(&command.repository)? else {
            return Ok(Outcome::RepositoryUnknown(wire::RepositoryUnknown {}));
        };
        let (id, digest) = (repository.id.as_ref(), command.digest.as_ref());
        let Some(mut manifest) = self.manifest(id, digest)? else { return Ok(MANIFEST_UNKNOWN) };
        let renewed = match manifest.waits {
            Some(Waits::LostMono(at)) if self.must_renew(at) => {
                self.postpone(id, digest, &mut manifest)?;
                true
            }
            Some(Waits::UntaggedMono(since)) if self.must_renew(since.saturating_add(self.delays().grace_ms)) => {
                self.requeue_untagged(id, digest, &mut manifest, self.cluster.mono)?;
                true
            }
            Some(_) | None => false,
        };
        if renewed {
            self.put(&key(Table::Manifest, &[id, digest]), &manifest)?;
        }
        Ok(Outcome::Done(wire::Done { count: u64::from(renewed) }))
    }
}
