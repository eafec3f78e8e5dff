//! `flotillactl access who`: everybody who can reach a repository.

use super::{AccessManagement, Audience, source_of};
use crate::auth::{
    Policy, Right,
    records::Error,
    robots::{self, Robot},
    rules::{Identity, Reason},
    sso::accounts,
};
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::{
    admin::accounts::{AccessEntry, AccessList, LISTED_MAX},
    oci::RepositoryName,
    wire::metadata::Standing,
};
use std::collections::{BTreeMap, BTreeSet};

const RIGHTS: [Right; 7] =
    [Right::Pull, Right::Push, Right::Delete, Right::Manage, Right::Own, Right::Scan, Right::Report];

/// Collects the entries for one repository.
struct Search {
    policy: Policy,
    repository: RepositoryName,
    audience: Audience,
    /// The users and `@groups` that the rules for the repository name, with the parts that it decides filled in.
    named: BTreeSet<String>,
    list: AccessList,
}

impl AccessManagement<'_> {
    pub(crate) async fn who(&self, repository: RepositoryName, audience: Audience) -> Result<AccessList, Error> {
        self.records.view().await?;
        let mut search = Search {
            policy: self.access.policy(),
            repository,
            audience,
            named: BTreeSet::new(),
            list: AccessList::default(),
        };
        search.list.version = search.policy.version();
        search.list.nested_groups = self.access.sso().has_nested_groups();
        if !self.access.sso().is_empty() || !self.access.workloads().is_empty() {
            search.list.notes.push("jobs, and people who have never logged in, are shown only by their groups and by the names in the policy".to_owned());
        }
        if self.access.has_external_tokens() {
            search.list.notes.push("the server of auth.token decides about its own users".to_owned());
        }
        if audience == Audience::Owner {
            search.list.notes.push("the robots of other teams, and the users behind `$all`, `$authenticated` and placeholders, are not listed".to_owned());
        }
        let users = self.access.users_of_file().await;
        let sso = self.access.sso().clone();
        let find = move |view: &View| {
            search.add_groups();
            search.add_robots(view)?;
            search.add_users(view, users, |source| sso.has(source))?;
            Ok(search.list)
        };
        Ok(self.records.scan(find).await?)
    }
}

impl Search {
    fn entry(&self, who: &str, reason: &Reason<'_>) -> AccessEntry {
        let mut entry = AccessEntry::default();
        who.clone_into(&mut entry.who);
        entry.rights.clone_from(&reason.rule.rights);
        entry.number = reason.shown_number();
        entry.namespace = reason.namespace.map(str::to_owned);
        entry.rule = self.audience.line(reason.rule, self.repository.as_str());
        entry.group = reason.group.map(str::to_owned);
        entry
    }

    fn add(&mut self, entries: impl IntoIterator<Item = AccessEntry>) {
        for entry in entries {
            self.list.count += 1;
            if self.list.entries.len() < LISTED_MAX {
                self.list.entries.push(entry);
            }
        }
    }

    /// One entry for each rule that gives any right to a caller.
    fn entries(&self, who: &str, identity: Identity<'_>) -> Vec<AccessEntry> {
        // All other rights include `pull`.
        let reasons = [Right::Pull, Right::Report]
            .into_iter()
            .flat_map(|right| self.policy.rules().reasons(identity, right, self.repository.as_str()));
        let by_rule: BTreeMap<_, Reason<'_>> =
            reasons.map(|reason| ((reason.namespace, reason.number), reason)).collect();
        by_rule.values().filter(|reason| self.reveals(who, reason)).map(|reason| self.entry(who, reason)).collect()
    }

    /// With a rule for `$authenticated` or `@{any}`, an owner could otherwise list the whole company with its groups.
    fn reveals(&self, who: &str, reason: &Reason<'_>) -> bool {
        let subject = reason.group.map_or_else(|| who.to_owned(), |group| format!("@{group}"));
        self.audience == Audience::Operator || self.named.contains(&subject)
    }

    /// Adds the users of rules that are no single names, and the groups within groups.
    fn add_groups(&mut self) {
        let policy = self.policy.clone();
        let repository = self.repository.clone();
        for reason in policy.rules().written_for(repository.as_str()) {
            let written: BTreeSet<&String> = reason.rule.users.iter().collect();
            for who in reason.users_for(repository.as_str()) {
                let is_single_name =
                    written.contains(&who) && !who.starts_with(['@', '$']) && !who.contains(['{', '*']);
                if !is_single_name {
                    self.add([self.entry(&who, &reason)]);
                }
                self.named.insert(who);
            }
        }
        for group in BTreeSet::from_iter(policy.rules().inner_groups()) {
            let entries = self
                .entries(&format!("@{group}"), Identity { groups: std::slice::from_ref(group), ..Identity::default() });
            self.add(entries.into_iter().filter(|entry| entry.group.as_ref().is_some_and(|outer| outer != group)));
        }
    }

    fn add_robots(&mut self, view: &View) -> Result<(), metadata::Error> {
        let mono = view.mono()?;
        for (name, record) in view.robots()?.iter().filter(|(_, record)| robots::has_working_secret(record, mono)) {
            if !self.audience.sees_robot(name, record, self.repository.as_str()) {
                continue;
            }
            let robot = Robot::of(name, record, String::new());
            let who = robot.name().unwrap_or_default();
            let repository = self.repository.as_str();
            let mut by_rule = BTreeMap::<String, AccessEntry>::new();
            for right in RIGHTS {
                let listed = self.policy.entry(&robot, right, repository);
                let reason = match (listed, robot.team()) {
                    (Some(_), Some(team)) => self.policy.rules().reasons(team, right, repository).next(),
                    (Some(_), None) => None,
                    (None, _) => self.policy.reason(&robot, right, repository),
                };
                let mut found = AccessEntry::default();
                match (reason, listed) {
                    (Some(reason), _) => found = self.entry(who, &reason),
                    (None, Some(listed)) => found.rule = listed.to_string(),
                    (None, None) => continue,
                }
                who.clone_into(&mut found.who);
                found.rights.clear();
                by_rule.entry(found.rule.clone()).or_insert(found).rights.push(right.as_str().to_owned());
            }
            self.add(by_rule.into_values());
        }
        Ok(())
    }

    /// Adds the users of the password file, which are `names`, those of the accounts, and those whom the policy names.
    fn add_users(
        &mut self,
        view: &View,
        mut names: BTreeSet<String>,
        has_sso: impl Fn(&str) -> bool,
    ) -> Result<(), metadata::Error> {
        names.extend(
            self.policy
                .rules()
                .named_users(self.repository.as_str())
                .filter(|name| source_of(name).is_some())
                .map(str::to_owned),
        );
        view.each_account(|account| {
            if source_of(account.name()).is_some_and(&has_sso) && account.record.standing() != Standing::Released {
                names.insert(account.name().to_owned());
            }
            Ok(())
        })?;
        for name in names {
            let record = view.person(&name)?.unwrap_or_default();
            // These only have to log in again.
            let may_return = matches!(record.standing(), Standing::SignedOut | Standing::Replaced | Standing::Released)
                && record.block.is_none();
            let is_renamed = !record.name.is_empty() && record.name != name;
            if is_renamed || accounts::check(&record).is_err() && !may_return {
                continue;
            }
            let is_person = source_of(&name).is_none_or(&has_sso);
            let mut entries =
                self.entries(&name, Identity { name: Some(&name), groups: &record.groups, is_person, members: &[] });
            for entry in &mut entries {
                entry.display_name = Some(record.display_name.clone()).filter(|name| !name.is_empty());
            }
            self.add(entries);
        }
        Ok(())
    }
}
