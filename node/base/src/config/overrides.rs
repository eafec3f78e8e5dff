//! Applies `REGISTRY_*` variables to the tree of the file, by registry:2's rules: variables are applied in lexical order, values
//! are YAML, list elements are selected by index, and missing sections are created.

use super::{
    error::{ConfigError, Notice, shown},
    key::{is_section, join},
    sections::storage::GENERAL_KEYS,
    size::DEPTH_MAX,
    value,
};
use serde_json::{Map, Value};

const PREFIX: &str = "REGISTRY_";
/// Variables that are not settings: the path of the file, the version of its format, and the credentials of podman.
const EXCEPT: [&str; 3] = ["REGISTRY_CONFIGURATION_PATH", "REGISTRY_VERSION", "REGISTRY_AUTH_FILE"];

/// Result of applying the variables, apart from the changed tree.
#[derive(Default)]
pub(super) struct Applied {
    /// Path of the key, name of the variable, and its value as text.
    pub(super) origins: Vec<(String, String, String)>,
    pub(super) notices: Vec<Notice>,
    pub(super) mistakes: Vec<ConfigError>,
}

/// Applies the variables whose names begin with `REGISTRY_`.
pub(super) fn apply(tree: &mut Value, env: impl IntoIterator<Item = (String, String)>) -> Applied {
    let (mut variables, others): (Vec<_>, Vec<_>) = env.into_iter().partition(|(name, _)| name.starts_with(PREFIX));
    variables.sort();
    let mut applied = Applied::default();
    let (links, variables): (Vec<_>, Vec<_>) = variables.into_iter().partition(|(name, text)| service_link(name, text));
    if !links.is_empty() {
        let key = links.into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(", ");
        let reason = "Kubernetes sets these variables for a Service; they are not settings";
        applied.notices.push(Notice::ignored(key, reason));
    }
    scalar_sections(tree);
    for (name, text) in variables {
        if EXCEPT.contains(&name.as_str()) {
            if name == "REGISTRY_VERSION" {
                applied.notices.push(Notice::ignored(name, "a variable cannot override `version`"));
            } else if name == "REGISTRY_AUTH_FILE" {
                applied.notices.push(Notice::ignored(name, "it belongs to podman and skopeo").warning());
            }
            continue;
        }
        let words: Vec<&str> = name[PREFIX.len()..].split('_').collect();
        if words.len() > DEPTH_MAX {
            applied.notices.push(Notice::ignored(format!("{PREFIX}{}_…", words[0]), "its name has too many parts"));
            continue;
        }
        // Text that is not valid YAML is used as it is, so that passwords need no quotes.
        let new = match value::document(&text) {
            Ok(document) => {
                let repeated = document.repeated.into_iter();
                applied.notices.extend(repeated.map(|key| Notice::repeated(format!("{name}: {key}"))));
                document.value
            }
            Err(_) => Value::String(text.clone()),
        };
        let mut path = String::new();
        match place(tree, &words, &mut path) {
            Ok(slot) => {
                let driver = (path == "storage" || path == "auth").then(|| new.as_str()).flatten();
                match (driver, &mut *slot) {
                    (Some(driver), slot) => {
                        replace_choice(&path, slot, driver);
                        // The variable does not set the other keys of the section.
                        path = join(&path, driver);
                    }
                    (None, slot) => *slot = new,
                }
                applied.origins.push((path, name, text));
            }
            Err(Misplaced::Element) => applied.mistakes.push(ConfigError {
                // Masked by the whole name: `path` ends at the list, so it does not show if the value is a secret.
                value: Some(shown(&words.join("."), &new)),
                key: name,
                problem: format!("the list `{path}` has no element with this index"),
                fix: "number the elements from 0 without gaps".to_owned(),
            }),
            Err(Misplaced::BelowValue) => {
                let reason = format!("`{path}` is a single value without subkeys");
                applied.notices.push(Notice::ignored(name, reason));
            }
        }
    }
    scalar_sections(tree);
    applied.origins.extend(aws_endpoint(tree, &others));
    applied.origins.extend(zone(tree, &others));
    applied
}

/// Sets a missing `cluster.zone` from `FLOTILLA_ZONE`. Returns its origin. Unlike `REGISTRY_CLUSTER_ZONE`, this variable does not
/// stop versions that lack the key, so the chart can set it for any image.
fn zone(tree: &mut Value, env: &[(String, String)]) -> Option<(String, String, String)> {
    let (name, zone) = env.iter().find(|(name, text)| name == "FLOTILLA_ZONE" && !text.is_empty())?;
    let slot = tree.get_mut("cluster")?.as_object_mut()?.entry("zone").or_insert(Value::Null);
    if !slot.is_null() && *slot != "" {
        return None;
    }
    *slot = Value::String(zone.clone());
    Some(("cluster.zone".to_owned(), name.clone(), zone.clone()))
}

/// Sets a missing `storage.s3.regionendpoint` from the variables that the tools of AWS use. Returns its origin.
fn aws_endpoint(tree: &mut Value, env: &[(String, String)]) -> Option<(String, String, String)> {
    let find = |wanted: &str| env.iter().find(|(name, text)| name == wanted && !text.is_empty());
    let is_off = find("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS").is_some_and(|(_, text)| text.eq_ignore_ascii_case("true"));
    let (name, url) = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"].into_iter().find_map(find).filter(|_| !is_off)?;
    let (_, s3) = tree
        .get_mut("storage")?
        .as_object_mut()?
        .iter_mut()
        .find(|(key, _)| ["s3", "s3aws"].contains(&key.as_str()))?;
    let slot = s3.as_object_mut()?.entry("regionendpoint").or_insert(Value::Null);
    if !slot.is_null() && *slot != "" {
        return None;
    }
    *slot = Value::String(url.clone());
    Some(("storage.s3.regionendpoint".to_owned(), name.clone(), url.clone()))
}

/// True if the variable describes a Kubernetes Service (or a legacy Docker link) whose name starts with `registry`. Kubernetes
/// sets these variables in every container: `REGISTRY_PORT=tcp://10.0.0.1:5000`, `REGISTRY_AUTH_SERVICE_HOST`,
/// `REGISTRY_SERVICE_PORT_HTTPS`, `REGISTRY_PORT_5000_TCP_ADDR`.
fn service_link(name: &str, value: &str) -> bool {
    const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];
    let number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let words: Vec<&str> = name[PREFIX.len()..].split('_').collect();
    let url =
        value.split_once("://").is_some_and(|(scheme, _)| PROTOCOLS.iter().any(|p| p.eq_ignore_ascii_case(scheme)));
    match words.as_slice() {
        [.., "PORT"] if url => true,
        [.., "SERVICE", "HOST"] => true,
        [.., "PORT", port, protocol] | [.., "PORT", port, protocol, "ADDR" | "PORT" | "PROTO"]
            if number(port) && PROTOCOLS.contains(protocol) =>
        {
            true
        }
        words => words.windows(2).any(|pair| pair == ["SERVICE", "PORT"]) && number(value),
    }
}

/// Expands `storage: s3` and `auth: none` to a section with this single key.
fn scalar_sections(tree: &mut Value) {
    for section in ["storage", "auth"] {
        if let Some(slot) = tree.get_mut(section)
            && let Some(name) = slot.as_str().map(str::to_owned)
        {
            *slot = Value::Object(Map::new());
            replace_choice(section, slot, &name);
        }
    }
}

/// Replaces the storage driver or auth method of a section. General keys of the section stay.
fn replace_choice(section: &str, slot: &mut Value, name: &str) {
    let mut map = slot.as_object().cloned().unwrap_or_default();
    map.retain(|key, _| section == "storage" && GENERAL_KEYS.contains(&key.as_str()));
    if !name.is_empty() {
        map.insert(name.to_owned(), Value::Object(Map::new()));
    }
    *slot = Value::Object(map);
}

/// Errors for variables that do not fit into the tree.
enum Misplaced {
    /// The list has no such element.
    Element,
    /// A key above it has a single value.
    BelowValue,
}

/// Finds or creates the value at `words`. Sets `path` to its path, or after an error to that of the last existing part.
fn place<'a>(tree: &'a mut Value, words: &[&str], path: &mut String) -> Result<&'a mut Value, Misplaced> {
    let mut slot = tree;
    for (depth, word) in words.iter().enumerate() {
        let index = word.parse::<usize>().ok();
        if !slot.is_object() && !slot.is_array() {
            if !slot.is_null() && index.is_none() && depth > 0 && !is_section(path) {
                return Err(Misplaced::BelowValue);
            }
            *slot = match index {
                Some(0) if depth > 0 => Value::Array(Vec::new()),
                _ => Value::Object(Map::new()),
            };
        }
        let step = match slot {
            Value::Array(items) => {
                let index = index.filter(|index| *index <= items.len()).ok_or(Misplaced::Element)?;
                if index == items.len() {
                    items.push(Value::Null);
                }
                slot = &mut items[index];
                index.to_string()
            }
            Value::Object(map) => {
                let known = map.keys().find(|key| key.eq_ignore_ascii_case(word)).cloned();
                // Header names keep their spelling.
                let new = || if path == "http.headers" { (*word).to_owned() } else { word.to_ascii_lowercase() };
                let key = known.unwrap_or_else(new);
                slot = map.entry(key.clone()).or_insert(Value::Null);
                key
            }
            _ => return Err(Misplaced::Element),
        };
        *path = join(path, &step);
    }
    Ok(slot)
}
