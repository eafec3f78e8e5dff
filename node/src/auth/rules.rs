//! Rules and groups, prepared for requests. They know a caller only by its name and its groups.

mod namespace;
#[cfg(test)]
mod tests;

use namespace::{NamespaceRules, RuleIndex};

use super::{
    Resource, Right, Rule, Who,
    pattern::{Parts, Template, fill_some, matches},
};
use flotilla_base::limits::Rate;
use flotilla_proto::{admin::namespaces::namespace_of, wire::metadata as wire};
use std::{
    borrow::Cow,
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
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
    /// For a team: the users who stand for it. Their groups do not count.
    pub(super) members: &'a [String],
}

impl<'a> Identity<'a> {
    pub(super) fn of_team(team: &'a wire::Team) -> Self {
        Self { name: None, groups: &team.groups, is_person: true, members: &team.users }
    }
}

/// In `rates`, callers without a login.
pub(super) const ANONYMOUS: &str = "$anonymous";

/// The rules and the groups of a policy or a configuration.
#[derive(Debug, Default)]
pub(super) struct Rules {
    rules: Vec<Prepared>,
    index: RuleIndex,
    suspensions: Vec<wire::Suspension>,
    /// By their namespaces.
    documents: BTreeMap<String, Arc<NamespaceRules>>,
    /// The groups that documents name in full, and the patterns of further ones.
    groups_in_documents: HashSet<String>,
    patterns_in_documents: Vec<Template>,
    pub(super) contact: String,
    /// `owners.public`
    allows_public: bool,
    admins: Vec<Subject>,
    auditors: Vec<Subject>,
    /// Groups by their members.
    groups: HashMap<String, Vec<String>>,
    /// Groups by the groups that they contain.
    parents: HashMap<String, Vec<String>>,
    /// The groups of the policy that have members.
    defined: HashSet<String>,
    /// `robots.maxlife`
    pub(super) secret_life_ms: Option<u64>,
    /// `ignorepulls`
    ignored: Vec<Subject>,
    /// `exempt` of all trust rules
    exempt: Vec<Subject>,
    rates: Vec<RateEntry>,
    /// True if a rule gives `scan`.
    pub(super) gives_scan: bool,
    /// True if a rule has `tags`.
    pub(super) limits_tags: bool,
}

/// The documents that can decide about the requests with a token.
pub(super) enum TokenReach<'a> {
    Everything,
    Namespaces(BTreeSet<&'a str>),
}

impl<'a> TokenReach<'a> {
    pub(super) fn of(access: &'a [Resource]) -> Self {
        if access.iter().any(Resource::is_catalog) {
            return Self::Everything;
        }
        Self::Namespaces(access.iter().filter_map(|resource| namespace_of(&resource.name)).collect())
    }
}

/// Callers with their rate. `None` is no limit.
type RateEntry = (Vec<Subject>, Option<Rate>);

/// A rule with its namespace, if it has one, and its position.
type Placed<'a> = (Option<&'a str>, usize, &'a Prepared);

#[derive(Debug)]
struct Prepared {
    /// Each with a pattern that matches all that it can match.
    repositories: Vec<(Template, String)>,
    /// The parts that these have.
    part_names: BTreeSet<String>,
    subjects: Vec<Subject>,
    rights: Vec<Right>,
    written: wire::PolicyRule,
    /// True for the rule that stands for the owners whom an admin has named.
    is_assignment: bool,
}

#[derive(Debug)]
enum Subject {
    Anonymous,
    Anyone,
    Authenticated,
    Name(Template),
    Group(Template),
}

impl Subject {
    fn means_group(&self, group: &str) -> bool {
        matches!(self, Self::Group(template) if template.bind(group).is_some())
    }
}

/// All groups of one caller, collected when the first rule needs them.
type KnownGroups<'a> = OnceCell<HashSet<&'a str>>;

/// A rule that gives a right.
pub(super) struct Reason<'a> {
    /// Position of the rule, from 0.
    pub(super) number: usize,
    /// The namespace whose document has the rule; `None` for the policy.
    pub(super) namespace: Option<&'a str>,
    pub(super) rule: &'a wire::PolicyRule,
    /// Group through which it applies.
    pub(super) group: Option<&'a str>,
    prepared: &'a Prepared,
}

impl<'a> Reason<'a> {
    fn new((namespace, number, prepared): Placed<'a>, group: Option<&'a str>) -> Self {
        Self { number, namespace, rule: &prepared.written, group, prepared }
    }

    /// The number by which people find the rule; `None` if it is in no file.
    pub(super) fn shown_number(&self) -> Option<usize> {
        (!self.prepared.is_assignment).then_some(self.number + 1)
    }

    /// The users of the rule, if it applies to the repository. Parts that the repository decides are filled in.
    pub(super) fn users_for(&self, repository: &str) -> BTreeSet<String> {
        let templates = self.prepared.repositories.iter().filter(|(_, loose)| matches(loose, repository));
        let bindings: BTreeSet<Parts<'_>> =
            templates.map(|(template, _)| template.parts_decided_by(repository)).collect();
        bindings.iter().flat_map(|parts| self.rule.users.iter().map(|user| fill_some(user, parts))).collect()
    }

    /// The `tags` of a rule do not limit pulls.
    pub(super) fn holds_for_all_tags(&self, right: Right) -> bool {
        right == Right::Pull || self.rule.tags.is_empty()
    }
}

/// True if `rights` include `right`. All but `report` include pulls: the responses to pushes and deletes would reveal the
/// content anyway.
pub(super) fn include(rights: &[Right], right: Right) -> bool {
    rights.contains(&right)
        || right == Right::Pull && rights.iter().any(|own| *own != Right::Report)
        || rights.contains(&Right::Own) && matches!(right, Right::Push | Right::Delete | Right::Manage)
}

fn subjects<'a>(names: impl IntoIterator<Item = &'a String>) -> Vec<Subject> {
    let subject = |text: &String| match (text.as_str(), text.strip_prefix('@')) {
        (ANONYMOUS, _) => Some(Subject::Anonymous),
        (ANYONE, _) => Some(Subject::Anyone),
        (AUTHENTICATED, _) => Some(Subject::Authenticated),
        (_, Some(group)) => Template::of_callers(group).map(Subject::Group),
        (name, None) => Template::of_callers(name).map(Subject::Name),
    };
    names.into_iter().filter_map(subject).collect()
}

impl Prepared {
    fn named_users(&self) -> impl Iterator<Item = &str> {
        self.subjects
            .iter()
            .filter_map(|subject| if let Subject::Name(template) = subject { template.as_literal() } else { None })
    }

    fn new(written: wire::PolicyRule, subjects: Vec<Subject>) -> Self {
        let repositories = written.repositories.iter().filter_map(|text| Template::parse(text));
        let repositories: Vec<_> = repositories.map(|template| (template.clone(), template.with_all("*"))).collect();
        let part_names = repositories.iter().flat_map(|(template, _)| template.names()).map(str::to_owned).collect();
        let rights = written.rights.iter().filter_map(|name| Right::named(name)).collect();
        Self { repositories, part_names, subjects, rights, written, is_assignment: false }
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
        let rules: Vec<Prepared> = rules.into_iter().map(prepare).collect();
        Self { index: RuleIndex::of(&rules), rules, ..Self::default() }
    }

    /// The rules of a policy. What this version cannot read permits nothing.
    pub(super) fn of_policy(policy: wire::Policy) -> Self {
        let prepare = |rule: wire::PolicyRule| {
            let subjects = subjects(&rule.users);
            Prepared::new(rule, subjects)
        };
        let mut groups = HashMap::<_, Vec<_>>::new();
        let mut parents = HashMap::<_, Vec<_>>::new();
        let defined =
            policy.groups.iter().filter(|group| !group.members.is_empty()).map(|group| group.name.clone()).collect();
        for wire::PolicyGroup { name, members } in policy.groups {
            for member in members {
                match member.strip_prefix('@') {
                    Some(group) => parents.entry(group.to_owned()).or_default().push(name.clone()),
                    None => groups.entry(member).or_default().push(name.clone()),
                }
            }
        }
        let ignored = subjects(policy.keep.iter().flat_map(|keep| &keep.ignore_pulls));
        let exempt = subjects(policy.trust.iter().flat_map(|trust| &trust.rules).flat_map(|rule| &rule.exempt));
        let rate = |&wire::RateRule { ref users, requests, period_ms }| {
            (subjects(users), (requests > 0 && period_ms > 0).then_some(Rate { requests, period_ms }))
        };
        let rates = policy.rates.iter().map(rate).collect();
        let gives_scan = policy.rules.iter().flat_map(|rule| &rule.rights).any(|right| right == Right::Scan.as_str());
        let limits_tags = policy.rules.iter().any(|rule| !rule.tags.is_empty());
        let rules: Vec<Prepared> = policy.rules.into_iter().map(prepare).collect();
        Self {
            index: RuleIndex::of(&rules),
            rules,
            suspensions: policy.suspensions,
            contact: policy.contact,
            groups,
            parents,
            defined,
            secret_life_ms: Some(policy.secret_life_ms).filter(|ms| *ms > 0),
            ignored,
            exempt,
            rates,
            gives_scan,
            limits_tags,
            allows_public: policy.owners.is_some_and(|owners| owners.public),
            admins: subjects(&policy.admins),
            auditors: subjects(&policy.auditors),
            ..Self::default()
        }
    }

    pub(super) fn is_admin(&self, caller: Identity<'_>) -> bool {
        self.find(&self.admins, caller, |_, _| Some(())).is_some()
    }

    pub(super) fn is_auditor(&self, caller: Identity<'_>) -> bool {
        self.find(&self.auditors, caller, |_, _| Some(())).is_some()
    }

    /// The rules of the policy, and then those of all documents.
    fn placed(&self) -> impl Iterator<Item = Placed<'_>> {
        let of_policy = self.rules.iter().enumerate().map(|(number, rule)| (None, number, rule));
        of_policy.chain(self.documents.iter().flat_map(|(name, document)| document.in_force(name)))
    }

    /// The rules that can apply to a repository. Those of other namespaces are never among them.
    fn placed_for<'a>(&'a self, repository: &str) -> impl Iterator<Item = Placed<'a>> + use<'a> {
        let of_policy = self.index.rules_for(repository).into_iter().map(|number| (None, number, &self.rules[number]));
        let document = namespace_of(repository).and_then(|name| self.documents.get_key_value(name));
        of_policy.chain(document.into_iter().flat_map(|(name, document)| document.in_force(name)))
    }

    /// The same as people write them.
    pub(super) fn written_for(&self, repository: &str) -> impl Iterator<Item = Reason<'_>> {
        self.placed_for(repository).map(|placed| Reason::new(placed, None))
    }

    /// The rules as people write them.
    pub(super) fn written(&self) -> impl ExactSizeIterator<Item = &wire::PolicyRule> {
        self.rules.iter().map(|rule| &rule.written)
    }

    /// All groups of a caller, with those that contain them. Groups can contain each other.
    pub(super) fn groups<'a>(&'a self, caller: Identity<'a>) -> impl Iterator<Item = &'a String> {
        let listed = caller.name.and_then(|name| self.groups.get(name)).into_iter().flatten();
        // The team of a robot may be a group that the policy no longer has.
        let direct =
            listed.chain(caller.groups.iter().filter(|group| group.contains(':') || self.defined.contains(*group)));
        let mut outer = BTreeSet::new();
        if !self.parents.is_empty() {
            let mut open: Vec<&String> = direct.clone().collect();
            while let Some(group) = open.pop() {
                open.extend(self.parents.get(group).into_iter().flatten().filter(|parent| outer.insert(*parent)));
            }
            direct.clone().for_each(|group| _ = outer.remove(group));
        }
        direct.chain(outer)
    }

    /// The users whom the rules for a repository and groups name in full.
    pub(super) fn named_users(&self, repository: &str) -> impl Iterator<Item = &str> {
        self.placed_for(repository)
            .flat_map(|(.., rule)| rule.named_users())
            .chain(self.groups.keys().map(String::as_str))
    }

    /// The users whom the rule at this position names in full.
    pub(super) fn users_of(&self, number: usize) -> impl Iterator<Item = &str> {
        self.rules[number].named_users()
    }

    /// The groups that groups of the policy contain.
    pub(super) fn inner_groups(&self) -> impl Iterator<Item = &String> {
        self.parents.keys()
    }

    /// The callers in `admins`, `auditors`, `ignorepulls`, `exempt` and `rates`.
    fn singled_out(&self) -> impl Iterator<Item = &Subject> {
        self.ignored
            .iter()
            .chain(&self.exempt)
            .chain(&self.admins)
            .chain(&self.auditors)
            .chain(self.rates.iter().flat_map(|(subjects, _)| subjects))
    }

    /// The keys among `ignorepulls`, `exempt` and `rates` that name a user in full.
    pub(super) fn exceptions_for(&self, user: &str) -> Vec<&'static str> {
        let names_user = |subjects: &[Subject]| {
            subjects.iter().any(|subject| matches!(subject, Subject::Name(name) if name.as_literal() == Some(user)))
        };
        let keys = [
            ("ignorepulls", names_user(&self.ignored)),
            ("exempt", names_user(&self.exempt)),
            ("rates", self.rates.iter().any(|(subjects, _)| names_user(subjects))),
        ];
        keys.into_iter().filter_map(|(key, has_user)| has_user.then_some(key)).collect()
    }

    /// The first entry of `rates` that names the caller, with its position.
    fn rate_entry(&self, caller: Identity<'_>) -> Option<(usize, &RateEntry)> {
        self.rates.iter().enumerate().find(|(_, (subjects, _))| self.find(subjects, caller, |_, _| Some(())).is_some())
    }

    /// The first rate that names the caller.
    pub(super) fn rate(&self, caller: Identity<'_>) -> Option<Rate> {
        self.rate_entry(caller).and_then(|(_, (_, rate))| *rate)
    }

    pub(super) fn has_rates(&self) -> bool {
        !self.rates.is_empty()
    }

    /// The rate of a person, if it also binds their robot. It does not if the operator has chosen a rate for that robot, or if
    /// both have only the rate for `$all`.
    pub(super) fn inherited_rate(&self, robot: &str, person: Identity<'_>) -> Option<Rate> {
        let (position, (_, rate)) = self.rate_entry(person)?;
        let Some((own_position, (subjects, _))) =
            self.rate_entry(Identity { name: Some(robot), ..Identity::default() })
        else {
            return *rate;
        };
        let is_for_all = subjects.iter().any(|subject| matches!(subject, Subject::Anyone));
        rate.filter(|_| is_for_all && own_position != position)
    }

    /// True if the policy singles out a name that a user must not give to a robot. With parts, as in `robot:{team}/ci`, the
    /// operator means the robots of teams.
    pub(super) fn reserves(&self, robot: &str) -> bool {
        self.singled_out().any(|subject| match subject {
            Subject::Name(template) if robot.contains('/') => template.as_literal() == Some(robot),
            Subject::Name(template) => template.bind(robot).is_some(),
            Subject::Anonymous | Subject::Anyone | Subject::Authenticated | Subject::Group(_) => false,
        })
    }

    /// True if the policy names the group.
    pub(super) fn policy_names_group(&self, group: &str) -> bool {
        let mut subjects = self.rules.iter().flat_map(|rule| &rule.subjects).chain(self.singled_out());
        self.parents.contains_key(group) || subjects.any(|subject| subject.means_group(group))
    }

    /// True if a document that a token reaches names the group.
    pub(super) fn document_names_group(&self, group: &str, reach: &TokenReach<'_>) -> bool {
        match reach {
            TokenReach::Everything => {
                self.groups_in_documents.contains(group)
                    || self.patterns_in_documents.iter().any(|template| template.bind(group).is_some())
            }
            TokenReach::Namespaces(names) => names
                .iter()
                .filter_map(|name| self.document(name))
                .flat_map(|document| document.subjects())
                .any(|subject| subject.means_group(group)),
        }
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
        let fitting =
            self.placed_for(repository).filter(move |(.., rule)| include(&rule.rights, right) && may_fit(rule));
        let groups = KnownGroups::new();
        fitting.filter_map(move |(namespace, number, rule)| {
            let fits = |parts: &Parts<'_>| patterns(rule, parts).any(|pattern| matches(&pattern, repository));
            let group = self.find_with(&groups, &rule.subjects, caller, |group, parts| fits(parts).then_some(group))?;
            Some(Reason::new((namespace, number, rule), group))
        })
    }

    /// True if the caller has `right` on any repository.
    pub(super) fn gives(&self, caller: Identity<'_>, right: Right) -> bool {
        let groups = KnownGroups::new();
        self.giving(right).any(|(.., rule)| self.find_with(&groups, &rule.subjects, caller, |_, _| Some(())).is_some())
    }

    /// Patterns of the repositories on which the caller has `right` for all tags.
    pub(super) fn patterns(&self, caller: Identity<'_>, right: Right) -> BTreeSet<String> {
        let given = self.given_by(self.placed(), caller, right).into_iter();
        given.filter(|(_, reason)| reason.holds_for_all_tags(right)).map(|(pattern, _)| pattern).collect()
    }

    /// Patterns of the repositories on which the caller has `right` for any tags, each with its reason. If `pattern` lies in one
    /// namespace, the documents of all others are not read.
    pub(super) fn given<'a>(&'a self, caller: Identity<'a>, right: Right, pattern: &str) -> Vec<(String, Reason<'a>)> {
        let spans_namespaces = namespace_of(pattern).unwrap_or(pattern).contains('*');
        if spans_namespaces {
            self.given_by(self.placed(), caller, right)
        } else {
            self.given_by(self.placed_for(pattern), caller, right)
        }
    }

    fn given_by<'a>(
        &'a self,
        rules: impl Iterator<Item = Placed<'a>>,
        caller: Identity<'a>,
        right: Right,
    ) -> Vec<(String, Reason<'a>)> {
        let mut given = Vec::new();
        let groups = KnownGroups::new();
        for (namespace, number, rule) in rules.filter(|(.., rule)| include(&rule.rights, right)) {
            // Many users of a rule can mean the same caller. They must not multiply its repositories.
            let mut seen: BTreeSet<(Option<&str>, Parts<'_>)> = BTreeSet::new();
            self.find_with(&groups, &rule.subjects, caller, |group, parts| {
                let used_parts = parts.iter().copied().filter(|(name, _)| rule.part_names.contains(*name)).collect();
                if seen.insert((group, used_parts)) {
                    let reason = || Reason::new((namespace, number, rule), group);
                    given.extend(patterns(rule, parts).map(|pattern| (pattern.into_owned(), reason())));
                }
                None::<()>
            });
        }
        given
    }

    fn giving(&self, right: Right) -> impl Iterator<Item = Placed<'_>> {
        self.placed().filter(move |(.., rule)| include(&rule.rights, right))
    }

    /// Calls `visit` for each way in which the subjects mean the caller, with the group and the parts, until it returns a value.
    fn find<'a, T>(
        &'a self,
        subjects: &'a [Subject],
        caller: Identity<'a>,
        visit: impl FnMut(Option<&'a str>, &Parts<'a>) -> Option<T>,
    ) -> Option<T> {
        self.find_with(&KnownGroups::new(), subjects, caller, visit)
    }

    /// The same for one of many rules that are compared with one caller.
    fn find_with<'a, T>(
        &'a self,
        groups: &KnownGroups<'a>,
        subjects: &'a [Subject],
        caller: Identity<'a>,
        mut visit: impl FnMut(Option<&'a str>, &Parts<'a>) -> Option<T>,
    ) -> Option<T> {
        subjects.iter().find_map(|subject| match subject {
            Subject::Anonymous => caller.name.is_none_or(str::is_empty).then(|| visit(None, &Parts::new()))?,
            Subject::Anyone => visit(None, &Parts::new()),
            Subject::Authenticated => caller.is_person.then(|| visit(None, &Parts::new()))?,
            Subject::Name(template) => {
                let mut names = caller.name.into_iter().chain(caller.members.iter().map(String::as_str));
                names.find_map(|name| visit(None, &template.bind(name)?))
            }
            Subject::Group(template) => match template.as_literal() {
                Some(group) => {
                    let groups = groups.get_or_init(|| self.groups(caller).map(String::as_str).collect());
                    groups.contains(group).then(|| visit(Some(group), &Parts::new()))?
                }
                None => self.groups(caller).find_map(|group| visit(Some(group), &template.bind(group)?)),
            },
        })
    }
}

fn patterns<'a>(rule: &'a Prepared, parts: &'a [(&str, &str)]) -> impl Iterator<Item = Cow<'a, str>> {
    rule.repositories.iter().filter_map(|(template, _)| template.fill(parts))
}
