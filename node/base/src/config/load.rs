//! Reads file and variables into a checked [`Config`], or reports all mistakes at once.

use super::{
    Config, address, effective,
    error::{ConfigError, ConfigErrors, Notice, Typo, shown},
    inspect::{Inspected, Setting},
    key::{self, Rule, is_below, join},
    kind::{Kind, Wrong, is_odd_duration},
    overrides,
    sections::stateless,
    value,
    yaml::YamlFix,
};
use flotilla_client::text;
use serde_json::Value;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::{Path, PathBuf},
};

/// Configuration files that are tried if none is given. If none exists, only defaults and variables are used.
pub const DEFAULT_FILES: [&str; 2] = ["/etc/docker/registry/config.yml", "/etc/distribution/config.yml"];

/// The top-level keys of registry:2. It starts with unknown keys below them, and so do we.
const OF_REGISTRY_2: [&str; 17] = [
    "auth",
    "catalog",
    "compatibility",
    "health",
    "http",
    "log",
    "loglevel",
    "middleware",
    "notifications",
    "policy",
    "proxy",
    "redis",
    "reporting",
    "storage",
    "tags",
    "validation",
    "version",
];
/// A release has started with unknown keys in this section of ours, so they only get a warning.
pub(super) const LENIENT: &str = "blobcache";

/// Sections that registry:2 does not have. An unknown key in them is a mistake.
pub(super) fn our_sections() -> BTreeSet<&'static str> {
    key::all().map(|key| key::first(key.path)).filter(|section| !OF_REGISTRY_2.contains(section)).collect()
}

/// A configuration, and notices for the operator.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The checked values.
    pub config: Config,
    /// Notices about settings without effect, one per setting.
    pub notices: Vec<Notice>,
}

/// Loads a configuration file and applies the `REGISTRY_*` variables of `env`. The file is the one in
/// `REGISTRY_CONFIGURATION_PATH`, else `file`, else the first of [`DEFAULT_FILES`] that exists.
pub fn load(file: Option<&Path>, env: impl IntoIterator<Item = (String, String)>) -> Result<Loaded, ConfigErrors> {
    inspect(file, env).map(|inspected| inspected.loaded)
}

/// Like [`load`], with the source of every value.
pub fn inspect(
    file: Option<&Path>,
    env: impl IntoIterator<Item = (String, String)>,
) -> Result<Inspected, ConfigErrors> {
    inspect_among(file, env, &DEFAULT_FILES)
}

pub(super) fn inspect_among(
    file: Option<&Path>,
    env: impl IntoIterator<Item = (String, String)>,
    defaults: &[&str],
) -> Result<Inspected, ConfigErrors> {
    let env: Vec<(String, String)> = env.into_iter().collect();
    let named = env.iter().find(|(name, value)| name == "REGISTRY_CONFIGURATION_PATH" && !value.is_empty());
    let file = named.map(|(_, path)| PathBuf::from(path)).or_else(|| file.map(Path::to_owned));
    let file = file.or_else(|| defaults.iter().map(PathBuf::from).find(|path| path.exists()));
    let unusable = |path: &Path, problem: String, fix: &str| {
        let (value, fix) = (Some(path.display().to_string()), fix.to_owned());
        ConfigErrors(vec![ConfigError { key: "configuration file".to_owned(), value, problem, fix }])
    };
    let text = match &file {
        Some(path) => text::read(path, text::FILE_BYTES_MAX)
            .map_err(|error| unusable(path, error.to_string(), "pass a readable file: flotilla serve CONFIG"))?,
        None => String::new(),
    };
    let path = file.clone().unwrap_or_default();
    let document = value::document(&text)
        .map_err(|error| unusable(&path, error.to_string(), YamlFix::for_syntax_error(&text, &error).advice()))?;
    let inspected = from_document(document, env).map_err(|mut mistakes| {
        let driver = mistakes.0.iter_mut().find(|mistake| mistake.key == "storage" && mistake.value.is_none());
        if let (None, Some(driver)) = (&file, driver) {
            driver.problem = "there is no configuration file, and no storage driver is set".to_owned();
            driver.fix = "pass a file: flotilla serve CONFIG; or set REGISTRY_STORAGE=filesystem (or s3)".to_owned();
        }
        mistakes
    })?;
    Ok(Inspected { file, ..inspected })
}

/// Like [`load`], from YAML text.
pub fn from_yaml(text: &str, env: impl IntoIterator<Item = (String, String)>) -> Result<Loaded, ConfigErrors> {
    inspect_yaml(text, env).map(|inspected| inspected.loaded)
}

/// Like [`inspect`], from YAML text.
pub fn inspect_yaml(text: &str, env: impl IntoIterator<Item = (String, String)>) -> Result<Inspected, ConfigErrors> {
    let document = value::document(text).map_err(|error| {
        let (key, fix) = ("configuration".to_owned(), YamlFix::for_syntax_error(text, &error).advice().to_owned());
        ConfigErrors(vec![ConfigError { key, value: None, problem: error.to_string(), fix }])
    })?;
    from_document(document, env)
}

fn from_document(
    document: value::Document,
    env: impl IntoIterator<Item = (String, String)>,
) -> Result<Inspected, ConfigErrors> {
    let value::Document { value: mut tree, repeated, more } = document;
    let mut applied = overrides::apply(&mut tree, env);
    let is_of_source =
        |key: &&String| ["auth.workloads", "auth.ldap", "auth.oidc"].iter().any(|source| key.starts_with(source));
    for key in repeated.iter().filter(is_of_source).cloned() {
        let (problem, fix) =
            ("this key is there more than once".to_owned(), "join the two; `[a, b]` allows either value".to_owned());
        applied.mistakes.push(ConfigError { key, value: None, problem, fix });
    }
    applied.notices.extend(repeated.into_iter().map(Notice::repeated));
    if more {
        let rest = "the part after the second line `---`";
        applied.notices.push(Notice::ignored(rest, "only the first document is read").warning());
    }
    if let Some(Value::Object(storage)) = tree.get_mut("storage")
        && !storage.contains_key("s3")
        && let Some(settings) = storage.remove("s3aws")
    {
        storage.insert("s3".to_owned(), settings);
        for (origin, ..) in &mut applied.origins {
            if let Some(rest) = origin.strip_prefix("storage.s3aws") {
                *origin = format!("storage.s3{rest}");
            }
        }
    }
    stateless::remove_sections_of_members(&mut tree, &mut applied.notices, &mut applied.mistakes);
    let mut loader = Loader::new(tree);
    loader.origins = applied.origins;
    loader.mistakes = RefCell::new(applied.mistakes);
    loader.notices = RefCell::new(applied.notices);
    loader.walk("", &loader.tree);
    let config = Config::read(&loader);
    loader.find_slips(&loader.tree, &config);
    loader.find_misspelt_sections();
    let settings: Vec<Setting> = loader.settings();
    let (mistakes, notices) = (loader.mistakes.into_inner(), loader.notices.into_inner());
    if !mistakes.is_empty() {
        return Err(ConfigErrors(mistakes));
    }
    Ok(Inspected { loaded: Loaded { config, notices }, settings, file: None })
}

/// Reads typed values from the tree. After a mistake it continues with the default, so that one pass finds all mistakes.
pub(super) struct Loader {
    tree: Value,
    pub(super) origins: Vec<(String, String, String)>,
    mistakes: RefCell<Vec<ConfigError>>,
    notices: RefCell<Vec<Notice>>,
    pub(super) asked: RefCell<BTreeSet<&'static str>>,
    pub(super) used: RefCell<BTreeMap<&'static str, effective::Used>>,
}

impl Loader {
    #[cfg(test)]
    pub(super) fn asked_by(tree: Value) -> BTreeSet<&'static str> {
        let loader = Self::new(tree);
        Config::read(&loader);
        loader.asked.into_inner()
    }

    pub(super) fn new(tree: Value) -> Self {
        Self {
            tree,
            origins: Vec::new(),
            mistakes: RefCell::default(),
            notices: RefCell::default(),
            asked: RefCell::default(),
            used: RefCell::default(),
        }
    }

    /// Reads the value of `path` as if it were the top-level `section`. `None` if it is absent. Unknown keys in it are mistakes.
    pub(super) fn read_as<T>(&self, path: &'static str, section: &str, read: impl FnOnce(&Self) -> T) -> Option<T> {
        let mut inner = Self::new(serde_json::json!({ section: self.set(path)? }));
        for (origin, name, text) in &self.origins {
            if let Some(rest) = origin.strip_prefix(path) {
                inner.origins.push((format!("{section}{rest}"), name.clone(), text.clone()));
            }
        }
        inner.walk("", &inner.tree);
        let value = read(&inner);
        let moved = |key: &str| key.replacen(section, path, 1);
        for notice in inner.notices.into_inner() {
            match notice.typo.is_some() {
                true => self.mistake(&moved(&notice.key), "unknown key in this section", "correct or remove it"),
                false => self.notices.borrow_mut().push(Notice { key: moved(&notice.key), ..notice }),
            }
        }
        for mistake in inner.mistakes.into_inner() {
            let fix = mistake.fix.replace(&format!("`{section}"), &format!("`{path}"));
            self.mistakes.borrow_mut().push(ConfigError { key: moved(&mistake.key), fix, ..mistake });
        }
        Some(value)
    }

    /// Checks every key of the file or the variables against the rows in `key`.
    fn walk(&self, path: &str, node: &Value) {
        let ignored = |reason: &str| self.notices.borrow_mut().push(Notice::ignored(path, reason));
        let section = path.is_empty() || key::is_section(path);
        match node {
            Value::Object(map) if section => {
                for (name, inner) in map {
                    self.walk(&join(path, name), inner);
                }
                if path != "storage"
                    && map.is_empty()
                    && key::find(path).is_some_and(|k| !matches!(k.rule, Rule::Honoured))
                {
                    ignored("it is empty");
                }
                return;
            }
            Value::Null if section => return,
            _ => {}
        }
        match key::find(path) {
            Some(key) => match key.rule {
                Rule::Honoured if key.path == path => {}
                Rule::Refused(takes_effect) if takes_effect(node) => self.mistake(path, key.text, key.fix),
                Rule::Ignored | Rule::Refused(_) => ignored(key.text),
                Rule::Honoured => {
                    self.mistake(path, "this setting is a single value without subkeys", "correct the key")
                }
            },
            None if key::first(path) == LENIENT && !section => {
                let notice =
                    Notice::ignored(path, format!("unknown setting{}", self.origin(path))).about(Typo::UnknownKey);
                self.notices.borrow_mut().push(notice.warning());
            }
            None if our_sections().contains(key::first(path)) && (!path.contains('.') || !section) => {
                let problem = "unknown key in this section";
                self.mistake(path, problem, "correct or remove it; see docs/config.md");
            }
            None if section => self.mistake(path, "expected a section with keys", "write keys below it, or remove it"),
            None => {
                let variable = self.origins.iter().find(|(origin, ..)| origin == path || is_below(path, origin));
                let from = variable.map(|(_, name, _)| format!(" (variable {name})")).unwrap_or_default();
                let nested = if path.ends_with('"') { "; write nested sections, without dots" } else { "" };
                let typo = if from.is_empty() && nested.is_empty() { Typo::UnknownKey } else { Typo::OddKey };
                let notice = Notice::ignored(path, format!("unknown setting{from}{nested}"));
                self.notices.borrow_mut().push(notice.about(typo));
            }
        }
    }

    pub(super) fn mistake(&self, path: &str, problem: impl Into<String>, fix: impl Into<String>) {
        let value = self.get(path).map(|value| shown(path, value));
        let mut problem = problem.into();
        problem.push_str(&self.origin(path));
        self.mistakes.borrow_mut().push(ConfigError { key: path.to_owned(), value, problem, fix: fix.into() });
    }

    /// Reports a setting that has no effect for this reason.
    pub(super) fn ignored(&self, path: &str, reason: impl fmt::Display) {
        let notice = Notice::ignored(path, format!("{reason}{}", self.origin(path)));
        self.notices.borrow_mut().push(notice);
    }

    /// Reports a setting with another effect than written. `text` is the predicate of a sentence about the key.
    pub(super) fn notice(&self, path: &str, text: impl Into<String>) {
        self.notices.borrow_mut().push(Notice::new(path, text));
    }

    /// Like [`Loader::notice`], as a warning. It replaces the notices about this key.
    pub(super) fn warn(&self, path: &str, text: impl Into<String>) {
        self.replace_notices(Notice::new(path, text).warning());
    }

    /// Makes this the only notice about its key.
    pub(super) fn replace_notices(&self, notice: Notice) {
        let mut notices = self.notices.borrow_mut();
        notices.retain(|other| other.key != notice.key);
        notices.push(notice);
    }

    /// Like [`Loader::warn`], but keeps the other notices about this key.
    pub(super) fn add_warning(&self, path: &str, text: impl Into<String>) {
        self.notices.borrow_mut().push(Notice::new(path, text).warning());
    }

    /// The keys of the file that are ignored because they are unknown, and have no warning yet.
    pub(super) fn unknown_keys(&self) -> Vec<String> {
        let notices = self.notices.borrow();
        let unknown = notices.iter().filter(|notice| notice.typo == Some(Typo::UnknownKey) && !notice.is_warning);
        unknown.map(|notice| notice.key.clone()).collect()
    }

    /// True if there is a mistake about this key, or about a section that contains it.
    pub(super) fn has_mistake(&self, path: &str) -> bool {
        self.mistakes.borrow().iter().any(|mistake| mistake.key == path || is_below(&mistake.key, path))
    }

    /// Name of the variable that set a key, as an addition to a message; empty if the file did.
    fn origin(&self, path: &str) -> String {
        let concerns = |origin: &str| origin == path || is_below(path, origin) || is_below(origin, path);
        let origin = self.origins.iter().rev().find(|(origin, ..)| concerns(origin));
        origin.map(|(_, name, _)| format!(" (set by variable {name})")).unwrap_or_default()
    }

    pub(super) fn get(&self, path: &str) -> Option<&Value> {
        path.split('.').try_fold(&self.tree, |node, name| match node {
            Value::Array(items) => items.get(name.parse::<usize>().ok()?),
            _ => node.get(name),
        })
    }

    /// Value as written; `None` if the key is absent or null.
    pub(super) fn set(&self, path: &'static str) -> Option<&Value> {
        self.asked.borrow_mut().insert(path);
        let value = self.get(path).filter(|value| !value.is_null());
        if let Some(value) = value {
            self.uses(path, value.clone(), Some(path));
        }
        value
    }

    /// True if the key has a non-empty value.
    pub(super) fn is_written(&self, path: &'static str) -> bool {
        self.set(path).is_some_and(|value| value.as_str() != Some(""))
    }

    /// Value of a key, or its default if it is absent, empty or invalid.
    pub(super) fn read<T: Kind>(&self, path: &'static str) -> T {
        let Some(value) = self.set(path).filter(|value| value.as_str() != Some("")) else { return self.default(path) };
        // A password like `0123`, `1e3` or `True` in a variable must stay as written.
        let text = (value.is_number() || value.is_boolean()).then(|| self.raw(path, value));
        match T::parse(text.as_ref().unwrap_or(value)) {
            Ok(parsed) => {
                let as_written = text.filter(|text| text.as_str() != Some(&value.to_string()));
                if let Some(effective) = parsed.effective().or(as_written) {
                    self.uses(path, effective, Some(path));
                }
                parsed
            }
            Err(Wrong { problem, fix }) => {
                match is_passed_over(path, text.as_ref().unwrap_or(value)) {
                    true => self.ignored(path, format!("{problem}; {fix}")),
                    false => self.mistake(path, problem, fix),
                }
                self.default(path)
            }
        }
    }

    /// Default of a key.
    pub(super) fn default<T: Kind>(&self, path: &'static str) -> T {
        let default = key::exact(path).map_or("", |key| key.default);
        let value = if default.is_empty() { Value::Null } else { default.into() };
        if value.is_null() {
            self.has_no_effect(path);
        } else {
            self.uses(path, value::parse(default).unwrap_or_default(), None);
        }
        T::parse(&value).ok().expect("tests read every default")
    }

    /// Text of a number or boolean, as written in its variable.
    fn raw(&self, path: &str, value: &Value) -> Value {
        let variable = self.origins.iter().rev().find(|(origin, ..)| origin == path);
        variable.map_or_else(|| value.to_string(), |(.., text)| text.trim().to_owned()).into()
    }

    /// Checks an address, `host:port`; empty if there is none.
    pub(super) fn check_address(&self, path: &str, text: &str) {
        if !text.is_empty() && address::split(text).is_none() {
            self.mistake(path, "expected an address", "write `host:port`, `[ipv6]:port` or `:port`");
        }
    }
}

/// True if registry:2 starts with an invalid value of this key, because it passes over it. Then the default can take its place.
fn is_passed_over(path: &str, value: &Value) -> bool {
    match path {
        "http.host" | "storage.delete.enabled" => true,
        "health.storagedriver.interval" | "http.draintimeout" | "storage.maintenance.uploadpurging.age" => {
            value.as_str().is_some_and(is_odd_duration)
        }
        _ => false,
    }
}
