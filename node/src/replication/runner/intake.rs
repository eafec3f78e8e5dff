//! Turns changed settings, events and the orders of operators into jobs.

use super::{Job, RuleRun, TASKS_MAX};
use crate::replication::selection::Selection as _;
use flotilla_metadata::{self as metadata, View, clock::millis, state::sites::is_home};
use flotilla_proto::{
    metadata::{CONTENT_LEVEL, HOUR_MS, WORK_MAX},
    oci::{Digest, Reference, RepositoryName, attachment::named_after},
    wire::metadata::{self as wire, ActorKind, EventKind, TaskState},
};
use sha2::{Digest as _, Sha256};

/// Time between two comparisons with a foreign target, if the rule has no `interval`.
const INTERVAL_MS: u64 = 6 * HOUR_MS;
/// Number of the indexes of a pushed manifest that are synced at once. The next comparison covers further ones.
const PARENTS_MAX: usize = 16;

impl RuleRun<'_> {
    pub(super) fn follow_settings(&mut self) -> anyhow::Result<()> {
        let rule = &self.link.rule;
        let url = self.link.url();
        let direction = if rule.is_push { "to" } else { "from" }.to_owned();
        let mut hash = Sha256::new_with_prefix(serde_json::to_vec(&(
            &direction,
            &url,
            &rule.repositories,
            &rule.tags,
            rule.overwrite,
            rule.deletes,
        ))?);
        // Without these keys, the hash is the one that earlier releases have stored.
        if !rule.except.is_empty() || rule.newest.is_some() || !rule.platforms.is_empty() {
            hash.update(serde_json::to_vec(&(&rule.except, rule.newest, &rule.platforms))?);
        }
        hash.update(&rule.local_prefix);
        if rule.untagged {
            hash.update("untagged");
        }
        // The full sync that this starts writes the first records of `synced_tags`.
        if self.now.feature_level >= CONTENT_LEVEL {
            hash.update("synced tags");
        }
        let settings = hex::encode(&hash.finalize()[..8]);
        let cluster_id = self.now.store.clone().unwrap_or_default().cluster_id;
        if self.progress.settings != settings {
            let is_same_peer = direction == self.progress.direction && url == self.progress.url;
            self.queue.revise(|job, task| {
                let has_tag = !matches!(job, Job::Sync(_, Reference::Tag(tag)) if job.is_plain_tag() && !rule.has_tag(tag.as_str()));
                let is_named = has_tag && job.repository().is_some_and(|name| rule.has_repository(name.as_str()));
                is_same_peer && is_named && rule.deletes && task.deleted_wall.is_some()
            });
        }
        if self.version == 0 {
            self.progress.cursor = self.now.events.unwrap_or_default().last;
        } else if self.progress.cluster_id != cluster_id {
            self.progress.restored_wall = self.now.wall;
        }
        if self.progress.settings != settings || self.progress.cluster_id != cluster_id {
            self.compare_all(false);
        }
        self.progress = wire::ReplicationProgress { direction, url, settings, cluster_id, ..self.progress.clone() };
        Ok(())
    }

    /// If it is `confirmed`, a mirror also fetches what its retention has removed.
    fn compare_all(&mut self, confirmed: bool) {
        self.progress.overflowed = false;
        if self.is_foreign() {
            self.note_comparison();
        } else {
            self.check_all();
        }
        let task = wire::Task { bulk: true, confirmed, ..Default::default() };
        self.add(Job::ListRepositories, task.clone());
        for name in self.link.rule.named_repositories() {
            self.add(Job::Compare(name), task.clone());
        }
    }

    pub(super) fn note_comparison(&mut self) {
        self.progress.compared_mono = self.now.mono;
        self.progress.compared_wall = self.now.wall;
    }

    pub(super) fn follow(&mut self, view: &View) -> Result<(), metadata::Error> {
        let rule = &self.link.rule;
        self.now = view.cluster()?;
        self.follow_orders(view.replication(rule.name())?.and_then(|record| record.orders).unwrap_or_default());
        let pairing = view.pairing(rule.name())?.unwrap_or_default();
        self.follow_pairing(&pairing);
        // The last comparison must have reached each repository once. Otherwise a short interval would starve the last ones.
        let mut compares = self.is_foreign()
            && self.now.mono >= self.progress.compared_mono + rule.interval.map_or(INTERVAL_MS, millis)
            && !self.queue.iter().any(|(job, task)| job.is_comparison() && task.reason.is_empty());
        compares |= self.progress.overflowed && self.queue.len() < TASKS_MAX / 2;
        if rule.is_push {
            if let Some(gap) = view.event_gap(self.progress.cursor)? {
                self.progress.cursor = gap.until;
                compares = true;
            }
            for (number, event) in view.events(self.progress.cursor, 10 * WORK_MAX)? {
                if let Ok(name) = event.repository.parse()
                    && rule.has_repository(&event.repository)
                {
                    self.want_proof();
                    if is_home(&pairing) {
                        self.take_event(view, &name, &event, pairing.peer().is_empty())?;
                    }
                }
                self.progress.cursor = number;
            }
        }
        if compares {
            self.compare_all(false);
        }
        Ok(())
    }

    fn follow_orders(&mut self, orders: wire::Orders) {
        let followed = self.progress.followed.replace(orders).unwrap_or_default();
        let overwrites = orders.overwrites != followed.overwrites;
        let deletes = orders.deletes != followed.deletes;
        if overwrites || deletes {
            self.queue.revise(|_, task| {
                if overwrites && task.state() == TaskState::Held {
                    *task = wire::Task { since_mono: task.since_mono, confirmed: true, ..Default::default() };
                }
                task.confirmed |= deletes && task.deleted_wall.is_some();
                true
            });
        }
        if deletes || self.progress.deleted > 0 && self.now.mono >= self.progress.day_mono + 24 * HOUR_MS {
            self.progress.deleted = 0;
            self.tags = None;
        }
        if followed.paused && !orders.paused {
            self.want_proof();
        }
        if orders.runs != followed.runs {
            self.queue.hurry();
            self.queue.recheck_all_deletions();
            self.checks.hurry();
            self.link.remote().end_pause();
            self.compare_all(overwrites);
        }
    }

    /// With a Flotilla, the next check finds all that has no job of its own.
    fn take_event(
        &mut self,
        view: &View,
        name: &RepositoryName,
        event: &wire::Event,
        is_foreign: bool,
    ) -> Result<(), metadata::Error> {
        let rule = &self.link.rule;
        let digest = Digest::from_bytes(&event.digest);
        let sync = |reference| Job::Sync(name.clone(), reference);
        let actor = event.request.as_ref().and_then(|request| request.actor.as_ref());
        let confirmed = rule.failover && actor.is_some_and(|actor| actor.kind() == ActorKind::Retention);
        let deleted = wire::Task { deleted_wall: Some(event.at_wall), confirmed, ..Default::default() };
        match (event.kind(), event.tag.parse().ok().map(Reference::Tag), digest) {
            (_, Some(_), _) if !rule.has_tag(&event.tag) && named_after(&event.tag).is_none() => {}
            (EventKind::DeleteTag, Some(tag), _) if rule.deletes => self.add(sync(tag), deleted),
            (
                EventKind::DeleteTag | EventKind::PushManifest | EventKind::UndeleteManifest | EventKind::UndeleteTag,
                Some(tag),
                _,
            ) => self.add(sync(tag), wire::Task::default()),
            (EventKind::DeleteManifest, _, Some(digest)) if rule.deletes => {
                self.add(sync(Reference::Digest(digest)), deleted)
            }
            (EventKind::DeleteRepository, ..) => self.add(Job::Compare(name.clone()), deleted),
            (EventKind::UndeleteRepository, ..) => self.add(Job::Compare(name.clone()), wire::Task::default()),
            _ => {}
        }

        let is_new_manifest = matches!(event.kind(), EventKind::PushManifest | EventKind::UndeleteManifest);
        let Some(digest) = digest.filter(|_| is_new_manifest) else { return Ok(()) };
        let Some(id) = view.repository(name)?.map(|repository| repository.id) else { return Ok(()) };
        let subject = view.manifest(id, &digest)?.and_then(|manifest| Digest::from_bytes(&manifest.subject?));
        let mut changed = Vec::new();
        if is_foreign {
            // The copy of an image brings its new referrers, and the platforms and foreign layers that were pushed after it.
            changed.extend(view.parents(id, &digest, PARENTS_MAX)?);
            match subject {
                Some(subject) if view.manifest(id, &subject)?.is_some() => changed.push(subject),
                Some(_) => changed.push(digest),
                None => {}
            }
        } else if subject.is_some() && rule.has_all_images() {
            changed.push(digest);
        }
        for manifest in changed {
            self.add(sync(Reference::Digest(manifest)), wire::Task::default());
        }
        Ok(())
    }
}
