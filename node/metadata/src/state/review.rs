//! Reviews of the manifests that are due in the queues of `roots`. A review removes the manifest if nothing holds it.
//!
//! References can form cycles (an index may have a subject that it lists). So a review walks upwards from the manifest, for a
//! limited number of steps, until it finds a holder. An index is always removed before the manifests that it lists. If nothing holds
//! a cycle, all visited members are queued, so that the cycle is removed one manifest at a time.

use super::apply::{Applied, Machine};
use super::keys::{Table, key, split_queued};
use super::mutant::Mutant;
use super::records::{damaged, scan};
use super::removal::Removal;
use super::removal::Retention;
use super::tables::TablesError;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};
use std::collections::BTreeSet;
use wire::{ActorKind, manifest::Waits};

/// Maximum number of manifests that one walk visits. If it has found no holder by then, the manifest stays and is reviewed again
/// after the grace period.
const WALK_MAX: usize = 200;
/// Number of visited manifests after which a command starts no further review.
const STEPS_MAX: usize = 2_000;
/// Number of removed manifests, blob references and children after which a command starts no further review.
const ITEMS_MAX: usize = 2_000;

/// Result of the search for something that holds a manifest.
enum Walk {
    /// Something holds the manifest.
    Held,
    /// Nothing holds the manifest. Contains the manifests visited on the way.
    Unheld(BTreeSet<Bytes>),
    /// The walk reached its limit without an answer.
    Undecided,
}

/// The terms of one command, and what is left of its limits.
struct Sweep {
    /// True if it removes untagged manifests regardless of the configuration.
    asked: bool,
    rules: Retention,
    steps: usize,
    items: usize,
}

impl Machine<'_> {
    /// Time at which a manifest without a tag since `since` may be removed; `None` if it stays. `asked` is true if the command
    /// removes untagged manifests regardless of the configuration.
    fn untagged_until(&self, since: u64, asked: bool) -> Option<u64> {
        let wire::GcDelays { untagged_ms, grace_ms, .. } = self.delays();
        (untagged_ms > 0 || asked)
            .then(|| since.saturating_add(if asked { grace_ms } else { untagged_ms.max(grace_ms) }))
    }

    pub(super) fn sweep_manifests(&mut self, command: &wire::SweepManifests) -> Applied {
        let mut swept = wire::ManifestsSwept::default();
        if !self.collects() {
            return Ok(Outcome::ManifestsSwept(swept));
        }
        let limit = usize::try_from(command.limit).unwrap_or(WORK_MAX).min(WORK_MAX);
        let mut sweep =
            Sweep { asked: command.untagged, rules: self.retention_rules()?, steps: STEPS_MAX, items: ITEMS_MAX };
        let told = self.tell_referrers(limit)?;
        if told == limit {
            // Do not review yet: referrers that are not queued yet would look like independent manifests.
            swept.more = true;
            return Ok(Outcome::ManifestsSwept(swept));
        }
        let mut due = self.due(Table::ManifestDue, self.cluster.mono, limit)?;
        due.extend(self.due_untagged(limit.saturating_sub(due.len()), command.untagged)?);
        swept.more = due.len() == limit;
        for entry in due {
            if sweep.steps == 0 || sweep.items == 0 || !self.collects() {
                swept.more = true;
                break;
            }
            let (_, repository, digest) = split_queued(&entry).ok_or_else(|| damaged("due manifest", &entry))?;
            swept.reviewed += 1;
            swept.removed += u64::from(self.review(repository, digest, &mut sweep)?);
        }
        Ok(Outcome::ManifestsSwept(swept))
    }

    fn due_untagged(&self, limit: usize, asked: bool) -> Result<Vec<Vec<u8>>, TablesError> {
        let Some(age) = self.untagged_until(0, asked) else { return Ok(Vec::new()) };
        let Some(until) = self.cluster.mono.checked_sub(age) else { return Ok(Vec::new()) };
        self.due(Table::Untagged, until, limit)
    }

    /// Queues at most `limit` referrers of removed manifests. Skips manifests that were pushed again.
    fn tell_referrers(&mut self, limit: usize) -> Result<usize, TablesError> {
        let mut told = 0;
        while told < limit {
            let Some((entry, cursor)) = scan(&*self.tables, Table::LostSubjects, &[], 1)?.pop() else { break };
            let (repository, digest) = entry[1..].split_at_checked(16).ok_or_else(|| damaged("bereaved", &entry))?;
            let prefix = key(Table::Referrer, &[repository, digest]);
            let start = if cursor.is_empty() { prefix.clone() } else { super::keys::after(cursor) };
            let back = self.tables.get(&key(Table::Manifest, &[repository, digest]))?.is_some();
            let wanted = if back { 0 } else { limit - told };
            let referrers = self.tables.scan(&start, &super::keys::prefix_end(&prefix), wanted)?;
            for (referrer, _) in &referrers {
                self.lose(repository, &referrer[prefix.len()..])?;
            }
            told += referrers.len().max(1);
            match referrers.last() {
                Some((last, _)) if referrers.len() == wanted => self.tables.put(&entry, last)?,
                Some(_) | None => self.delete(&entry)?,
            }
        }
        Ok(told.min(limit))
    }

    /// Reviews one due manifest. Returns true if it was removed.
    fn review(&mut self, id: &[u8], digest: &[u8], sweep: &mut Sweep) -> Result<bool, TablesError> {
        let record = key(Table::Manifest, &[id, digest]);
        let mut manifest = self.manifest(id, digest)?.ok_or_else(|| damaged("queued manifest", &record))?;
        if manifest.waits.is_none_or(|waits| matches!(waits, Waits::LostMono(at) if at > self.cluster.mono)) {
            return Ok(false); // an earlier review of this command changed its queue entry
        }
        let mut home = self.repository_by_id(id)?;
        if self.keep(&home, digest, &mut manifest, sweep)? {
            self.put(&record, &manifest)?;
            return Ok(false);
        }
        sweep.items = sweep.items.saturating_sub(1 + manifest.blobs.len() + manifest.children.len());
        if self.has_removal_level() {
            let terms = self.terms_of(&manifest, sweep);
            self.removing(terms, |this| this.remove_image(&mut home, digest, manifest, Vec::new()))?;
            return Ok(true);
        }
        self.drop_manifest(&mut home, digest, &mut manifest)?;
        self.put_repository(&home)?;
        self.orphan_children(id, digest, &manifest)?;
        let deleted = wire::Event { digest: Bytes::copy_from_slice(digest), ..wire::Event::default() };
        self.add_event(wire::EventKind::DeleteManifest, &home, deleted)?;
        self.remove_signatures(&mut home, digest)?;
        Ok(true)
    }

    fn terms_of(&self, manifest: &wire::Manifest, sweep: &Sweep) -> Removal {
        let usual = self.usual_terms();
        match manifest.waits {
            Some(Waits::UntaggedMono(since)) => {
                let resumed = self.cluster.gc.as_ref().map_or(0, |gc| gc.resumed_mono);
                Removal {
                    is_admitted: self.untagged_until(since, sweep.asked).is_some_and(|due| due <= resumed),
                    ..usual
                }
            }
            _ if Some(manifest.pulled_mono) > manifest.alone_mono => Removal { is_admitted: true, ..usual },
            // Nobody has used it since its holder went to the trash. It was counted then, and has had its time for an undo.
            _ => Removal { is_admitted: true, until_mono: self.lease_end(), ..usual },
        }
    }

    /// Returns true if a due manifest stays, and then changes its queue entry. The caller writes the record.
    fn keep(
        &mut self,
        home: &wire::Repository,
        digest: &[u8],
        manifest: &mut wire::Manifest,
        sweep: &mut Sweep,
    ) -> Result<bool, TablesError> {
        let id = home.id.as_ref();
        let now = self.cluster.mono;
        let is_untagged = matches!(manifest.waits, Some(Waits::UntaggedMono(_)));
        let held_until = self.held_until(home, digest, manifest, sweep)?;
        if held_until > now && !self.has_removal_level() {
            manifest.held_mono = held_until;
            return self.postpone(id, digest, manifest).map(|()| true);
        }
        let walk = match self.broken(Mutant::SweepHeld) {
            true => Walk::Unheld(BTreeSet::new()),
            false => self.walk(home, digest, manifest, sweep)?,
        };
        match walk {
            // A platform that is set aside counts again with its index.
            Walk::Held if is_untagged && manifest.subject.is_none() && manifest.children.is_empty() => {
                self.leave_queue(id, digest, manifest)?
            }
            Walk::Held => self.unqueue(id, digest, manifest)?,
            Walk::Undecided if is_untagged => self.queue_untagged(id, digest, manifest)?,
            Walk::Undecided => self.queue_lost(id, digest, manifest)?,
            Walk::Unheld(_) if held_until > now && is_untagged => {
                let wait = self.untagged_until(0, sweep.asked).unwrap_or(0);
                self.requeue_untagged(id, digest, manifest, held_until.saturating_sub(wait).min(now))?;
            }
            Walk::Unheld(_) if held_until > now => {
                self.postpone(id, digest, manifest)?;
                if manifest.held_mono <= now && manifest.subject.is_none() {
                    // It stays for its users, and no longer for an undo.
                    self.set_uncounted(id, manifest, false)?;
                }
            }
            Walk::Unheld(met) => {
                for above in met {
                    if let Some(mut unqueued) = self.manifest(id, &above)?.filter(|above| above.waits.is_none()) {
                        self.queue_lost(id, &above, &mut unqueued)?;
                        self.put(&key(Table::Manifest, &[id, &above]), &unqueued)?;
                    }
                }
                let is_listed = !scan(&*self.tables, Table::Parent, &[id, digest], 1)?.is_empty();
                // A referrer that went before its subject would not return with it. Only a lost index does, to end a cycle.
                let follows = (is_untagged || manifest.children.is_empty())
                    && self.has_removal_level()
                    && self.has_holder(id, digest, manifest)?;
                if !(is_listed || follows) || self.broken(Mutant::SweepHeld) {
                    return Ok(false);
                }
                // Its holders are queued now. Their removal queues this manifest again.
                self.unqueue(id, digest, manifest)?;
            }
        }
        Ok(true)
    }

    /// Time until which a manifest without tags stays, whatever lists it.
    fn held_until(
        &self,
        home: &wire::Repository,
        digest: &[u8],
        manifest: &wire::Manifest,
        sweep: &mut Sweep,
    ) -> Result<u64, TablesError> {
        if !self.has_removal_level() {
            let subject = manifest.subject.as_ref().map(|subject| self.get(&key(Table::Trash, &[&home.id, subject])));
            let by_rule =
                |trashed: &wire::Trashed| trashed.by.as_ref().is_some_and(|by| by.kind() == ActorKind::Retention);
            return Ok(subject
                .transpose()?
                .flatten()
                .filter(by_rule)
                .map_or(0, |it| it.until_mono)
                .max(manifest.held_mono));
        }
        sweep.steps = sweep.steps.saturating_sub(manifest.children.len());
        let holds = self.holds_under(home, &*self.retention_for(&sweep.rules, &home.name)?);
        // Retention removes those of its rules, and a repository in the trash must return whole.
        let is_left_to_others = holds.untagged_rule().is_some() || home.trashed.is_some();
        if is_left_to_others && matches!(manifest.waits, Some(Waits::UntaggedMono(_))) {
            return Ok(u64::MAX);
        }
        Ok(holds.of(digest, manifest, None)?.map_or(0, |hold| hold.until()))
    }

    /// Searches upwards for something that holds a manifest without tags.
    fn walk(
        &self,
        home: &wire::Repository,
        digest: &[u8],
        manifest: &wire::Manifest,
        sweep: &mut Sweep,
    ) -> Result<Walk, TablesError> {
        let repository = home.id.as_ref();
        let mut met: BTreeSet<Bytes> = BTreeSet::new();
        let mut above = self.above(repository, digest, manifest)?;
        while let Some(next) = above.pop() {
            if next == digest || met.contains(&next) {
                continue;
            }
            let Some(manifest) = self.manifest(repository, &next)? else { continue };
            sweep.steps = sweep.steps.saturating_sub(1);
            // Nobody would notice the end of the hold on a manifest that is in no queue.
            let may_hold = manifest.waits.is_some() || !self.has_removal_level();
            if self.stands(&manifest, sweep.asked)
                || may_hold && self.held_until(home, &next, &manifest, sweep)? > self.cluster.mono
            {
                return Ok(Walk::Held);
            }
            above.extend(self.above(repository, &next, &manifest)?);
            met.insert(next);
            if met.len() >= WALK_MAX || above.len() > WALK_MAX {
                return Ok(Walk::Undecided);
            }
        }
        Ok(Walk::Unheld(met))
    }

    /// Indexes that list a manifest (at most one more than a walk can visit), and its subject.
    fn above(&self, repository: &[u8], digest: &[u8], manifest: &wire::Manifest) -> Result<Vec<Bytes>, TablesError> {
        let prefix = key(Table::Parent, &[repository, digest]).len();
        let parents = scan(&*self.tables, Table::Parent, &[repository, digest], WALK_MAX + 1)?;
        let parents = parents.iter().map(|(entry, _)| Bytes::copy_from_slice(&entry[prefix..]));
        Ok(parents.chain(manifest.subject.clone()).collect())
    }

    /// True if a manifest stays regardless of indexes and subjects: it has a tag or a lease, or may stay without a tag.
    fn stands(&self, manifest: &wire::Manifest, asked: bool) -> bool {
        let now = self.cluster.mono;
        manifest.tags > 0
            || match manifest.waits {
                Some(Waits::LostMono(at)) => at > now,
                Some(Waits::UntaggedMono(since)) => self.untagged_until(since, asked).is_none_or(|until| until > now),
                Some(Waits::UsedMono(_)) => true,
                None => false,
            }
    }
}
