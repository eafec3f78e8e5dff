//! Plans the policy and the settings of teams for a directory of configuration files (`config_files`).
//!
//! Unlike in the commands for a single document, a file is the whole truth: its `version` is ignored, and a team without `owners` or
//! `quota` has none.

use super::{
    AccessManagement,
    namespaces::{exists, may_remove_more, next_document, robot_losses, summarize},
    next_policy,
};
use crate::{
    auth::{
        confirmation::{confirm, weigh},
        document::Document,
        plan::{Change, DocumentPlan},
        records::Error,
        suspension,
    },
    retention,
    warning::Warning,
};
use flotilla_metadata::{self as metadata, View, clock};
use flotilla_proto::{admin::retention::Removals, refuse, wire::metadata as wire};

/// The policy as its file has it.
pub(crate) struct DeclaredPolicy {
    pub(crate) document: Document,
    pub(crate) text: String,
}

/// The next version of the policy, or of a team's settings.
pub(crate) struct NextVersion {
    pub(crate) plan: DocumentPlan,
    pub(crate) record: wire::Policy,
    /// True if retention may remove images that the version in force keeps.
    pub(crate) may_remove_more: bool,
    pub(crate) changes_trust: bool,
}

impl NextVersion {
    fn new(plan: DocumentPlan, in_force: &wire::Policy, record: wire::Policy) -> Self {
        Self {
            plan,
            may_remove_more: may_remove_more(in_force, &record),
            changes_trust: in_force.trust != record.trust,
            record: wire::Policy { applied_wall: clock::wall_ms(), ..record },
        }
    }

    /// The step that stores the settings of a team, before the policy changes.
    pub(crate) fn team_step(&self, name: &str, policy_version: u64) -> wire::SetNamespace {
        let summary = summarize(&format!("applied version {} from files", self.record.version), &self.plan.changes);
        wire::SetNamespace { name: name.to_owned(), document: Some(self.record.clone()), policy_version, summary }
    }
}

impl DeclaredPolicy {
    /// What it allows to owners.
    pub(crate) fn owner_limits(&self) -> &wire::OwnerLimits {
        &self.document.owners
    }

    /// `robots.maxlife`; 0 for no limit.
    pub(crate) fn secret_life_ms(&self) -> u64 {
        self.document.secret_life_ms
    }

    /// `view` must have the next settings of the teams already, because their owners decide about suspensions.
    pub(crate) fn plan(
        &self,
        view: &View,
        in_force: &wire::Policy,
        has_auth: bool,
    ) -> Result<NextVersion, metadata::Error> {
        let document = Document { version: None, ..self.document.clone() };
        let (plan, record) = next_policy(view, in_force, document, &self.text, has_auth)?;
        Ok(NextVersion::new(plan, in_force, record))
    }

    /// The next settings of a team under this policy. `plan.is_new` is false if they differ only in their layout.
    pub(crate) fn plan_team(
        &self,
        view: &View,
        name: &str,
        settings: &Document,
    ) -> Result<NextVersion, metadata::Error> {
        let in_force = view.document(name)?;
        // A missing key takes its value from an empty record, not from the one in force.
        let assigned = settings.assigned.clone().or(&wire::Policy::default());
        let document = Document { version: None, assigned, ..settings.clone() };
        if exists(&in_force) && document.items() == Document::of_namespace(name, in_force.clone()).items() {
            return Ok(NextVersion::new(DocumentPlan::default(), &in_force, in_force.clone()));
        }

        let level = view.cluster()?.feature_level;
        let (mut plan, record) = next_document(self.owner_limits(), &in_force, document, "", level);
        plan.is_new = true;
        let epoch = |record: &wire::Policy| record.assignment.as_ref().map_or(0, |assignment| assignment.epoch);
        if epoch(&record) != epoch(&in_force) && exists(&in_force) && suspension::explain(view, name)?.is_some() {
            plan.changes
                .push(Change::adds("the suspension ends: the rules and webhooks of this file apply again".to_owned()));
        }
        if plan.changes.iter().any(|change| matches!(change, Change::Removes(_))) {
            let policy = view.policy()?.unwrap_or_default();
            plan.warnings.extend(robot_losses(view, name, &policy, [in_force.clone(), record.clone()])?);
        }
        Ok(NextVersion::new(plan, &in_force, record))
    }

    /// Removes the settings of a team. Its images and its activity stay.
    pub(crate) fn plan_removal(&self, view: &View, name: &str) -> Result<NextVersion, metadata::Error> {
        let in_force = view.document(name)?;
        let nothing = Document::of_namespace(name, wire::Policy::default());
        let (plan, mut record) = next_document(self.owner_limits(), &in_force, nothing, "", 0);
        record.assignment.get_or_insert_default().deleted = true;
        Ok(NextVersion::new(DocumentPlan { is_new: true, ..plan }, &in_force, record))
    }
}

/// The text of `policy.yml`.
pub(crate) fn policy_file(policy: wire::Policy) -> String {
    let text =
        Document { version: Some(policy.version), ..Document::of_record(policy.clone()) }.shown_text(policy.text);
    text.split_once('\n').map_or("", |(_version, rest)| rest).to_owned()
}

/// What retention would remove in the state `after` an apply, and the number that confirms it.
pub(crate) fn forecast(after: &View, teams_may_remove_more: bool) -> Result<Option<Removals>, metadata::Error> {
    let policy = after.policy()?.unwrap_or_default();
    let removals = retention::Rules::new(policy.clone(), after.mono()?).plan(after)?.removals;
    if !teams_may_remove_more {
        return Ok(removals.map(|removals| weigh(removals, &policy)));
    }

    // The settings of a team cannot leave later removals to the breaker, so these need a confirmation, too. `weigh` is
    // strictest for a policy whose retention rules have just changed.
    let changed = wire::Policy { version: 1, retention_version: 1, ..wire::Policy::default() };
    let removals = removals.map(|removals| weigh(removals, &changed));
    Ok(removals.map(|removals| Removals { needs_number: removals.number.is_some(), ..removals }))
}

/// Fails if `removes` does not confirm the removals. Otherwise notes the confirmation in the next policy, if there is one.
pub(crate) fn confirm_removals(
    policy: Option<&mut wire::Policy>,
    removals: Option<&Removals>,
    removes: Option<u64>,
) -> Result<(), Error> {
    let Some(removals) = removals else { return Ok(()) };
    if removals.needs_number && removes != removals.number {
        refuse!(
            Unconfirmed,
            "nothing was changed, because retention would remove {} now and {} later: read the list of `flotillactl config plan`, \
             and add its `--remove`",
            removals.now(),
            removals.later
        );
    }
    if let Some(policy) = policy {
        *policy = confirm(policy.clone(), Some(&Removals { needs_number: false, ..removals.clone() }), removes)?;
    }
    Ok(())
}

impl AccessManagement<'_> {
    /// Warnings about the users and groups in changed records that match no one. All are looked up at once.
    pub(crate) async fn unknown_names(
        &self,
        policy: &Document,
        changed: &[&wire::Policy],
    ) -> Result<Vec<Warning>, Error> {
        let mut users = Vec::new();
        for record in changed {
            users.extend(record.rules.iter().flat_map(|rule| &rule.users));
            users.extend(record.groups.iter().flat_map(|group| &group.members));
            users.extend(record.assignment.iter().flat_map(|assignment| &assignment.owners));
            users.extend(record.admins.iter().chain(&record.auditors));
        }
        if users.is_empty() {
            return Ok(Vec::new());
        }

        // The same apply may create the robots.
        let users = users.into_iter().filter(|user| !user.starts_with(crate::auth::robots::PREFIX)).cloned().collect();
        let name_only = |group: &wire::PolicyGroup| wire::PolicyGroup { name: group.name.clone(), members: Vec::new() };
        let groups = policy.groups.iter().map(name_only).collect();
        let rules = vec![wire::PolicyRule { users, ..wire::PolicyRule::default() }];
        self.warnings(&Document { groups, rules, ..Document::default() }).await
    }

    /// Warnings about the logins and robots that the next policy affects.
    pub(crate) async fn policy_effects(
        &self,
        in_force: wire::Policy,
        next: wire::Policy,
    ) -> Result<Vec<Warning>, Error> {
        let mut warnings = Vec::from_iter(self.access.login_changes(&in_force, &next).into_iter().map(Warning::Other));
        warnings.extend(self.robot_warnings(in_force, next).await?);
        Ok(warnings)
    }
}
