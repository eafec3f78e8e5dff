//! Mistakes that prevent the start, and notices about settings that have no effect or another one than written.

use serde_json::Value;
use std::fmt;

/// A problem that must be fixed before the node can start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// Dotted path of the key.
    pub key: String,
    /// Value of the key, with secrets masked; `None` if the key is missing.
    pub value: Option<String>,
    /// Description of the problem.
    pub problem: String,
    /// Suggestion to fix it.
    pub fix: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{}: {value}", self.key)?,
            None => write!(f, "{}", self.key)?,
        }
        write!(f, "\n    {}\n    fix: {}", self.problem, self.fix)
    }
}

/// All mistakes of a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.0.len();
        write!(f, "{count} mistake{} in the configuration:", if count == 1 { "" } else { "s" })?;
        for mistake in &self.0 {
            write!(f, "\n  {mistake}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigErrors {}

/// A setting that has no effect, or another one than written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Dotted path of the key, the subject of the sentence.
    pub key: String,
    /// Rest of the sentence: `is ignored: …`.
    pub text: String,
    /// True if the registry may be less protected than its operator has meant, or of no use.
    pub is_warning: bool,
    /// Set if the name of the key is probably not what its author meant.
    pub typo: Option<Typo>,
}

/// Ways in which the name of a key can be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Typo {
    /// The file has a key that is unknown.
    UnknownKey,
    /// An unknown key that gets no guess at its meaning: it is from a variable, or has dots in its name.
    OddKey,
    /// The key is ignored, but resembles a section.
    MisspeltSection,
    /// The key is there more than once.
    Repeated,
}

impl Notice {
    /// A notice that is no warning.
    pub(super) fn new(key: impl Into<String>, text: impl Into<String>) -> Self {
        Self { key: key.into(), text: text.into(), is_warning: false, typo: None }
    }

    /// The same as a warning.
    pub(super) fn warning(self) -> Self {
        Self { is_warning: true, ..self }
    }

    /// A setting without effect, for this reason.
    pub(super) fn ignored(key: impl Into<String>, reason: impl fmt::Display) -> Self {
        Self::new(key, format!("is ignored: {reason}"))
    }

    /// A key that is there more than once.
    pub(super) fn repeated(key: impl Into<String>) -> Self {
        Self::new(key, "is there more than once: the last value counts").about(Typo::Repeated)
    }

    pub(super) fn about(self, typo: Typo) -> Self {
        Self { typo: Some(typo), ..self }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.key, self.text)
    }
}

/// Formats a value for messages: one line, up to 200 characters, secrets masked.
pub(super) fn shown(key: &str, value: &Value) -> String {
    let mut text = masked(key, value).to_string();
    if let Some((end, _)) = text.char_indices().nth(200) {
        text.truncate(end);
        text.push('…');
    }
    text
}

/// Copy of a value with its secrets masked.
pub(super) fn masked(key: &str, value: &Value) -> Value {
    let inner = |name: &str, value: &Value| masked(name, value);
    match value {
        Value::Null => Value::Null,
        Value::Object(map) => {
            Value::Object(map.iter().map(|(name, v)| (name.clone(), inner(&format!("{key}.{name}"), v))).collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(|v| inner(key, v)).collect()),
        _ if secret(key) => Value::String("***".to_owned()),
        // A key that was pasted in place of the name of its file.
        Value::String(text) if text.contains("PRIVATE KEY") => Value::String("***".to_owned()),
        Value::String(text) if may_have_token_in_url(key) && text.contains([':', '?']) => {
            let url = without_user_info(text);
            let host = url.find("://").map_or(0, |scheme| scheme + 3);
            Value::String(url[host..].find(['/', '?']).map_or(url.clone(), |end| format!("{}/***", &url[..host + end])))
        }
        // The query of such a URL is a SAS token, and a connection string has the key.
        Value::String(text) if key.contains(".azure.") && text.contains(['?', ';']) => Value::String(format!(
            "{}***",
            without_user_info(text.split_inclusive(['?', ';']).next().unwrap_or_default())
        )),
        Value::String(text) => Value::String(without_user_info(text)),
        Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

/// Receivers of events and monitored services often take a token in the path or the query.
fn may_have_token_in_url(key: &str) -> bool {
    ["notifications.", "health.http"].iter().any(|section| key.to_ascii_lowercase().starts_with(section))
}

fn secret(key: &str) -> bool {
    // An unknown key of these sections may be another program's name for the password, like `bindpw`.
    let is_unknown = || super::key::find(key).is_some_and(|row| row.path.ends_with('*'));
    if ["auth.ldap.", "auth.oidc."].iter().any(|section| key.starts_with(section)) && is_unknown() {
        return true;
    }
    let key = key.to_ascii_lowercase();
    // These sections contain no secrets, although their names match the words below.
    let key = ["auth.token.", "access.tokens.", "http.headers."]
        .iter()
        .find_map(|open| key.strip_prefix(open))
        .unwrap_or(&key);
    // Matched anywhere in the path: a key below a secret may be a misspelt part of it.
    let words =
        ["secret", "password", "token", "credential", "authorization", "cookie", ".headers.", "connectionstring"];
    // Matches `accesskey`, `accountkey` and `licensekey`. The `key` of TLS is only a file name.
    let of_a_key = |word: &str| word.ends_with("key") && (word.len() > 3 || !key.contains("tls."));
    // A value that should be a map.
    let headers = key.ends_with(".headers") && key != "http.headers";
    headers || words.iter().any(|word| key.contains(word)) || key.split(['.', '_']).any(of_a_key)
}

/// Masks user and password in a URL.
pub(super) fn without_user_info(text: &str) -> String {
    match text.split_once("://") {
        // Up to the last `@`, because an unescaped password may contain `@`.
        Some((scheme, rest)) => match rest.rfind('@') {
            Some(at) => format!("{scheme}://***{}", &rest[at..]),
            None => text.to_owned(),
        },
        None => text.to_owned(),
    }
}
