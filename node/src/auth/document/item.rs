//! One rule or setting of a document, as plans compare and show it.
//!
//! Its one-line form is a key and the item's YAML, like `quotas {namespace: "pay", bytes: 1GiB}`. That form is a released format:
//! the API returns it, and the activity log of a namespace stores it.

use super::{Reader, keep, line, trust};
use flotilla_base::config::whole_yaml;
use flotilla_proto::wire::metadata as wire;
use std::fmt;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Item {
    Rule(wire::PolicyRule),
    Immutable(wire::TagSet),
    Retention(wire::RetentionRule),
    Quota(wire::Quota),
    Trust(wire::TrustRule),
    Exception(wire::TrustException),
    Blocked(wire::BlockedDigest),
    /// Anything that is shown as it is, like `group ops: bob`.
    Other(String),
}

impl Item {
    /// The first word of the one-line form.
    pub(crate) fn key(&self) -> Option<&'static str> {
        Some(match self {
            Self::Rule(_) => "rule",
            Self::Immutable(_) => "immutable",
            Self::Retention(_) => "retention",
            Self::Quota(_) => "quotas",
            Self::Trust(_) => "trust",
            Self::Exception(_) => "exceptions",
            Self::Blocked(_) => "blocked",
            Self::Other(_) => return None,
        })
    }

    /// The rest of the one-line form.
    fn value(&self) -> String {
        match self {
            Self::Rule(rule) => line(rule),
            Self::Immutable(set) => keep::immutable_line(set),
            Self::Retention(rule) => keep::retention_line(rule),
            Self::Quota(quota) => keep::quota_line(quota),
            Self::Trust(rule) => trust::rule_line(rule),
            Self::Exception(exception) => trust::exception_line(exception),
            Self::Blocked(block) => trust::block_line(block),
            Self::Other(text) => text.clone(),
        }
    }

    /// Reads the one-line form. A line that would lose anything, such as a key of a later release, becomes [`Item::Other`].
    pub(crate) fn from_line(line: &str) -> Self {
        Self::read(line).filter(|item| item.to_string() == line).unwrap_or_else(|| Self::Other(line.to_owned()))
    }

    fn read(line: &str) -> Option<Self> {
        let (key, yaml) = line.split_once(' ')?;
        let fields = whole_yaml(yaml).ok().filter(serde_json::Value::is_object)?;

        // The mistakes that the reader collects do not matter: the item was valid in its own document.
        let mut reader = Reader::default();
        Some(match key {
            "rule" => Self::Rule(reader.rule(key, &fields)),
            "immutable" => Self::Immutable(reader.tag_set(key, &fields)),
            "retention" => Self::Retention(reader.retention(key, &fields)),
            "quotas" => Self::Quota(reader.quota(key, &fields)),
            "trust" => Self::Trust(reader.trust_rule(key, &fields)),
            "exceptions" => Self::Exception(reader.exception(key, &fields)),
            "blocked" => Self::Blocked(reader.block(key, &fields)),
            _ => return None,
        })
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.key() {
            Some(key) => write!(f, "{key} {}", self.value()),
            None => f.write_str(&self.value()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Document, *};

    #[test]
    fn each_kind_of_item_is_read_back_from_its_line() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let text = format!(
            "rules: [{{repositories: ['a/**'], users: [ann, '@ops'], rights: [push], tags: ['v*'], except: [v1]}}]
groups: {{ops: [bob]}}
immutable: [{{repositories: [a/b], tags: ['v*']}}]
retention:
  - {{repositories: [a/b], tags: ['pr-*'], lastimages: 3, lastpulled: 2, pushed: 2w, pulled: 36h, wholeimages: true}}
  - {{repositories: [a/b], untagged: 7d}}
quotas: [{{namespace: a, bytes: 1.5TB}}]
trust: [{{repositories: [a/b], severity: high, fixable: true, newfindings: 3d, unscanned: allow, mode: warn}}]
exceptions: [{{repositories: [a/b], finding: CVE-1, until: 2099-01-01, reason: 'a: \"b\"'}}]
blocked: [{{digest: '{digest}', reason: malware}}]"
        );
        let items = Document::read(&text).unwrap().items();
        assert_eq!(items.values().filter_map(Item::key).count(), 8);
        for (line, item) in items {
            assert_eq!(Item::from_line(&line), item);
        }
    }
}
