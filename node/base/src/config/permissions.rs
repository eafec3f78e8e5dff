//! One sentence about who may do what, for the log of each start and for `config check`.

use super::{AccessRule, Config, Right, Who};
use std::collections::BTreeSet;

/// Number of patterns that the sentence names for one right.
const PATTERNS_MAX: usize = 3;

impl Config {
    /// Says who may do what, and if connections are encrypted.
    pub fn permissions(&self) -> String {
        let rights = self.possible_rights();
        let all = words(&rights.iter().map(|right| right.as_str()).collect::<Vec<_>>());
        let file = self.htpasswd.iter().map(|htpasswd| format!("every user in {}", htpasswd.path.display()));
        let directory = self.ldap.iter().map(|ldap| format!("every user below {}", ldap.user_base));
        let provider = self.oidc.iter().map(|oidc| format!("every user of {}", oidc.source.issuer));
        let local = self.local_users.enabled.then(|| "every local user".to_owned());
        let users: Vec<String> = local.into_iter().chain(file).chain(directory).chain(provider).collect();
        let users = self.has_sso().then(|| words(&users.iter().map(String::as_str).collect::<Vec<_>>()));
        let mut parts = match (&self.access.rules, users) {
            (Some(rules), users) => self.by_rules(rules, users, &rights),
            (None, Some(_)) if self.users_need_rules() => {
                vec!["users may do nothing until access.rules or a policy allows it".to_owned()]
            }
            (None, Some(users)) => vec![format!("{users} may {all} in all repositories")],
            (None, None) if self.token.is_some() || !self.workloads.is_empty() => Vec::new(),
            (None, None) => vec![format!("everybody may {all} in all repositories, without a password")],
        };
        parts.extend(
            self.token.iter().map(|token| format!("tokens of {} decide what their bearers may do", token.issuer)),
        );
        let sources: Vec<&str> = self.workloads.iter().map(|source| source.name.as_str()).collect();
        parts.extend(
            (!sources.is_empty()).then(|| format!("workloads of {} may do what the policy says", words(&sources))),
        );
        parts.extend(self.proxy.iter().map(|_| "images of upstreams can only be pulled".to_owned()));
        parts.push(match &self.http.tls {
            None => "connections are not encrypted".to_owned(),
            Some(tls) if tls.clients.as_ref().is_some_and(|clients| clients.required) => {
                "connections need TLS with a client certificate".to_owned()
            }
            Some(_) => "connections use TLS".to_owned(),
        });
        parts.join("; ")
    }

    /// The line `access:` of the log and of `config check`. Neither knows the policy, which is in the replicated state.
    pub fn access_line(&self) -> String {
        if self.stateless.is_some() {
            return "access: this node is stateless, so the members decide each request".to_owned();
        }
        format!("access: {}; a policy of the cluster, if there is one, replaces these rights", self.permissions())
    }

    /// Rights that the storage settings leave to anybody.
    fn possible_rights(&self) -> Vec<Right> {
        let is_possible = |right: &Right| match right {
            Right::Pull | Right::Manage | Right::Scan | Right::Report | Right::Own => true,
            Right::Push => !self.storage.read_only,
            Right::Delete => !self.storage.read_only && self.storage.delete,
        };
        Right::ALL.into_iter().filter(is_possible).collect()
    }

    fn by_rules(&self, rules: &[AccessRule], users: Option<String>, rights: &[Right]) -> Vec<String> {
        if rules.is_empty() {
            return vec!["access.rules is empty, so nobody may do anything".to_owned()];
        }
        let anonymous = allowed(rules, &Who::Anyone, rights).unwrap_or_else(|| "do nothing".to_owned());
        let mut parts = vec![format!("anonymous clients may {anonymous}")];
        let of_users = users.zip(allowed(rules, &Who::Authenticated, rights));
        parts.extend(of_users.map(|(users, allowed)| format!("{users} may {allowed}")));
        parts.extend(match self.access.named_users().len() {
            0 => None,
            1 => Some("1 user has rules by name".to_owned()),
            count => Some(format!("{count} users have rules by name")),
        });
        parts.push("everything else is denied".to_owned());
        parts
    }
}

/// The rights that the rules for `who` give, with their repositories.
fn allowed(rules: &[AccessRule], who: &Who, rights: &[Right]) -> Option<String> {
    let of_right = |right: &Right| {
        let gives =
            |rule: &&AccessRule| rule.who.contains(who) && (*right == Right::Pull || rule.rights.contains(right));
        let patterns: BTreeSet<&str> =
            rules.iter().filter(gives).flat_map(|rule| &rule.repositories).map(String::as_str).collect();
        let more = format!("{} more", patterns.len().saturating_sub(PATTERNS_MAX));
        let mut named: Vec<&str> = patterns.iter().copied().take(PATTERNS_MAX).collect();
        named.extend((patterns.len() > PATTERNS_MAX).then_some(more.as_str()));
        let places = if patterns.contains("**") { "all repositories".to_owned() } else { words(&named) };
        (!patterns.is_empty()).then(|| format!("{} in {places}", right.as_str()))
    };
    let all: Vec<String> = rights.iter().filter_map(of_right).collect();
    (!all.is_empty()).then(|| all.join(", "))
}

/// `a, b and c`
fn words(items: &[&str]) -> String {
    match items {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => items.concat(),
    }
}
