use crate::auth::{Caller, Policy, Right};
use flotilla_proto::oci::RepositoryName;
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt;

/// An entry in the claim `access` of a token, or a `scope` that a client requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resource {
    /// `repository` or `registry`; other types are ignored.
    #[serde(rename = "type")]
    pub kind: String,
    /// Name of the repository, or `catalog`.
    pub name: String,
    /// `pull`, `push`, `delete`, or `*` for all.
    #[serde(default, deserialize_with = "null_is_empty")]
    pub actions: Vec<String>,
}

/// Token servers written in Go may write `null` for an empty list.
fn null_is_empty<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

impl Resource {
    /// Actions on a repository.
    pub(crate) fn repository(name: &RepositoryName, actions: &[&str]) -> Self {
        Self::of("repository", name.as_str(), actions)
    }

    /// Access to the list of repositories.
    pub(crate) fn catalog() -> Self {
        Self::of("registry", "catalog", &["*"])
    }

    fn of(kind: &str, name: &str, actions: &[&str]) -> Self {
        let actions = actions.iter().map(|action| (*action).to_owned()).collect();
        Self { kind: kind.to_owned(), name: name.to_owned(), actions }
    }

    /// Parses `type:name:action,action`. A class in the type, as in `repository(plugin)`, is ignored. The name may contain a host
    /// with a port.
    pub(crate) fn parse(scope: &str) -> Option<Self> {
        let (kind, rest) = scope.split_once(':')?;
        let (name, actions) = rest.rsplit_once(':')?;
        let kind = kind.split('(').next().unwrap_or_default();
        let actions = actions.split(',').filter(|action| !action.is_empty()).map(str::to_owned).collect();
        (!kind.is_empty() && !name.is_empty()).then(|| Self { kind: kind.to_owned(), name: name.to_owned(), actions })
    }

    pub(super) fn is_repository(&self, repository: &RepositoryName) -> bool {
        self.kind == "repository" && self.name == repository.as_str()
    }

    pub(in crate::auth) fn is_catalog(&self) -> bool {
        self.kind == "registry" && self.name == "catalog"
    }

    pub(super) fn permits(&self, action: &str) -> bool {
        self.actions.iter().any(|own| own == action || own == "*")
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.kind, self.name, self.actions.join(","))
    }
}

/// The part of `asked` that the policy currently permits to `caller`, with each name once. Other types and invalid names are left
/// out.
pub(crate) fn granted(asked: &[Resource], policy: &Policy, caller: &Caller) -> Vec<Resource> {
    let mut granted: Vec<Resource> = Vec::new();
    for resource in asked {
        let permitted: Vec<&str> = match resource.name.parse::<RepositoryName>() {
            Ok(name) if resource.is_repository(&name) => {
                policy.permitted(caller, &name).into_iter().map(Right::as_str).collect()
            }
            // The policy also decides which repositories the list shows.
            Ok(_) | Err(_) if resource.is_catalog() && policy.listing(caller).is_some() => vec!["*"],
            Ok(_) | Err(_) => continue,
        };
        // docker asks for `registry:catalog:search` before a search.
        let is_asked = |action: &&str| resource.permits(action) || resource.is_catalog() && resource.permits("search");
        let actions = permitted.into_iter().filter(is_asked).map(str::to_owned);
        let known = granted.iter_mut().find(|other| other.kind == resource.kind && other.name == resource.name);
        match known {
            Some(known) => {
                let more: Vec<String> = actions.filter(|action| !known.actions.contains(action)).collect();
                known.actions.extend(more);
            }
            None => granted.push(Resource { actions: actions.collect(), ..resource.clone() }),
        }
    }
    granted.retain(|resource| !resource.actions.is_empty());
    granted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{Rule, Who};

    #[test]
    fn a_token_holds_what_was_asked_for_and_is_permitted() {
        let rule = |repositories: &str, who, rights: &[Right]| Rule {
            repositories: vec![repositories.into()],
            who: vec![who],
            rights: rights.to_vec(),
        };
        let policy = Policy::new(vec![
            rule("public/**", Who::Anyone, &[Right::Pull]),
            rule("team/**", Who::User("ann".into()), &[Right::Pull, Right::Push]),
            rule("all", Who::Authenticated, &[Right::Pull, Right::Push, Right::Delete]),
        ]);
        let (ann, nobody) = (Caller::User("ann".into()), Caller::Anonymous);
        for (caller, asked, expected) in [
            (&ann, "repository:team/a:pull,push", "repository:team/a:pull,push"),
            (&ann, "repository:team/a:push,pull,delete", "repository:team/a:pull,push"),
            (&ann, "repository:team/a:*", "repository:team/a:pull,push"),
            (&ann, "repository:all:*", "repository:all:pull,push,delete"),
            (&ann, "repository:team/a:pull repository:team/a:push,pull", "repository:team/a:pull,push"),
            (&ann, "repository:other:pull repository:public/x:pull,push", "repository:public/x:pull"),
            (&ann, "repository(plugin):team/a:pull", "repository:team/a:pull"),
            (&ann, "repository:team/a:", ""),
            (&ann, "repository:team/a:PULL", ""),
            (&ann, "repository:TEAM/a:pull repository:team/../a:pull repository:host:5000/team/a:pull", ""),
            (&ann, "thing:team/a:pull registry:team/a:pull", ""),
            (&ann, "registry:catalog:*", "registry:catalog:*"),
            (&ann, "registry:catalog:search", "registry:catalog:*"),
            (&ann, "registry:catalog:pull registry:other:*", ""),
            (&ann, "repository:catalog:*", ""),
            (&nobody, "repository:team/a:pull,push repository:public/x:pull,push", "repository:public/x:pull"),
            (&nobody, "repository:all:*", ""),
            (&nobody, "registry:catalog:*", "registry:catalog:*"),
        ] {
            let parsed: Vec<_> = asked.split(' ').filter_map(Resource::parse).collect();
            let granted = granted(&parsed, &policy, caller);
            let texts: Vec<_> =
                granted.iter().map(|r| format!("{}:{}:{}", r.kind, r.name, r.actions.join(","))).collect();
            assert_eq!(texts.join(" "), expected, "{caller:?} asks for {asked}");
        }
        let shut = Policy::authenticated();
        let catalog = Resource::parse("registry:catalog:*").unwrap();
        assert_eq!(granted(&[catalog], &shut, &nobody), []);
    }

    #[test]
    fn scopes_are_read_as_clients_write_them() {
        for (scope, expected) in [
            ("repository:a/b:pull,push", Some(("repository", "a/b", vec!["pull", "push"]))),
            ("repository(plugin):a:pull", Some(("repository", "a", vec!["pull"]))),
            ("repository:host:5000/a:pull", Some(("repository", "host:5000/a", vec!["pull"]))),
            ("registry:catalog:*", Some(("registry", "catalog", vec!["*"]))),
            ("repository:a:", Some(("repository", "a", vec![]))),
            ("repository:a", None),
            ("repository", None),
            ("::", None),
            ("", None),
        ] {
            let parsed = Resource::parse(scope);
            let parsed = parsed.as_ref().map(|r| (&*r.kind, &*r.name, r.actions.iter().map(|a| &**a).collect()));
            assert_eq!(parsed, expected, "{scope}");
        }
    }
}
