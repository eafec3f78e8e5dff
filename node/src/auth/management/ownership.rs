//! Plans and applies what only admins change in a namespace: its owners, its quota, and its existence.
//!
//! Each change is the next version of the document, with another `wire::Assignment`. When the state machine stores it, it also
//! deletes the webhooks and the activity that end with it. The robots of a former team are deleted here, one by one.

mod robots;

use super::{
    AccessManagement,
    namespaces::{ensure_room_for_document, exists, quota, required_policy, summarize},
};
use crate::{
    auth::{
        Obstacle,
        confirmation::retention,
        document::{self, Document, Item},
        lookup::has_left,
        plan::{Change, OwnershipEffects},
        records::Error,
        rules::Rules,
    },
    warning::Warning,
};
use flotilla_client::words::size;
use flotilla_metadata::{View, clock};
use flotilla_proto::{admin::Refused, refuse};
use flotilla_proto::{admin::namespaces::namespace_of, wire::metadata as wire};
use robots::{affected_robots, passing_robots};
use serde_json::json;

/// Number of times that the robots of a former team are listed and deleted, if they change meanwhile.
const ROUNDS_MAX: usize = 5;

/// A `quota_bytes` of 0 means the default of the policy.
#[derive(Clone)]
pub(crate) enum OwnershipChange {
    Create {
        owners: Vec<String>,
        quota_bytes: u64,
    },
    Transfer {
        owners: Vec<String>,
        keep_team: bool,
    },
    SetQuota {
        quota_bytes: u64,
    },
    /// The step before the repositories go to the trash. It shuts out the team, and lifts the document's `immutable` and `retention`.
    BeginDeletion,
    /// The step after that. Its plan is also the preview of the whole deletion.
    Delete,
}

impl OwnershipChange {
    fn ends_team(&self) -> bool {
        !matches!(self, Self::Transfer { keep_team: true, .. } | Self::SetQuota { .. })
    }

    fn headline(&self) -> &'static str {
        match self {
            Self::Create { .. } => "created the namespace",
            Self::Transfer { .. } => "transferred the namespace",
            Self::SetQuota { .. } => "changed the quota",
            Self::BeginDeletion => "began to delete the namespace",
            Self::Delete => "deleted the namespace",
        }
    }

    fn next_assignment(&self, present: wire::Assignment, now_wall: u64) -> wire::Assignment {
        let epoch = present.epoch + 1;
        let team_epoch = if self.ends_team() { epoch } else { present.team_epoch };
        let fresh = wire::Assignment {
            epoch,
            team_epoch,
            history_epoch: epoch,
            deletion_wall: present.deletion_wall,
            ..Default::default()
        };
        let present = wire::Assignment { deleted: false, ..present };

        match self {
            Self::Create { owners, quota_bytes } => {
                wire::Assignment { owners: owners.clone(), quota_bytes: *quota_bytes, ..fresh }
            }
            Self::Transfer { owners, .. } => wire::Assignment { owners: owners.clone(), epoch, team_epoch, ..present },
            // The epoch stays, and with it a suspension.
            Self::SetQuota { quota_bytes } => wire::Assignment { quota_bytes: *quota_bytes, ..present },
            Self::BeginDeletion => {
                wire::Assignment { owners: Vec::new(), epoch, team_epoch, deletion_wall: now_wall, ..present }
            }
            Self::Delete => wire::Assignment { deleted: true, ..fresh },
        }
    }

    pub(super) fn next_document(&self, namespace: &str, in_force: &wire::Policy, now_wall: u64) -> wire::Policy {
        let present = Document::of_record(in_force.clone());
        let mut document = match self {
            Self::Create { .. } | Self::Delete => Document::default(),
            Self::Transfer { keep_team: false, .. } => {
                Document { rules: Vec::new(), contact: String::new(), ..present }
            }
            Self::Transfer { keep_team: true, .. } | Self::SetQuota { .. } => present,
            // Blocked images must stay blocked until they are gone.
            Self::BeginDeletion => Document { trust: present.trust, ..Document::default() },
        };
        document.namespace = Some(namespace.to_owned());

        // The comments of a former namespace are not for the next one.
        let text = if self.ends_team() { "" } else { &in_force.text };
        let mut record = document.record(text, in_force.version + 1);
        record.retention_version =
            if retention(&record) == retention(in_force) { in_force.retention_version } else { record.version };
        record.retention_matches_digest_tags = in_force.retention_matches_digest_tags;
        record.assignment = Some(self.next_assignment(in_force.assignment.clone().unwrap_or_default(), now_wall));
        record.applied_wall = clock::wall_ms();
        record
    }
}

/// A change that has passed all checks.
pub(crate) struct OwnershipPlan {
    pub(crate) report: OwnershipEffects,
    command: wire::SetNamespace,
    change: OwnershipChange,
    passing_robots: Vec<(String, wire::Robot)>,
}

impl AccessManagement<'_> {
    pub(crate) async fn plan_ownership(
        &self,
        namespace: &str,
        change: OwnershipChange,
    ) -> Result<OwnershipPlan, Error> {
        self.records.view().await?;
        self.records.ensure_users_may_change_access()?;

        let doubts = match &change {
            OwnershipChange::Create { owners, .. } | OwnershipChange::Transfer { owners, .. } => {
                self.check_owners(namespace, owners).await?
            }
            _ => Vec::new(),
        };

        let namespace = namespace.to_owned();
        let mut plan = self.records.scan(move |view| Ok(plan(view, &namespace, &change))).await??;
        plan.report.warnings.extend(doubts);
        Ok(plan)
    }

    pub(crate) async fn apply_ownership(
        &self,
        plan: OwnershipPlan,
        actor: Option<wire::Actor>,
    ) -> Result<OwnershipEffects, Error> {
        let admin = actor.clone().filter(|actor| actor.kind() == wire::ActorKind::User).unwrap_or_default().name;

        let namespace = plan.command.name.clone();

        for (name, robot) in plan.passing_robots {
            self.robots.set(&name, robot.secret.clone(), Some(robot), &admin).await?;
        }

        // The document goes before the robots that end, so that the former team cannot create further robots.
        if self.records.change_by(actor, plan.command).await? == 0 {
            refuse!(Outdated, "somebody else has just changed the namespace or the policy: try again");
        }
        self.delete_robots(&namespace, &plan.change, &admin).await?;
        Ok(plan.report)
    }

    /// Lists them anew, because a robot may have been created, or have rotated its secret, since the plan.
    async fn delete_robots(&self, namespace: &str, change: &OwnershipChange, admin: &str) -> Result<(), Error> {
        for _ in 0..ROUNDS_MAX {
            let ending = affected_robots(&self.records.metadata.view()?, namespace, change)?.ending;
            let mut are_all_gone = true;
            for (name, robot) in ending {
                match self.robots.set(&name, robot.secret, None, admin).await {
                    Err(Error::Refused(Refused::Outdated(_))) => are_all_gone = false,
                    deleted => deleted?,
                }
            }
            if are_all_gone {
                return Ok(());
            }
        }
        Err(Error::Refused(Refused::Conflict(format!(
            "the owners of {namespace} have changed, but some of its robots remain: see flotillactl robot list"
        ))))
    }

    /// Checks the names like the `users` of a rule. Returns warnings about those that mean nobody.
    async fn check_owners(&self, namespace: &str, owners: &[String]) -> Result<Vec<Warning>, Error> {
        if owners.is_empty() {
            return Ok(Vec::new());
        }
        let text = json!({ "owners": owners });
        match Document::read_for(Some(namespace), &text.to_string()) {
            Ok(document) => self.warnings(&document).await,
            Err(mistakes) => {
                let problems: Vec<String> = mistakes.into_iter().map(|mistake| mistake.problem).collect();
                Err(Error::Refused(Refused::Invalid(format!(
                    "an owner is a user or a `@group`: {}",
                    problems.join("; ")
                ))))
            }
        }
    }
}

fn plan(view: &View, namespace: &str, change: &OwnershipChange) -> Result<OwnershipPlan, Error> {
    let policy = required_policy(view)?;
    let in_force = view.document(namespace)?;
    let next = change.next_document(namespace, &in_force, view.cluster()?.wall);
    let webhooks = view.webhooks(Some(namespace))?;
    let robots = affected_robots(view, namespace, change)?;

    let has_repositories = !view.repository_records(&format!("{namespace}/"), None, 1)?.is_empty();
    let is_in_use = exists(&in_force) || has_repositories || !webhooks.is_empty() || !robots.ending.is_empty();
    check_existence(namespace, change, is_in_use)?;
    ensure_room_for_document(view, &in_force)?;

    let mut report = OwnershipEffects::default();
    if matches!(change, OwnershipChange::Delete) {
        report.changes.push(Change::removes(format!("namespace {namespace}")));
    }
    let [before, after] = [&in_force, &next].map(|record| items(namespace, record));
    report.changes.extend(before.iter().filter(|item| !after.contains(item)).cloned().map(Change::Removes));
    report.changes.extend(after.iter().filter(|item| !before.contains(item)).cloned().map(Change::Adds));
    if change.ends_team() {
        report.changes.extend(webhooks.iter().map(|(_, name, _)| Change::removes(format!("webhook {name}"))));
        report.changes.extend(
            robots
                .ending
                .iter()
                .map(|(name, robot)| Change::removes(format!("robot {name}: {}", robot.allow.join(" ")))),
        );
    }
    let passing_robots = passing_robots(view, namespace, change)?;
    report.changes.extend(
        passing_robots
            .iter()
            .map(|(name, _)| Change::adds(format!("robot {name} passes to the new owners, with its secret"))),
    );

    let mut warnings = lasting_rights(&policy, namespace, change, &next)?;
    for owner in next.assignment.iter().flat_map(|assignment| &assignment.owners) {
        if view.account(owner)?.as_ref().is_some_and(has_left) {
            warnings.push(format!("the owner {owner} is blocked or has left, and cannot log in"));
        }
    }
    warnings.extend(robots.warnings);
    if matches!(change, OwnershipChange::Transfer { keep_team: true, .. }) {
        warnings.extend(kept_robots_and_webhooks(view, namespace)?);
    }
    warnings.extend(quota_warning(view, &policy, namespace, &next)?);
    report.warnings = warnings.into_iter().map(Warning::Other).collect();

    // Whoever gets a deleted name can read the activity, and must not learn the former settings there.
    let details: &[Change] = if matches!(change, OwnershipChange::Delete) { &[] } else { &report.changes };
    let command = wire::SetNamespace {
        name: namespace.to_owned(),
        document: Some(next),
        policy_version: policy.version,
        summary: summarize(change.headline(), details),
    };
    Ok(OwnershipPlan { report, command, change: change.clone(), passing_robots })
}

fn check_existence(namespace: &str, change: &OwnershipChange, is_in_use: bool) -> Result<(), Obstacle> {
    let creates = matches!(change, OwnershipChange::Create { .. });
    if creates && is_in_use {
        return Err(Obstacle::NamespaceInUse(namespace.to_owned()));
    }
    if !creates && !is_in_use {
        return Err(Obstacle::UnknownNamespace(namespace.to_owned()));
    }
    Ok(())
}

fn items(namespace: &str, document: &wire::Policy) -> Vec<Item> {
    Document::of_namespace(namespace, document.clone()).items().into_values().collect()
}

/// Warnings about the rules that a change does not touch. Fails if a namespace would be given to nobody.
fn lasting_rights(
    policy: &wire::Policy,
    namespace: &str,
    change: &OwnershipChange,
    next: &wire::Policy,
) -> Result<Vec<String>, Obstacle> {
    let rules = Rules::of_policy(policy.clone());
    match change {
        OwnershipChange::SetQuota { .. } => return Ok(Vec::new()),
        OwnershipChange::Create { owners, .. } | OwnershipChange::Transfer { owners, .. }
            if rules.owners(namespace, owners).all.is_empty() =>
        {
            return Err(Obstacle::NoOwner(namespace.to_owned()));
        }
        _ => {}
    }

    let mut warnings = Vec::new();
    for reason in rules.written_for(&format!("{namespace}/")) {
        // Rules for the whole registry are no surprise.
        let is_specific =
            |pattern: &String| namespace_of(pattern).is_some_and(|first| first == namespace || first.contains('{'));
        for pattern in reason.rule.repositories.iter().filter(|pattern| is_specific(pattern)) {
            let below = pattern.split_once('/').map_or("", |(_, below)| below);
            let example = format!("{namespace}/{}", below.replace(['*', '{', '}'], "x"));
            let users: Vec<String> =
                reason.users_for(&example).into_iter().filter(|user| !rules.is_empty_group(user)).collect();
            if !users.is_empty() {
                warnings.push(format!(
                    "rule {} of the policy gives {} in {namespace} to {}, whoever owns it",
                    reason.number + 1,
                    reason.rule.rights.join(", "),
                    users.join(", ")
                ));
                break;
            }
        }
    }
    warnings.extend(next.rules.iter().map(|rule| format!("the document keeps its rule {}", document::line(rule))));
    Ok(warnings)
}

/// Warnings about the ways into a namespace that its former owners have after a transfer that keeps the team.
fn kept_robots_and_webhooks(view: &View, namespace: &str) -> Result<Vec<String>, Error> {
    let without_team = OwnershipChange::Transfer { owners: Vec::new(), keep_team: false };
    let robots = affected_robots(view, namespace, &without_team)?;
    let mut warnings = robots.warnings;

    let names = Vec::from_iter(robots.ending.into_iter().map(|(name, _)| name));
    if !names.is_empty() {
        warnings.push(format!(
            "these robots are kept, and the former owners may still have their secrets, so rotate them: {}",
            names.join(", ")
        ));
    }

    let mut webhooks = Vec::new();
    for (_, name, webhook) in view.webhooks(Some(namespace))? {
        webhooks.push(format!("{name} ({})", webhook.target.unwrap_or_default().origin));
    }
    if !webhooks.is_empty() {
        warnings.push(format!(
            "these webhooks are kept, and the former owners may still read what they send: {}",
            webhooks.join(", ")
        ));
    }
    Ok(warnings)
}

fn quota_warning(
    view: &View,
    policy: &wire::Policy,
    namespace: &str,
    next: &wire::Policy,
) -> Result<Option<String>, Error> {
    let assignment = next.assignment.clone().unwrap_or_default();
    if assignment.deleted {
        return Ok(None);
    }
    let Some(limit) = quota(policy, namespace, next) else { return Ok(None) };
    if limit < assignment.quota_bytes {
        return Ok(Some(format!("the settings have a lower limit in `quotas`, which counts: {}", size(limit))));
    }

    let used = view.usage(namespace)?.bytes;
    Ok((used >= limit).then(|| format!("{namespace} has {} of {}, so it takes no new images", size(used), size(limit))))
}
