//! Removal of the tags and untagged images that the retention rules do not keep, and its undoing. The proposer selects them.

use super::apply::{Applied, Machine, UNSUPPORTED, is_digest};
use super::cached::is_cached;
use super::keys::{Table, after, key, prefix_end};
use super::levels;
use super::records::{damaged, decode, get, scan};
use super::removal::{Removal, Retention};
use super::tables::{Tables, TablesError};
use super::trash::GoesWith;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::admin::namespaces::namespace_of;
use flotilla_proto::metadata::{HOUR_MS, UNDO_MS, WORK_MAX};
use flotilla_proto::wire::metadata as wire;
use wire::manifest::Waits;

/// Number of tags, blob references and children after which a command takes no further tag.
const ITEMS_MAX: usize = 2_000;
/// A run goes on for an hour, and after that until there is a pause of this length.
const PAUSE_MS: u64 = 5 * 60_000;
/// Maximum number of old runs that a new one removes.
const PRUNED_RUNS: usize = 10;
/// The run of a namespace goes on for a day, because there can be thousands of namespaces.
const NAMESPACE_RUN_MS: u64 = 24 * HOUR_MS;

/// The versions of the policy, and of the document of a repository's namespace.
type Versions = (u64, u64);

/// Key of a deleted tag or digest in the index of its run. No tag begins like a stored digest.
pub(crate) fn run_entry(run: u64, until_mono: u64, repository: &[u8], item: &[u8]) -> Vec<u8> {
    key(Table::RunTag, &[&run.to_be_bytes(), &until_mono.to_be_bytes(), repository, item])
}

/// False while the mode of garbage collection stops retention.
///
/// One team's deletes can trip the breaker, and must not stop the confirmed rules of all others. Those only fill the trash, which
/// loses nothing during the pause.
pub fn retention_may_run(cluster: &wire::Cluster) -> bool {
    let Some(gc) = cluster.gc.as_ref().filter(|gc| gc.mode() != wire::GcMode::On) else { return true };

    let is_tripped_by_deletes = gc.breaker && gc.tripped_policy == 0;
    // A policy with retention rules always has an `undo`. The rules of documents are only stored with their confirmation.
    let are_rules_confirmed =
        cluster.retention.as_ref().is_some_and(|retention| retention.confirmed || retention.undo_ms == 0);
    levels::RETENTION_PASSES_BREAKER.applies(cluster) && is_tripped_by_deletes && are_rules_confirmed
}

/// The share of [`ITEMS_MAX`] that the removal or the return of a manifest takes.
fn weight(manifest: &wire::Manifest) -> usize {
    1 + manifest.blobs.len() + 10 * manifest.children.len()
}

/// Replicated time of the last recorded pull of a manifest or of one that it lists.
pub(crate) fn last_pull(tables: &dyn Tables, id: &[u8], manifest: &wire::Manifest) -> Result<Option<u64>, TablesError> {
    let pull = |manifest: &wire::Manifest| (manifest.pulled_wall > 0).then_some(manifest.pulled_mono);
    manifest.children.iter().try_fold(pull(manifest), |last, child| {
        Ok(last.max(get(tables, &key(Table::Manifest, &[id, child]))?.as_ref().and_then(pull)))
    })
}

impl Machine<'_> {
    pub(super) fn policy_version(&self) -> u64 {
        self.cluster.access.map_or(0, |access| access.policy_version)
    }

    pub(super) fn remove_due_tags(&mut self, command: &wire::RemoveTags) -> Applied {
        let policy = if self.has_removal_level() { self.retention_rules()? } else { Retention::default() };
        let rules = self.retention_for(&policy, &command.repository)?;
        let versions = (command.policy_version, command.document_version);
        self.continue_run(&policy, versions, &command.repository, &command.tags, |this, repository, run, due| {
            let Some((tag, manifest)) = this.still_due(repository, due, versions)? else { return Ok(None) };
            if this.has_removal_level() && this.holds(repository).of(&tag.digest, &manifest, Some(&due.name))?.is_some()
            {
                return Ok(None);
            }
            this.remove_tag(repository, &due.name, &tag, GoesWith::Nothing)?;
            run.tags += 1;
            run.images += u64::from(this.release(repository, &tag.digest, &rules)?);
            Ok(Some(weight(&manifest)))
        })
    }

    pub(super) fn remove_due_images(&mut self, command: &wire::RemoveImages) -> Applied {
        let policy = self.retention_rules()?;
        let rules = self.retention_for(&policy, &command.repository)?;
        self.continue_run(
            &policy,
            (command.policy_version, command.document_version),
            &command.repository,
            &command.digests,
            |this, repository, run, digest| {
                let id = repository.id.clone();
                let is_untagged = |manifest: &wire::Manifest| matches!(manifest.waits, Some(Waits::UntaggedMono(_)));
                let Some(manifest) = this.manifest(&id, digest)?.filter(is_untagged) else { return Ok(None) };
                let hold = this.holds_under(repository, &rules).of(digest, &manifest, None)?;
                if hold.is_some_and(|hold| hold.until() > this.cluster.mono)
                    || this.has_holder(&id, digest, &manifest)?
                {
                    return Ok(None);
                }
                let weight = weight(&manifest);
                this.remove_image(repository, digest, manifest, Vec::new())?;
                this.add_to_run(&id, digest)?;
                run.images += 1;
                run.untagged += 1;
                Ok(Some(weight))
            },
        )
    }

    /// Calls `remove` for the first items, each as a removal of the current run. It returns the [`weight`] of what it has removed.
    fn continue_run<T>(
        &mut self,
        policy: &Retention,
        versions: Versions,
        name: &str,
        due: &[T],
        remove: impl Fn(&mut Self, &mut wire::Repository, &mut wire::Run, &T) -> Result<Option<usize>, TablesError>,
    ) -> Applied {
        let Some(retention) = self.cluster.retention.clone().filter(|_| due.len() <= WORK_MAX) else {
            return Ok(UNSUPPORTED);
        };
        let mut namespace = self.namespace_of(name)?;
        let Some(mut repository) =
            self.repository(name)?.filter(|_| versions == (self.policy_version(), namespace.version))
        else {
            return Ok(Outcome::Done(wire::Done { count: 0 }));
        };
        let owner = namespace_of(name).filter(|_| namespace.retention_rules > 0);
        let policy_run = if retention.policy_run > 0 { retention.policy_run } else { retention.runs };
        let (number, mut run) = match owner {
            Some(owner) => self.current_run(namespace.run, owner, namespace.version)?,
            None => self.current_run(policy_run, "", 0)?,
        };
        // The rules of a document are only stored with their confirmation.
        let mut sets = policy.rules.iter().flat_map(|rule| &rule.set);
        let is_by_document = owner.is_some() && !sets.any(|set| set.has_repository(name));
        let mut until_mono = self.usual_terms().until_mono;
        if owner.is_some() && retention.undo_ms == 0 {
            until_mono = until_mono.max(self.cluster.mono.saturating_add(UNDO_MS));
        }

        let mut count = 0;
        let mut items = 0;
        for due in due {
            if items >= ITEMS_MAX || !retention_may_run(&self.cluster) {
                break;
            }
            let is_admitted = count < retention.admitted || retention.confirmed || is_by_document;
            let terms = Removal { run: number, is_admitted, until_mono };
            if let Some(weight) = self.removing(terms, |this| remove(this, &mut repository, &mut run, due))? {
                count += 1;
                items += weight;
            }
        }
        if count > 0 {
            self.prune_runs(if number > retention.runs { PRUNED_RUNS } else { 0 })?;
            self.put(&key(Table::Run, &[&number.to_be_bytes()]), &wire::Run { last_mono: self.cluster.mono, ..run })?;
            let retention = self.cluster.retention.get_or_insert_default();
            retention.runs = retention.runs.max(number);
            retention.admitted = retention.admitted.saturating_sub(if is_by_document { 0 } else { count });
            if let Some(owner) = owner {
                retention.policy_run = policy_run;
                namespace.run = number;
                self.put(&key(Table::Namespace, &[owner.as_bytes()]), &namespace)?;
            } else if retention.policy_run > 0 {
                retention.policy_run = number;
            }
            self.record_about(
                wire::EventKind::ApplyRetention,
                name,
                format!("removed {count} of the tags and images of {name} in run {number}"),
            )?;
        }
        Ok(Outcome::Done(wire::Done { count }))
    }

    /// Lists an image in the trash under the current run, because no tag would bring it back.
    fn add_to_run(&mut self, id: &[u8], digest: &[u8]) -> Result<(), TablesError> {
        let record = key(Table::Trash, &[id, digest]);
        let mut trashed: wire::Trashed = self.get(&record)?.ok_or_else(|| damaged("removed image", &record))?;
        trashed.run = self.removal.map_or(0, |removal| removal.run);
        self.put(&record, &trashed)?;
        self.mark(&run_entry(trashed.run, trashed.until_mono, id, digest))
    }

    /// A tag with its manifest, if both are as the proposer has seen them.
    fn still_due(
        &self,
        repository: &wire::Repository,
        due: &wire::DueTag,
        versions: Versions,
    ) -> Result<Option<(wire::Tag, wire::Manifest)>, TablesError> {
        let id = &repository.id;
        let is_same = |tag: &wire::Tag| tag.order == due.order && (tag.spared_version, tag.spared_document) != versions;
        let Some(tag) = self.tag(id, &due.name)?.filter(is_same) else { return Ok(None) };
        let Some(manifest) = self.manifest(id, &tag.digest)?.filter(|it| !is_cached(it)) else { return Ok(None) };
        let pulled = if self.has_removal_level() {
            self.holds(repository).last_pull(&manifest)?
        } else {
            last_pull(&*self.tables, id, &manifest)?
        };
        let is_unused = pulled.unwrap_or(0) <= due.pulled_mono;
        Ok(is_unused.then_some((tag, manifest)))
    }

    /// The run `last` if it goes on, or else the next one, with its number. `namespace` is empty for a run of the policy.
    fn current_run(&self, last: u64, namespace: &str, document_version: u64) -> Result<(u64, wire::Run), TablesError> {
        let next = wire::Run {
            policy_version: self.policy_version(),
            namespace: namespace.to_owned(),
            document_version,
            began_wall: self.cluster.wall,
            began_mono: self.cluster.mono,
            ..wire::Run::default()
        };
        let length = if namespace.is_empty() { HOUR_MS } else { NAMESPACE_RUN_MS };
        let goes_on = |run: &wire::Run| {
            let end = run.began_mono.saturating_add(length).max(run.last_mono.saturating_add(PAUSE_MS));
            let has_same_rules = run.policy_version == next.policy_version
                && run.namespace == namespace
                && run.document_version == document_version;
            has_same_rules && !run.undone && next.began_mono < end
        };
        Ok(match self.get(&key(Table::Run, &[&last.to_be_bytes()]))?.filter(goes_on) {
            Some(run) => (last, run),
            None => (self.cluster.retention.as_ref().map_or(0, |retention| retention.runs) + 1, next),
        })
    }

    /// Removes at most `limit` of the oldest runs, as long as they have nothing in the trash.
    fn prune_runs(&mut self, limit: usize) -> Result<(), TablesError> {
        for (record, _) in scan(&*self.tables, Table::Run, &[], limit)? {
            if !scan(&*self.tables, Table::RunTag, &[&record[1..]], 1)?.is_empty() {
                break;
            }
            self.delete(&record)?;
        }
        Ok(())
    }

    /// Moves a manifest that has lost a tag to the trash, unless something holds it. Returns true if it was moved.
    fn release(
        &mut self,
        repository: &mut wire::Repository,
        digest: &Bytes,
        rules: &Retention,
    ) -> Result<bool, TablesError> {
        let id = repository.id.clone();
        let manifest = self.manifest(&id, digest)?.ok_or_else(|| damaged("manifest of a tag", digest))?;
        let is_needed = manifest.needed_mono > self.cluster.mono
            || manifest.held_mono > self.lease_end()
            || self.holds(repository).home(&manifest, None)?.is_some();
        let is_used =
            manifest.tags == 0 && self.holds_under(repository, rules).used_until(&manifest)? > Some(self.cluster.mono);
        if manifest.tags > 0 || is_needed || is_used || self.has_holder(&id, digest, &manifest)? {
            self.lose(&id, digest)?;
            if manifest.tags == 0 && self.has_removal_level() {
                self.uncount_platforms(&id, &manifest)?;
            }
            return Ok(false);
        }
        self.remove_image(repository, digest, manifest, Vec::new())?;
        Ok(true)
    }

    pub(super) fn undo_run(&mut self, command: &wire::UndoRun) -> Applied {
        let number = command.run.to_be_bytes();
        let (record, mut undone, mut items) = (key(Table::Run, &[&number]), wire::RunUndone::default(), 0);
        let prefix = key(Table::RunTag, &[&number]);
        let mut untagged = 0;
        let start = after([&prefix[..], &command.after].concat());
        for (entry, _) in self.tables.scan(&start, &prefix_end(&prefix), WORK_MAX)? {
            if items >= ITEMS_MAX {
                break;
            }
            let fields = entry.get(prefix.len() + 8..).and_then(|fields| fields.split_at_checked(16));
            let (id, name) = fields.ok_or_else(|| damaged("tag of a run", &entry))?;
            if is_digest(name) {
                untagged += u64::from(self.bring_back_image(id, name)?);
                items += weight(&self.manifest(id, name)?.unwrap_or_default());
            }
            // Otherwise its image has brought it back.
            if let Some(trashed) = self.tables.get(&key(Table::TrashTag, &[id, name]))? {
                let trashed: wire::TrashedTag = decode(&entry, trashed)?;
                undone.tags += u64::from(self.bring_back(id, name, &trashed)?);
                items += weight(&self.manifest(id, &trashed.digest)?.unwrap_or_default());
            }
            undone.next = Bytes::copy_from_slice(&entry[prefix.len()..]);
        }
        if let Some(run) = self.get::<wire::Run>(&record)? {
            let restored_untagged = run.restored_untagged + untagged;
            self.put(
                &record,
                &wire::Run { undone: true, restored: run.restored + undone.tags, restored_untagged, ..run },
            )?;
        }
        Ok(Outcome::RunUndone(undone))
    }

    /// Restores a tag, with its image if retention has removed that, or if it only went as a part of another. An image that
    /// somebody has deleted stays deleted.
    fn bring_back(&mut self, id: &[u8], name: &[u8], trashed: &wire::TrashedTag) -> Result<bool, TablesError> {
        let repository = self.repository_by_id(id)?;
        let is_taken = self.tables.get(&key(Table::Tag, &[id, name]))?.is_some();
        if repository.draining || is_taken || !self.can_return(trashed.until_mono) {
            return Ok(false);
        }
        let image: Option<wire::Trashed> = self.get(&key(Table::Trash, &[id, &trashed.digest]))?;
        let by_retention = |by: wire::Actor| by.kind() == wire::ActorKind::Retention;
        if image.is_some_and(|image| image.is_part || image.by.is_some_and(by_retention)) {
            self.bring_back_image(id, &trashed.digest)?;
        }
        self.return_tag(&mut self.repository_by_id(id)?, name, trashed)
    }

    fn bring_back_image(&mut self, id: &[u8], digest: &[u8]) -> Result<bool, TablesError> {
        let wire::Repository { name: repository, draining, .. } = self.repository_by_id(id)?;
        let undelete =
            wire::UndeleteManifest { repository, digest: Bytes::copy_from_slice(digest), tags_max: 1, guard: None };
        Ok(!draining && matches!(self.undelete_manifest(&undelete)?, Outcome::Undeleted(_)))
    }
}
