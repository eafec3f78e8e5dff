//! `http.headers`: headers added to every response, mainly for browsers.

use crate::config::{kind::list, load::Loader, value};
use ::http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::{Map, Value};

/// Headers that cannot be configured, because a fixed value would be wrong in some responses.
const OURS: &str = "accept-ranges age allow connection content-encoding content-length content-location content-range \
    content-type date docker-content-digest docker-upload-uuid etag flotilla-degraded-read keep-alive \
    last-modified link location proxy-authenticate proxy-connection range retry-after set-cookie te trailer \
    transfer-encoding upgrade via warning www-authenticate x-request-id";
/// Headers that every response already has.
const FIXED: [(&str, &str); 2] =
    [("docker-distribution-api-version", "registry/2.0"), ("x-content-type-options", "nosniff")];
const CREDENTIALS: &str = "access-control-allow-credentials";
/// Maximum number of header values.
const MAX: usize = 64;

impl Loader {
    pub(super) fn headers(&self) -> HeaderMap {
        let none = Map::new();
        let section = match self.set("http.headers") {
            None => &none,
            Some(Value::Object(section)) => section,
            Some(_) => {
                self.mistake("http.headers", "expected a map of header names", "write `Name: [value, ...]` below it");
                &none
            }
        };
        let (mut headers, mut kept) = (HeaderMap::new(), section.clone());
        let ignored = |kept: &mut Map<String, Value>, name: &str, reason: &str| {
            self.ignored(&format!("http.headers.{name}"), reason);
            kept.remove(name);
        };
        for (name, values) in section {
            match header(name, values) {
                Ok((_, values)) if headers.len() + values.len() > MAX => {
                    ignored(&mut kept, name, "there are more than 64 header values, which clients may reject");
                }
                Ok((name, values)) => values.into_iter().for_each(|value| {
                    headers.append(name.clone(), value);
                }),
                Err(Flaw::Ignored(reason)) => ignored(&mut kept, name, reason),
                Err(Flaw::Invalid(problem)) => {
                    self.mistake(&format!("http.headers.{name}"), problem, "write `[value, ...]`");
                }
            }
        }
        let is = |name: &str, wanted: &str| headers.get_all(name).iter().any(|value| value == wanted);
        if is("access-control-allow-origin", "*") && is(CREDENTIALS, "true") {
            headers.remove(CREDENTIALS);
            for name in section.keys().filter(|name| name.eq_ignore_ascii_case(CREDENTIALS)) {
                ignored(&mut kept, name, "browsers do not accept it with the origin `*`: list the origins");
            }
        }
        if kept.len() < section.len() {
            self.uses("http.headers", kept, Some("http.headers"));
        }
        headers
    }
}

/// Reason for which a header is not sent.
enum Flaw {
    /// registry:2 starts with it.
    Ignored(&'static str),
    Invalid(&'static str),
}

fn header(name: &str, values: &Value) -> Result<(HeaderName, Vec<HeaderValue>), Flaw> {
    let name: HeaderName = name.parse().map_err(|_| Flaw::Ignored("the name is not valid"))?;
    if OURS.split(' ').any(|ours| ours == name.as_str()) || name.as_str().starts_with("oci-") {
        return Err(Flaw::Ignored("the registry sets this header itself"));
    }
    let items = list(values);
    // An incomplete list in a variable must not reach browsers as a text.
    let is_torn = |text: &str| text.trim_start().starts_with(['[', '{']) && value::parse(text).is_err();
    if values.is_string() && items.iter().filter_map(Value::as_str).any(is_torn) {
        return Err(Flaw::Invalid("the value is neither a complete list nor a single text"));
    }
    let values = items.iter().map(text).collect::<Result<Vec<HeaderValue>, Flaw>>()?;
    let fixed = FIXED.iter().find(|(fixed, _)| *fixed == name.as_str());
    if fixed.is_some_and(|(_, fixed)| values.iter().any(|value| value != fixed)) {
        return Err(Flaw::Ignored("every response already has this header with a different value"));
    }
    Ok((name, values))
}

/// Converts a header value. Numbers and booleans are used as text. As in Go, line breaks become spaces.
fn text(value: &Value) -> Result<HeaderValue, Flaw> {
    let text = match value {
        Value::String(text) => text.replace(['\r', '\n'], " "),
        Value::Number(number) => number.to_string(),
        Value::Bool(boolean) => boolean.to_string(),
        Value::Null => String::new(),
        Value::Array(_) | Value::Object(_) => return Err(Flaw::Invalid("expected a list of texts")),
    };
    let value = HeaderValue::from_str(text.trim_matches([' ', '\t'])).ok().filter(|_| text.is_ascii());
    value.ok_or(Flaw::Ignored("a value has characters other than printable ASCII"))
}
