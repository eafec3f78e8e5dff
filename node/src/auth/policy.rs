//! Access policy, the only place that decides about permissions. A request is permitted only if a rule permits it; there are no
//! rules that deny.

use super::{
    Caller, Listing, Right, Scope,
    grant::{Grant, Kind},
    open_rules,
    pattern::{covers, matches},
    robots::Allowed,
    rules::{self, Identity, Reason, Rules},
    token::Claims,
};
use flotilla_base::{config::Config, limits::Rate};
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::{oci::RepositoryName, wire::metadata as wire};
use quick_cache::{Weighter, sync::Cache};
use sha2::{Digest as _, Sha256};
use std::{collections::BTreeSet, sync::Arc};
use tracing::warn;

pub(crate) use flotilla_base::config::{AccessRule as Rule, Who};

/// The rules. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Policy(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    rules: Rules,
    /// 0 for rules that are not from the cluster's log.
    version: u64,
    /// Number of changes of the documents of namespaces.
    revision: u64,
    /// True if nobody has chosen rules or users.
    is_open: bool,
    /// True if anonymous clients may do anything.
    is_public: bool,
    /// True if they may push and delete everywhere.
    is_unrestricted: bool,
    /// Recent decisions by a hash over their question, so that the cost of a request does not grow with rules and groups.
    decided: Option<Cache<[u8; 32], bool>>,
    /// The same for the patterns on which a caller has a right. Finding them reads all documents.
    patterns: Option<Cache<[u8; 32], Patterns, PatternCount>>,
}

type Patterns = Arc<BTreeSet<String>>;

#[derive(Clone)]
struct PatternCount;

impl Weighter<[u8; 32], Patterns> for PatternCount {
    fn weight(&self, _question: &[u8; 32], patterns: &Patterns) -> u64 {
        1 + patterns.len() as u64
    }
}

/// The key under which an answer is remembered.
fn question(identity: Identity<'_>, right: Right, repository: &str) -> [u8; 32] {
    let mut question = Sha256::new_with_prefix([right as u8, u8::from(identity.is_person)]);
    question.update([u8::from(identity.name.is_some())]);
    question.update(identity.members.len().to_le_bytes());
    let lists = identity.members.iter().chain(identity.groups).map(String::as_str);
    for text in [repository].into_iter().chain(identity.name).chain(lists) {
        question.update(text.len().to_le_bytes());
        question.update(text);
    }
    question.finalize().into()
}

/// The part that the policy gives to a caller in the whole registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Only rules give it rights.
    User,
    Auditor,
    Admin,
}

/// The policy does not permit the request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the caller may not {} in this repository", .right.as_str())]
pub(crate) struct Denied {
    /// The missing right.
    pub right: Right,
    /// The repository of the request.
    pub repository: RepositoryName,
}

const ALL: &str = "**";
/// Number of rules of a configuration up to which a decision is made faster than it is looked up.
const FEW: usize = 8;
/// Maximum number of remembered decisions.
const DECIDED_MAX: usize = 100_000;
/// Maximum number of remembered patterns, and the expected number of their sets.
const PATTERNS_MAX: u64 = 200_000;
const PATTERN_SETS: usize = 10_000;

impl Policy {
    /// A policy of the rules of a configuration.
    pub(crate) fn new(rules: Vec<Rule>) -> Self {
        Self::of(Rules::of_configuration(rules), 0, 0, false)
    }

    /// The policy of a node's configuration.
    pub(crate) fn configured(config: &Config) -> Self {
        match &config.access.rules {
            Some(rules) => Self::new(rules.clone()),
            // These rules do not apply to external tokens, which name the permissions themselves.
            None if config.has_users() => Self::authenticated(),
            None => Self::open(),
        }
    }

    /// The policy of the cluster's log, with the documents of all namespaces. It shares the unchanged ones with that from `before`.
    pub(super) fn stored(view: &View, before: Option<&Self>, has_auth: bool) -> Result<Self, metadata::Error> {
        let mut policy = view.policy()?.unwrap_or_default();
        let version = policy.version;
        let before = before.filter(|before| before.version() == version);
        let closed = if has_auth { open_rules::close(&mut policy) } else { Vec::new() };
        for number in closed.into_iter().filter(|_| before.is_none()) {
            warn!(
                "rule {number} of the policy applies to `$authenticated` instead of `$all`, because this node has `auth`"
            );
        }

        let mut rules = Rules::of_policy(policy);
        for (name, record) in view.namespaces()? {
            let known = before.and_then(|before| before.rules().document(&name));
            let document = match known.filter(|known| known.version == record.version) {
                Some(known) => known.clone(),
                None => rules.prepare(&name, view.document(&name)?),
            };
            rules.add_document(name, document);
        }
        Ok(Self::of(rules, version, view.cluster()?.namespaces.unwrap_or_default().revision, false))
    }

    /// True if the cluster has these rules.
    pub(super) fn is_current(&self, cluster: &wire::Cluster) -> bool {
        self.0.version == cluster.access.unwrap_or_default().policy_version
            && self.0.revision == cluster.namespaces.unwrap_or_default().revision
    }

    /// No token has a role. Neither has the robot of a team, because the team can get its secret.
    pub(crate) fn role(&self, caller: &Caller) -> Role {
        let identity = Identity { name: caller.name(), ..caller.identity() };
        if caller.claims().is_some() || caller.team().is_some() || caller.may_only_pull() {
            Role::User
        } else if self.0.rules.is_admin(identity) {
            Role::Admin
        } else if self.0.rules.is_auditor(identity) {
            Role::Auditor
        } else {
            Role::User
        }
    }

    /// The role that the caller would have under another policy.
    pub(crate) fn role_under(policy: wire::Policy, caller: &Caller) -> Role {
        Self::planned(policy).role(caller)
    }

    /// True if the caller may pair another site with this one, or report what it uses. Both overrule retention, so a right in some
    /// repositories is only enough for a robot that an operator has created.
    pub(crate) fn may_act_for_site(&self, caller: &Caller, right: Right) -> bool {
        let has_right_everywhere =
            || caller.claims().is_none() && !caller.may_only_pull() && self.patterns(caller, right).contains(ALL);
        caller.is_operators_robot() || self.role(caller) == Role::Admin || has_right_everywhere()
    }

    /// True if the caller may change the document of a namespace.
    pub(crate) fn owns(&self, caller: &Caller, namespace: &str) -> bool {
        if !caller.may_have(Right::Own) {
            return false;
        }

        // Only the robots of operators can have `own` in their lists.
        let everything = format!("{namespace}/**");
        let is_listed = |entry: &Allowed| entry.rights.contains(&Right::Own) && covers(&entry.pattern, &everything);
        let given = self.0.rules.given(caller.identity(), Right::Own, &everything);
        caller.allowed().iter().any(is_listed) || given.iter().any(|(pattern, _)| covers(pattern, &everything))
    }

    /// The owners of a namespace by this policy and by an admin, without those who own all namespaces unless there are no others.
    pub(crate) fn main_owners(&self, namespace: &str, assigned: &[String]) -> Vec<String> {
        self.0.rules.owners(namespace, assigned).main.into_iter().collect()
    }

    /// Every client has full access.
    pub(crate) fn open() -> Self {
        Self::all(Who::Anyone)
    }

    /// Every authenticated user has full access.
    pub(crate) fn authenticated() -> Self {
        Self::all(Who::Authenticated)
    }

    fn all(who: Who) -> Self {
        let is_open = who == Who::Anyone;
        let rule = Rule { repositories: vec![ALL.into()], who: vec![who], rights: Right::ALL.to_vec() };
        Self::of(Rules::of_configuration(vec![rule]), 0, 0, is_open)
    }

    fn of(rules: Rules, version: u64, revision: u64, is_open: bool) -> Self {
        let decided = (version > 0 || rules.written().len() > FEW).then(|| Cache::new(DECIDED_MAX));
        let patterns = (version > 0).then(|| Cache::with_weighter(PATTERN_SETS, PATTERNS_MAX, PatternCount));
        let is_public = rules.gives(Identity::default(), Right::Pull);
        let is_unrestricted =
            is_public && Right::ALL.iter().all(|right| rules.patterns(Identity::default(), *right).contains(ALL));
        Self(Arc::new(Inner { rules, version, revision, is_open, is_public, is_unrestricted, decided, patterns }))
    }

    /// Version of the policy in the cluster's log; 0 for the rules of a configuration.
    pub(crate) fn version(&self) -> u64 {
        self.0.version
    }

    /// True for [`Policy::open`].
    pub(crate) fn is_open(&self) -> bool {
        self.0.is_open
    }

    /// True if anonymous clients may pull, push and delete everywhere.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.0.is_unrestricted
    }

    /// A policy that is not in force, without the documents of namespaces.
    pub(super) fn planned(policy: wire::Policy) -> Self {
        Self::of(Rules::of_policy(policy), 0, 0, false)
    }

    pub(super) fn rules(&self) -> &Rules {
        &self.0.rules
    }

    /// True if the caller may have access to anything. This is always true for a token: its claims are checked for each request.
    pub(crate) fn admits(&self, caller: &Caller) -> bool {
        match caller {
            Caller::Guest(_) | Caller::Bearer(..) | Caller::Robot(_) => true,
            Caller::Anonymous => self.0.is_public,
            Caller::User(_) | Caller::Person(_) | Caller::Workload(_) => {
                self.remembered(caller.identity(), Right::Pull, "", || {
                    self.0.rules.gives(caller.identity(), Right::Pull)
                })
            }
        }
    }

    /// The caller's permission for `repository`.
    pub(crate) fn grant<K: Kind>(&self, caller: &Caller, repository: &RepositoryName) -> Result<Grant<K>, Denied> {
        if self.permits(caller, K::RIGHT, repository) {
            return Ok(Grant::new(repository.clone(), self.tag_limits(caller, K::RIGHT, repository)));
        }
        Err(Denied { right: K::RIGHT, repository: repository.clone() })
    }

    /// True if the caller may find the images of a repository that no tag leads to: overwritten, untagged and deleted ones. People
    /// correct a leak by pushing again, so other readers reach such an image only by its whole digest.
    pub(crate) fn sees_former_images(&self, caller: &Caller, repository: &RepositoryName) -> bool {
        [Right::Push, Right::Delete].into_iter().any(|right| self.permits(caller, right, repository))
            || self.role(caller) != Role::User
    }

    /// The rules that give a right to the caller, if all of them limit it to some tags.
    pub(super) fn tag_limits(
        &self,
        caller: &Caller,
        right: Right,
        repository: &RepositoryName,
    ) -> Option<Arc<[wire::PolicyRule]>> {
        let (rules, repository) = (&self.0.rules, repository.as_str());
        if right == Right::Pull || !rules.limits_tags || matches!(caller, Caller::Guest(_)) {
            return None;
        }
        // The list of an operator's robot gives all tags.
        let identity = if self.entry(caller, right, repository).is_some() { caller.team()? } else { caller.identity() };
        let reasons = rules.reasons(identity, right, repository);
        reasons.map(|reason| (!reason.rule.tags.is_empty()).then(|| reason.rule.clone())).collect()
    }

    /// False if the pulls of the caller do not keep an image.
    pub(crate) fn counts_pulls(&self, caller: &Caller) -> bool {
        !self.0.rules.ignores_pulls(Identity { name: caller.name(), ..caller.identity() })
    }

    /// True if `names`, like the users of a rule, mean the caller.
    pub(crate) fn is_among(&self, caller: &Caller, names: &[String]) -> bool {
        self.0.rules.is_among(Identity { name: caller.name(), ..caller.identity() }, names)
    }

    pub(crate) fn rate(&self, caller: &Caller) -> Option<Rate> {
        self.0.rules.rate(Identity { name: caller.name(), ..caller.identity() })
    }

    /// True if the caller scans the repository, also when it comes with a token for pulls.
    pub(crate) fn scans(&self, caller: &Caller, repository: &RepositoryName) -> bool {
        let is_possible = self.0.rules.gives_scan || !caller.allowed().is_empty();
        is_possible && caller.may_have(Right::Scan) && self.has(caller, Right::Scan, repository)
    }

    /// True if the caller may push to the repository, also when it comes with one of our tokens for pulls.
    pub(crate) fn may_push(&self, caller: &Caller, repository: &RepositoryName) -> bool {
        match caller {
            Caller::Guest(_) => self.permits(caller, Right::Push, repository),
            _ => caller.may_have(Right::Push) && self.has(caller, Right::Push, repository),
        }
    }

    /// The repositories that the caller may scan; `None` if there are none. No token gives this right.
    pub(crate) fn scanned_by(&self, caller: &Caller) -> Option<Scope> {
        self.scope_of(caller, Right::Scan)
    }

    /// The repositories on which the caller has a right that no token gives; `None` if there are none.
    pub(crate) fn scope_of(&self, caller: &Caller, right: Right) -> Option<Scope> {
        let patterns = (caller.may_have(right) && caller.claims().is_none()).then(|| self.patterns(caller, right));
        patterns.filter(|patterns| !patterns.is_empty()).map(|patterns| Scope::of(patterns.iter().cloned()))
    }

    /// The caller's permission to list repositories; `None` if it may not list them.
    pub(crate) fn listing(&self, caller: &Caller) -> Option<Listing> {
        let may_ask = caller.claims().map_or_else(|| self.admits(caller), Claims::allow_catalog);
        may_ask.then(|| Listing { policy: self.clone(), caller: caller.clone() })
    }

    /// Rights of the caller on `repository` that a token can have.
    pub(crate) fn permitted(&self, caller: &Caller, repository: &RepositoryName) -> Vec<Right> {
        Right::ALL.into_iter().filter(|right| self.permits(caller, *right, repository)).collect()
    }

    /// True if the caller may create robots for any repository.
    pub(crate) fn manages(&self, caller: &Caller) -> bool {
        caller.may_have(Right::Manage) && !self.patterns_by_rules(caller.identity(), Right::Manage).is_empty()
    }

    pub(super) fn permits(&self, caller: &Caller, right: Right, repository: &RepositoryName) -> bool {
        let allow = |claims: &Claims| right.needs().iter().all(|right| claims.allow(*right, repository));
        caller.may_have(right) && caller.claims().is_none_or(allow) && self.has(caller, right, repository)
    }

    /// True if the caller has a right, whatever its token says.
    fn has(&self, caller: &Caller, right: Right, repository: &RepositoryName) -> bool {
        let repository = repository.as_str();
        matches!(caller, Caller::Guest(_))
            || self.entry(caller, right, repository).is_some()
            || self.gives(caller.identity_for(right), right, repository)
    }

    /// True if a rule gives the right.
    fn gives(&self, identity: Identity<'_>, right: Right, repository: &str) -> bool {
        self.remembered(identity, right, repository, || {
            self.0.rules.reasons(identity, right, repository).next().is_some()
        })
    }

    /// The recent answer to a question, or else that of `decide`. An empty repository stands for any.
    fn remembered(&self, identity: Identity<'_>, right: Right, repository: &str, decide: impl Fn() -> bool) -> bool {
        let Some(decided) = &self.0.decided else { return decide() };
        let question = question(identity, right, repository);
        decided.get(&question).unwrap_or_else(|| {
            let answer = decide();
            decided.insert(question, answer);
            answer
        })
    }

    fn patterns_by_rules(&self, identity: Identity<'_>, right: Right) -> Patterns {
        let find = || Arc::new(self.0.rules.patterns(identity, right));
        let Some(known) = &self.0.patterns else { return find() };

        let question = question(identity, right, "");
        known.get(&question).unwrap_or_else(|| {
            let patterns = find();
            known.insert(question, patterns.clone());
            patterns
        })
    }

    /// The entry in the list of a robot that gives it a right, if its team has that right.
    pub(super) fn entry<'a>(&self, caller: &'a Caller, right: Right, repository: &str) -> Option<&'a Allowed> {
        let entry = caller
            .allowed()
            .iter()
            .find(|entry| rules::include(&entry.rights, right) && matches(&entry.pattern, repository))?;
        caller.team().is_none_or(|team| self.gives(team, right, repository)).then_some(entry)
    }

    /// The first rule that gives a right to the caller.
    pub(super) fn reason<'a>(&'a self, caller: &'a Caller, right: Right, repository: &str) -> Option<Reason<'a>> {
        self.0.rules.reasons(caller.identity_for(right), right, repository).next().filter(|_| caller.may_have(right))
    }

    /// True if a list of repositories shows `repository` to the caller. The caller must be allowed to list repositories.
    pub(super) fn shows(&self, caller: &Caller, repository: &RepositoryName) -> bool {
        self.has(caller, Right::Pull, repository)
    }

    /// Patterns of the repositories on which the caller has a right. The token of a bearer does not narrow them.
    pub(super) fn patterns(&self, caller: &Caller, right: Right) -> Patterns {
        if let Caller::Guest(claims) = caller {
            let names = claims.access.iter().filter_map(|resource| resource.name.parse().ok());
            return Arc::new(
                names.filter(|name| self.permits(caller, right, name)).map(|name| name.to_string()).collect(),
            );
        }
        let own = caller.allowed().iter().filter(|entry| rules::include(&entry.rights, right));
        let mut patterns = self.patterns_by_rules(caller.identity_for(right), right);
        let of_team = caller.team().map(|team| self.patterns_by_rules(team, right));
        for entry in own {
            let patterns = Arc::make_mut(&mut patterns);
            match &of_team {
                Some(limits) if !limits.iter().any(|limit| covers(limit, &entry.pattern)) => {
                    patterns.extend(limits.iter().filter(|limit| covers(&entry.pattern, limit)).cloned())
                }
                Some(_) | None => _ = patterns.insert(entry.pattern.clone()),
            }
        }
        patterns
    }

    /// True if the caller may read every repository, including future ones. Always false for a token, which names its
    /// repositories.
    pub(super) fn permits_all(&self, caller: &Caller) -> bool {
        caller.claims().is_none() && self.patterns(caller, Right::Pull).contains(ALL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_permitted_that_no_rule_permits() {
        let name = |text: &str| text.parse::<RepositoryName>().unwrap();
        let rule = |repositories: &str, who, rights: &[Right]| Rule {
            repositories: vec![repositories.into()],
            who: vec![who],
            rights: rights.to_vec(),
        };
        let policy = Policy::new(vec![
            rule("public/**", Who::Anyone, &[Right::Pull]),
            rule("team/**", Who::Authenticated, &[Right::Pull]),
            rule("team/app", Who::User("ann".into()), &[Right::Push]),
        ]);
        let [ann, bob] = ["ann", "bob"].map(|user| Caller::User(user.into()));
        for (caller, right, repository, expected) in [
            (&Caller::Anonymous, Right::Pull, "public/x", true),
            (&Caller::Anonymous, Right::Push, "public/x", false),
            (&Caller::Anonymous, Right::Pull, "team/app", false),
            (&bob, Right::Pull, "team/app", true),
            (&bob, Right::Push, "team/app", false),
            (&ann, Right::Push, "team/app", true),
            (&ann, Right::Delete, "team/app", false),
            (&ann, Right::Push, "team/other", false),
        ] {
            assert_eq!(policy.permits(caller, right, &name(repository)), expected, "{caller:?} {right:?} {repository}");
        }
        assert!(policy.listing(&ann).unwrap().everything().is_none());
        assert!(Policy::open().listing(&ann).unwrap().everything().is_some());
        let denied = policy.grant::<super::super::Push>(&bob, &name("team/app")).unwrap_err();
        assert_eq!(denied, Denied { right: Right::Push, repository: name("team/app") });
    }
}
