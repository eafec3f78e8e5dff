//! Rules in sentences. Plans, activities and lists of access name a rule by one line of YAML, like `+ retention {…}`.

use crate::config::whole_yaml;
use flotilla_client::text::visible;
use maud::{Markup, html};
use serde_json::Value;

/// For each kind of rule, its keys in the order of the sentence. `{}` stands for the value. A phrase without it is for a
/// switch, which a line has only if it differs from the default.
const PHRASES: [(&str, &[(&str, &str)]); 7] = [
    (
        "rule",
        &[
            ("users", "{}"),
            ("rights", " may {}"),
            ("repositories", " in {}"),
            ("tags", ", but change only the tags {}"),
            ("except", " except {}"),
        ],
    ),
    (
        "immutable",
        &[("repositories", "In {}"), ("tags", ", nobody can move or delete the tags {}"), ("except", " except {}")],
    ),
    (
        "retention",
        &[
            ("repositories", "In {}"),
            ("tags", ", remove the tags {}"),
            ("except", " except {}"),
            ("last", "; keep the newest {}"),
            ("lastimages", "; keep those of the newest {} images"),
            ("lastpulled", "; keep those of the last {} pulled images"),
            ("pushed", "; keep those pushed within {}"),
            ("pulled", "; keep those pulled within {}"),
            ("wholeimages", "; an image that stays keeps all its tags"),
            ("untagged", "; remove untagged images after {}"),
        ],
    ),
    ("quotas", &[("namespace", "{}"), ("bytes", " has a quota of {}")]),
    (
        "trust",
        &[
            ("repositories", "In {}, check each image"),
            ("severity", "; it fails with a finding that is {} or worse"),
            ("fixable", ", counting only those with a fix"),
            ("newfindings", "; new findings count after {}"),
            ("unscanned", "; images without a scan pass"),
            ("uncovered", "; the scanner must cover the system"),
            ("endoflife", "; the system must still get updates"),
            ("signedby", "; it must be signed by one of: {}"),
            ("exempt", "; exempt: {}"),
            ("mode", "; a failure only warns"),
        ],
    ),
    (
        "exceptions",
        &[
            ("repositories", "In {}"),
            ("finding", ", {} does not count"),
            ("digest", ", the image {} passes"),
            ("until", " until {}"),
            ("reason", ": {}"),
        ],
    ),
    ("blocked", &[("digest", "The image {} is blocked"), ("reason", ": {}")]),
];

/// Advice that operations give in the words of the command line, each with the words of the forms.
const FORM_ADVICE: [(&str, &str); 7] = [
    (": see flotillactl account list", ""),
    (
        "`flotillactl access test` shows the name of a user, and --force blocks a name that nobody has yet",
        "to block it anyway, tick “Even if nobody has this name yet”",
    ),
    ("or add --force", "or tick “Even if some of its images run”"),
    (", with --owner", ", in “Owners”"),
    ("with `flotillactl namespace transfer`", "under “Manage”"),
    (": see `flotillactl namespace list` and `namespace create`", ""),
    (", or run `flotillactl namespace plan` and add its `--remove`", ""),
];

/// A user of a rule, with the two that stand for many in words.
fn subject(name: &str) -> &str {
    match name {
        "$all" => "Everybody, even without a login,",
        "$authenticated" => "Everybody who has logged in",
        other => other,
    }
}

/// A value, or the items of a list.
pub(super) fn words(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(words).collect::<Vec<_>>().join(", "),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// `None` if the line is of another kind, or has a key without a phrase: a sentence must leave nothing out.
fn sentence(line: &str) -> Option<String> {
    let (kind, yaml) = line.split_once(' ')?;
    let (_, phrases) = PHRASES.iter().find(|(known, _)| *known == kind)?;
    let Value::Object(mut fields) = whole_yaml(yaml).ok()? else { return None };

    let mut text = String::new();
    for (key, phrase) in *phrases {
        let Some(value) = fields.remove(*key).map(|value| words(&value)).filter(|value| !value.is_empty()) else {
            continue;
        };
        text += &phrase.replace("{}", if *key == "users" { subject(&value) } else { &value });
    }
    fields.is_empty().then_some(text)
}

/// A rule, or with `+` or `-` before it a change.
pub(super) fn rule(line: &str) -> Markup {
    let (mark, fact) = match line.split_at_checked(2) {
        Some(("+ ", fact)) => (html! { span.tag.good { "adds" } " " }, fact),
        Some(("- ", fact)) => (html! { span.tag.bad { "removes" } " " }, fact),
        _ => (html! {}, line),
    };
    html! { (mark) (visible(sentence(fact).as_deref().unwrap_or(fact))) }
}

/// A message, with its parts in backticks as code.
pub(super) fn message(text: &str) -> Markup {
    html! { @for (position, part) in visible(text).split('`').enumerate() {
        @if position % 2 == 1 { code { (part) } } @else { (part) }
    } }
}

/// The reason why a form was refused.
pub(super) fn refusal(text: &str) -> Markup {
    message(&FORM_ADVICE.iter().fold(text.to_owned(), |text, (of_command, of_form)| text.replace(of_command, of_form)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_becomes_a_sentence_unless_that_would_lose_a_key() {
        for (line, expected) in [
            (
                r#"rule {repositories: ["a/**"], users: ["<b>"], rights: [pull, push]}"#,
                "&lt;b&gt; may pull, push in a/**",
            ),
            (
                r#"retention {repositories: ["a/b"], tags: ["pr-*"], last: 3}"#,
                "In a/b, remove the tags pr-*; keep the newest 3",
            ),
            ("quotas {namespace: a, bytes: 1kB, soft: true}", "quotas {namespace: a, bytes: 1kB, soft: true}"),
            ("group ops: bob", "group ops: bob"),
        ] {
            assert_eq!(rule(line).0, expected);
        }
    }
}
