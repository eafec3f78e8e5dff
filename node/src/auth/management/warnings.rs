//! Warnings of a plan: names that mean nobody, patterns that match nothing, and robots that the rules do not cover.
//!
//! Every retention or immutability pattern that matches nothing is reported. A pattern in permissions, including those
//! of `robot create`, is reported only if the suggested glob would match.

use super::{AccessManagement, WARNINGS_MAX, source_of};
use crate::{
    auth::{
        Right,
        document::Document,
        pattern::{Template, covers},
        records::Error,
        robots::{self, Allowed, first_missing},
        rules::{Identity, Rules},
        sso::accounts,
    },
    retention::patterns,
    warning::Warning,
};
use flotilla_client::words::{count, duration};
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::{metadata::HOUR_MS, wire::metadata as wire};
use futures_util::{StreamExt as _, stream};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;

/// Time for which a plan asks the directory about names, and the number of requests at once.
const LOOKUP_LIMIT: Duration = Duration::from_secs(3);
const PARALLEL: usize = 8;
/// Maximum number of warnings about robots.
const ROBOT_WARNINGS_MAX: usize = 50;

impl AccessManagement<'_> {
    /// For a caller who will create these accounts together with the document.
    pub(crate) fn expecting(self, new_accounts: Vec<String>) -> Self {
        Self { new_accounts: new_accounts.into_iter().collect(), ..self }
    }

    pub(super) async fn warnings(&self, document: &Document) -> Result<Vec<Warning>, Error> {
        let exempt = document.trust.rules.iter().flat_map(|rule| &rule.exempt);
        let ignored =
            document.keep.ignore_pulls.iter().chain(exempt).chain(document.rates.iter().flat_map(|rate| &rate.users));
        let users = document
            .rules
            .iter()
            .flat_map(|rule| &rule.users)
            .chain(ignored)
            .chain(document.assigned.owners.iter().flatten())
            .chain(&document.admins)
            .chain(&document.auditors);
        let names: BTreeSet<&String> = users.chain(document.groups.iter().flat_map(|group| &group.members)).collect();
        let mut warnings: Vec<Warning> = Vec::from_iter(
            (document.rules.is_empty() && document.namespace.is_none())
                .then(|| "without rules, only robot accounts created by operators have access".into()),
        );
        if self.access.has_external_tokens() {
            warnings.push("the policy does not apply to the tokens of auth.token".into());
        }
        for (number, rule) in (1..).zip(&document.keep.retention) {
            let short = [rule.pushed_ms, rule.pulled_ms, rule.untagged_ms]
                .into_iter()
                .filter(|ms| (60_000..HOUR_MS).contains(ms))
                .min();
            warnings.extend(
                short.map(|ms| format!("retention rule {number} has only {}: `m` means minutes", duration(ms)).into()),
            );
        }
        let policy = document.namespace.as_ref().map(|_| self.records.metadata.view()?.policy()).transpose()?.flatten();
        let groups = policy.as_ref().map_or(&document.groups, |policy| &policy.groups);
        let groups: BTreeSet<&str> = groups.iter().map(|group| group.name.as_str()).collect();
        let mut sso = Vec::new();
        for name in names.into_iter().filter(|name| !name.starts_with('$') && !self.new_accounts.contains(*name)) {
            let group = name.strip_prefix('@');
            let Some(template) = Template::of_callers(group.unwrap_or(name)) else { continue };
            let source = source_of(group.unwrap_or(name));
            let flaw = match (source, group) {
                (Some("robot"), None) => (template.as_literal().is_some()
                    && !self.is_robot(&name[robots::PREFIX.len()..]))
                .then(|| {
                    "there is no such robot account; a team's robot account has a name like `robot:pay/ci`".to_owned()
                }),
                (Some(source), _) if self.access.sso().is_directory(source) => (name.to_lowercase() != *name
                    || name.contains('='))
                .then(|| "names from the directory are in lower case, and are not whole DNs".to_owned()),
                (Some(source), _) => (!source.contains('{') && !self.has_source(source))
                    .then(|| format!("`auth` of this node has no source named {source}")),
                (None, Some(group)) if groups.contains(group) => None,
                (None, Some(_)) => (!groups.iter().any(|group| template.bind(group).is_some()))
                    .then(|| format!("`groups` has no such group{}", self.prefix_advice())),
                (None, None) if template.as_literal().is_none() || self.access.is_in_file(name).await => None,
                (None, None) if self.is_robot(name) => Some(format!("the robot is called `{}{name}`", robots::PREFIX)),
                (None, None) => Some(format!("{} has no such user{}", self.user_sources(), self.prefix_advice())),
            };
            match flaw {
                Some(flaw) => warnings.push(Warning::about_name(name, format!("matches no one: {flaw}"))),
                None if template.as_literal().is_some()
                    && source.is_some_and(|source| self.access.sso().has(source)) =>
                {
                    sso.push(name)
                }
                None if name.ends_with("/{any}") && name.contains("refs/") => warnings.push(Warning::about_name(
                    name,
                    "matches no name with a slash or a capital letter: write `**` in place of `{any}`",
                )),
                None => {}
            }
        }
        warnings.extend(self.people_warnings(sso).await?);
        warnings.truncate(WARNINGS_MAX - ROBOT_WARNINGS_MAX);
        Ok(warnings)
    }

    fn is_robot(&self, name: &str) -> bool {
        self.records.metadata.view().and_then(|view| view.robot(name)).is_ok_and(|robot| robot.is_some())
    }

    /// Warnings about the users and groups of the directory and of the provider among `names`.
    async fn people_warnings(&self, names: Vec<&String>) -> Result<Vec<Warning>, Error> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let known = self.records.scan(names_in_use).await?;
        let unknown = names.into_iter().filter(|name| !known.contains(*name));
        let (of_directory, of_provider): (Vec<_>, Vec<_>) =
            unknown.partition(|name| self.is_from_directory(name.trim_start_matches('@')));
        let lookups: Vec<_> = of_directory.iter().map(|name| self.look_up(name)).collect();
        let answers: Vec<_> = stream::iter(lookups).buffered(PARALLEL).take_until(sleep(LOOKUP_LIMIT)).collect().await;
        let unanswered = of_directory.len() - answers.iter().flatten().count();
        let mut warnings: Vec<Warning> = answers.into_iter().flatten().flatten().collect();
        if unanswered > 0 {
            warnings.push(
                format!("the directory did not answer the lookup of {} in time", count(unanswered as u64, "name"))
                    .into(),
            );
        }
        warnings.extend(
            of_provider
                .iter()
                .map(|name| Warning::about_name(name, "may match no one: no active account has signed in with it")),
        );
        Ok(warnings)
    }

    async fn look_up(&self, name: &str) -> anyhow::Result<Option<Warning>> {
        let sso = self.access.sso();
        let flaw = match name.strip_prefix('@') {
            Some(group) => (sso.count_groups(group).await? == 0)
                .then(|| "the directory has no such group among those that the registry uses".to_owned()),
            None => sso.find_user(name).await?.err(),
        };
        Ok(flaw.map(|flaw| Warning::about_name(name, format!("matches no one: {flaw}"))))
    }

    /// Warnings about the robots that lose rights by the next policy, or that exceed it.
    pub(super) async fn robot_warnings(
        &self,
        in_force: wire::Policy,
        next: wire::Policy,
    ) -> Result<Vec<Warning>, Error> {
        let find = move |view: &View| {
            let mut before = Rules::of_policy(in_force);
            let mut after = Rules::of_policy(next);
            for (name, _) in view.namespaces()? {
                let document = view.document(&name)?;
                before.add_document(name.clone(), before.prepare(&name, document.clone()));
                after.add_document(name.clone(), after.prepare(&name, document));
            }
            let mono = view.mono()?;
            let mut losses = Vec::new();
            let mut excesses = Vec::new();
            for (name, robot) in view.robots()? {
                let loss = loss(&before, &after, &robot);
                losses.extend(loss.map(|loss| Warning::RobotLosesRights { name: name.clone(), loss }));
                excesses.extend(excess(view, &after, &name, &robot)?);
                if let Some(limit) = after.secret_life_ms
                    && robot.secret.iter().any(|secret| robots::time_left(secret, mono).is_none_or(|left| left > limit))
                {
                    excesses
                        .push(format!("the secret of robot:{name} lasts longer than `maxlife`, until it is rotated"));
                }
            }
            Ok(Vec::from_iter(losses.into_iter().chain(excesses.into_iter().map(Warning::Other))))
        };
        let mut warnings = self.records.scan(find).await?;
        if warnings.len() > ROBOT_WARNINGS_MAX {
            let rest = warnings.split_off(ROBOT_WARNINGS_MAX);
            warnings.push(format!("and {} about robots", count(rest.len() as u64, "further warning")).into());
        }
        Ok(warnings)
    }
}

/// The names and `@groups` of all accounts in good standing.
fn names_in_use(view: &View) -> Result<BTreeSet<String>, metadata::Error> {
    let mut names = BTreeSet::new();
    view.each_account(|account| {
        if accounts::check(&account.record).is_ok() {
            names.extend(account.record.groups.iter().map(|group| format!("@{group}")));
            names.insert(account.name().to_owned());
        }
        Ok(())
    })?;
    Ok(names)
}

/// The rights that a team's robot loses if the rules become stricter, in words.
pub(super) fn loss(before: &Rules, after: &Rules, robot: &wire::Robot) -> Option<String> {
    let team = Identity::of_team(robot.team.as_ref()?);
    let is_lost = |right: Right, pattern: &str| {
        let kept = after.given(team, right, pattern);
        before.given(team, right, pattern).iter().any(|(own, had)| {
            let reached = if covers(own, pattern) { pattern } else { own };
            let has_tags = |rule: &wire::PolicyRule| {
                right == Right::Pull
                    || rule.tags.is_empty()
                    || rule.tags == had.rule.tags && rule.except == had.rule.except
            };
            covers(pattern, reached) && !kept.iter().any(|(own, has)| covers(own, reached) && has_tags(has.rule))
        })
    };
    let entry = Allowed::of(robot)
        .into_iter()
        .find(|entry| entry.rights.iter().any(|right| is_lost(*right, &entry.pattern)))?;
    Some(format!("loses all or a part of {entry}, because its team does"))
}

/// The warning about a robot that a user has created below feature level 5, and that no rule limits.
fn excess(view: &View, rules: &Rules, name: &str, robot: &wire::Robot) -> Result<Option<String>, metadata::Error> {
    let creator = &robot.created_by;
    if robot.team.is_some() || creator.is_empty() {
        return Ok(None);
    }
    if rules.reserves(&format!("{}{name}", robots::PREFIX)) {
        return Ok(Some(format!("the policy names robot:{name}, which {creator} has created, not an operator")));
    }
    if creator == robots::CREATED_BY_HARBOR {
        return Ok(None);
    }
    let record = view.person(creator)?;
    let doubt = if record.is_none() && source_of(creator).is_some() { ", whose groups are not known" } else { "" };
    let record = record.unwrap_or_default();
    let identity = match accounts::check(&record) {
        Ok(()) => Identity { name: Some(creator), groups: &record.groups, is_person: true, members: &[] },
        Err(_) => Identity::default(),
    };
    Ok(first_missing(rules, identity, &Allowed::of(robot)).map(|(_, entry)| {
        format!("robot:{name} has no team, and keeps {entry}; that is more than the rules give to its creator {creator}{doubt}")
    }))
}

/// Warnings about the repositories that the access and trust rules of a document name. Only those in `folder` count.
pub(super) fn about_patterns(
    view: &View,
    document: &wire::Policy,
    folder: &str,
) -> Result<Vec<Warning>, metadata::Error> {
    let of_access = document.rules.iter().flat_map(|rule| &rule.repositories);
    let of_trust = document.trust.iter().flat_map(|trust| &trust.rules).flat_map(|rule| &rule.repositories);
    let warnings = patterns::of_permissions(view, of_access.chain(of_trust), &|name| name.starts_with(folder))?;
    Ok(warnings.into_iter().map(Warning::Other).collect())
}
