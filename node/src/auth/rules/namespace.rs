//! The rules that belong to one namespace: those of its document, and those of the policy that can apply in it.

use super::{ANYONE, Identity, Placed, Prepared, Rules, Subject, subjects};
use crate::auth::{
    Right,
    pattern::{fill_some, matches},
    suspension,
};
use flotilla_proto::{admin::namespaces::namespace_of, wire::metadata as wire};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

/// The rules of a namespace's document, followed by one for the owners whom an admin has named.
#[derive(Debug)]
pub(in crate::auth) struct NamespaceRules {
    pub(in crate::auth) version: u64,
    rules: Vec<Prepared>,
    exempt: Vec<Subject>,
    is_suspended: bool,
    /// Empty while the namespace is suspended, because its team has left.
    pub(in crate::auth) contact: String,
}

impl NamespaceRules {
    pub(super) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.rules.iter().flat_map(|rule| &rule.subjects).chain(&self.exempt)
    }

    /// The users whom it names in full, each with true if they are an owner.
    pub(in crate::auth) fn named_users(&self) -> BTreeMap<&str, bool> {
        let mut users = BTreeMap::new();
        for rule in &self.rules {
            for user in rule.named_users() {
                *users.entry(user).or_default() |= rule.rights.contains(&Right::Own);
            }
        }
        users
    }

    pub(super) fn in_force<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = Placed<'a>> {
        let all = self.rules.iter().enumerate().map(move |(number, rule)| (Some(namespace), number, rule));
        all.filter(|(.., rule)| rule.is_assignment || !self.is_suspended)
    }
}

/// Positions of the policy's rules, so that a question about one namespace skips those of all other teams.
#[derive(Debug, Default)]
pub(super) struct RuleIndex {
    by_first_part: HashMap<String, BTreeSet<usize>>,
    /// The rules with a star or a placeholder before the first slash of a pattern.
    general: BTreeSet<usize>,
}

fn first_part(name: &str) -> &str {
    namespace_of(name).unwrap_or(name)
}

impl RuleIndex {
    pub(super) fn of(rules: &[Prepared]) -> Self {
        let mut index = Self::default();
        for (number, rule) in rules.iter().enumerate() {
            for part in rule.repositories.iter().map(|(_, loose)| first_part(loose)) {
                if part.contains('*') {
                    index.general.insert(number);
                } else {
                    index.by_first_part.entry(part.to_owned()).or_default().insert(number);
                }
            }
        }
        index
    }

    /// In the order of the policy.
    pub(super) fn rules_for(&self, repository: &str) -> Vec<usize> {
        match self.by_first_part.get(first_part(repository)) {
            Some(own) => self.general.union(own).copied().collect(),
            None => self.general.iter().copied().collect(),
        }
    }
}

/// The users and `@groups` who own a namespace whatever its document says.
pub(in crate::auth) struct Owners {
    pub(in crate::auth) all: BTreeSet<String>,
    /// The same without those who own it only by a pattern like `**`, unless there are no others.
    pub(in crate::auth) main: BTreeSet<String>,
}

impl Rules {
    /// The rules of a document, as far as this policy allows them.
    pub(in crate::auth) fn prepare(&self, namespace: &str, document: wire::Policy) -> Arc<NamespaceRules> {
        let is_suspended = suspension::find(&self.suspensions, namespace, &document).is_some();
        let exempt = subjects(document.trust.iter().flat_map(|trust| &trust.rules).flat_map(|rule| &rule.exempt));

        let prepare = |mut rule: wire::PolicyRule| {
            rule.users.retain(|user| self.allows_public || user != ANYONE);
            let subjects = subjects(&rule.users);
            Prepared::new(rule, subjects)
        };
        let mut rules: Vec<Prepared> = document.rules.into_iter().map(prepare).collect();
        if let Some(assignment) = document.assignment.filter(|assignment| !assignment.owners.is_empty()) {
            let rule = wire::PolicyRule {
                repositories: vec![format!("{namespace}/**")],
                users: assignment.owners,
                rights: vec![Right::Own.as_str().to_owned()],
                ..Default::default()
            };
            rules.push(Prepared { is_assignment: true, ..prepare(rule) });
        }

        let contact = if is_suspended { String::new() } else { document.contact };
        Arc::new(NamespaceRules { version: document.version, rules, exempt, is_suspended, contact })
    }

    pub(in crate::auth) fn add_document(&mut self, namespace: String, document: Arc<NamespaceRules>) {
        for subject in document.subjects() {
            let Subject::Group(template) = subject else { continue };
            match template.as_literal() {
                Some(group) => _ = self.groups_in_documents.insert(group.to_owned()),
                None => self.patterns_in_documents.push(template.clone()),
            }
        }
        self.limits_tags |= document.rules.iter().any(|rule| !rule.written.tags.is_empty());
        self.documents.insert(namespace, document);
    }

    pub(in crate::auth) fn document(&self, namespace: &str) -> Option<&Arc<NamespaceRules>> {
        self.documents.get(namespace)
    }

    pub(in crate::auth) fn documents(&self) -> &BTreeMap<String, Arc<NamespaceRules>> {
        &self.documents
    }

    /// The owners by this policy, together with the `assigned` ones. A group of the policy counts only if it has members.
    pub(in crate::auth) fn owners(&self, namespace: &str, assigned: &[String]) -> Owners {
        // `own` is only given for whole namespaces, so any name in it will do.
        let repository = format!("{namespace}/x");
        let mut specific: BTreeSet<String> = assigned.iter().cloned().collect();
        let mut all = specific.clone();

        let rules = self.index.rules_for(&repository).into_iter().map(|number| &self.rules[number]);
        for rule in rules.filter(|rule| rule.rights.contains(&Right::Own)) {
            for (template, _) in rule.repositories.iter().filter(|(_, loose)| matches(loose, &repository)) {
                let parts = template.parts_decided_by(&repository);
                let users = rule.written.users.iter().map(|user| fill_some(user, &parts));
                // `**` and `*/**` are for all namespaces, but `{team}/**` gives each its own owners.
                let is_for_all_namespaces = first_part(&template.with_all("x")).trim_matches('*').is_empty();
                if !is_for_all_namespaces {
                    specific.extend(users.clone());
                }
                all.extend(users);
            }
        }

        specific.retain(|owner| !self.is_empty_group(owner));
        all.retain(|owner| !self.is_empty_group(owner));
        Owners { main: if specific.is_empty() { all.clone() } else { specific }, all }
    }

    pub(in crate::auth) fn is_empty_group(&self, name: &str) -> bool {
        name.strip_prefix('@').is_some_and(|group| !group.contains([':', '{']) && !self.defined.contains(group))
    }

    /// True if a user or `@group` is in the list, or in one of the policy's groups that the list has.
    pub(in crate::auth) fn list_includes(&self, list: &BTreeSet<String>, name: &str) -> bool {
        let group = name.strip_prefix('@').map(str::to_owned);
        let identity =
            Identity { name: group.is_none().then_some(name), groups: group.as_slice(), ..Identity::default() };
        list.contains(name) || self.groups(identity).any(|outer| list.contains(&format!("@{outer}")))
    }
}
