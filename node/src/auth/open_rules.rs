//! Rules for `$all` that were written for a registry without `auth`.
//!
//! There, `$all` is the only way to let anybody push, and `policy get` prints such a rule. If the operator adds `auth` later, the rule
//! would leave the registry open. So a node with `auth` reads it as a rule for `$authenticated`, and a new policy must not repeat it.

use super::{
    Right,
    document::Document,
    rules::{ANYONE, AUTHENTICATED},
};
use flotilla_proto::{admin::access::ValidationError, metadata::SAFE_ACCESS_LEVEL, wire::metadata as wire};

/// True if the rule lets anonymous clients do more than pull, and its author may not have meant them.
fn is_leftover(rule: &wire::PolicyRule, applied_with_auth: Option<bool>) -> bool {
    let is_for_all = rule.users.iter().any(|user| user == ANYONE);
    let allows_changes = rule.rights.iter().any(|right| right != Right::Pull.as_str());
    let may_predate_auth = match applied_with_auth {
        Some(had_auth) => !had_auth,
        // A policy from before feature level 8 does not say when it was applied, so only the rule of `policy get` is suspect.
        None => rule.repositories.iter().any(|pattern| pattern == "**"),
    };
    is_for_all && allows_changes && may_predate_auth
}

fn first_leftover(policy: &wire::Policy) -> Option<usize> {
    policy.rules.iter().position(|rule| is_leftover(rule, policy.applied_with_auth))
}

/// True if a node with `auth` would close a rule of this policy, which was applied below feature level 8.
pub(crate) fn has_rule_from_open_registry(policy_text: &str) -> bool {
    Document::read(policy_text).is_ok_and(|document| first_leftover(&document.record(policy_text, 1)).is_some())
}

/// Rewrites the policy as a node with `auth` reads it. Returns the numbers of the changed rules, from 1.
pub(super) fn close(policy: &mut wire::Policy) -> Vec<usize> {
    let mut closed = Vec::new();
    for (number, rule) in (1..).zip(&mut policy.rules) {
        if is_leftover(rule, policy.applied_with_auth) {
            rule.users.iter_mut().filter(|user| *user == ANYONE).for_each(|user| AUTHENTICATED.clone_into(user));
            closed.push(number);
        }
    }
    closed
}

/// Records in the next policy if its author knows of `auth`. Returns the mistake if it would bring back such a rule.
pub(super) fn check_successor(
    next: &mut wire::Policy,
    in_force: &wire::Policy,
    has_auth: bool,
    level: u32,
) -> Option<ValidationError> {
    // The successor of an open policy still counts as written without `auth`. Otherwise any edit of the old file, or a pipeline
    // that applies it, would open the registry again.
    let continues_open_policy = in_force.version > 0 && first_leftover(in_force).is_some();
    next.applied_with_auth = (level >= SAFE_ACCESS_LEVEL).then_some(has_auth && !continues_open_policy);

    let position = first_leftover(next).filter(|_| has_auth)?;
    let other_way = match level >= SAFE_ACCESS_LEVEL {
        true => "first apply a policy in which `$all` can only pull",
        false => "name their repositories instead of `**`",
    };
    Some(ValidationError {
        place: format!("rule {}", position + 1),
        problem: "`$all` would let anonymous clients change images, although this registry has `auth`".to_owned(),
        fix: format!("write `$authenticated`; if you mean anonymous clients, {other_way}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(repositories: &str, right: &str, applied_with_auth: Option<bool>) -> wire::Policy {
        let rule = wire::PolicyRule {
            repositories: vec![repositories.to_owned()],
            users: vec![ANYONE.to_owned()],
            rights: vec![right.to_owned()],
            ..Default::default()
        };
        wire::Policy { version: 1, rules: vec![rule], applied_with_auth, ..Default::default() }
    }

    #[test]
    fn anonymous_clients_keep_only_what_was_meant_for_them() {
        for (repositories, right, applied_with_auth, expected) in [
            ("**", "push", Some(false), AUTHENTICATED),
            ("team/**", "delete", Some(false), AUTHENTICATED),
            ("**", "pull", Some(false), ANYONE),
            ("**", "push", Some(true), ANYONE),
            ("**", "push", None, AUTHENTICATED),
            ("sandbox/**", "push", None, ANYONE),
        ] {
            let mut read = policy(repositories, right, applied_with_auth);
            close(&mut read);
            assert_eq!(read.rules[0].users, [expected], "{repositories} {right} {applied_with_auth:?}");
        }
    }

    #[test]
    fn applying_the_old_file_again_does_not_open_the_registry() {
        let open = || policy("**", "push", None);
        let is_refused = |in_force: &wire::Policy, has_auth, level| {
            check_successor(&mut open(), in_force, has_auth, level).is_some()
        };
        assert!(is_refused(&policy("**", "push", Some(false)), true, SAFE_ACCESS_LEVEL));
        assert!(is_refused(&open(), true, SAFE_ACCESS_LEVEL));
        assert!(is_refused(&wire::Policy::default(), true, SAFE_ACCESS_LEVEL - 1));

        assert!(!is_refused(&open(), false, SAFE_ACCESS_LEVEL));
        assert!(!is_refused(&policy("**", "pull", Some(false)), true, SAFE_ACCESS_LEVEL));
        assert!(!is_refused(&wire::Policy::default(), true, SAFE_ACCESS_LEVEL));
    }
}
