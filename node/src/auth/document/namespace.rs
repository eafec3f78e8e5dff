//! The document of a namespace: some keys of the policy, with patterns that stay within the namespace.
//!
//! Each document has a record of its own, which a request finds by the first part of the repository's name. So a
//! document has no effect elsewhere, and the cost of a request does not grow with the number of documents. `auth`,
//! `retention` and `trust` each combine it with the policy, and cache the result under the versions of both. Guards and
//! removals carry both versions, too.
//!
//! The owners and the quota that an admin sets are in the same record, outside its text (`assigned`).
//! The record of the policy lists the suspended namespaces (`auth::suspension`). So a standby gets all of these with
//! its usual copy.

use super::{ANYONE, Document, FILE, Reader, Right, assigned, gives, keep, policy_keys, trust};
use crate::auth::robots::PREFIX;
use flotilla_proto::{admin::namespaces::DOCUMENT_BYTES_MAX, pattern::matches_with_classes, wire::metadata as wire};
use serde_json::{Value, json};

const KEYS: &[&str] = &[
    "version",
    "rules",
    "immutable",
    "retention",
    "quotas",
    "roots",
    "keys",
    "trust",
    "exceptions",
    "blocked",
    "contact",
];

impl Document {
    /// The same settings for the namespace `to`.
    pub(in crate::auth) fn renamed(mut self, from: &str, to: &str) -> Self {
        let Self { rules, keep, trust, .. } = &mut self;
        let sets = keep.immutable.iter_mut().chain(keep.retention.iter_mut().flat_map(|rule| &mut rule.set));
        let mut names: Vec<&mut String> =
            sets.flat_map(|set| set.repositories.iter_mut().chain(&mut set.except_repositories)).collect();
        names.extend(rules.iter_mut().flat_map(|rule| &mut rule.repositories));
        names.extend(keep.quotas.iter_mut().map(|quota| &mut quota.namespace));
        names.extend(trust.exceptions.iter_mut().flat_map(|exception| &mut exception.repositories));
        let mut exempt: Vec<&mut String> = Vec::new();
        for rule in &mut trust.rules {
            names.extend(&mut rule.repositories);
            exempt.extend(&mut rule.exempt);
        }

        // All of these begin with the namespace (`confine`).
        names.into_iter().for_each(|name| *name = name.replacen(from, to, 1));
        for account in exempt {
            if let Some(robot) = account.strip_prefix(&format!("{PREFIX}{from}/")) {
                *account = format!("{PREFIX}{to}/{robot}");
            }
        }
        Self { namespace: Some(to.to_owned()), ..self }
    }

    /// The rules of a policy about tags, bytes and trust that can apply in a namespace, without the patterns for others.
    pub(in crate::auth) fn facts_about(mut self, namespace: &str) -> Vec<String> {
        let narrow = |patterns: &mut Vec<String>| {
            patterns.retain(|pattern| {
                let first = pattern.split('/').next().unwrap_or_default();
                match first.split_once("**") {
                    Some((start, _)) => matches_with_classes(&format!("{start}*"), namespace),
                    None => pattern.contains('/') && matches_with_classes(first, namespace),
                }
            });
            !patterns.is_empty()
        };
        let narrow_set = |set: &mut wire::TagSet| {
            narrow(&mut set.except_repositories);
            narrow(&mut set.repositories)
        };
        self.keep.immutable.retain_mut(narrow_set);
        self.keep.retention.retain_mut(|rule| rule.set.as_mut().is_some_and(narrow_set));
        self.keep.quotas.retain(|quota| quota.namespace.split('/').next() == Some(namespace));
        self.keep.ignore_pulls.clear();
        self.trust.rules.retain_mut(|rule| narrow(&mut rule.repositories));
        self.trust.exceptions.retain_mut(|exception| narrow(&mut exception.repositories));
        self.trust.keys.clear();
        self.trust.roots.clear();
        self.trust.blocked.clear();
        keep::items(&self.keep).chain(trust::items(&self.trust)).map(|item| item.to_string()).collect()
    }
}

impl Reader {
    pub(super) fn namespace(&mut self, name: &str, text: &str) -> Document {
        if text.len() > DOCUMENT_BYTES_MAX {
            return self.too_large();
        }
        self.yaml(text).map(|value| self.namespace_value(name, value)).unwrap_or_default()
    }

    fn too_large(&mut self) -> Document {
        self.note(FILE, "it is larger than 64 KiB", "use groups, and patterns with `*`");
        Document::default()
    }

    pub(super) fn namespace_value(&mut self, name: &str, mut value: Value) -> Document {
        // A file that was cut off must not remove all members.
        let Some(fields) = value.as_object_mut().filter(|fields| fields.keys().any(|key| key != "version")) else {
            self.note(FILE, "it has no settings", "to remove all, write `rules: []`");
            return Document::default();
        };
        let assigned = self.assigned(name, fields);
        for key in policy_keys().into_iter().filter(|key| !KEYS.contains(key) && fields.remove(*key).is_some()) {
            self.note(FILE, format!("only the policy can have `{key}`"), "remove it, or ask an operator");
        }
        self.known_keys(FILE, fields, &[KEYS, &assigned::KEYS].concat());
        fields.retain(|key, _| KEYS.contains(&key.as_str()));
        fields.entry("rules").or_insert(json!([]));

        let mut document = Document { namespace: Some(name.to_owned()), assigned, ..self.sections(&value) };
        document.keep.undo_ms = 0;
        if document.write().len() > DOCUMENT_BYTES_MAX {
            return self.too_large();
        }
        self.confine(name, &document);
        document
    }

    /// Notes all that would reach beyond the namespace.
    fn confine(&mut self, name: &str, Document { rules, keep, trust, .. }: &Document) {
        let folder = format!("{name}/");
        let retention = || keep.retention.iter().flat_map(|rule| &rule.set);
        let lists: [(&str, Vec<&Vec<String>>); 7] = [
            ("rule", rules.iter().map(|rule| &rule.repositories).collect()),
            ("immutable rule", keep.immutable.iter().map(|set| &set.repositories).collect()),
            ("immutable rule", keep.immutable.iter().map(|set| &set.except_repositories).collect()),
            ("retention rule", retention().map(|set| &set.repositories).collect()),
            ("retention rule", retention().map(|set| &set.except_repositories).collect()),
            ("trust rule", trust.rules.iter().map(|rule| &rule.repositories).collect()),
            ("exception", trust.exceptions.iter().map(|exception| &exception.repositories).collect()),
        ];
        for (noun, items) in lists {
            for (number, patterns) in (1..).zip(items) {
                for pattern in patterns.iter().filter(|pattern| !pattern.starts_with(&folder)) {
                    self.note(
                        &format!("{noun} {number}"),
                        format!("`{pattern}` is not within the namespace"),
                        format!("begin it with `{folder}`; `{folder}**` means all its repositories"),
                    );
                }
            }
        }
        for quota in keep.quotas.iter().filter(|quota| quota.namespace.split('/').next() != Some(name)) {
            self.note(
                "quotas",
                format!("`{}` is not within the namespace", quota.namespace),
                format!("write `{name}`, or a path below it"),
            );
        }
        for (number, rule) in (1..).zip(rules) {
            let place = &format!("rule {number}");
            if gives(rule, Right::Scan) || gives(rule, Right::Report) {
                self.note(place, "only the policy can give `scan` and `report`", "ask an operator");
            }
            if rule.users.iter().any(|user| user == ANYONE) && rule.rights != [Right::Pull.as_str()] {
                self.note(place, "anonymous clients can only get `pull`", "give `$all` a rule of its own");
            }
        }
    }
}
