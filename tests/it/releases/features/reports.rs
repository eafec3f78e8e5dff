//! The answers of a release's `flotillactl` about its data. This version must report the same names, numbers and times.

use super::*;
use std::collections::BTreeMap;

/// The JSON of each command.
pub(super) type Reports = BTreeMap<String, Value>;

const COMMANDS: [&str; 9] = [
    "policy get",
    "robot list",
    "trust why prod/blocked:v1",
    "trust why prod/failed:v1",
    "trust find CVE-2099-0002",
    "retention status",
    "history kept/app:latest",
    "usage kept",
    "adopt status",
];
/// Deadlines, which move while the node is stopped, and sentences for people. Only their presence is compared.
const VARYING: [&str; 4] = ["expires", "former_expires", "until", "reason"];
/// The reason why retention is paused, which a restore sets.
const IGNORED: &str = "waits";

pub(super) async fn collect(site: &Site) -> Reports {
    let mut reports = Reports::new();
    for command in COMMANDS {
        reports.insert(command.to_owned(), site.ask(command).await);
    }
    reports
}

pub(super) async fn check(site: &Site, reports: &Reports) {
    for (command, released) in reports {
        let mut released = released.clone();
        let mut present = site.ask(command).await;
        if command == "adopt status" {
            // Each start runs another pass, which has nothing to take over, and also lists what was changed here.
            // `list` counts and hashes the findings, which are compared one by one.
            released.as_object_mut().unwrap().retain(|key, _| !["wanted", "done", "list"].contains(&key.as_str()));
            released["report"]
                .as_object_mut()
                .unwrap()
                .retain(|key, _| !["pass", "changed", "notes"].contains(&key.as_str()));
            present["report"]["findings"].as_array_mut().unwrap().retain(|finding| finding["kind"] != "changed_here");
        }
        assert_includes(&present, &released, &format!("{command}: "));
    }
}

/// Asserts that `current` has all values of `released`. Its objects may have further fields.
pub(super) fn assert_includes(current: &Value, released: &Value, path: &str) {
    match (current, released) {
        (Value::Object(_), Value::Object(fields)) => {
            for (name, value) in fields {
                if VARYING.contains(&name.as_str()) {
                    assert_eq!(current[name].is_null(), value.is_null(), "{path}.{name}");
                } else if name != IGNORED {
                    assert_includes(&current[name], value, &format!("{path}.{name}"));
                }
            }
        }
        (Value::Array(current), Value::Array(released)) if current.len() == released.len() => {
            for (current, released) in current.iter().zip(released) {
                assert_includes(current, released, &format!("{path}[]"));
            }
        }
        _ => assert_eq!(current, released, "{path}"),
    }
}
