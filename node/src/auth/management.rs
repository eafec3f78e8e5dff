//! Operations of operators on access. This file reads, plans and applies the policy.
//!
//! `warnings` finds what a policy probably does not mean. `check` and `who` say what it permits. `accounts` shows and blocks people.
//! `namespaces` reads, plans and applies their documents, and `ownership` changes their owners. `declared` plans
//! for a directory of files, and `rename` for the new name of a namespace.

mod accounts;
mod check;
pub(crate) mod declared;
mod members;
mod namespaces;
mod ownership;
pub(crate) mod rename;
mod users;
mod warnings;
mod who;

pub(crate) use namespaces::Author;
pub(crate) use ownership::OwnershipChange;

use super::{
    Access, Obstacle, StoredLogins,
    confirmation::{confirm, succeed, weigh},
    document::{self, Document},
    open_rules,
    pattern::{Template, matches},
    plan::{Change, DocumentPlan},
    records::{Error, Records},
    robots::{Allowed, Robots},
    suspension::{self, SuspensionPlan},
};
use crate::{
    retention::{self, forecast::Forecast},
    warning::Warning,
};
use flotilla_metadata::{self as metadata, View, clock};
use flotilla_proto::refuse;

use flotilla_proto::{
    admin::{
        access::{self, Plan, ValidationError},
        namespaces::namespace_of,
    },
    browse::Time,
    metadata::{CONFIGURATION_LEVEL, VERSION_RANGES_LEVEL},
    tag_pattern,
    wire::metadata as wire,
};
use std::{collections::BTreeSet, sync::Arc};

/// Maximum number of warnings in a plan.
const WARNINGS_MAX: usize = 100;

/// The reader of an answer about a repository.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    Operator,
    /// May not read the policy, or learn the repositories of other teams.
    Owner,
}

impl Audience {
    /// A rule in one line. An owner sees only the patterns that match the repository.
    fn line(self, rule: &wire::PolicyRule, repository: &str) -> String {
        let mut shown = rule.clone();
        if self == Self::Owner {
            let may_match = |template: Template| matches(&template.with_all("*"), repository);
            shown.repositories.retain(|pattern| Template::parse(pattern).is_some_and(may_match));
        }
        document::line(&shown)
    }

    /// False if the robot belongs to another team than that of the repository, and the reader is an owner.
    fn sees_robot(self, name: &str, robot: &wire::Robot, repository: &str) -> bool {
        let is_of_namespace = namespace_of(name) == namespace_of(repository);
        let is_for_repository = Allowed::of(robot).iter().any(|entry| matches(&entry.pattern, repository));
        self == Self::Operator || is_of_namespace || namespace_of(name).is_none() && is_for_repository
    }
}

/// Answers the requests of operators about the policy and accounts.
pub(crate) struct AccessManagement<'a> {
    pub(super) access: &'a Access,
    pub(super) records: &'a Records,
    pub(super) robots: &'a Robots,
    pub(super) logins: &'a StoredLogins,
    /// Accounts that do not exist yet, and that plans treat as known.
    pub(super) new_accounts: BTreeSet<String>,
}

impl AccessManagement<'_> {
    /// The policy; before the first one, the rules of the configuration in the same form.
    pub(crate) async fn policy(&self) -> Result<access::Policy, Error> {
        let mut present = self.present().await?;
        let wire::Policy { version, applied_wall, .. } = present;

        // The author's text is wrong about a rule for `$all` that applies to `$authenticated`.
        let has_closed_rules = self.access.has_users() && version > 0 && !open_rules::close(&mut present).is_empty();
        let document = Document { version: Some(version), ..Document::of_record(present.clone()) };
        let text = if has_closed_rules { document.write() } else { document.shown_text(present.text) };
        let managed_in = Some(self.records.metadata.view()?.managed_settings()?.source).filter(|it| !it.is_empty());
        Ok(access::Policy { version, applied: (version > 0).then_some(Time(applied_wall)), text, managed_in })
    }

    /// Makes all these changes at once, or fails because the state has changed since they were planned.
    pub(crate) async fn change_together(
        &self,
        actor: Option<wire::Actor>,
        steps: Vec<wire::ChangeStep>,
    ) -> Result<(), Error> {
        if !self.records.has_level(CONFIGURATION_LEVEL)? {
            refuse!(
                Conflict,
                "this needs feature level {CONFIGURATION_LEVEL}: run `flotillactl cluster upgrade` first"
            );
        }
        match self.records.change_by(actor, wire::ChangeTogether { steps }).await {
            Ok(0) => {
                refuse!(Outdated, "nothing was changed, because somebody else has just changed a part of it: try again")
            }
            Err(Error::Metadata(metadata::Error::TooLarge)) => {
                refuse!(Invalid, "nothing was changed, because these changes are larger than 8 MiB: make them in parts")
            }
            changed => changed.map(drop),
        }
    }

    /// Fails at a standby that gets its access from its home.
    pub(crate) fn ensure_access_may_change(&self) -> Result<(), Error> {
        self.records.ensure_users_may_change_access()
    }

    /// The record of the policy; before the first one, the rules of the configuration as version 0.
    pub(crate) async fn present(&self) -> Result<wire::Policy, Error> {
        let stored = self.records.view().await?.policy()?;
        Ok(stored.unwrap_or_else(|| {
            let rules = self.access.policy().rules().written().cloned().collect();
            let document = Document { version: Some(0), rules, ..Document::default() };
            wire::Policy { text: document.write(), rules: document.rules, ..wire::Policy::default() }
        }))
    }

    /// The changes that a document would make.
    #[cfg(test)]
    pub(crate) async fn plan(&self, text: &str) -> Result<Plan, Error> {
        Ok(self.prepare(text).await?.0.into())
    }

    /// The changes that a document would make, and its record, unless it has mistakes.
    pub(crate) async fn plan_with_record(&self, text: &str) -> Result<(DocumentPlan, Option<wire::Policy>), Error> {
        let (plan, _) = self.prepare(text).await?;
        let document = Document::read(text).ok().filter(|_| plan.mistakes.is_empty());
        Ok((plan, document.map(|document| document.record(text, 0))))
    }

    /// Makes a document the policy, if the version `replaces` is still in force. `removes` confirms the number of tags that go.
    /// `actor` is its author in the history.
    pub(crate) async fn apply(
        &self,
        actor: Option<wire::Actor>,
        text: &str,
        replaces: u64,
        removes: Option<u64>,
    ) -> Result<Plan, Error> {
        let (plan, record) = self.prepare(text).await?;
        let late = || Error::from(Obstacle::PolicyReplaced(replaces));
        if plan.version != replaces {
            return Err(late());
        }
        if let Some(ValidationError { place, problem, fix }) = plan.mistakes.first() {
            refuse!(Invalid, "{place}: {problem}; {fix}");
        }
        let Some(mut record) = record else {
            self.records.await_backup().await?;
            return Ok(plan.into());
        };

        // The forecast of retention can take long, and owners may have added rules or webhooks meanwhile.
        record.suspensions = self.plan_suspensions(record.clone()).await?.suspensions;
        let policy =
            Some(wire::Policy { applied_wall: clock::wall_ms(), ..confirm(record, plan.removals.as_ref(), removes)? });
        match self.records.change_by(actor, wire::SetPolicy { policy }).await? {
            0 => Err(late()),
            _ => Ok(Plan { version: replaces + 1, ..plan.into() }),
        }
    }

    /// The plan, and the next version if there is to be one.
    async fn prepare(&self, text: &str) -> Result<(DocumentPlan, Option<wire::Policy>), Error> {
        let in_force = self.present().await?;
        let document = match Document::read(text) {
            Ok(document) => document,
            Err(mistakes) => {
                return Ok((DocumentPlan { version: in_force.version, mistakes, ..DocumentPlan::default() }, None));
            }
        };
        let warnings = self.warnings(&document).await?;
        let (before, text, has_auth) = (in_force.clone(), text.to_owned(), self.access.has_users());
        let (mut plan, record) =
            self.records.scan(move |view| next_policy(view, &before, document, &text, has_auth)).await?;
        let login_changes = self.access.login_changes(&in_force, &record).into_iter().map(Warning::Other);
        plan.warnings.splice(..0, login_changes.chain(warnings));
        plan.warnings.extend(self.robot_warnings(in_force, record.clone()).await?);
        if plan.mistakes.is_empty() {
            self.forecast(&record, &mut plan).await?;
        }
        let record = plan.is_new.then_some(record);
        Ok((plan, record))
    }

    async fn plan_suspensions(&self, next: wire::Policy) -> Result<SuspensionPlan, Error> {
        Ok(self.records.scan(move |view| suspension::plan(view, next)).await?)
    }

    /// Adds what the next version, or else the one in force, does to the present content.
    async fn forecast(&self, next: &wire::Policy, plan: &mut DocumentPlan) -> Result<(), Error> {
        let view = self.records.metadata.view()?;
        let rules = match plan.is_new {
            true => Arc::new(retention::Rules::new(next.clone(), view.mono()?)),
            false => retention::Latest::default().of(&view)?,
        };
        let Forecast { removals, caused, warnings } = self.records.scan(move |view| rules.plan(view)).await?;
        plan.removals = removals.map(|removals| weigh(removals, next));
        plan.caused_removals = caused;
        plan.warnings.extend(warnings);

        let next = next.clone();
        plan.warnings.extend(self.records.scan(move |view| warnings::about_patterns(view, &next, "")).await?);
        plan.warnings.truncate(WARNINGS_MAX);
        Ok(())
    }

    fn has_source(&self, name: &str) -> bool {
        self.access.workloads().has(name) || self.access.sso().has(name)
    }

    /// The place where a name without a source is looked up.
    fn user_sources(&self) -> &'static str {
        if self.access.local_users().is_some() { "the registry" } else { "the password file of this node" }
    }

    /// A hint for those who mean a user or a group of their company.
    fn prefix_advice(&self) -> String {
        let source = self.access.sso().failures().next().map(|(name, _)| name);
        source.map(|name| format!("; names from {name} begin with `{name}:`")).unwrap_or_default()
    }

    /// A name as rules and records have it: the directory's are in lower case.
    fn normal_name(&self, name: &str) -> String {
        if self.is_from_directory(name) { name.to_lowercase() } else { name.to_owned() }
    }

    fn is_from_directory(&self, name: &str) -> bool {
        source_of(name).is_some_and(|source| self.access.sso().is_directory(source))
    }
}

/// The changes that a policy makes, also to the namespaces in `view`, and its record. `has_auth` is true if users can log in.
fn next_policy(
    view: &View,
    in_force: &wire::Policy,
    document: Document,
    text: &str,
    has_auth: bool,
) -> Result<(DocumentPlan, wire::Policy), metadata::Error> {
    let (mut plan, mut record) = compare(in_force, document, text);
    let suspensions = suspension::plan(view, record.clone())?;
    record.suspensions = suspensions.suspensions;
    plan.changes.extend(suspensions.changes);
    plan.warnings.extend(suspensions.warnings);

    let cluster = view.cluster()?;
    succeed(&mut record, in_force, &cluster);
    plan.mistakes.extend(open_rules::check_successor(&mut record, in_force, has_auth, cluster.feature_level));
    plan.mistakes.extend(refuse_early_range(&record, cluster.feature_level));
    plan.is_new &= plan.mistakes.is_empty();
    Ok((plan, record))
}

/// Nodes of the previous release would take a version range for a glob that matches nothing, and so protect no tag with it.
fn refuse_early_range(record: &wire::Policy, level: u32) -> Option<ValidationError> {
    if level >= VERSION_RANGES_LEVEL {
        return None;
    }
    let keep = record.keep.clone().unwrap_or_default();
    let sets = keep.immutable.iter().chain(keep.retention.iter().flat_map(|rule| &rule.set));
    let of_sets = sets.flat_map(|set| set.tags.iter().chain(&set.except));
    let of_permissions = record.rules.iter().flat_map(|rule| rule.tags.iter().chain(&rule.except));
    let range = of_sets.chain(of_permissions).find(|pattern| tag_pattern::is_range(pattern))?;
    Some(ValidationError {
        place: "tags".to_owned(),
        problem: format!("the version range `{range}` needs feature level {VERSION_RANGES_LEVEL}"),
        fix: "run `flotillactl cluster upgrade` first".to_owned(),
    })
}

/// The changes that a document with this text makes, and its record as the next version.
fn compare(in_force: &wire::Policy, document: Document, text: &str) -> (DocumentPlan, wire::Policy) {
    let version = in_force.version;
    let mut plan = DocumentPlan { version, ..DocumentPlan::default() };
    let before = match &document.namespace {
        Some(name) => Document::of_namespace(name, in_force.clone()).items(),
        None => Document::of_record(in_force.clone()).items(),
    };
    let after = document.items();
    let removed = before.iter().filter(|(line, _)| !after.contains_key(*line));
    let added = after.iter().filter(|(line, _)| !before.contains_key(*line));
    plan.changes.extend(removed.map(|(_, item)| Change::Removes(item.clone())));
    plan.changes.extend(added.map(|(_, item)| Change::Adds(item.clone())));

    let outdated = document.version.filter(|base| *base != version);
    // A file that is applied a second time still names the version before.
    let is_same = version > 0 && plan.changes.is_empty();
    if let Some(base) = outdated.filter(|_| !is_same) {
        let command =
            document.namespace.as_ref().map_or_else(|| "policy get".to_owned(), |name| format!("namespace get {name}"));
        plan.mistakes.push(ValidationError {
            place: "version".to_owned(),
            problem: format!("the file was made from version {base}, but version {version} is in force"),
            fix: format!("take over what changed (flotillactl {command}), then write `version: {version}`"),
        });
    }
    let record = document.record(text, version + 1);
    let has_same_text = record.text.lines().skip(1).eq(in_force.text.lines().skip(1));
    plan.is_new = outdated.is_none() && !(is_same && has_same_text);
    (plan, record)
}

/// The start of a name, up to its colon.
fn source_of(name: &str) -> Option<&str> {
    name.split_once(':').map(|(source, _)| source)
}
