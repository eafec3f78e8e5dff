//! Permissions as values. The registry's operations take them as arguments, and only [`Policy`] creates them: a forgotten
//! permission check does not compile.

use super::{Caller, Policy, pattern::covers};
use flotilla_proto::oci::RepositoryName;
use flotilla_proto::tag_pattern::is_among;
use flotilla_proto::wire::metadata::{Actor, ActorKind, PolicyRule, Replicated, RequestInfo};
use std::{fmt, marker::PhantomData, sync::Arc};

pub(crate) use flotilla_base::config::Right;

/// A right as a type.
pub(crate) trait Kind {
    /// The right.
    const RIGHT: Right;
}

macro_rules! kind {
    ($name:ident) => {
        #[doc = concat!("[`Right::", stringify!($name), "`] as a type.")]
        #[derive(Clone, Copy)]
        pub(crate) enum $name {}
        impl Kind for $name {
            const RIGHT: Right = Right::$name;
        }
    };
}
kind!(Pull);
kind!(Push);
kind!(Delete);
kind!(Scan);

/// The permission to store the content of an upstream, as a type. No user has it: whoever may pull an image also starts its fetch.
#[derive(Clone, Copy)]
pub(crate) enum Cache {}

/// A permission for one repository.
#[derive(Clone)]
pub(crate) struct Grant<K> {
    repository: RepositoryName,
    request: Option<Arc<RequestInfo>>,
    /// False for the permissions of operators and of the cache.
    is_for_client: bool,
    /// The rules whose tags it may change; `None` for all tags.
    tags: Option<Arc<[PolicyRule]>>,
    replicated: Option<Arc<Replicated>>,
    kind: PhantomData<K>,
}

impl<K: Kind> Grant<K> {
    pub(super) fn new(repository: RepositoryName, tags: Option<Arc<[PolicyRule]>>) -> Self {
        Self { repository, request: None, is_for_client: true, tags, replicated: None, kind: PhantomData }
    }

    /// Only for the requests of operators, who may do everything, and to take back what the cluster itself has removed.
    pub(crate) fn of_operator(repository: RepositoryName, request: Option<RequestInfo>) -> Self {
        Self {
            repository,
            request: request.map(Arc::new),
            is_for_client: false,
            tags: None,
            replicated: None,
            kind: PhantomData,
        }
    }

    /// Only for the replication rule with this name. It is bound by the configuration and the policy as a client is.
    pub(crate) fn of_rule(repository: RepositoryName, rule: &str) -> Self {
        let actor = Some(Actor { kind: ActorKind::User.into(), name: format!("replication:{rule}") });
        Self::new(repository, None).for_request(RequestInfo { actor, ..RequestInfo::default() })
    }

    /// Marks its changes as those of a replication rule.
    pub(crate) fn replicating(self, replicated: Option<Replicated>) -> Self {
        Self { replicated: replicated.map(Arc::new), ..self }
    }

    pub(crate) fn replicated(&self) -> Option<&Replicated> {
        self.replicated.as_deref()
    }

    /// Adds the request that got this permission, for the events of its changes.
    pub(crate) fn for_request(self, request: RequestInfo) -> Self {
        Self { request: Some(Arc::new(request)), ..self }
    }
}

impl<K> Grant<K> {
    /// The repository.
    pub(crate) fn repository(&self) -> &RepositoryName {
        &self.repository
    }

    /// True if the policy has given this permission to a caller.
    pub(crate) fn is_for_client(&self) -> bool {
        self.is_for_client
    }

    /// True if it is not limited to some tags.
    pub(crate) fn has_all_tags(&self) -> bool {
        self.tags.is_none()
    }

    /// True if it allows a change of this tag.
    pub(crate) fn has_tag(&self, tag: &str) -> bool {
        self.tags.as_ref().is_none_or(|rules| rules.iter().any(|rule| is_among(tag, &rule.tags, &rule.except)))
    }

    /// The request that got this permission, if its changes cause events.
    pub(crate) fn request(&self) -> Option<Arc<RequestInfo>> {
        self.request.clone()
    }
}

impl Grant<Push> {
    /// Whoever pushes may also pull.
    pub(crate) fn to_pull(&self) -> Grant<Pull> {
        Grant { is_for_client: self.is_for_client, ..Grant::new(self.repository.clone(), None) }
    }
}

impl Grant<Cache> {
    /// Only for `proxy::names`: the configuration must assign the repository to an upstream.
    pub(crate) fn of_upstream(repository: RepositoryName) -> Self {
        let actor = Some(Actor { kind: ActorKind::Cache.into(), name: String::new() });
        let request = Some(Arc::new(RequestInfo { actor, ..RequestInfo::default() }));
        Self { repository, request, is_for_client: false, tags: None, replicated: None, kind: PhantomData }
    }

    /// Permission for an operation of the registry that the cache uses.
    pub(crate) fn to<K: Kind>(&self) -> Grant<K> {
        Grant {
            repository: self.repository.clone(),
            request: self.request.clone(),
            is_for_client: false,
            tags: None,
            replicated: None,
            kind: PhantomData,
        }
    }
}

impl<K: Kind> fmt::Debug for Grant<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.repository, K::RIGHT.as_str())
    }
}

/// A permission to read every repository.
#[derive(Clone, Debug)]
pub(crate) struct Everything(());

/// A permission to list those repositories that the caller may see.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    pub(super) policy: Policy,
    pub(super) caller: Caller,
}

impl Listing {
    /// Only for the requests of operators, who may see everything.
    pub(crate) fn of_operator() -> Self {
        Self { policy: Policy::open(), caller: Caller::Anonymous }
    }

    /// A permission to read every repository, including future ones, if the caller has it.
    pub(crate) fn everything(&self) -> Option<Everything> {
        self.policy.permits_all(&self.caller).then_some(Everything(()))
    }

    /// Names of the repositories whose details the caller may see.
    pub(crate) fn scope(&self) -> Scope {
        Scope::of(self.policy.patterns(&self.caller, Right::Pull).iter().cloned())
    }

    /// See [`Policy::sees_former_images`].
    pub(crate) fn sees_former_images(&self, repository: &RepositoryName) -> bool {
        self.policy.sees_former_images(&self.caller, repository)
    }

    /// The repositories for which [`Listing::shows`] is true. As in registry:2, the catalog token of another server shows all.
    pub(crate) fn catalog_scope(&self) -> Scope {
        if matches!(self.caller, Caller::Guest(_)) { Scope::of(["**".to_owned()]) } else { self.scope() }
    }
}

/// A set of repository names that is fast to search. It has patterns, each with the length of its text before the first star.
#[derive(Clone, Debug)]
pub(crate) struct Scope(Vec<(usize, String)>);

impl Scope {
    pub(super) fn of(patterns: impl IntoIterator<Item = String>) -> Self {
        Self(patterns.into_iter().map(|pattern| (pattern.find('*').unwrap_or(pattern.len()), pattern)).collect())
    }

    pub(crate) fn patterns(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(_, pattern)| pattern.as_str())
    }

    /// True if the set contains the name.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|(fixed, pattern)| {
            let (start, rest) = pattern.split_at(*fixed);
            name.strip_prefix(start).is_some_and(|name| rest == "**" || super::matches(rest, name))
        })
    }

    /// True if the set contains all names in a folder, which ends with a slash.
    pub(crate) fn contains_all(&self, folder: &str) -> bool {
        self.0.iter().any(|(_, pattern)| covers(pattern, &format!("{folder}**")))
    }

    /// Sorted texts with which the names in a folder begin. None is the beginning of another.
    pub(crate) fn starts<'a>(&'a self, folder: &'a str) -> Vec<&'a str> {
        let starts = self.0.iter().map(|(fixed, pattern)| &pattern[..*fixed]);
        let starts = starts.filter(|start| start.starts_with(folder) || folder.starts_with(start));
        let mut starts: Vec<_> = starts.map(|start| start.max(folder)).collect();
        starts.sort_unstable();
        starts.dedup_by(|later, earlier| later.starts_with(*earlier));
        starts
    }
}
