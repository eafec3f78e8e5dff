//! The rules of the policy about what is kept: immutable tags, retention and quotas. They only read the state. `registry` turns
//! them into the guards of its commands, `worker` removes what is due, and `running` stores which images are in use.
//!
//! The clock of retention runs only while the cluster has a leader, and does not depend on the clocks of the machines.
//!
//! A manifest's pull is recorded at most once a day, or four times per period if `pulled` or `untagged` is below 4
//! days, so that no pull waits for a write. Pulls by Trivy with the `scan` permission, and by robot accounts that have
//! only this permission, are not recorded.
//!
//! The platforms and referrers of a deleted image stop counting for the quota, but can be pulled by digest until `undo`
//! ends. So can the image itself, if its last pull is within a `pulled` or `untagged` period of its repository. Under
//! such a rule, a pull during `undo` keeps the content for as long as it is in use, and it counts for the quota again.
//! Signatures count until their platform, or the image that is kept for a rollback, is deleted.
//!
//! A run is everything that retention deletes under one policy version within an hour, or longer if it works without a
//! break. Its events have the actor `retention`. Restored tags keep their push and pull times; the `untagged` period of
//! a restored image starts again.
//!
//! Signature tags must stay mutable, because a second signature overwrites them.
//!
//! The tag history has usernames unless the web UI, the API and events are all disabled.

mod decision;
pub(crate) mod forecast;
mod overridden;
pub(crate) mod patterns;
mod rank;
mod reasons;
pub(crate) mod running;
mod selection;
mod takeover;
pub(crate) mod worker;

pub(crate) use decision::RetentionDecision;
pub(crate) use reasons::runs_in;

use flotilla_metadata::{
    ByNamespace, Error, View,
    query::RepositoryId,
    state::{holds, paths, retention_may_run},
};
use flotilla_proto::{
    admin::namespaces::{EACH_NAMESPACE, of_document},
    oci::attachment,
    tag_pattern::{is_among, matches_any},
    wire::metadata as wire,
};
use parking_lot::RwLock;
use std::{collections::BTreeMap, fmt, sync::Arc};

/// Upper estimate of the size of the events for a removed tag with its image and signatures.
const EVENT_BYTES_PER_TAG: u64 = 2_048;

/// The rules of one version of the policy. For a namespace, those of its document follow them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    version: u64,
    /// Replicated time from which they are in force.
    applied_mono: u64,
    /// The retention rules are the same since this version.
    retention_version: u64,
    /// See [`Rules::retention_matches_digest_tags`].
    matches_digest_tags: bool,
    immutable: Vec<wire::TagSet>,
    retention: Vec<wire::RetentionRule>,
    quotas: BTreeMap<String, u64>,
    /// For each namespace that has no other quota.
    default_quota: Option<u64>,
    guarded_version: u64,
    document: Option<Document>,
}

/// The document whose rules follow those of the policy.
#[derive(Clone, Debug)]
struct Document {
    namespace: String,
    record: wire::Namespace,
    retention_version: u64,
    matches_digest_tags: bool,
    /// Numbers of the rules that the policy has.
    immutable_before: usize,
    retention_before: usize,
}

/// A rule, as people find it.
pub(crate) struct Origin<'a> {
    /// From 1, within its document.
    pub(crate) number: usize,
    /// `None` for the policy.
    pub(crate) namespace: Option<&'a str>,
}

impl fmt::Display for Origin<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rule {}{}", self.number, of_document(self.namespace))
    }
}

/// The rules that a node has read last.
#[derive(Default)]
pub(crate) struct Latest(RwLock<Arc<Rules>>, ByNamespace<Rules>);

impl Latest {
    /// The rules that are in force for a repository.
    pub(crate) fn at(&self, view: &View, repository: &str) -> Result<Arc<Rules>, Error> {
        let policy = self.of(view)?;
        let merged = self.1.get(view, &view.cluster()?, repository, |name, record, document| {
            Ok(policy.with(name, record, document))
        })?;
        Ok(merged.unwrap_or(policy))
    }

    /// The rules of the policy that is in force in a view.
    pub(crate) fn of(&self, view: &View) -> Result<Arc<Rules>, Error> {
        let (cluster, known) = (view.cluster()?, self.0.read().clone());
        if known.version == cluster.access.map_or(0, |access| access.policy_version) {
            return Ok(known);
        }
        let applied_mono = cluster.retention.map_or(0, |retention| retention.applied_mono);
        let rules = Arc::new(Rules::new(view.policy()?.unwrap_or_default(), applied_mono));
        *self.0.write() = rules.clone();
        Ok(rules)
    }
}

/// The keys `last`, `lastimages` and `lastpulled` of a rule.
pub(crate) fn counts(rule: &wire::RetentionRule) -> wire::KeptCounts {
    rule.counts.unwrap_or(wire::KeptCounts { tags: rule.last, ..Default::default() })
}

/// True if the patterns of a rule match the tag. Callers leave out attachments: a second signature moves their tag, and they are no
/// builds for `last` to count.
fn names(set: &wire::TagSet, tag: &str) -> bool {
    is_among(tag, &set.tags, &set.except)
}

impl Rules {
    /// The rules of a policy that is in force from `applied_mono` on.
    pub(crate) fn new(policy: wire::Policy, applied_mono: u64) -> Self {
        let wire::KeepRules { immutable, retention, quotas, .. } = policy.keep.unwrap_or_default();
        let guarded_version = if immutable.is_empty() && quotas.is_empty() { 0 } else { policy.version };
        let mut quotas: BTreeMap<String, u64> =
            quotas.into_iter().map(|quota| (quota.namespace, quota.bytes)).collect();
        let default_quota = quotas.remove(EACH_NAMESPACE);
        let retention_version = if policy.retention_version > 0 { policy.retention_version } else { policy.version };
        Self {
            version: policy.version,
            applied_mono,
            retention_version,
            matches_digest_tags: policy.retention_matches_digest_tags,
            immutable,
            retention,
            quotas,
            default_quota,
            guarded_version,
            document: None,
        }
    }

    /// Adds the document of a namespace to the rules of a policy. It cannot loosen them: one rule is enough to make a tag immutable
    /// or to keep it, and the lower quota counts.
    pub(crate) fn with(&self, namespace: &str, record: wire::Namespace, document: wire::Policy) -> Self {
        let mut rules = self.clone();
        rules.add_quotas(namespace, &document);

        let wire::KeepRules { immutable, retention, .. } = document.keep.unwrap_or_default();
        rules.applied_mono = self.applied_mono.max(record.applied_mono);
        rules.immutable.extend(immutable);
        rules.retention.extend(retention);

        rules.document = Some(Document {
            namespace: namespace.to_owned(),
            record,
            retention_version: document.retention_version,
            matches_digest_tags: document.retention_matches_digest_tags,
            immutable_before: self.immutable.len(),
            retention_before: self.retention.len(),
        });
        rules
    }

    /// Adds only the quotas of a namespace. The `quota` that an admin gives it replaces that of the policy, and the owners can only
    /// lower it.
    pub(crate) fn add_quotas(&mut self, namespace: &str, document: &wire::Policy) {
        let assigned = document.assignment.as_ref().map(|assignment| assignment.quota_bytes).filter(|bytes| *bytes > 0);
        if let Some(bytes) = assigned.or(self.quota(namespace)) {
            self.quotas.insert(namespace.to_owned(), bytes);
        }
        for wire::Quota { namespace, bytes } in document.keep.iter().flat_map(|keep| &keep.quotas) {
            self.quotas.entry(namespace.clone()).and_modify(|limit| *limit = (*limit).min(*bytes)).or_insert(*bytes);
        }
    }

    /// Version of the namespace's document; 0 if there is none.
    pub(crate) fn document_version(&self) -> u64 {
        self.document.as_ref().map_or(0, |document| document.record.version)
    }

    /// A guard that names these rules, and allows nothing yet.
    pub(crate) fn guard(&self) -> wire::Guard {
        let document_version = self.document.as_ref().map_or(0, |document| document.record.guarded_version);
        wire::Guard { version: self.guarded_version, document_version, ..wire::Guard::default() }
    }

    fn origin(&self, number: usize, before: fn(&Document) -> usize) -> Origin<'_> {
        match self.document.as_ref().filter(|document| number > before(document)) {
            Some(document) => Origin { number: number - before(document), namespace: Some(&document.namespace) },
            None => Origin { number, namespace: None },
        }
    }

    pub(crate) fn immutable_origin(&self, number: usize) -> Origin<'_> {
        self.origin(number, |document| document.immutable_before)
    }

    fn retention_origin(&self, number: usize) -> Origin<'_> {
        self.origin(number, |document| document.retention_before)
    }

    /// True if the policy keeps a tag by `except`, and none of its rules names it. Then no rule of a document applies to it.
    fn is_excepted(&self, repository: &str, tag: &str) -> bool {
        let Some(document) = &self.document else { return false };
        let sets = self.retention[..document.retention_before].iter().flat_map(|rule| &rule.set);
        let mut sets = sets.filter(|set| set.has_repository(repository) && matches_any(&set.tags, tag)).peekable();
        sets.peek().is_some() && sets.all(|set| matches_any(&set.except, tag))
    }

    /// True if a tag was restored, and the retention rules have not changed since. If the `rule` that decides is one
    /// of a document, changes of the policy do not count.
    fn spares(&self, tag: &wire::Tag, rule: usize) -> bool {
        (tag.spared_version >= self.retention_version || self.retention_origin(rule).namespace.is_some())
            && self.document.as_ref().is_none_or(|document| tag.spared_document >= document.retention_version)
    }

    /// True if a tag was restored, and some rule would spare it for that.
    pub(crate) fn spares_by_any_rule(&self, tag: &wire::Tag) -> bool {
        (0..self.retention.len()).any(|rule| self.spares(tag, rule))
    }

    /// True if the policy or any document has retention rules.
    pub(crate) fn has_any_retention(&self, cluster: &wire::Cluster) -> bool {
        !self.retention.is_empty() || cluster.namespaces.is_some_and(|all| all.retention_rules > 0)
    }

    /// Version of the policy.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Number of the first rule that makes a tag immutable, from 1. Attachments are never immutable.
    pub(crate) fn immutable(&self, view: &View, repository: &str, tag: &str) -> Option<usize> {
        let position = self.immutable.iter().position(|set| set.has_repository(repository) && names(set, tag))?;
        (!view.is_attachment(repository, tag)).then_some(position + 1)
    }

    /// False if a retention rule for the repository dates from before feature level 8. Such rules kept every tag that is named after
    /// a digest, and nobody has seen a plan that deletes these images.
    fn retention_matches_digest_tags(&self, repository: &str) -> bool {
        self.retention_of(repository).iter().all(|(number, ..)| match &self.document {
            Some(document) if *number > document.retention_before => document.matches_digest_tags,
            Some(_) | None => self.matches_digest_tags,
        })
    }

    /// True if retention leaves the tag alone, whatever its patterns match.
    fn retention_ignores(&self, view: &View, repository: &str, id: RepositoryId, tag: &str) -> Result<bool, Error> {
        if attachment::named_after(tag).is_none() {
            return Ok(false);
        }
        Ok(!self.retention_matches_digest_tags(repository) || view.subject_of_tag(id, tag)?.is_some())
    }

    /// Limits in bytes by their namespaces.
    pub(crate) fn quotas(&self) -> &BTreeMap<String, u64> {
        &self.quotas
    }

    pub(crate) fn has_default_quota(&self) -> bool {
        self.default_quota.is_some()
    }

    /// The limit of a path in bytes. That of a namespace may be the default.
    pub(crate) fn quota(&self, path: &str) -> Option<u64> {
        let is_namespace = !path.is_empty() && !path.contains('/');
        self.quotas.get(path).copied().or(self.default_quota.filter(|_| is_namespace))
    }

    /// The quotas of all namespaces that contain a repository.
    pub(crate) fn quotas_of(&self, repository: &str) -> Vec<wire::Quota> {
        let quota = |path: &str| Some(wire::Quota { bytes: self.quota(path)?, namespace: path.to_owned() });
        paths(repository).filter_map(quota).collect()
    }

    /// Number of retention rules.
    pub(crate) fn retention_rules(&self) -> usize {
        self.retention.len()
    }

    /// The retention rules for a repository, each with its number and its tags.
    fn retention_of(&self, repository: &str) -> Vec<(usize, &wire::RetentionRule, &wire::TagSet)> {
        let all = (1..).zip(&self.retention).filter_map(|(number, rule)| Some((number, rule, rule.set.as_ref()?)));
        all.filter(|(.., set)| set.has_repository(repository)).collect()
    }

    /// True if a retention rule names the repository.
    pub(crate) fn has_retention(&self, repository: &str) -> bool {
        !self.retention_of(repository).is_empty()
    }

    /// Time after a recorded pull of a manifest in which no further one is recorded.
    pub(crate) fn pull_step_ms(&self) -> u64 {
        holds::pull_step_ms(&self.retention)
    }

    /// True if the pull of one image can end the place of another among the last.
    pub(crate) fn ranks_by_pull(&self, repository: &str) -> bool {
        self.retention_of(repository).iter().any(|(_, rule, _)| counts(rule).pulled_images > 0)
    }

    /// The longest `untagged` of the rules for a repository.
    pub(crate) fn untagged_ms(&self, repository: &str) -> Option<u64> {
        self.retention_of(repository).iter().map(|(_, rule, _)| rule.untagged_ms).max().filter(|ms| *ms > 0)
    }

    /// True if there is retention, and it waits because its events would push others out of the feed.
    pub(crate) fn waits_for_events(&self, cluster: &wire::Cluster) -> bool {
        self.has_any_retention(cluster) && room_for_events(cluster) == 0
    }

    /// Reason why retention removes nothing now, with what to do.
    pub(crate) fn obstacle(&self, cluster: &wire::Cluster) -> Option<&'static str> {
        if self.has_any_retention(cluster) && !retention_may_run(cluster) {
            return Some("retention waits, because garbage collection is not on: see flotillactl gc status");
        }
        self.waits_for_events(cluster).then_some(
            "retention waits, because events take three quarters of events.size: raise that, or lower events.keep",
        )
    }
}

/// Number of tags that retention may remove before the feed is three quarters full. The rest is for the events of others.
pub(crate) fn room_for_events(cluster: &wire::Cluster) -> u64 {
    let events = cluster.events.unwrap_or_default();
    let room =
        |settings: wire::EventSettings| (settings.bytes_max / 4 * 3).saturating_sub(events.bytes) / EVENT_BYTES_PER_TAG;
    events.settings.filter(|settings| settings.on).map_or(u64::MAX, room)
}
