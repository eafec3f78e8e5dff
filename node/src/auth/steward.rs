//! Operations of operators on the policy: read it, plan and apply a change, and ask what it permits.

use super::{
    Access, Caller, Person, Policy, Right,
    confirmation::{confirm, succeed, weigh},
    document::{self, Document},
    pattern::Template,
    records::{Error, Records},
    robots::{self, Robot},
    workloads::Workload,
};
use crate::{clock, keeping, metadata};
use flotilla_client::words::duration;
use flotilla_proto::{
    admin::access::{self, CheckAccess, Mistake, Plan, Verdict},
    browse::Time,
    metadata::HOUR_MS,
    oci::RepositoryName,
    wire::metadata as wire,
};
use std::{collections::BTreeSet, sync::Arc};

/// Name of a client without credentials in [`CheckAccess`].
const ANONYMOUS: &str = "$anonymous";
/// Maximum number of warnings in a plan.
const WARNINGS_MAX: usize = 100;

/// Answers the requests of operators about the policy.
pub struct Steward<'a> {
    pub(super) access: &'a Access,
    pub(super) records: &'a Records,
}

impl Steward<'_> {
    /// The policy; before the first one, the rules of the configuration in the same form.
    pub async fn policy(&self) -> Result<access::Policy, Error> {
        let wire::Policy { version, text, applied_wall, .. } = self.present().await?;
        Ok(access::Policy { version, applied: (version > 0).then_some(Time(applied_wall)), text })
    }

    async fn present(&self) -> Result<wire::Policy, Error> {
        let stored = self.records.view().await?.policy()?;
        Ok(stored.unwrap_or_else(|| {
            let rules = self.access.policy().rules().written().cloned().collect();
            let document = Document { version: Some(0), rules, ..Document::default() };
            wire::Policy { text: document.write(), rules: document.rules, ..wire::Policy::default() }
        }))
    }

    /// The changes that a document would make.
    pub async fn plan(&self, text: &str) -> Result<Plan, Error> {
        Ok(self.prepare(text).await?.0)
    }

    /// Makes a document the policy, if the version `replaces` is still in force. `removes` confirms the number of tags that go.
    pub async fn apply(&self, text: &str, replaces: u64, removes: Option<u64>) -> Result<Plan, Error> {
        let (plan, record) = self.prepare(text).await?;
        let late =
            || Error::Conflict(format!("somebody else has replaced version {replaces} of the policy: plan again"));
        if plan.version != replaces {
            return Err(late());
        }
        if let Some(Mistake { place, problem, fix }) = plan.mistakes.first() {
            return Err(Error::Invalid(format!("{place}: {problem}; {fix}")));
        }
        let Some(record) = record else { return Ok(plan) };
        let policy =
            Some(wire::Policy { applied_wall: clock::wall_ms(), ..confirm(record, plan.removals.as_ref(), removes)? });
        match self.records.change(wire::SetPolicy { policy }).await? {
            0 => Err(late()),
            _ => Ok(Plan { version: replaces + 1, ..plan }),
        }
    }

    /// The plan, and the next version if there is to be one.
    async fn prepare(&self, text: &str) -> Result<(Plan, Option<wire::Policy>), Error> {
        let in_force = self.present().await?;
        let wire::Policy { version, text: present, groups, rules, keep, trust, .. } = in_force.clone();
        let mut plan = Plan { version, ..Plan::default() };
        let document = match Document::read(text) {
            Ok(document) => document,
            Err(mistakes) => return Ok((Plan { mistakes, ..plan }, None)),
        };
        let (before, after) = (
            Document { version: None, groups, rules, keep: keep.unwrap_or_default(), trust: trust.unwrap_or_default() }
                .facts(),
            document.facts(),
        );
        plan.changes.extend(before.difference(&after).map(|fact| format!("- {fact}")));
        plan.changes.extend(after.difference(&before).map(|fact| format!("+ {fact}")));
        plan.warnings = self.warnings(&document).await;
        let outdated = document.version.filter(|base| *base != version);
        // A file that is applied a second time still names the version before.
        let is_same = version > 0 && plan.changes.is_empty();
        if let Some(base) = outdated.filter(|_| !is_same) {
            plan.mistakes.push(Mistake {
                place: "version".to_owned(),
                problem: format!("the file was made from version {base}, but version {version} is in force"),
                fix: format!("take over what changed (flotillactl policy get), then write `version: {version}`"),
            });
        }
        let mut record = document.record(text, version + 1);
        let cluster = self.records.metadata.view()?.cluster()?;
        plan.mistakes.extend(succeed(&mut record, &in_force, &cluster));
        let has_same_text = record.text.lines().skip(1).eq(present.lines().skip(1));
        plan.is_new = plan.mistakes.is_empty() && outdated.is_none() && !(is_same && has_same_text);
        if plan.mistakes.is_empty() {
            self.forecast(&record, &mut plan).await?;
        }
        let record = plan.is_new.then_some(record);
        Ok((plan, record))
    }

    /// Adds what the next version, or else the one in force, does to the present content.
    async fn forecast(&self, next: &wire::Policy, plan: &mut Plan) -> Result<(), Error> {
        let view = self.records.metadata.view()?;
        let rules = match plan.is_new {
            true => Arc::new(keeping::Rules::new(next.clone(), view.mono()?)),
            false => keeping::Latest::default().of(&view)?,
        };
        let forecast = tokio::task::spawn_blocking(move || rules.forecast(&view)).await;
        let (removals, warnings) = forecast.map_err(|error| metadata::Error::Unexpected(error.to_string()))??;
        plan.removals = removals.map(|removals| weigh(removals, next));
        plan.warnings.extend(warnings);
        plan.warnings.truncate(WARNINGS_MAX);
        Ok(())
    }

    async fn warnings(&self, document: &Document) -> Vec<String> {
        let exempt = document.trust.rules.iter().flat_map(|rule| &rule.exempt);
        let ignored = document.keep.ignore_pulls.iter().chain(exempt).filter(|name| !name.starts_with(robots::PREFIX));
        let users = document.rules.iter().flat_map(|rule| &rule.users).chain(ignored);
        let names: BTreeSet<&String> = users.chain(document.groups.iter().flat_map(|group| &group.members)).collect();
        let mut warnings =
            Vec::from_iter(document.rules.is_empty().then(|| "without rules, only robots have access".to_owned()));
        if self.access.has_external_tokens() {
            warnings.push("the policy does not apply to the tokens of auth.token".to_owned());
        }
        for (number, rule) in (1..).zip(&document.keep.retention) {
            let short = [rule.pushed_ms, rule.pulled_ms, rule.untagged_ms]
                .into_iter()
                .filter(|ms| (60_000..HOUR_MS).contains(ms))
                .min();
            warnings.extend(
                short.map(|ms| format!("retention rule {number} has only {}: `m` means minutes", duration(ms))),
            );
        }
        for name in names.into_iter().filter(|name| !name.starts_with('$')) {
            let group = name.strip_prefix('@');
            let Some(template) = Template::parse(group.unwrap_or(name)) else { continue };
            let source = group.unwrap_or(name).split_once(':').map(|(source, _)| source);
            let flaw = match (source, group) {
                (Some(source), _) if self.access.people().is_directory(source) => (name.to_lowercase() != *name
                    || name.contains('='))
                .then(|| "names from the directory are in lower case, and are not whole DNs".to_owned()),
                (Some(source), _) => (!source.contains('{') && !self.has_source(source))
                    .then(|| format!("`auth` of this node has no source named {source}")),
                (None, Some(_)) => (!document.groups.iter().any(|group| template.bind(&group.name).is_some()))
                    .then(|| format!("`groups` has no such group{}", self.prefix_advice())),
                (None, None) if template.as_literal().is_none() || self.access.is_in_file(name).await => None,
                (None, None) if self.is_robot(name) => Some(format!("the robot is called `{}{name}`", robots::PREFIX)),
                (None, None) => {
                    Some(format!("the password file of this node has no such user{}", self.prefix_advice()))
                }
            };
            warnings.extend(flaw.map(|flaw| format!("`{name}` means nobody: {flaw}")));
        }
        warnings.truncate(WARNINGS_MAX);
        warnings
    }

    fn is_robot(&self, name: &str) -> bool {
        self.records.metadata.view().and_then(|view| view.robot(name)).is_ok_and(|robot| robot.is_some())
    }

    fn has_source(&self, name: &str) -> bool {
        self.access.workloads().has(name) || self.access.people().has(name)
    }

    /// A hint for those who mean a user or a group of their company.
    fn prefix_advice(&self) -> String {
        let source = self.access.people().failures().next().map(|(name, _)| name);
        source.map(|name| format!("; names from {name} begin with `{name}:`")).unwrap_or_default()
    }

    /// Decides as for a request of the caller to `repository`.
    pub async fn check(&self, asked: CheckAccess, repository: &RepositoryName) -> Result<Verdict, Error> {
        let right = Right::named(&asked.action);
        let right = right.ok_or_else(|| {
            Error::Invalid("the action must be pull, push, delete, manage, scan or report".to_owned())
        })?;
        let (caller, notes) = self.caller(asked).await?;
        let policy: Policy = self.access.policy();
        let (entry, reason) =
            (policy.entry(&caller, right, repository.as_str()), policy.reason(&caller, right, repository.as_str()));
        let reason = reason.filter(|_| entry.is_none());
        let limited = policy.tag_limits(&caller, right, repository).filter(|_| reason.is_some());
        let limited = limited.map(|_| "this holds only for the tags that its rules name".to_owned());
        Ok(Verdict {
            allowed: policy.permits(&caller, right, repository),
            user: caller.name().unwrap_or(ANONYMOUS).to_owned(),
            version: policy.version(),
            number: reason.as_ref().map(|reason| reason.number + 1),
            rule: entry.map(ToString::to_string).or_else(|| Some(document::line(reason.as_ref()?.rule))),
            group: reason.and_then(|reason| reason.group).map(str::to_owned),
            groups: policy.rules().groups(caller.identity()).cloned().collect(),
            notes: notes.into_iter().chain(limited).collect(),
        })
    }

    /// The caller, and the reason why its requests may be decided differently.
    async fn caller(&self, CheckAccess { user, groups, .. }: CheckAccess) -> Result<(Caller, Option<String>), Error> {
        let view = self.records.view().await?;
        let source = user.split_once(':').map(|(source, _)| source).filter(|_| !user.starts_with(robots::PREFIX));
        let groups: Vec<String> = groups.iter().map(|group| group.trim_start_matches('@').to_owned()).collect();
        if let Some(group) = groups.iter().find(|group| source.is_none() || group.split(':').next() != source) {
            let form = "only a source brings groups; they begin with its name, like those of its users (ci:…)";
            return Err(Error::Invalid(format!("{user} cannot have the group {group}: {form}")));
        }
        if source.is_some_and(|source| self.access.people().has(source)) {
            let stored = view.person(&user)?;
            let note = match &stored {
                _ if !groups.is_empty() => None,
                Some(record) => {
                    self.access.people().still_accepts(record, view.mono()?).err().map(|why| why.to_string())
                }
                None => {
                    Some("this user has no login: add the groups with --group, as `access test` shows them".to_owned())
                }
            };
            let groups = if groups.is_empty() { stored.unwrap_or_default().groups } else { groups };
            return Ok((Caller::Person(Arc::new(Person { name: user, groups, ..Person::default() })), note));
        }
        if let Some(source) = source {
            let note =
                (!self.access.workloads().has(source)).then(|| format!("this node has no source {source} in `auth`"));
            let lacking =
                "only a token has the groups of a workload: add them with --group, as `login list` shows them";
            let note = note.or_else(|| groups.is_empty().then(|| lacking.to_owned()));
            let workload = Workload { name: user, groups, source: String::new(), login: None };
            return Ok((Caller::Workload(Arc::new(workload)), note));
        }
        if user == ANONYMOUS {
            return Ok((Caller::Anonymous, None));
        }
        let (name, is_known) =
            (user.strip_prefix(robots::PREFIX).unwrap_or(&user), self.access.is_in_file(&user).await);
        match view.robot(name)?.filter(|_| !is_known) {
            Some(record) => {
                let (end, mono) = (record.secret.as_ref().and_then(|secret| secret.until_mono), view.mono()?);
                let note = end.is_some_and(|end| end <= mono).then(|| "its secret has expired".to_owned());
                Ok((Robot::of(name, &record, String::new()), note))
            }
            None if name != user => Err(robots::unknown(name)),
            None => {
                let note = (!is_known)
                    .then(|| format!("the password file of this node has no user {user}{}", self.prefix_advice()));
                Ok((Caller::User(user.into()), note))
            }
        }
    }
}
