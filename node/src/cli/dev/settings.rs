//! The settings that `--config` and `--demo` add to the configuration of each node.

use anyhow::{Context as _, anyhow, ensure};
use flotilla_base::config::whole_yaml;
use flotilla_client::text;
use serde_json::{Map, Value};
use std::path::Path;

/// Each node has its own value for these, or `dev` relies on the one that it sets.
const OWN_KEYS: [&str; 8] = [
    "http.addr",
    "http.debug.addr",
    "cluster.addr",
    "cluster.advertise",
    "cluster.datadir",
    "cluster.peers",
    "cluster.bootstrapexpect",
    "stateless.members",
];
/// The sections that stateless nodes get.
const OF_STATELESS_NODES: [&str; 4] = ["log", "limits", "blobcache", "stateless"];
const DRIVERS: [&str; 4] = ["filesystem", "s3", "azure", "gcs"];

#[derive(Default)]
pub(super) struct Settings(Map<String, Value>);

impl Settings {
    /// Later settings win.
    pub(super) fn add(&mut self, sections: &Value) {
        for (name, section) in sections.as_object().into_iter().flatten() {
            merge(self.0.entry(name).or_insert(Value::Null), section);
        }
    }

    pub(super) fn add_file(&mut self, path: &Path) -> anyhow::Result<()> {
        let name = path.display();
        let text = text::read(path, text::FILE_BYTES_MAX).with_context(|| format!("cannot read --config {name}"))?;
        let sections = whole_yaml(&text).map_err(|(problem, fix)| anyhow!("{name}: {problem}; {fix}"))?;
        ensure!(sections.is_object(), "{name} has no sections of a configuration, like `auth:` or `proxy:`");
        for key in OWN_KEYS {
            let is_set = sections.pointer(&format!("/{}", key.replace('.', "/"))).is_some();
            ensure!(!is_set, "{name} sets {key}, which `flotilla dev` chooses for each node: remove it");
        }
        self.add(&sections);
        Ok(())
    }

    pub(super) fn apply_to_member(&self, configuration: &mut Value) {
        let has_driver =
            self.0.get("storage").is_some_and(|storage| DRIVERS.iter().any(|name| storage.get(name).is_some()));
        if let Some(storage) = configuration["storage"].as_object_mut().filter(|_| has_driver) {
            storage.retain(|key, _| !DRIVERS.contains(&key.as_str()));
        }
        for (name, section) in self.0.iter().filter(|(name, _)| *name != "stateless") {
            merge(&mut configuration[name], section);
        }
    }

    pub(super) fn apply_to_stateless_node(&self, configuration: &mut Value) {
        for (name, section) in self.0.iter().filter(|(name, _)| OF_STATELESS_NODES.contains(&name.as_str())) {
            merge(&mut configuration[name], section);
        }
    }
}

/// Maps are merged key by key. Any other value replaces the one before, unless it is empty.
fn merge(base: &mut Value, added: &Value) {
    match (base, added) {
        (Value::Object(base), Value::Object(added)) => {
            for (key, value) in added {
                merge(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (_, Value::Null) => {}
        (base, _) => base.clone_from(added),
    }
}
