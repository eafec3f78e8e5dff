//! The protections of a project that a repeated migration keeps.
//!
//! Harbor refuses to serve vulnerable or unsigned images even to the copy, so the operator turns these settings off there, and cannot
//! turn them on again once Harbor is read-only. The last translation therefore sees an unprotected project.

use super::folder::{self, Folder};
use anyhow::Context as _;
use flotilla_client::{admin, harbor::translate::Report};
use flotilla_proto::admin::namespaces::GetNamespace;
use serde_yaml_ng::{Mapping, Value};

/// The documents that earlier runs have left for a namespace: its file, and the one in force.
pub(super) async fn earlier_documents(
    registry: Option<&admin::Node>,
    folder: &Folder,
    namespace: &str,
) -> anyhow::Result<Vec<Mapping>> {
    let mut documents = Vec::new();
    let file = folder::document(namespace);
    if folder.path(&file).exists() {
        documents.push(folder.yaml(&file)?);
    }
    if let Some(registry) = registry {
        let present = registry.ask(GetNamespace { namespace: namespace.to_owned() }).await?;
        documents.push(serde_yaml_ng::from_str(&present.text).context("cannot read the document in force")?);
    }
    Ok(documents)
}

/// Adds the rules of earlier documents that protect images, if the new one lacks them.
pub(super) fn keep(document: &mut Mapping, earlier_documents: &[Mapping], namespace: &str, report: &mut Report) {
    const TO_DROP: &str = "to drop a rule, delete it in namespaces/ and run --apply";

    // Harbor's allowlist is only translated together with its rule, so a kept rule also needs its earlier exceptions.
    let has_translated_allowlist = document.contains_key("trust");
    for earlier in earlier_documents {
        if add_missing(document, earlier, "trust") {
            report.warn(namespace, &format!("trust rules that Harbor does not have now are kept; {TO_DROP}"));
        }
        if !has_translated_allowlist {
            add_missing(document, earlier, "exceptions");
        }
        if add_missing(document, earlier, "immutable") {
            report.warn(namespace, &format!("immutable tags that Harbor does not have now are kept; {TO_DROP}"));
        }

        // The operator has added these, for the rules with `signedby`.
        for key in ["keys", "roots"] {
            if let Some(value) = earlier.get(key) {
                document.entry(key.into()).or_insert_with(|| value.clone());
            }
        }
    }
}

pub(super) fn checks_signatures(document: &Mapping) -> bool {
    list(document, "trust").iter().any(|rule| rule.get("signedby").is_some())
}

/// Returns true if it has added a rule.
fn add_missing(document: &mut Mapping, earlier: &Mapping, key: &str) -> bool {
    let mut rules = list(document, key).to_vec();
    let missing: Vec<Value> = list(earlier, key).iter().filter(|rule| !rules.contains(rule)).cloned().collect();
    if missing.is_empty() {
        return false;
    }
    rules.extend(missing);
    document.insert(key.into(), rules.into());
    true
}

/// A document can have a single value in place of a list.
fn list<'a>(document: &'a Mapping, key: &str) -> &'a [Value] {
    match document.get(key) {
        None | Some(Value::Null) => &[],
        Some(Value::Sequence(items)) => items,
        Some(single) => std::slice::from_ref(single),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(new: &str, earlier: &str) -> (Mapping, usize) {
        let (mut document, mut report) = (serde_yaml_ng::from_str(new).unwrap(), Report::default());
        keep(&mut document, &[serde_yaml_ng::from_str(earlier).unwrap()], "shop", &mut report);
        (document, report.0.len())
    }

    #[test]
    fn a_protection_stays_after_harbor_has_lost_it() {
        let protected =
            "{rules: [], trust: [{severity: high}, {signedby: [a]}], exceptions: [{finding: x}], keys: {a: k}}";
        let expected: Mapping = serde_yaml_ng::from_str(protected).unwrap();
        assert_eq!(kept("rules: []", protected), (expected.clone(), 1));
        assert_eq!(kept(protected, protected), (expected.clone(), 0));
        assert!(checks_signatures(&expected));
    }

    #[test]
    fn permissions_and_exceptions_still_follow_harbor() {
        let new = "{rules: [], trust: [{severity: high}]}";
        let earlier = "{rules: [{users: [ann]}], trust: [{severity: high}], exceptions: [{finding: x}]}";
        assert_eq!(kept(new, earlier), (serde_yaml_ng::from_str(new).unwrap(), 0));
    }
}
