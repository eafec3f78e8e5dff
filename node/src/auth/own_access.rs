//! The parts of the policy that every caller may know: its own groups and rights, and the contacts that it can ask.

use super::{Caller, Policy, Right, Role, pattern::matches, rules::Reason};
use flotilla_proto::{
    admin::{
        namespaces::namespace_of,
        own_access::{OwnAccess, OwnRights},
    },
    oci::RepositoryName,
};
use std::collections::{BTreeMap, BTreeSet};

/// Number of entries in the list of rights.
const ENTRIES_MAX: usize = 1_000;
const EXAMPLES_MAX: usize = 20;
const RIGHTS: [Right; 7] =
    [Right::Pull, Right::Push, Right::Delete, Right::Manage, Right::Own, Right::Scan, Right::Report];

impl Policy {
    /// The contact of the registry. It is public.
    pub(crate) fn contact(&self) -> Option<&str> {
        Some(self.rules().contact.as_str()).filter(|contact| !contact.is_empty())
    }

    /// The contact of a repository's namespace, if the caller may pull there. It would tell others that the namespace exists.
    pub(crate) fn contact_of(&self, caller: &Caller, repository: &RepositoryName) -> Option<&str> {
        // The rights of the account count, even if its token is narrower. A guest has no account, and `shows` admits every guest.
        let may_pull = match caller {
            Caller::Guest(_) => self.permits(caller, Right::Pull, repository),
            _ => self.shows(caller, repository),
        };
        self.contact_of_namespace(repository.as_str()).filter(|_| may_pull)
    }

    fn contact_of_namespace(&self, path: &str) -> Option<&str> {
        let document = self.rules().document(namespace_of(path)?)?;
        Some(document.contact.as_str()).filter(|contact| !contact.is_empty())
    }

    pub(crate) fn own_access(&self, caller: &Caller) -> OwnAccess {
        let mut rights_by_origin: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
        for right in RIGHTS.into_iter().filter(|right| caller.may_have(*right)) {
            for origin in self.origins(caller, right) {
                rights_by_origin.entry(origin).or_default().push(right.as_str().to_owned());
            }
        }

        let mut access = OwnAccess {
            name: caller.name().map(str::to_owned),
            role: match self.role(caller) {
                Role::User => None,
                Role::Auditor => Some("auditor".to_owned()),
                Role::Admin => Some("admin".to_owned()),
            },
            ..Default::default()
        };
        access.groups.extend(self.rules().groups(caller.identity()).cloned().collect::<BTreeSet<_>>());
        access.contact = self.contact().map(str::to_owned);
        access.more = rights_by_origin.len().saturating_sub(ENTRIES_MAX);

        for ((repositories, source), rights) in rights_by_origin.into_iter().take(ENTRIES_MAX) {
            let may_pull = rights.iter().any(|right| right == Right::Pull.as_str());
            let entry = OwnRights {
                contact: self.contact_of_namespace(&repositories).filter(|_| may_pull).map(str::to_owned),
                repositories,
                rights,
                source,
            };
            access.rights.push(entry);
        }
        access
    }

    /// Examples of repositories in a folder that match the caller's push rules, with `word` in place of each wildcard. Those
    /// that a rule names exactly come last, because they are probably in use.
    pub(crate) fn push_examples(&self, caller: &Caller, folder: &str, word: &str) -> Vec<RepositoryName> {
        let patterns = self.patterns(caller, Right::Push);
        let (with_wildcards, exact): (Vec<&String>, Vec<&String>) =
            patterns.iter().partition(|pattern| pattern.contains('*'));

        let in_folder = format!("{folder}{word}");
        let is_allowed = patterns.iter().any(|pattern| matches(pattern, &in_folder));
        let of_rules =
            with_wildcards.into_iter().chain(exact).map(|pattern| pattern.replace("**", "*").replace('*', word));
        let names = is_allowed.then_some(in_folder).into_iter().chain(of_rules);
        names.filter(|name| name.starts_with(folder)).filter_map(|name| name.parse().ok()).take(EXAMPLES_MAX).collect()
    }

    /// The patterns on which the caller has a right, each with its source in words.
    fn origins(&self, caller: &Caller, right: Right) -> BTreeSet<(String, String)> {
        let by_rules = self.rules().given(caller.identity_for(right), right, "**");
        let mut origins: BTreeSet<_> =
            by_rules.iter().map(|(pattern, reason)| (pattern.clone(), describe(reason))).collect();

        // `patterns` has the list of a robot only as far as its team has these rights.
        let known: BTreeSet<&String> = by_rules.iter().map(|(pattern, _)| pattern).collect();
        for pattern in self.patterns(caller, right).iter().filter(|pattern| !known.contains(pattern)) {
            origins.insert((pattern.clone(), "the list of this robot".to_owned()));
        }
        origins
    }
}

fn describe(reason: &Reason<'_>) -> String {
    let mut text = match reason.namespace {
        Some(namespace) => format!("the settings of {namespace}"),
        None => "the rules of the registry".to_owned(),
    };
    if let Some(group) = reason.group {
        text += &format!(", through @{group}");
    }
    if !reason.rule.tags.is_empty() {
        text += &format!("; changes only of the tags {}", reason.rule.tags.join(" "));
    }
    if !reason.rule.except.is_empty() {
        text += &format!(" except {}", reason.rule.except.join(" "));
    }
    text
}
