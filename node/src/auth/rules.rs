//! Rules and groups, prepared for requests. They know a caller only by its name and its groups.

use super::{
    Right, Rule, Who,
    pattern::{Parts, Template, matches},
};
use flotilla_proto::wire::metadata as wire;
use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
};

/// In the `users` of a rule: every caller.
pub(super) const ANYONE: &str = "$all";
/// In the `users` of a rule: every person who has logged in.
pub(super) const AUTHENTICATED: &str = "$authenticated";

/// A caller, as rules see it.
#[derive(Clone, Copy, Default)]
pub(super) struct Identity<'a> {
    pub(super) name: Option<&'a str>,
    /// Groups from the source of the caller. Those of the policy are added.
    pub(super) groups: &'a [String],
    /// True if `$authenticated` means this caller.
    pub(super) is_person: bool,
}

/// The rules and the groups of a policy or a configuration.
#[derive(Debug, Default)]
pub(super) struct Rules {
    rules: Vec<Prepared>,
    /// Groups by their members.
    groups: HashMap<String, Vec<String>>,
    /// `ignorepulls`
    ignored: Vec<Subject>,
    /// `exempt` of all rules of trust
    exempt: Vec<Subject>,
    /// True if a rule gives `scan`.
    pub(super) gives_scan: bool,
    /// True if a rule has `tags`.
    pub(super) limits_tags: bool,
}

#[derive(Debug)]
struct Prepared {
    /// Each with a pattern that matches all that it can match.
    repositories: Vec<(Template, String)>,
    subjects: Vec<Subject>,
    rights: Vec<Right>,
    written: wire::PolicyRule,
}

#[derive(Debug)]
enum Subject {
    Anyone,
    Authenticated,
    Name(Template),
    Group(Template),
}

/// A rule that gives a right.
pub(super) struct Reason<'a> {
    /// Position of the rule, from 0.
    pub(super) number: usize,
    pub(super) rule: &'a wire::PolicyRule,
    /// Group through which it applies.
    pub(super) group: Option<&'a str>,
}

/// True if `rights` include `right`. All but `report` include pulls: the responses to pushes and deletes would reveal the
/// content anyway.
pub(super) fn include(rights: &[Right], right: Right) -> bool {
    rights.contains(&right) || right == Right::Pull && rights.iter().any(|own| *own != Right::Report)
}

fn subjects<'a>(names: impl IntoIterator<Item = &'a String>) -> Vec<Subject> {
    let subject = |text: &String| match (text.as_str(), text.strip_prefix('@')) {
        (ANYONE, _) => Some(Subject::Anyone),
        (AUTHENTICATED, _) => Some(Subject::Authenticated),
        (_, Some(group)) => Template::parse(group).map(Subject::Group),
        (name, None) => Template::parse(name).map(Subject::Name),
    };
    names.into_iter().filter_map(subject).collect()
}

impl Prepared {
    fn new(written: wire::PolicyRule, subjects: Vec<Subject>) -> Self {
        let repositories = written.repositories.iter().filter_map(|text| Template::parse(text));
        let repositories = repositories.map(|template| (template.clone(), template.with_all("*"))).collect();
        let rights = written.rights.iter().filter_map(|name| Right::named(name)).collect();
        Self { repositories, subjects, rights, written }
    }
}

impl Rules {
    /// The rules of a configuration. They have neither groups nor parts.
    pub(super) fn of_configuration(rules: Vec<Rule>) -> Self {
        let prepare = |Rule { repositories, who, rights }| {
            let subject = |who: Who| match who {
                Who::Anyone => (ANYONE.to_owned(), Subject::Anyone),
                Who::Authenticated => (AUTHENTICATED.to_owned(), Subject::Authenticated),
                Who::User(name) => (name.clone(), Subject::Name(Template::literal(&name))),
            };
            let (users, subjects) = who.into_iter().map(subject).unzip();
            let rights = rights.iter().map(|right| right.as_str().to_owned()).collect();
            Prepared::new(wire::PolicyRule { repositories, users, rights, ..Default::default() }, subjects)
        };
        Self { rules: rules.into_iter().map(prepare).collect(), ..Self::default() }
    }

    /// The rules of a policy. What this version cannot read permits nothing.
    pub(super) fn of_policy(policy: wire::Policy) -> Self {
        let prepare = |rule: wire::PolicyRule| {
            let subjects = subjects(&rule.users);
            Prepared::new(rule, subjects)
        };
        let mut groups = HashMap::<_, Vec<_>>::new();
        for wire::PolicyGroup { name, members } in policy.groups {
            members.into_iter().for_each(|member| groups.entry(member).or_default().push(name.clone()));
        }
        let ignored = subjects(policy.keep.iter().flat_map(|keep| &keep.ignore_pulls));
        let exempt = subjects(policy.trust.iter().flat_map(|trust| &trust.rules).flat_map(|rule| &rule.exempt));
        let gives_scan = policy.rules.iter().flat_map(|rule| &rule.rights).any(|right| right == Right::Scan.as_str());
        let limits_tags = policy.rules.iter().any(|rule| !rule.tags.is_empty());
        Self {
            rules: policy.rules.into_iter().map(prepare).collect(),
            groups,
            ignored,
            exempt,
            gives_scan,
            limits_tags,
        }
    }

    /// The rules as people write them.
    pub(super) fn written(&self) -> impl ExactSizeIterator<Item = &wire::PolicyRule> {
        self.rules.iter().map(|rule| &rule.written)
    }

    /// All groups of a caller.
    pub(super) fn groups<'a>(&'a self, caller: Identity<'a>) -> impl Iterator<Item = &'a String> {
        caller.name.and_then(|name| self.groups.get(name)).into_iter().flatten().chain(caller.groups)
    }

    /// True if a rule, `ignorepulls` or `exempt` names the group.
    pub(super) fn names_group(&self, group: &str) -> bool {
        let mut subjects = self.rules.iter().flat_map(|rule| &rule.subjects).chain(&self.ignored).chain(&self.exempt);
        subjects.any(|subject| matches!(subject, Subject::Group(template) if template.bind(group).is_some()))
    }

    /// True if `ignorepulls` names the caller.
    pub(super) fn ignores_pulls(&self, caller: Identity<'_>) -> bool {
        self.find(&self.ignored, caller, |_, _| Some(())).is_some()
    }

    /// True if one of the names means the caller.
    pub(super) fn is_among(&self, caller: Identity<'_>, names: &[String]) -> bool {
        self.find(&subjects(names), caller, |_, _| Some(())).is_some()
    }

    /// The rules that give `right` on `repository` to the caller.
    pub(super) fn reasons<'a>(
        &'a self,
        caller: Identity<'a>,
        right: Right,
        repository: &str,
    ) -> impl Iterator<Item = Reason<'a>> {
        // The repository rules out most rules, and is compared faster than many groups.
        let may_fit = move |rule: &Prepared| rule.repositories.iter().any(|(_, loose)| matches(loose, repository));
        self.giving(right).filter(move |(_, rule)| may_fit(rule)).filter_map(move |(number, rule)| {
            let fits = |parts: &Parts<'_>| patterns(rule, parts).any(|pattern| matches(&pattern, repository));
            let group = self.find(&rule.subjects, caller, |group, parts| fits(parts).then_some(group))?;
            Some(Reason { number, rule: &rule.written, group })
        })
    }

    /// True if the caller has `right` on any repository.
    pub(super) fn gives(&self, caller: Identity<'_>, right: Right) -> bool {
        self.giving(right).any(|(_, rule)| self.find(&rule.subjects, caller, |_, _| Some(())).is_some())
    }

    /// Patterns of the repositories on which the caller has `right` for all tags.
    pub(super) fn patterns(&self, caller: Identity<'_>, right: Right) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        for (_, rule) in self.giving(right).filter(|(_, rule)| right == Right::Pull || rule.written.tags.is_empty()) {
            self.find(&rule.subjects, caller, |_, parts| {
                all.extend(patterns(rule, parts).map(Cow::into_owned));
                None::<()>
            });
        }
        all
    }

    fn giving(&self, right: Right) -> impl Iterator<Item = (usize, &Prepared)> {
        self.rules.iter().enumerate().filter(move |(_, rule)| include(&rule.rights, right))
    }

    /// Calls `visit` for each way in which the subjects mean the caller, with the group and the parts, until it returns a value.
    fn find<'a, T>(
        &'a self,
        subjects: &'a [Subject],
        caller: Identity<'a>,
        mut visit: impl FnMut(Option<&'a str>, &Parts<'a>) -> Option<T>,
    ) -> Option<T> {
        subjects.iter().find_map(|subject| match subject {
            Subject::Anyone => visit(None, &Parts::new()),
            Subject::Authenticated => caller.is_person.then(|| visit(None, &Parts::new()))?,
            Subject::Name(template) => visit(None, &template.bind(caller.name?)?),
            Subject::Group(template) => {
                self.groups(caller).find_map(|group| visit(Some(group), &template.bind(group)?))
            }
        })
    }
}

fn patterns<'a>(rule: &'a Prepared, parts: &'a [(&str, &str)]) -> impl Iterator<Item = Cow<'a, str>> {
    rule.repositories.iter().filter_map(|(template, _)| template.fill(parts))
}
