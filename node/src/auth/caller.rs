use super::{
    Person, Policy, Resource, Right,
    robots::{Allowed, Robot},
    rules::{Identity, TokenReach},
    token::{Claims, Proof},
    workloads::Workload,
};
use flotilla_proto::wire::metadata::{Actor, ActorKind};
use std::sync::Arc;

/// Sender of a request. Names from different sources never meet: that of a user has no colon, and the others begin with `robot:`
/// or with the name of their source and a colon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// A client without credentials.
    Anonymous,
    /// A user whose password was verified.
    User(Arc<str>),
    /// A user of the directory or of the OpenID provider.
    Person(Arc<Person>),
    /// A robot whose secret was verified.
    Robot(Arc<Robot>),
    /// A job or a pod whose identity token or login was verified.
    Workload(Arc<Workload>),
    /// The bearer of a token of an external server. Only the token decides what the caller may do.
    Guest(Arc<Claims>),
    /// The bearer of a token of this cluster, and the caller that got it. The token and the policy for that caller must both
    /// permit a request.
    Bearer(Arc<Claims>, Box<Self>),
}

impl Caller {
    /// The caller's name, if there is one.
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::Anonymous => None,
            Self::User(name) => Some(name),
            Self::Person(person) => Some(&person.name),
            Self::Robot(robot) => Some(&robot.name),
            Self::Workload(workload) => Some(&workload.name),
            Self::Guest(claims) => claims.subject.as_deref(),
            // The account may have been renamed since it got the token.
            Self::Bearer(claims, caller) => caller.name().or(claims.subject.as_deref()),
        }
    }

    /// True for a robot that an operator or an admin has created.
    pub(crate) fn is_operators_robot(&self) -> bool {
        matches!(self, Self::Robot(robot) if robot.is_of_operator && !robot.may_only_pull)
    }

    /// The claims of its token, if it sent one.
    pub(crate) fn claims(&self) -> Option<&Claims> {
        match self {
            Self::Guest(claims) | Self::Bearer(claims, _) => Some(claims),
            Self::Anonymous | Self::User(_) | Self::Person(_) | Self::Robot(_) | Self::Workload(_) => None,
        }
    }

    /// Id of the stored login that it has used, if any.
    pub(crate) fn login(&self) -> Option<&str> {
        match self {
            Self::Person(person) => person.login.as_deref(),
            Self::Workload(workload) => workload.login.as_deref(),
            Self::Anonymous | Self::User(_) | Self::Robot(_) | Self::Guest(_) | Self::Bearer(..) => None,
        }
    }

    /// The proof that makes a token with this `access` end with the caller's secret or login. The documents of other namespaces do
    /// not make it larger.
    pub(crate) fn proof(&self, policy: &Policy, access: &[Resource]) -> Option<Proof> {
        match self {
            Self::Robot(robot) => Some(Proof::Robot { stamp: robot.stamp.clone() }),
            Self::Person(person) => Some(person.proof(policy, &TokenReach::of(access))),
            Self::Workload(workload) => Some(workload.proof()),
            Self::Anonymous | Self::User(_) | Self::Guest(_) | Self::Bearer(..) => None,
        }
    }

    /// The caller as rules see it. A robot has its own list, and otherwise only what everybody has.
    pub(super) fn identity(&self) -> Identity<'_> {
        match self {
            Self::Anonymous | Self::Robot(_) | Self::Guest(_) => Identity::default(),
            Self::User(name) => Identity { name: Some(name), is_person: true, ..Identity::default() },
            Self::Person(person) => {
                Identity { name: Some(&person.name), groups: &person.groups, is_person: true, members: &[] }
            }
            Self::Workload(workload) => {
                Identity { name: Some(&workload.name), groups: &workload.groups, ..Identity::default() }
            }
            Self::Bearer(_, caller) => caller.identity(),
        }
    }

    /// The same for one right. A team's robot that pushes also pulls what every user may: a build has one login for its base images.
    pub(super) fn identity_for(&self, right: Right) -> Identity<'_> {
        let builds = self.team().is_some() && self.allowed().iter().any(|entry| entry.rights.contains(&Right::Push));
        if builds && right == Right::Pull {
            Identity { is_person: true, ..Identity::default() }
        } else {
            self.identity()
        }
    }

    pub(super) fn robot(&self) -> Option<&Robot> {
        match self {
            Self::Robot(robot) => Some(robot),
            Self::Bearer(_, caller) => caller.robot(),
            Self::Anonymous | Self::User(_) | Self::Person(_) | Self::Workload(_) | Self::Guest(_) => None,
        }
    }

    /// True for a robot whose secret was issued to a person who has lost their access.
    pub(crate) fn may_only_pull(&self) -> bool {
        self.robot().is_some_and(|robot| robot.may_only_pull)
    }

    /// The list of a robot; empty for other callers.
    pub(super) fn allowed(&self) -> &[Allowed] {
        self.robot().map_or(&[], |robot| &robot.allowed)
    }

    /// The team whose rights limit the list of a robot.
    pub(super) fn team(&self) -> Option<Identity<'_>> {
        self.robot()?.team.as_ref().map(Identity::of_team)
    }

    /// The name for people to read.
    pub(crate) fn shown_name(&self) -> Option<&str> {
        match self {
            Self::Person(person) if !person.display_name.is_empty() => Some(&person.display_name),
            _ => self.name(),
        }
    }

    /// True for a robot that has no other right than `scan`.
    pub(crate) fn only_scans(&self) -> bool {
        !self.allowed().is_empty() && self.allowed().iter().all(|entry| entry.rights == [Right::Scan])
    }

    /// False if no rule can give this right to the caller. Only people create robots: a secret or a token must not buy another
    /// secret that outlasts it.
    pub(super) fn may_have(&self, right: Right) -> bool {
        match right {
            Right::Pull => true,
            _ if self.may_only_pull() => false,
            Right::Push | Right::Delete => true,
            Right::Manage => matches!(self, Self::User(_)) || matches!(self, Self::Person(person) if !person.is_kept),
            Right::Own => !matches!(self, Self::Anonymous | Self::Guest(_) | Self::Bearer(..)),
            Right::Scan | Right::Report => !matches!(self, Self::Anonymous | Self::Guest(_)),
        }
    }

    /// The caller as it is stored with its changes.
    pub(crate) fn actor(&self) -> Actor {
        let kind = if *self == Self::Anonymous { ActorKind::Anonymous } else { ActorKind::User };
        Actor { kind: kind.into(), name: self.name().unwrap_or_default().to_owned() }
    }

    /// Authentication method: `none`, `basic` or `token`.
    pub(crate) const fn method(&self) -> &'static str {
        match self {
            Self::Anonymous => "none",
            Self::User(_) | Self::Person(_) | Self::Robot(_) | Self::Workload(_) => "basic",
            Self::Guest(_) | Self::Bearer(..) => "token",
        }
    }
}
