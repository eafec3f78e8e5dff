//! The one way out. Whoever removes an image, it goes to the trash, and the breaker counts it there.
//!
//! During a removal, leases last until the end of `undo`. Records that it only touches remember that end (`held_mono`), so that no
//! later removal with a shorter lease takes away what the undelete needs. Below feature level 5, only retention has such terms.

use super::apply::{Applied, Machine};
use super::holds::Holds;
use super::keys::{Table, key};
use super::levels;
use super::tables::TablesError;
use super::usage::is_counted;
use bytes::Bytes;
use flotilla_proto::{admin::namespaces::namespace_of, wire::metadata as wire};
use std::borrow::Cow;
use wire::EventKind;

/// Terms of the removal that is being applied.
#[derive(Clone, Copy)]
pub(super) struct Removal {
    /// The run of retention; otherwise 0.
    pub(super) run: u64,
    /// End of the time in which it can be undone.
    pub(super) until_mono: u64,
    /// True if the breaker does not count its blobs.
    pub(super) is_admitted: bool,
}

/// Retention rules, and the time from which they are in force.
#[derive(Clone, Default)]
pub(super) struct Retention {
    pub(super) rules: Vec<wire::RetentionRule>,
    applied_mono: u64,
}

impl Machine<'_> {
    pub(super) fn has_removal_level(&self) -> bool {
        levels::ALL_REMOVALS_USE_TRASH.applies(&self.cluster)
    }

    /// Terms of a removal that begins now.
    pub(super) fn usual_terms(&self) -> Removal {
        let undo_ms =
            self.cluster.retention.as_ref().map_or(0, |retention| retention.undo_ms).max(self.delays().grace_ms);
        Removal { run: 0, until_mono: self.cluster.mono.saturating_add(undo_ms), is_admitted: false }
    }

    /// Applies `steps` as one removal.
    pub(super) fn removing<T>(&mut self, terms: Removal, steps: impl FnOnce(&mut Self) -> T) -> T {
        self.removal = Some(terms);
        let result = steps(self);
        self.removal = None;
        result
    }

    /// Applies a delete that a client or an operator has asked for.
    pub(super) fn deleting(&mut self, steps: impl FnOnce(&mut Self) -> Applied) -> Applied {
        // The breaker of the home has judged its automatic removals.
        let is_admitted = self.cause.follows.as_ref().is_some_and(|home| home.automatic);
        if self.has_removal_level() {
            self.removing(Removal { is_admitted, ..self.usual_terms() }, steps)
        } else {
            steps(self)
        }
    }

    /// The retention rules in the policy.
    pub(super) fn retention_rules(&self) -> Result<Retention, TablesError> {
        let policy: Option<wire::Policy> = self.get(&key(Table::Policy, &[]))?;
        let applied_mono = self.cluster.retention.as_ref().map_or(0, |retention| retention.applied_mono);
        Ok(Retention { rules: policy.and_then(|policy| policy.keep).unwrap_or_default().retention, applied_mono })
    }

    /// Adds the rules of a repository's namespace to those of the policy.
    pub(super) fn retention_for<'a>(
        &self,
        policy: &'a Retention,
        repository: &str,
    ) -> Result<Cow<'a, Retention>, TablesError> {
        let record = self.namespace_of(repository)?;
        let Some(name) = namespace_of(repository).filter(|_| record.version > 0) else {
            return Ok(Cow::Borrowed(policy));
        };
        let document: Option<wire::Policy> = self.get(&key(Table::Document, &[name.as_bytes()]))?;
        let own = document.and_then(|document| document.keep).unwrap_or_default().retention;
        let rules = policy.rules.iter().cloned().chain(own).collect();
        Ok(Cow::Owned(Retention { rules, applied_mono: policy.applied_mono.max(record.applied_mono) }))
    }

    /// The answers that depend on no rule.
    pub(super) fn holds<'a>(&'a self, repository: &'a wire::Repository) -> Holds<'a> {
        Holds::new(&*self.tables, &self.cluster, &repository.id, &repository.name)
    }

    pub(super) fn holds_under<'a>(&'a self, repository: &'a wire::Repository, retention: &Retention) -> Holds<'a> {
        self.holds(repository).under(&retention.rules, retention.applied_mono)
    }

    /// Moves a manifest that no index lists to the trash, with its signatures. `tags` have just gone there with it.
    pub(super) fn remove_image(
        &mut self,
        repository: &mut wire::Repository,
        digest: &[u8],
        mut manifest: wire::Manifest,
        tags: Vec<String>,
    ) -> Result<(), TablesError> {
        let id = repository.id.clone();
        let mut blobs = manifest.blobs.clone();
        if let Some(terms) = self.removal {
            for child in &manifest.children {
                let Some(mut record) = self.manifest(&id, child)? else { continue };
                record.needed_mono = record.needed_mono.max(terms.until_mono);
                self.put(&key(Table::Manifest, &[&id, child]), &record)?;
                blobs.extend(record.blobs);
            }
        }
        self.trash_manifest(&id, digest, &manifest)?;
        self.drop_manifest(repository, digest, &mut manifest)?;
        self.orphan_children(&id, digest, &manifest)?;
        self.put_repository(repository)?;
        let deleted = wire::Event { digest: Bytes::copy_from_slice(digest), ..wire::Event::default() };
        self.add_event(EventKind::DeleteManifest, repository, deleted)?;
        self.add_untag_events(repository, digest, tags)?;
        self.remove_signatures(repository, digest)?;
        if self.has_removal_level() && !repository.cached {
            let bytes = self.admit_links(&id, &blobs)?;
            self.count_trashed(bytes)?;
        }
        Ok(())
    }

    pub(super) fn add_untag_events(
        &mut self,
        repository: &wire::Repository,
        digest: &[u8],
        tags: Vec<String>,
    ) -> Result<(), TablesError> {
        tags.into_iter().try_for_each(|tag| {
            let deleted = wire::Event { digest: Bytes::copy_from_slice(digest), tag, ..wire::Event::default() };
            self.add_event(EventKind::DeleteTag, repository, deleted)
        })
    }

    /// Returns the bytes of those blobs that have left the usage, and marks them, so that the breaker counts them only once. A blob
    /// is divided among its repositories.
    fn admit_links(&mut self, id: &[u8], blobs: &[Bytes]) -> Result<u64, TablesError> {
        let mut bytes = 0_u64;
        for digest in blobs {
            let Some(link) = self.blob_link(id, digest)?.filter(|link| !link.admitted && !is_counted(link)) else {
                continue;
            };
            self.put(&key(Table::Link, &[id, digest]), &wire::Link { admitted: true, ..link })?;
            bytes = bytes.saturating_add(self.blob(digest)?.map_or(0, |blob| blob.size / blob.links.max(1)));
        }
        Ok(bytes)
    }
}
