//! Reads, plans and applies the document of a namespace.

use super::{
    AccessManagement, WARNINGS_MAX, compare, refuse_early_range,
    warnings::{about_patterns, loss},
};
use crate::{
    auth::{
        Caller, Obstacle,
        confirmation::{matches_digest_tags, retention, weigh},
        document::{Assigned, Document},
        plan::{Change, DocumentPlan},
        records::Error,
        rules::{ANYONE, Rules},
        suspension,
    },
    retention::{self, forecast::Forecast},
    warning::Warning,
};
use flotilla_base::config::whole_yaml;
use flotilla_metadata::{self as metadata, View, clock};
use flotilla_proto::{admin::Refused, refuse};
use flotilla_proto::{
    admin::{
        access::{Plan, ValidationError},
        namespaces::{ApplyNamespace, Settings, namespace_of},
    },
    browse::Time,
    metadata::DOCUMENTS_MAX,
    wire::metadata as wire,
};
use std::collections::BTreeSet;

/// Longest description of a change in the activity, in bytes.
const SUMMARY_BYTES_MAX: usize = 1_000;
/// Maximum number of different repository patterns in the `rules` of a document. Each is a part of the lists of all whom it admits.
const PATTERNS_MAX: usize = 100;
/// Maximum number of placeholders in a document. Each is compared with all groups of a caller.
const PLACEHOLDERS_MAX: usize = 10;

/// The sender of a document.
#[derive(Clone, Copy)]
pub(crate) enum Author<'a> {
    /// Or an admin.
    Operator,
    /// `may_delete` is `storage.delete.enabled`.
    Owner { caller: &'a Caller, may_delete: bool },
}

/// A plan, and what it was made from.
pub(crate) struct Planned {
    pub(crate) plan: DocumentPlan,
    /// The next version; `None` if there are mistakes.
    pub(crate) record: Option<wire::Policy>,
    policy_version: u64,
}

impl AccessManagement<'_> {
    pub(crate) async fn namespace(&self, name: &str) -> Result<Settings, Error> {
        let view = self.records.view().await?;
        let stored = view.document(name)?;
        let policy = view.policy()?.unwrap_or_default();
        let owners = policy.owners.clone().unwrap_or_default();
        let document = Document { version: Some(stored.version), ..Document::of_namespace(name, stored.clone()) };
        let written = document.write();

        let mut settings = Settings::default();
        let assigned = stored.assignment.clone().unwrap_or_default().owners;
        settings.owners.extend(self.access.policy().rules().owners(name, &assigned).all);
        settings.exists = Some(is_in_use(&view, name)?);
        settings.renamed_to = view.renamed_namespace(name)?;
        settings.suspension = suspension::explain(&view, name)?;
        let managed = view.managed_settings()?;
        settings.managed_in = managed.namespaces.iter().any(|managed| managed == name).then_some(managed.source);
        settings.quota = quota(&policy, name, &stored);
        name.clone_into(&mut settings.namespace);
        settings.version = stored.version;
        settings.applied = (stored.version > 0).then_some(Time(stored.applied_wall));
        settings.document = whole_yaml(&written).map_err(|(problem, _)| metadata::Error::Unexpected(problem))?;
        settings.text = if stored.version > 0 { document.shown_text(stored.text) } else { written };
        settings.limits.public = owners.public;
        settings.limits.exceptions = owners.exceptions;
        settings.limits.webhooks = owners.webhooks;
        settings.used = view.usage(name)?.bytes;
        settings.policy = Document::of_record(policy).facts_about(name);
        Ok(settings)
    }

    pub(crate) async fn plan_namespace(&self, name: &str, text: &str, author: Author<'_>) -> Result<Planned, Error> {
        let view = self.records.view().await?;
        let policy = required_policy(&view)?;
        let in_force = view.document(name)?;
        ensure_room_for_document(&view, &in_force)?;
        let suspended = suspension::explain(&view, name)?;
        // The namespace may have been transferred since the request was admitted.
        if let Author::Owner { caller, .. } = author
            && !self.access.newest_policy().owns(caller, name)
        {
            refuse!(Denied, "you no longer own {name}");
        }
        drop(view);

        let policy_version = policy.version;
        let refuse = |plan| Ok(Planned { plan: DocumentPlan { is_new: false, ..plan }, record: None, policy_version });
        let document = match Document::read_for(Some(name), text) {
            Ok(document) => document,
            Err(mistakes) => {
                return refuse(DocumentPlan { version: in_force.version, mistakes, ..DocumentPlan::default() });
            }
        };
        let warnings = self.warnings(&document).await?;
        let level = self.records.metadata.view()?.cluster()?.feature_level;
        let limits = policy.owners.clone().unwrap_or_default();
        let (mut plan, record) = next_document(&limits, &in_force, document, text, level);
        plan.warnings.splice(..0, suspended.map(Warning::Other).into_iter().chain(warnings));
        if let Author::Owner { may_delete, .. } = author {
            plan.mistakes.extend(refuse_assignment(&in_force, &record));
            plan.mistakes.extend(refuse_retention(&in_force, &record).filter(|_| !may_delete));
        }
        if !plan.mistakes.is_empty() {
            return refuse(plan);
        }

        let name = name.to_owned();
        let finish = move |view: &View| {
            forecast(view, &name, &in_force, &record, &mut plan)?;
            plan.warnings.extend(robot_losses(view, &name, &policy, [in_force, record.clone()])?);
            plan.warnings.truncate(WARNINGS_MAX);
            Ok(Planned { plan, record: Some(record), policy_version })
        };
        Ok(self.records.scan(finish).await?)
    }

    pub(crate) async fn apply_namespace(
        &self,
        asked: ApplyNamespace,
        actor: Option<wire::Actor>,
        author: Author<'_>,
    ) -> Result<Plan, Error> {
        let ApplyNamespace { namespace: name, text, replaces, removes } = asked;
        let Planned { plan, record, policy_version } = self.plan_namespace(&name, &text, author).await?;
        let late = || {
            Error::Refused(Refused::Outdated(format!(
                "somebody else has changed the settings of {name} meanwhile: look at them, and try again"
            )))
        };
        if plan.version != replaces {
            return Err(late());
        }
        if let Some(ValidationError { place, problem, fix }) = plan.mistakes.first() {
            refuse!(Invalid, "{place}: {problem}; {fix}");
        }
        let Some(record) = record.filter(|_| plan.is_new) else {
            self.records.await_backup().await?;
            return Ok(plan.into());
        };
        if let Author::Owner { .. } = author {
            self.records.ensure_users_may_change_access()?;
        }
        if let Some(removals) =
            plan.removals.as_ref().filter(|removals| removals.needs_number && removals.number != removes)
        {
            return Err(Obstacle::UnconfirmedRemovals { now: removals.now(), later: removals.later }.into());
        }

        let summary = summarize(&format!("applied version {}", record.version), &plan.changes);
        let document = Some(wire::Policy { applied_wall: clock::wall_ms(), ..record });
        match self
            .records
            .change_by(actor, wire::SetNamespace { name: name.clone(), document, policy_version, summary })
            .await?
        {
            0 => Err(late()),
            _ => Ok(Plan { version: replaces + 1, ..plan.into() }),
        }
    }
}

/// The changes that the settings of a namespace make, and their record. `limits` are those that the policy sets for owners.
pub(super) fn next_document(
    limits: &wire::OwnerLimits,
    in_force: &wire::Policy,
    mut document: Document,
    text: &str,
    level: u32,
) -> (DocumentPlan, wire::Policy) {
    document.assigned = document.assigned.or(in_force);
    let assignment = next_assignment(in_force, document.assigned.clone());
    let (mut plan, mut record) = compare(in_force, document, text);
    record.assignment = assignment;
    record.retention_version =
        if retention(&record) == retention(in_force) { in_force.retention_version } else { record.version };
    record.retention_matches_digest_tags = matches_digest_tags(&record, in_force, level);

    plan.mistakes.extend(check_cost(in_force, &record));
    plan.mistakes.extend(refuse_early_range(&record, level));
    check_limits(limits, in_force, &record, &mut plan);
    (plan, record)
}

/// `None` if no admin has ever set anything.
fn next_assignment(in_force: &wire::Policy, assigned: Assigned) -> Option<wire::Assignment> {
    let present = in_force.assignment.clone().unwrap_or_default();
    let owners = assigned.owners.unwrap_or_default();
    // As with a transfer, a new owner ends a suspension.
    let epoch = present.epoch + u64::from(owners.iter().any(|owner| !present.owners.contains(owner)));
    let quota_bytes = assigned.quota_bytes.unwrap_or(0);
    let next = wire::Assignment { owners, quota_bytes, epoch, deleted: false, ..present };
    (in_force.assignment.is_some() || next != wire::Assignment::default()).then_some(next)
}

/// For an owner, who cannot change `owners` and `quota`.
fn refuse_assignment(in_force: &wire::Policy, next: &wire::Policy) -> Option<ValidationError> {
    let [before, after] = [in_force, next].map(|record| record.assignment.clone().unwrap_or_default());
    let place = if BTreeSet::from_iter(&before.owners) != BTreeSet::from_iter(&after.owners) {
        "owners"
    } else if before.quota_bytes != after.quota_bytes {
        "quota"
    } else {
        return None;
    };
    Some(ValidationError {
        place: place.to_owned(),
        problem: format!("only an admin can change `{place}`"),
        fix: "keep its present value, or leave the key out".to_owned(),
    })
}

/// True if the namespace has settings, repositories, webhooks or robots.
pub(super) fn is_in_use(view: &View, name: &str) -> Result<bool, metadata::Error> {
    Ok(exists(&view.document(name)?)
        || !view.repository_records(&format!("{name}/"), None, 1)?.is_empty()
        || !view.webhooks(Some(name))?.is_empty()
        || view.robots()?.iter().any(|(robot, _)| namespace_of(robot) == Some(name)))
}

pub(super) fn required_policy(view: &View) -> Result<wire::Policy, Error> {
    Ok(view.policy()?.ok_or(Obstacle::NamespaceNeedsPolicy)?)
}

/// False before the first document of a namespace, and after its deletion.
pub(super) fn exists(document: &wire::Policy) -> bool {
    document.version > 0 && !document.assignment.as_ref().is_some_and(|assignment| assignment.deleted)
}

/// Fails if the successor of this document would be one too many.
pub(super) fn ensure_room_for_document(view: &View, in_force: &wire::Policy) -> Result<(), Error> {
    if !exists(in_force) && view.cluster()?.namespaces.is_some_and(|all| all.documents >= DOCUMENTS_MAX) {
        refuse!(Conflict, "{DOCUMENTS_MAX} namespaces have a document already");
    }
    Ok(())
}

/// The quota that counts for a whole namespace.
pub(super) fn quota(policy: &wire::Policy, name: &str, document: &wire::Policy) -> Option<u64> {
    retention::Rules::new(policy.clone(), 0).with(name, wire::Namespace::default(), document.clone()).quota(name)
}

/// The entry of a change in the activity.
pub(super) fn summarize(headline: &str, changes: &[Change]) -> String {
    let mut summary = changes.iter().fold(headline.to_owned(), |text, change| text + "\n" + &change.to_string());
    if summary.len() > SUMMARY_BYTES_MAX {
        summary.replace_range(summary.floor_char_boundary(SUMMARY_BYTES_MAX).., "…");
    }
    summary
}

/// Compares a document with `owners`. A rule from before an operator has forbidden it does not hold up other changes.
fn check_limits(limits: &wire::OwnerLimits, in_force: &wire::Policy, next: &wire::Policy, plan: &mut DocumentPlan) {
    let problem = "the policy does not let owners make repositories public";
    for (number, rule) in
        (1..).zip(&next.rules).filter(|(_, rule)| !limits.public && rule.users.iter().any(|user| user == ANYONE))
    {
        if in_force.rules.contains(rule) {
            plan.warnings.push(Warning::about_name(ANYONE, format!("in rule {number} has no effect: {problem}")));
        } else {
            plan.mistakes.push(ValidationError {
                place: format!("rule {number}"),
                problem: problem.to_owned(),
                fix: "use `$authenticated`, or ask an operator for `owners.public`".to_owned(),
            });
        }
    }
    for (number, exception) in (1..).zip(next.trust.iter().flat_map(|trust| &trust.exceptions)) {
        if !limits.exceptions || !exception.digest.is_empty() {
            plan.warnings.push(format!(
                "exception {number} applies only to the trust rules of this document, not to those of the policy; only exceptions for a finding can, with `owners.exceptions`"
            ).into());
        }
    }
}

/// Limits what a document can add to the requests of other teams. One that was stored with more may stay as large as it is.
fn check_cost(in_force: &wire::Policy, next: &wire::Policy) -> Option<ValidationError> {
    let patterns =
        |document: &wire::Policy| BTreeSet::from_iter(document.rules.iter().flat_map(|rule| &rule.repositories)).len();
    let placeholders = |document: &wire::Policy| -> usize {
        let exempt = document.trust.iter().flat_map(|trust| &trust.rules).flat_map(|rule| &rule.exempt);
        let users = document.rules.iter().flat_map(|rule| &rule.users).chain(exempt);
        let repositories = document.rules.iter().flat_map(|rule| &rule.repositories);
        users.chain(repositories).map(|text| text.matches('{').count()).sum()
    };

    let mistake =
        |problem: String, fix: &str| ValidationError { place: "rules".to_owned(), problem, fix: fix.to_owned() };
    if patterns(next) > PATTERNS_MAX.max(patterns(in_force)) {
        return Some(mistake(
            format!("they name more than {PATTERNS_MAX} different repositories"),
            "use patterns with `*`",
        ));
    }
    if placeholders(next) > PLACEHOLDERS_MAX.max(placeholders(in_force)) {
        return Some(mistake(
            format!("they have more than {PLACEHOLDERS_MAX} parts like `{{team}}`"),
            "name users and groups in full",
        ));
    }
    None
}

pub(super) fn may_remove_more(in_force: &wire::Policy, next: &wire::Policy) -> bool {
    let immutable = |document: &wire::Policy| document.keep.clone().unwrap_or_default().immutable;
    let protected = immutable(next);
    retention(next) != retention(in_force) || immutable(in_force).iter().any(|set| !protected.contains(set))
}

/// For an owner who may not delete. The rules in force can stay as they are, or go altogether.
fn refuse_retention(in_force: &wire::Policy, next: &wire::Policy) -> Option<ValidationError> {
    (!retention(next).is_empty() && may_remove_more(in_force, next)).then(|| ValidationError {
        place: "retention".to_owned(),
        problem: "deletes are disabled in this registry, so owners cannot change what retention removes".to_owned(),
        fix: "ask an operator to apply this, or to set `storage.delete.enabled`".to_owned(),
    })
}

/// Adds what retention removes under the next document. Other changes need no confirmation.
fn forecast(
    view: &View,
    name: &str,
    in_force: &wire::Policy,
    next: &wire::Policy,
    plan: &mut DocumentPlan,
) -> Result<(), metadata::Error> {
    let record = wire::Namespace { applied_mono: view.mono()?, ..Default::default() };
    let Forecast { removals, caused, warnings } =
        retention::Latest::default().of(view)?.with(name, record, next.clone()).plan(view)?;
    plan.removals = removals.map(|removals| {
        let mut removals = weigh(
            removals,
            &wire::Policy { version: next.version, retention_version: next.version, ..Default::default() },
        );
        removals.number.take_if(|_| !may_remove_more(in_force, next));
        removals.needs_number = removals.number.is_some();
        removals
    });
    plan.caused_removals = caused;
    plan.warnings.extend(warnings);
    plan.warnings.extend(about_patterns(view, next, &format!("{name}/"))?);
    Ok(())
}

/// Warnings about the robots of the namespace that lose rights between two documents.
pub(super) fn robot_losses(
    view: &View,
    name: &str,
    policy: &wire::Policy,
    documents: [wire::Policy; 2],
) -> Result<Vec<Warning>, metadata::Error> {
    let [before, after] = documents.map(|document| {
        let mut rules = Rules::of_policy(policy.clone());
        rules.add_document(name.to_owned(), rules.prepare(name, document));
        rules
    });
    let robots = view.robots()?.into_iter().filter(|(robot, _)| namespace_of(robot) == Some(name));
    let warning = |(name, robot): (String, wire::Robot)| {
        let loss =
            loss(&before, &after, &robot)? + "; to keep it working, a maintainer who stays must rotate its secret";
        Some(Warning::RobotLosesRights { name, loss })
    };
    Ok(robots.filter_map(warning).collect())
}
