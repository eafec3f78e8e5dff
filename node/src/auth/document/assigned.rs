//! The keys `owners` and `quota` in the settings of a namespace, which only admins change.
//!
//! They are stored in `wire::Assignment`, and not in the text of the record, so `flotillactl namespace transfer` and the text
//! cannot disagree.

use super::{Reader, keep, list};
use flotilla_base::config;
use flotilla_client::words::size;
use flotilla_proto::{admin::ownership::OWNERS_MAX, wire::metadata as wire};
use serde_json::{Map, Value, json};

pub(super) const KEYS: [&str; 2] = ["owners", "quota"];

/// A key that a document lacks is `None`, and keeps its present value.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::auth) struct Assigned {
    pub(in crate::auth) owners: Option<Vec<String>>,
    /// 0 for the quota of the policy.
    pub(in crate::auth) quota_bytes: Option<u64>,
}

impl Assigned {
    pub(super) fn of(record: &wire::Policy) -> Self {
        let assignment = record.assignment.clone().unwrap_or_default();
        Self { owners: Some(assignment.owners), quota_bytes: Some(assignment.quota_bytes) }
    }

    /// Takes the keys that are missing from `present`.
    pub(in crate::auth) fn or(self, present: &wire::Policy) -> Self {
        let present = Self::of(present);
        Self { owners: self.owners.or(present.owners), quota_bytes: self.quota_bytes.or(present.quota_bytes) }
    }

    fn quota(&self) -> Option<u64> {
        self.quota_bytes.filter(|bytes| *bytes > 0)
    }

    /// The lines of a document.
    pub(super) fn write(&self) -> String {
        let owners = self.owners.as_deref().filter(|owners| !owners.is_empty());
        let owners = owners.map(|owners| format!("owners: {}\n", list(owners)));
        owners.into_iter().chain(self.quota().map(|bytes| format!("quota: {}\n", keep::bytes(bytes)))).collect()
    }

    /// The lines of a plan.
    pub(super) fn items(&self) -> impl Iterator<Item = String> {
        // A rounded size would hide a small change.
        let exact = |bytes: u64| Some(size(bytes)).filter(|text| config::size(text) == Some(bytes));
        let quota = self.quota().map(|bytes| format!("quota {}", exact(bytes).unwrap_or_else(|| keep::bytes(bytes))));
        self.owners.iter().flatten().map(|owner| format!("owner {owner}")).chain(quota)
    }
}

/// A document without these keys and the lines of their values.
pub(super) fn remove_from(text: &str) -> String {
    let mut is_removed = false;
    let is_kept = |line: &&str| {
        if !line.starts_with([' ', '-']) {
            is_removed = line.split_once(':').is_some_and(|(key, _)| KEYS.contains(&key));
        }
        !is_removed
    };
    text.lines().filter(is_kept).flat_map(|line| [line, "\n"]).collect()
}

impl Reader {
    /// Takes these keys out of the settings of a namespace.
    pub(super) fn assigned(&mut self, namespace: &str, fields: &mut Map<String, Value>) -> Assigned {
        Assigned {
            owners: fields.remove("owners").map(|owners| self.assigned_owners(namespace, &owners)),
            quota_bytes: fields.remove("quota").map(|quota| self.assigned_quota(&quota)),
        }
    }

    fn assigned_owners(&mut self, namespace: &str, value: &Value) -> Vec<String> {
        if value.is_object() {
            self.note("owners", "only the policy can have limits in `owners`", "list users and `@groups` here");
            return Vec::new();
        }

        let owners = self.texts("owners", value);
        if owners.len() > OWNERS_MAX || owners.iter().any(|owner| owner.contains(['{', '*'])) {
            let problem = format!("name at most {OWNERS_MAX} owners, each in full");
            self.note("owners", problem, "write them like ldap:ann or @ldap:lead-pay");
        } else if !owners.is_empty() {
            self.rule("owners", &json!({"repositories": format!("{namespace}/**"), "users": owners, "rights": "own"}));
        }
        owners
    }

    fn assigned_quota(&mut self, value: &Value) -> u64 {
        let bytes = value.as_str().and_then(config::size).filter(|bytes| *bytes > 0);
        if bytes.is_none() && value != "default" {
            self.note("quota", "expected a size above 0 with its unit", "write it like `500GiB`, or `default`");
        }
        bytes.unwrap_or(0)
    }
}
