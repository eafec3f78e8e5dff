//! Reduces one state of access to what another state allows, too. This defines what a revocation is: whatever the other state lacks.
//!
//! A restore uses it to keep the revocations that came after the restored time, and a standby to apply those of its home while
//! additions are held. Taking the other state whole would be wrong in both cases: an intruder may have widened it.
//!
//! The result never allows more than either state. It may allow less than both where patterns overlap only in part.
//! This file has the policy and the documents of namespaces, `rules` their rules, `trust` what decides which images
//! may be pulled, and `robots` the robots.

mod robots;
mod rules;
#[cfg(test)]
mod tests;
mod trust;

pub(crate) use robots::intersect_robot;

use super::{Policy, Right, document::Document, open_rules, rules::Rules, suspension};
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::wire::metadata as wire;
use rules::{Permission, PreparedState, select, select_names};
use std::collections::{BTreeMap, BTreeSet};

/// The policy, and the documents of the namespaces by their names.
#[derive(Clone, Default)]
pub(crate) struct Permissions {
    pub(crate) policy: wire::Policy,
    pub(crate) documents: BTreeMap<String, wire::Policy>,
    /// The sources, like `ldap`, from which people have logged in.
    pub(crate) sources_of_people: BTreeSet<String>,
}

/// The source of an account's name.
pub(crate) fn source_of(name: &str) -> Option<String> {
    name.split_once(':').map(|(source, _)| source.to_owned())
}

/// The next version of the policy or of a document.
pub(crate) struct Reduced {
    /// `None` for the policy.
    pub(crate) namespace: Option<String>,
    pub(crate) record: wire::Policy,
    /// The differences, as `flotillactl policy plan` prints them.
    pub(crate) changes: Vec<String>,
}

impl Permissions {
    /// `has_auth` is true if the configuration has a section `auth`, which changes the meaning of some rules.
    pub(crate) fn read(view: &View, has_auth: bool) -> Result<Self, metadata::Error> {
        let mut policy = view.policy()?.unwrap_or_default();
        if has_auth {
            open_rules::close(&mut policy);
        }
        let document = |(name, _): (String, wire::Namespace)| view.document(&name).map(|document| (name, document));
        let documents = view.namespaces()?.into_iter().map(document).collect::<Result<_, _>>()?;

        let mut sources_of_people = BTreeSet::new();
        view.each_account(|account| {
            sources_of_people.extend(source_of(&account.record.name));
            Ok(())
        })?;
        Ok(Self { policy, documents, sources_of_people })
    }

    /// A policy that grants what a configuration does, and has all other settings of `settings`.
    pub(crate) fn policy_like(configured: &Policy, settings: &wire::Policy) -> wire::Policy {
        let rules = configured.rules().written().cloned().collect();
        let policy =
            wire::Policy { rules, groups: Vec::new(), admins: Vec::new(), auditors: Vec::new(), ..settings.clone() };
        with_text(None, policy)
    }

    /// The records that must change, so that callers can only do what `other` allows as well. The policy comes first.
    pub(crate) fn intersect(&self, other: &Self) -> Vec<Reduced> {
        let sources_of_people = &self.sources_of_people | &other.sources_of_people;
        let prepare =
            |state: &Self| PreparedState { rules: state.rules(), sources_of_people: sources_of_people.clone() };
        let (own_rules, other_rules) = (prepare(self), prepare(other));
        let absent = wire::Policy::default();

        let mut result = self.clone();
        for name in other.documents.keys() {
            result.documents.entry(name.clone()).or_default();
        }
        result.documents.retain(|_, document| !document.assignment.as_ref().is_some_and(|it| it.deleted));

        // First, each record keeps the part of its rules that the other state allows.
        result.intersect_settings(other, &other_rules);
        for (namespace, record) in result.records_mut() {
            let theirs = other.record(namespace).unwrap_or(&absent);
            let is_allowed = |permission: &Permission<'_>| permission.is_given_by(&other_rules, theirs);
            record.rules = select(&record.rules, &self.policy.groups, &theirs.rules, &is_allowed);
            trust::intersect(record, theirs);
        }

        // Then it gets the narrower rules that have replaced its own, such as one for `pay/api` instead of `pay/**`.
        let kept_rules = prepare(&result);
        for (namespace, record) in result.records_mut() {
            let (ours, theirs) =
                (self.record(namespace).unwrap_or(&absent), other.record(namespace).unwrap_or(&absent));
            let new_rules: Vec<_> = theirs.rules.iter().filter(|rule| !ours.rules.contains(rule)).cloned().collect();
            let is_missing = |permission: &Permission<'_>| {
                permission.is_given_by(&own_rules, ours) && !permission.is_given_by(&kept_rules, record)
            };
            let narrower = select(&new_rules, &other.policy.groups, &[], &is_missing);
            record.rules.extend(narrower);
        }

        // Last, people who have moved to another group keep what both groups have, by name.
        for (side, opposite_rules) in [(self, &other_rules), (other, &own_rules)] {
            let moved = members_missing_from(&side.policy.groups, &result.policy.groups);
            let kept_rules = prepare(&result);
            for (namespace, record) in result.records_mut() {
                let is_missing = |permission: &Permission<'_>| {
                    let is_group_of_policy = permission.user.starts_with('@') && !permission.user.contains(':');
                    !is_group_of_policy
                        && permission.is_given_by(opposite_rules, &absent)
                        && !permission.is_given_by(&kept_rules, record)
                };
                let has_group = |rule: &&wire::PolicyRule| rule.users.iter().any(|user| user.starts_with('@'));
                let for_groups: Vec<_> =
                    side.record(namespace).unwrap_or(&absent).rules.iter().filter(has_group).cloned().collect();
                let by_name = select(&for_groups, &moved, &[], &is_missing);
                record.rules.extend(by_name);
            }
        }

        let changed = result.records_mut().filter_map(|(namespace, record)| {
            successor(namespace, self.record(namespace).unwrap_or(&absent), std::mem::take(record))
        });
        changed.collect()
    }

    /// Intersects everything about access but the rules.
    fn intersect_settings(&mut self, other: &Self, other_rules: &PreparedState) {
        let policy = &mut self.policy;
        let admins = select_names(&policy.admins, &policy.groups, &|name| other_rules.is_admin(name));
        let demoted = policy.admins.iter().filter(|name| !admins.contains(name));
        let auditors: Vec<String> = policy.auditors.iter().chain(demoted).cloned().collect();
        policy.auditors = select_names(&auditors, &policy.groups, &|name| other_rules.may_audit(name));
        policy.admins = admins;

        for (namespace, document) in &mut self.documents {
            let everything = format!("{namespace}/**");
            if let Some(assignment) = &mut document.assignment {
                let owns = |user: &str| {
                    let ownership =
                        Permission { pattern: &everything, user, right: Right::Own, tags: &[], except: &[] };
                    ownership.is_given_by(other_rules, &wire::Policy::default())
                };
                assignment.owners = select_names(&assignment.owners, &policy.groups, &owns);
            }

            let suspended = other
                .documents
                .get(namespace)
                .and_then(|theirs| suspension::find(&other.policy.suspensions, namespace, theirs));
            if let Some(suspended) =
                suspended.filter(|_| suspension::find(&policy.suspensions, namespace, document).is_none())
            {
                let epoch = document.assignment.as_ref().map_or(0, |assignment| assignment.epoch);
                policy.suspensions.retain(|outdated| outdated.namespace != *namespace);
                policy.suspensions.push(wire::Suspension { epoch, ..suspended.clone() });
                policy.suspensions.sort_by(|left, right| left.namespace.cmp(&right.namespace));
            }
        }

        for group in &mut policy.groups {
            let members = members_of(&other.policy.groups, &group.name);
            group.members.retain(|member| members.contains(member));
        }

        if let Some(limits) = &mut policy.owners {
            let theirs = other.policy.owners.clone().unwrap_or_default();
            limits.public &= theirs.public;
            limits.exceptions &= theirs.exceptions;
            limits.webhooks.retain(|host| theirs.webhooks.contains(host));
        }
    }

    fn rules(&self) -> Rules {
        let mut rules = Rules::of_policy(self.policy.clone());
        for (name, document) in &self.documents {
            let prepared = rules.prepare(name, document.clone());
            rules.add_document(name.clone(), prepared);
        }
        rules
    }

    fn record(&self, namespace: Option<&str>) -> Option<&wire::Policy> {
        namespace.map_or(Some(&self.policy), |name| self.documents.get(name))
    }

    fn records_mut(&mut self) -> impl Iterator<Item = (Option<&str>, &mut wire::Policy)> {
        let documents = self.documents.iter_mut().map(|(name, document)| (Some(name.as_str()), document));
        [(None, &mut self.policy)].into_iter().chain(documents)
    }
}

/// The `groups` with only those members whom `kept` lacks, and with their inner groups.
fn members_missing_from(groups: &[wire::PolicyGroup], kept: &[wire::PolicyGroup]) -> Vec<wire::PolicyGroup> {
    let mut groups = groups.to_vec();
    for group in &mut groups {
        let kept = members_of(kept, &group.name);
        group.members.retain(|member| member.starts_with('@') || !kept.contains(member));
    }
    groups
}

fn members_of<'a>(groups: &'a [wire::PolicyGroup], name: &str) -> BTreeSet<&'a String> {
    groups.iter().filter(|group| group.name == name).flat_map(|group| &group.members).collect()
}

/// `None` if the records are equal.
fn successor(namespace: Option<&str>, before: &wire::Policy, after: wire::Policy) -> Option<Reduced> {
    if after == *before {
        return None;
    }

    let (lines_before, lines_after) = (lines(before), lines(&after));
    let removed = lines_before.difference(&lines_after).map(|line| format!("- {line}"));
    let added = lines_after.difference(&lines_before).map(|line| format!("+ {line}"));
    let record = with_text(namespace, wire::Policy { version: before.version + 1, admitted: 0, ..after });
    Some(Reduced { namespace: namespace.map(str::to_owned), record, changes: removed.chain(added).collect() })
}

fn lines(record: &wire::Policy) -> BTreeSet<String> {
    let owners = record.assignment.iter().flat_map(|it| &it.owners).map(|owner| format!("owner {owner}"));
    let suspensions = record.suspensions.iter().map(|it| format!("suspension of the namespace {}", it.namespace));
    Document::of_record(record.clone()).items().into_keys().chain(owners).chain(suspensions).collect()
}

/// Writes the text of a record anew. The comments of its author are lost.
fn with_text(namespace: Option<&str>, record: wire::Policy) -> wire::Policy {
    let document = Document {
        version: Some(record.version),
        namespace: namespace.map(str::to_owned),
        ..Document::of_record(record.clone())
    };
    wire::Policy { text: document.write(), ..record }
}
