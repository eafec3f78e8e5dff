//! Rules, changes and obstacles in the words of the web UI.

use super::{Frame, namespace::tag_list};
use crate::{
    auth::{
        Obstacle,
        document::{Item, bytes, span},
        plan::Change,
    },
    retention,
};
use flotilla_client::text::visible;
use flotilla_proto::{oci::Digest, time::rfc3339, trust::Severity, wire::metadata as wire};
use maud::{Markup, html};

pub(super) fn change(change: &Change) -> Markup {
    match change {
        Change::Adds(added) => html! { span.tag.good { "adds" } " " (item(added)) },
        Change::Removes(removed) => html! { span.tag.bad { "removes" } " " (item(removed)) },
    }
}

pub(super) fn item(item: &Item) -> Markup {
    html! { (visible(&sentence(item))) }
}

/// A message, with its parts in backticks as code, and with links to the manual.
pub(super) fn message(frame: &Frame, text: &str) -> Markup {
    super::words::with_code(&visible(text), |prose| super::manual::with_links(frame, prose))
}

/// The reason why a form was refused, and what to change in it.
pub(crate) fn obstacle(obstacle: &Obstacle) -> String {
    const FORCE_BLOCK: &str = "to block it anyway, select “Block even if the account does not exist yet”";
    match obstacle {
        Obstacle::UnknownAccount { hint } => format!("account not found{hint}"),
        Obstacle::UnknownAccountToBlock { hint } => format!("account not found{hint}; {FORCE_BLOCK}"),
        Obstacle::UnknownDirectoryUserToBlock { reason } => format!("{reason}; {FORCE_BLOCK}"),
        Obstacle::NameNotBound => "this name is not bound to an account".to_owned(),
        Obstacle::UnknownNamespace(name) => format!("namespace {name} not found"),
        Obstacle::NamespaceInUse(name) => {
            format!("{name} already has repositories or settings; assign its owners under “Manage”, or delete it first")
        }
        Obstacle::NoOwner(name) => {
            format!("{name} would have no owner; enter a user or a non-empty group in “Owners”")
        }
        Obstacle::ImagesRunning { running } => {
            format!("{running}; stop them first, or select “Delete even if images are running”")
        }
        Obstacle::CachedImagesRunning { running } => {
            format!("{running}, and the cache may have the last copy; stop them first")
        }
        Obstacle::PlanChanged => {
            "the namespace has changed since the preview, so nothing was applied; review the new preview below"
                .to_owned()
        }
        Obstacle::UserNameHeld { holder } => {
            format!("{holder}; choose another name, or select “Add even if this name exists in htpasswd, LDAP or OIDC”")
        }
        Obstacle::UserNameBlocked(name) => {
            format!("{name} belongs to a removed or blocked account; open it under “Accounts” to release the name")
        }
        Obstacle::TagTaken { image } => {
            format!("{image} points to another image; choose another tag, or select “Replace the tag if it exists”")
        }
        Obstacle::TagMoved { image } => {
            format!("{image} has moved since this form was shown, so it was not replaced; review its new image below")
        }
        Obstacle::BlockedAtTarget { warning } => format!("{warning}; submit the form again to confirm"),
        Obstacle::RepositoryChanged(name) => {
            format!("{name} has changed since this page was shown, so nothing was deleted; review it and confirm again")
        }
        Obstacle::RepositoryNameInUse(name) => {
            format!("a new repository has the name {name}; an admin can restore the deleted one under another name")
        }
        Obstacle::UnconfirmedPolicyRemovals { removals } => {
            format!("retention would delete {removals}; choose “Preview changes” again to confirm")
        }
        Obstacle::PolicyReplaced(version) => format!(
            "someone else has replaced version {version} of the policy; choose “Preview changes” to merge their changes into your draft"
        ),
        Obstacle::NamespaceNeedsPolicy | Obstacle::RobotNeedsPolicy => {
            "the registry has no access policy yet; an operator must apply one first (see docs/policy.md)".to_owned()
        }
        Obstacle::InvalidSecretLife => {
            "“Secret expires after” must be a duration such as 12h or 90d, at most 3650d, or never".to_owned()
        }
        Obstacle::SecretLifeTooLong { limit } => format!("the policy limits “Secret expires after” to {limit}"),
        Obstacle::UnconfirmedRemovals { now, later } => {
            format!("retention would delete {now} now and {later} later; preview the change again to confirm")
        }
    }
}

/// A sentence must leave nothing out. The patterns below have no `..`, so that a new field does not compile unnoticed.
fn sentence(item: &Item) -> String {
    let digest_text = |digest: &[u8]| Digest::from_bytes(digest).map(|digest| digest.to_string());
    match item {
        Item::Rule(rule) => access_rule(rule),
        Item::Immutable(set) => tag_set(set, "no one can overwrite or delete"),
        Item::Retention(rule) => retention_rule(rule),
        Item::Quota(wire::Quota { namespace, bytes: limit }) => format!("{namespace} has a quota of {}", bytes(*limit)),
        Item::Trust(rule) => trust_rule(rule),
        Item::Exception(wire::TrustException { repositories, finding, digest, until_wall, reason }) => {
            let effect = match digest_text(digest) {
                Some(digest) => format!("the image {digest} is allowed"),
                None => format!("{finding} is ignored"),
            };
            format!("In {}, {effect} until {}: {reason}", repositories.join(", "), rfc3339(*until_wall))
        }
        Item::Blocked(wire::BlockedDigest { digest, reason }) => {
            format!("The image {} is blocked: {reason}", digest_text(digest).unwrap_or_default())
        }
        Item::Other(text) => text.clone(),
    }
}

/// `None` for an empty list.
fn listing(lead: &str, items: &[String]) -> Option<String> {
    (!items.is_empty()).then(|| format!("{lead} {}", items.join(", ")))
}

fn tag_listing(lead: &str, patterns: &[String]) -> Option<String> {
    (!patterns.is_empty()).then(|| format!("{lead} {}", tag_list::write(patterns)))
}

fn joined<const N: usize>(phrases: [Option<String>; N]) -> String {
    phrases.into_iter().flatten().collect()
}

fn access_rule(wire::PolicyRule { repositories, users, rights, tags, except }: &wire::PolicyRule) -> String {
    let subject = match users.join(", ").as_str() {
        "$all" => "Everyone, including anonymous users,".to_owned(),
        "$authenticated" => "All authenticated users".to_owned(),
        names => names.to_owned(),
    };
    joined([
        Some(subject),
        listing(" can", rights),
        listing(" in", repositories),
        tag_listing(", but can change only tags matching", tags),
        tag_listing(" except", except),
    ])
}

fn tag_set(wire::TagSet { repositories, except_repositories, tags, except }: &wire::TagSet, verb: &str) -> String {
    joined([
        listing("In", repositories),
        listing(" excluding", except_repositories),
        tag_listing(&format!(", {verb} tags matching"), tags),
        tag_listing(" except", except),
    ])
}

fn retention_rule(rule: &wire::RetentionRule) -> String {
    let wire::RetentionRule { set, pushed_ms, pulled_ms, untagged_ms, last: _, counts: _ } = rule;
    let wire::KeptCounts { tags, images, pulled_images, whole_images } = retention::counts(rule);
    joined([
        set.as_ref().map(|set| tag_set(set, "delete")),
        (tags > 0).then(|| format!("; keep the newest {tags}")),
        (images > 0).then(|| format!("; keep the tags of the newest {images} images")),
        (pulled_images > 0).then(|| format!("; keep the tags of the last {pulled_images} pulled images")),
        (*pushed_ms > 0).then(|| format!("; keep tags pushed within {}", span(*pushed_ms))),
        (*pulled_ms > 0).then(|| format!("; keep tags pulled within {}", span(*pulled_ms))),
        whole_images.then(|| "; keep all tags of retained images".to_owned()),
        (*untagged_ms > 0).then(|| format!("; delete untagged images after {}", span(*untagged_ms))),
    ])
}

fn trust_rule(rule: &wire::TrustRule) -> String {
    let wire::TrustRule {
        repositories,
        severity,
        fixable,
        new_findings_ms,
        allows_unscanned,
        blocks_uncovered,
        blocks_end_of_life,
        signed_by,
        exempt,
        warns,
    } = rule;
    let severity = severity.map(|number| Severity::numbered(number as usize));
    joined([
        Some(format!("In {}, check each image", repositories.join(", "))),
        severity.map(|severity| format!("; fail on vulnerabilities of {severity} severity or higher")),
        fixable.then(|| " (fixable only)".to_owned()),
        (*new_findings_ms > 0).then(|| format!("; ignore new vulnerabilities for {}", span(*new_findings_ms))),
        allows_unscanned.then(|| "; allow unscanned images".to_owned()),
        blocks_uncovered.then(|| "; require an OS that the scanner supports".to_owned()),
        blocks_end_of_life.then(|| "; fail on an end-of-life OS".to_owned()),
        listing("; require a signature from one of:", signed_by),
        listing("; exempt:", exempt),
        warns.then(|| "; warn only".to_owned()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_becomes_a_sentence_unless_that_would_lose_a_key() {
        for (line, expected) in [
            (
                r#"rule {repositories: ["a/**"], users: ["<b>"], rights: [pull, push]}"#,
                "&lt;b&gt; can pull, push in a/**",
            ),
            (
                r#"retention {repositories: ["a/b"], tags: ["pr-*"], last: 3}"#,
                "In a/b, delete tags matching pr-*; keep the newest 3",
            ),
            (
                r#"trust {repositories: ["a/b"], severity: high, fixable: true, mode: warn}"#,
                "In a/b, check each image; fail on vulnerabilities of high severity or higher (fixable only); \
                 warn only",
            ),
            (r#"quotas {namespace: "a", bytes: 2GiB}"#, "a has a quota of 2GiB"),
            ("quotas {namespace: a, bytes: 1kB, soft: true}", "quotas {namespace: a, bytes: 1kB, soft: true}"),
            ("group ops: bob", "group ops: bob"),
        ] {
            assert_eq!(item(&Item::from_line(line)).0, expected);
        }
    }
}
