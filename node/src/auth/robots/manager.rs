//! The robots that a user may have, and their teams.
//!
//! The team of a robot consists of the groups and names through which its creator had the rights in its list. So the
//! robot stays when its creator leaves, and loses what the policy takes from the team. Each request must be allowed
//! both by the robot's list and by a rule for its team.

use super::{Allowed, PREFIX, is_of_operator};
use crate::auth::{
    Caller, Policy, Right, Role,
    pattern::covers,
    records::Error,
    rules::{Identity, Reason, Rules},
};
use flotilla_metadata::clock;
use flotilla_proto::{admin::Refused, refuse};
use flotilla_proto::{oci::RepositoryName, wire::metadata as wire};
use std::{collections::BTreeSet, sync::Arc};

/// Maximum number of users who stand for a team, if its rule names no group.
const USERS_MAX: usize = 100;

/// A permission to see and change robots.
pub(crate) struct Manager {
    /// `None` for an operator or an admin.
    pub(super) user: Option<User>,
    admin: Option<Caller>,
}

pub(super) struct User {
    policy: Policy,
    caller: Caller,
    /// Patterns of the repositories that they manage.
    managed: Arc<BTreeSet<String>>,
}

/// True if one rule gives the right on all of `pattern`, at least for some tags.
fn has(rules: &Rules, identity: Identity<'_>, right: Right, pattern: &str) -> bool {
    rules.given(identity, right, pattern).iter().any(|(own, _)| covers(own, pattern))
}

/// The first right in a list that the rules do not give for all repositories and tags of its entry.
pub(in crate::auth) fn first_missing<'a>(
    rules: &Rules,
    identity: Identity<'_>,
    allowed: &'a [Allowed],
) -> Option<(Right, &'a Allowed)> {
    let mut rights = allowed.iter().flat_map(|entry| entry.rights.iter().map(move |right| (*right, entry)));
    rights.find(|(right, entry)| {
        let given = rules.given(identity, *right, &entry.pattern);
        !given.iter().any(|(own, reason)| reason.holds_for_all_tags(*right) && covers(own, &entry.pattern))
    })
}

fn lacking(right: Right, entry: &Allowed) -> Error {
    Error::Refused(Refused::Denied(format!(
        "you are missing the permission `{}` for {}, so you cannot give {entry}",
        right.as_str(),
        entry.pattern
    )))
}

/// With the secret of such a robot, an owner who has left the team could make themselves a member again.
pub(super) fn refuse_ownership(allowed: &[Allowed]) -> Result<(), Error> {
    if allowed.iter().any(|entry| entry.rights.contains(&Right::Own)) {
        refuse!(Denied, "only an operator or an admin gets the secret of a robot with the permission `own`");
    }
    Ok(())
}

/// The team of a robot that an operator edits. Rights that the team lacks are refused, because they would have no effect.
fn same_team_for(rules: &Rules, team: &wire::Team, allowed: &[Allowed]) -> Result<wire::Team, Error> {
    let identity = Identity::of_team(team);
    for entry in allowed {
        if let Some(right) = entry.rights.iter().find(|right| !has(rules, identity, **right, &entry.pattern)) {
            refuse!(Denied, "the robot's team is missing the permission `{}` for {}", right.as_str(), entry.pattern);
        }
    }

    let managed = allowed.iter().filter(|entry| has(rules, identity, Right::Manage, &entry.pattern));
    let repositories: Vec<String> = managed.map(|entry| entry.pattern.clone()).collect();
    if repositories.is_empty() {
        refuse!(Denied, "the robot's team manages none of these repositories");
    }
    Ok(wire::Team { repositories, ..team.clone() })
}

/// The name with which all repositories of a pattern begin; it may be empty.
fn stem(pattern: &str) -> &str {
    pattern.split('*').next().unwrap_or_default().trim_end_matches(['/', '-', '_', '.'])
}

impl Manager {
    /// Only for the requests of operators, who may do everything.
    pub(crate) fn of_operator() -> Self {
        Self { user: None, admin: None }
    }

    /// The same for an admin, who counts as the receiver of new secrets.
    pub(crate) fn of_admin(caller: Caller) -> Self {
        Self { user: None, admin: Some(caller) }
    }

    /// The caller's permission; `None` if it manages no repository.
    pub(crate) fn of(policy: &Policy, caller: &Caller) -> Option<Self> {
        let user =
            || User { policy: policy.clone(), caller: caller.clone(), managed: policy.patterns(caller, Right::Manage) };
        policy.manages(caller).then(|| Self { user: Some(user()), admin: None })
    }

    /// Patterns of the repositories that a user manages.
    pub(crate) fn patterns(&self) -> Vec<String> {
        self.user.iter().flat_map(|user| user.managed.iter().cloned()).collect()
    }

    pub(super) fn is_operator_or_admin(&self) -> bool {
        self.user.as_ref().is_none_or(|user| user.policy.role(&user.caller) == Role::Admin)
    }

    /// The manager as the receiver of a new secret.
    pub(crate) fn receiver(&self) -> wire::Receiver {
        let admin = self.admin.as_ref().filter(|admin| matches!(admin, Caller::User(_) | Caller::Person(_)));
        let caller = self.user.as_ref().map(|user| &user.caller).or(admin);
        let name = caller.and_then(Caller::name).unwrap_or_default().to_owned();
        let account_key = if let Some(Caller::Person(person)) = caller { person.key.clone() } else { name.clone() };
        wire::Receiver { name, account_key, at_wall: clock::wall_ms() }
    }

    /// Fails unless the manager may give this list to the robot. Returns its team from then on. `rules` are those of the policy.
    pub(super) fn team_after_edit(
        &self,
        rules: Option<&Rules>,
        name: &str,
        robot: &wire::Robot,
        allowed: &[Allowed],
    ) -> Result<Option<wire::Team>, Error> {
        // Its team could get a new secret for it at any time.
        if !is_of_operator(robot) {
            refuse_ownership(allowed)?;
        }

        match (&self.user, &robot.team) {
            (None, None) => Ok(None),
            (Some(user), None) if !robot.of_namespace => user.may_give(allowed).map(|()| None),
            (Some(user), _) => {
                let team = user.team_for(allowed)?;
                if user.namespace(&team) != name.rsplit_once('/').map(|(namespace, _)| namespace) {
                    refuse!(
                        Denied,
                        "{name} would move to another namespace: begin its list with a repository of its own, or create a new robot"
                    );
                }
                Ok(Some(team))
            }
            (None, Some(team)) => {
                let no_policy = || {
                    Error::Refused(Refused::Conflict("without a policy, only its team can edit this robot".to_owned()))
                };
                same_team_for(rules.ok_or_else(no_policy)?, team, allowed).map(Some)
            }
        }
    }

    pub(super) fn sees(&self, name: &str, record: &wire::Robot) -> bool {
        let Some(user) = &self.user else { return true };
        match &record.team {
            Some(team) => team.repositories.iter().all(|pattern| user.manages(pattern)),
            None if record.of_namespace => {
                name.rsplit_once('/').is_some_and(|(namespace, _)| user.manages(&format!("{namespace}/**")))
            }
            None => {
                record.allow.iter().all(|text| Allowed::parse(text).is_ok_and(|entry| user.manages(&entry.pattern)))
            }
        }
    }
}

impl User {
    fn manages(&self, pattern: &str) -> bool {
        self.managed.iter().any(|own| covers(own, pattern))
    }

    /// Fails if the policy treats the robot of this name specially.
    pub(super) fn may_take(&self, name: &str) -> Result<(), Error> {
        if self.policy.rules().reserves(&format!("{PREFIX}{name}")) {
            refuse!(
                Denied,
                "the policy names {PREFIX}{name}, so you cannot get a secret for it: choose another name, or ask an operator"
            );
        }
        Ok(())
    }

    /// For a robot without a team: fails unless the user manages and has all that its secret gives.
    pub(super) fn may_give(&self, allowed: &[Allowed]) -> Result<(), Error> {
        refuse_ownership(allowed)?;
        let unmanaged = allowed.iter().find(|entry| !self.manages(&entry.pattern)).map(|entry| (Right::Manage, entry));
        let missing = unmanaged.or_else(|| first_missing(self.policy.rules(), self.caller.identity(), allowed));
        missing.map_or(Ok(()), |(right, entry)| Err(lacking(right, entry)))
    }

    /// The team for a robot with this list, which must not be empty.
    pub(super) fn team_for(&self, allowed: &[Allowed]) -> Result<wire::Team, Error> {
        refuse_ownership(allowed)?;
        let mut team = wire::Team::default();
        let (mut pulls, others): (Vec<_>, Vec<_>) = allowed.iter().partition(|entry| entry.rights == [Right::Pull]);
        for entry in others {
            self.own(&mut team, entry)?;
        }
        pulls.sort_by_key(|entry| !self.manages(&entry.pattern));
        for entry in pulls {
            if team.repositories.is_empty() {
                self.own(&mut team, entry)?;
            } else if !self.add_pulls(&mut team, entry) {
                let beyond = |_| {
                    Error::Refused(Refused::Denied(format!(
                        "your team may not pull {}, so its robot cannot",
                        entry.pattern
                    )))
                };
                self.own(&mut team, entry).map_err(beyond)?;
            }
        }
        Ok(team)
    }

    /// Makes the team the owner of an entry.
    fn own(&self, team: &mut wire::Team, entry: &Allowed) -> Result<(), Error> {
        for right in [Right::Manage].iter().chain(&entry.rights) {
            if !self.add_right(team, *right, &entry.pattern, |_| true) {
                return Err(lacking(*right, entry));
            }
        }
        team.repositories.push(entry.pattern.clone());
        Ok(())
    }

    /// False unless the team may pull the entry. Groups that push to its repositories belong to it, even if only its leads manage.
    fn add_pulls(&self, team: &mut wire::Team, entry: &Allowed) -> bool {
        let home = team.repositories[0].clone();
        let pushes_there = |group: &str| {
            let identity = Identity { groups: &[group.to_owned()], ..Identity::default() };
            has(self.policy.rules(), identity, Right::Push, &home)
        };
        self.add_right(team, Right::Pull, &entry.pattern, |reason| reason.group.is_some_and(pushes_there))
    }

    /// Unless the team has a right, adds the group or the names through which the user has it. False if there are none.
    fn add_right(
        &self,
        team: &mut wire::Team,
        right: Right,
        pattern: &str,
        is_fit: impl Fn(&Reason<'_>) -> bool,
    ) -> bool {
        let rules = self.policy.rules();
        if has(rules, Identity::of_team(team), right, pattern) {
            // The team may have it through a colleague.
            return has(rules, self.caller.identity(), right, pattern) && self.has_all_tags_of(team, right, pattern);
        }
        let given = rules
            .given(self.caller.identity(), right, pattern)
            .into_iter()
            .filter(|(own, reason)| covers(own, pattern) && is_fit(reason));
        // The narrowest rule is that of the team, and a wider one that of administrators.
        let Some((_, reason)) = given.max_by_key(|(own, reason)| (stem(own).len(), reason.group.is_some())) else {
            return false;
        };
        if let Some(group) = reason.group {
            team.groups.push(group.to_owned());
        } else {
            let name = self.caller.name().unwrap_or_default();
            // An owner can put anybody into a rule, and must not get their rights elsewhere by that.
            let colleagues = reason.namespace.is_none().then(|| rules.users_of(reason.number));
            let colleagues = colleagues.into_iter().flatten().filter(|other| *other != name);
            team.users = [name].into_iter().chain(colleagues).take(USERS_MAX).map(str::to_owned).collect();
        }
        true
    }

    /// False if a colleague's rule could give the team a right for tags that the user does not have.
    fn has_all_tags_of(&self, team: &wire::Team, right: Right, pattern: &str) -> bool {
        let rules = self.policy.rules();
        let mut own = rules.given(self.caller.identity(), right, pattern);
        own.retain(|(given, _)| covers(given, pattern) || covers(pattern, given));
        if own.iter().any(|(given, reason)| covers(given, pattern) && reason.holds_for_all_tags(right)) {
            return true;
        }

        let is_own =
            |rule: &Reason<'_>| own.iter().any(|(_, it)| it.number == rule.number && it.namespace == rule.namespace);
        let of_team = rules.given(Identity::of_team(team), right, pattern);
        of_team
            .iter()
            .filter(|(given, _)| covers(given, pattern) || covers(pattern, given))
            .all(|(_, rule)| is_own(rule))
    }

    /// The team of a robot that gets a new secret. It changes if it no longer manages the robot, or has more than this user.
    pub(super) fn team_after_rotation(&self, team: &wire::Team, allowed: &[Allowed]) -> Result<wire::Team, Error> {
        let rules = self.policy.rules();
        let identity = self.caller.identity();
        let is_member =
            team.users.is_empty() && team.groups.iter().all(|group| rules.groups(identity).any(|own| own == group));
        let still_manages =
            team.repositories.iter().all(|pattern| has(rules, Identity::of_team(team), Right::Manage, pattern));
        // No colleagues stand for a user whom a document names, so such a robot passes to whoever has its newest secret.
        let is_of_member = team.repositories.iter().any(|pattern| {
            let reasons = rules.given(Identity::of_team(team), Right::Manage, pattern);
            reasons
                .iter()
                .any(|(own, reason)| reason.namespace.is_some() && reason.group.is_none() && covers(own, pattern))
        });
        if still_manages && !is_of_member && (is_member || first_missing(rules, identity, allowed).is_none()) {
            Ok(team.clone())
        } else {
            self.team_for(allowed)
        }
    }

    /// The namespace of a team's robot; `None` if its first repositories have no common one.
    pub(super) fn namespace<'a>(&'a self, team: &'a wire::Team) -> Option<&'a str> {
        let home = team.repositories.first()?;
        let managed = self.managed.iter().filter(|own| covers(own, home)).map(|own| stem(own));
        let candidates = managed.chain(stem(home).split('/').next());
        candidates.filter(|name| name.parse::<RepositoryName>().is_ok()).max_by_key(|name| name.len())
    }
}
