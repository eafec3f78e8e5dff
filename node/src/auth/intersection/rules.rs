//! Splits rules into single permissions, and puts the selected ones together again.

use crate::auth::{
    Right,
    pattern::{Template, covers},
    rules::{ANYONE, AUTHENTICATED, Identity, Rules, include},
};
use flotilla_proto::wire::metadata as wire;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Every right, before those that it includes.
const RIGHTS: [Right; 7] =
    [Right::Own, Right::Manage, Right::Scan, Right::Report, Right::Push, Right::Delete, Right::Pull];

/// Answers what one state allows.
pub(super) struct PreparedState {
    pub(super) rules: Rules,
    /// The sources like `ldap` whose callers `$authenticated` includes. Jobs have a source, too, but are not included.
    pub(super) sources_of_people: BTreeSet<String>,
}

impl PreparedState {
    pub(super) fn is_admin(&self, user: &str) -> bool {
        self.rules.is_admin(Callers::of(user, &self.sources_of_people).as_identity())
    }

    pub(super) fn may_audit(&self, user: &str) -> bool {
        self.is_admin(user) || self.rules.is_auditor(Callers::of(user, &self.sources_of_people).as_identity())
    }
}

/// One right of one entry of `users` on one pattern.
#[derive(Clone, Copy)]
pub(super) struct Permission<'a> {
    pub(super) pattern: &'a str,
    pub(super) user: &'a str,
    pub(super) right: Right,
    /// As in a rule.
    pub(super) tags: &'a [String],
    pub(super) except: &'a [String],
}

impl Permission<'_> {
    /// True if a state gives it to every caller that it means. `record` is the policy or the document of that state in which it would
    /// be written.
    pub(super) fn is_given_by(&self, state: &PreparedState, record: &wire::Policy) -> bool {
        let has_its_tags = |rule: &wire::PolicyRule| {
            let has_fewer_tags = !self.tags.is_empty() && self.tags.iter().all(|tag| rule.tags.contains(tag));
            let has_more_exceptions = rule.except.iter().all(|tag| self.except.contains(tag));
            self.right == Right::Pull || rule.tags.is_empty() || has_fewer_tags && has_more_exceptions
        };
        let all_its_repositories = Template::parse(self.pattern).map_or_else(String::new, |it| it.with_all("*"));
        let callers = Callers::of(self.user, &state.sources_of_people);
        let given = state.rules.given(callers.as_identity(), self.right, &all_its_repositories);
        if given.iter().any(|(wide, reason)| covers(wide, &all_its_repositories) && has_its_tags(reason.rule)) {
            return true;
        }

        // An entry like `@team-{team}` stands for no single caller, so only the same words can be compared.
        is_template(self.user)
            && record.rules.iter().any(|rule| {
                rule.users.iter().any(|user| user == self.user)
                    && rule.repositories.iter().any(|pattern| pattern == self.pattern)
                    && include(&rights_of(rule), self.right)
                    && has_its_tags(rule)
            })
    }
}

fn is_template(user: &str) -> bool {
    user.contains(['{', '*'])
}

fn rights_of(rule: &wire::PolicyRule) -> Vec<Right> {
    rule.rights.iter().filter_map(|name| Right::named(name)).collect()
}

/// The least that is known about every caller whom an entry of `users` means.
#[derive(Default)]
pub(super) struct Callers {
    name: Option<String>,
    group: Option<String>,
    is_person: bool,
}

impl Callers {
    pub(super) fn of(user: &str, sources_of_people: &BTreeSet<String>) -> Self {
        let is_from_people = |name: &str| name.split_once(':').map(|(source, _)| sources_of_people.contains(source));
        match user.strip_prefix('@') {
            _ if user == ANYONE || is_template(user) => Self::default(),
            _ if user == AUTHENTICATED => Self { is_person: true, ..Self::default() },
            // A group of the policy may contain jobs.
            Some(group) => {
                Self { name: None, group: Some(group.to_owned()), is_person: is_from_people(group).unwrap_or(false) }
            }
            None => Self { name: Some(user.to_owned()), group: None, is_person: is_from_people(user).unwrap_or(true) },
        }
    }

    pub(super) fn as_identity(&self) -> Identity<'_> {
        Identity { name: self.name.as_deref(), groups: self.group.as_slice(), is_person: self.is_person, members: &[] }
    }
}

/// The selected ones among `names`. One of the `groups` that is not selected is replaced by its selected members.
pub(super) fn select_names(
    names: &[String],
    groups: &[wire::PolicyGroup],
    is_selected: &dyn Fn(&str) -> bool,
) -> Vec<String> {
    let mut selected = Vec::new();
    let mut seen = HashSet::new();
    let mut open: Vec<&String> = names.iter().rev().collect();
    while let Some(name) = open.pop() {
        if !seen.insert(name) {
            continue;
        }
        if is_selected(name) {
            selected.push(name.clone());
        } else if let Some(group) = groups.iter().find(|group| name.strip_prefix('@') == Some(&group.name)) {
            open.extend(group.members.iter().rev());
        }
    }
    selected
}

/// The selected permissions of `rules`, as rules. A rule that is also in `keep_whole` is not examined.
pub(super) fn select(
    rules: &[wire::PolicyRule],
    groups: &[wire::PolicyGroup],
    keep_whole: &[wire::PolicyRule],
    is_selected: &dyn Fn(&Permission<'_>) -> bool,
) -> Vec<wire::PolicyRule> {
    let keep_whole: HashSet<&wire::PolicyRule> = keep_whole.iter().collect();
    let parts = |rule: &wire::PolicyRule| {
        if keep_whole.contains(rule) { vec![rule.clone()] } else { select_from(rule, groups, is_selected) }
    };
    rules.iter().flat_map(parts).collect()
}

fn select_from(
    rule: &wire::PolicyRule,
    groups: &[wire::PolicyGroup],
    is_selected: &dyn Fn(&Permission<'_>) -> bool,
) -> Vec<wire::PolicyRule> {
    let written = rights_of(rule);
    let mut rights_by_place: BTreeMap<(String, &String), Vec<Right>> = BTreeMap::new();
    for pattern in &rule.repositories {
        for right in RIGHTS.into_iter().filter(|right| include(&written, *right)) {
            let has_it =
                |user: &str| is_selected(&Permission { pattern, user, right, tags: &rule.tags, except: &rule.except });
            for user in select_names(&rule.users, groups, &has_it) {
                let rights = rights_by_place.entry((user, pattern)).or_default();
                if !include(rights, right) {
                    rights.push(right);
                }
            }
        }
    }

    let keeps_all = |user: &String, pattern: &String| {
        let kept = rights_by_place.get(&(user.clone(), pattern));
        kept.is_some_and(|kept| written.iter().all(|right| include(kept, *right)))
    };
    if rule.users.iter().all(|user| rule.repositories.iter().all(|pattern| keeps_all(user, pattern))) {
        return vec![rule.clone()];
    }

    // Users who keep the same rights on the same patterns share a rule.
    let mut patterns_by_holder: BTreeMap<(String, Vec<Right>), BTreeSet<&String>> = BTreeMap::new();
    for ((user, pattern), rights) in rights_by_place {
        patterns_by_holder.entry((user, rights)).or_default().insert(pattern);
    }
    let mut users_by_grant: BTreeMap<(BTreeSet<&String>, Vec<Right>), Vec<String>> = BTreeMap::new();
    for ((user, rights), patterns) in patterns_by_holder {
        users_by_grant.entry((patterns, rights)).or_default().push(user);
    }

    let rule_for = |((patterns, rights), users): ((BTreeSet<&String>, Vec<Right>), Vec<String>)| {
        // A rule that only gives `pull` cannot have `tags`.
        let limits = if rights == [Right::Pull] { wire::PolicyRule::default() } else { rule.clone() };
        let rights = rights.iter().map(|right| right.as_str().to_owned()).collect();
        wire::PolicyRule { repositories: patterns.into_iter().cloned().collect(), users, rights, ..limits }
    };
    users_by_grant.into_iter().map(rule_for).collect()
}

/// The selected ones among `rights` and those that they include, without any that another selected one includes.
pub(super) fn select_rights(rights: &[Right], is_selected: impl Fn(Right) -> bool) -> Vec<Right> {
    let mut selected = Vec::new();
    for right in RIGHTS {
        if include(rights, right) && !include(&selected, right) && is_selected(right) {
            selected.push(right);
        }
    }
    selected
}
