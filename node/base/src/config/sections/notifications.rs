//! Sections `notifications`, the webhooks of registry:2, and `events`.

use crate::config::{
    Gc, authority,
    key::{Key, is_enabled, keys},
    kind::{Kind, Wrong, size},
    load::Loader,
    resolution::shortest_lifetime,
};
use ::http::Uri;
use base64::{Engine, prelude::BASE64_STANDARD};
use flotilla_proto::{
    metadata::ENDPOINTS_MAX,
    oci::{Algorithm, Digest},
};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::{fmt, time::Duration};

/// Section `notifications`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notifications {
    /// `events.includereferences`
    pub include_references: bool,
    /// `endpoints`, without disabled ones
    pub endpoints: Vec<Endpoint>,
}

/// One element of `notifications.endpoints`.
#[derive(Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// `name`, or the host of the URL. If an earlier endpoint has it, a suffix is added.
    pub name: String,
    /// `url` without user and password; the rest can be secret, too
    pub url: Uri,
    /// `headers`, and the credentials in `url`; they are secret
    pub headers: Vec<(String, String)>,
    /// `mediatype`
    pub media_type: &'static str,
    /// `timeout`
    pub timeout: Duration,
    /// `threshold`: number of consecutive failures after which `backoff` passes between two attempts
    pub threshold: u32,
    /// `backoff`
    pub backoff: Duration,
    /// `concurrency`: maximum number of requests of a node at the same time
    pub concurrency: usize,
    ignored_types: Vec<String>,
    ignored_actions: Vec<String>,
}

/// Section `events`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Events {
    /// True if changes are recorded as events: `enabled` is set, or there is an endpoint.
    pub enabled: bool,
    /// `keep`
    pub keep: Duration,
    /// `size` in bytes
    pub size: u64,
}

const ENDPOINTS: &str = "notifications.endpoints";
const ENABLED: &str = "events.enabled";
const SIZE: &str = "events.size";

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// Includes the content that a manifest references, such as its layers, in events about that manifest.
    key("notifications.events.includereferences", "false");
    /// [Webhook endpoints](events.md) that receive the registry's events, as a list of `{name, url, headers, timeout,
    /// threshold, backoff, ignore: {mediatypes, actions}, ignoredmediatypes, mediatype, concurrency, subscribe,
    /// disabled}`. Each event is sent to every `url`, unless `ignore` or `ignoredmediatypes` filters it out. After
    /// `threshold` consecutive failures, a node waits for `backoff` before each retry. `concurrency` is the number of
    /// parallel requests per node, up to 64. `subscribe: [finding, blocked]` adds events about [vulnerabilities and
    /// blocked images](trust.md). The defaults are `concurrency: 1`, `timeout: 1s`, `threshold: 10` and `backoff: 1s`.
    /// `mediatype` defaults to `application/vnd.docker.distribution.events.v1+json`, as in registry:2; distribution 3
    /// uses `v2` instead of `v1`.
    key(ENDPOINTS);
    /// Records changes to the registry as [events](events.md), which you can read with `flotillactl events`. Events are
    /// always recorded if a webhook endpoint or a replication rule with `to` is configured.
    key(ENABLED, "false");
    /// How long events are kept. Older events are dropped even if they have not been delivered to a webhook endpoint.
    key("events.keep", "24h");
    /// Maximum total size of the stored events. When it is exceeded, the oldest events are dropped.
    key(SIZE, "256MiB");
};

const NAMES: [&str; 12] = [
    "subscribe",
    "concurrency",
    "name",
    "disabled",
    "url",
    "headers",
    "timeout",
    "threshold",
    "backoff",
    "ignoredmediatypes",
    "ignore",
    "mediatype",
];
/// Media types of the requests: that of registry:2, and that of version 3.
const MEDIA_TYPES: [&str; 2] =
    ["application/vnd.docker.distribution.events.v1+json", "application/vnd.docker.distribution.events.v2+json"];
/// Actions that an endpoint gets only if it subscribes to them.
const OPTIONAL_ACTIONS: [&str; 2] = ["finding", "blocked"];
/// Maximum length of the name of an endpoint.
const NAME_BYTES_MAX: usize = 100;
const CONCURRENCY_MAX: u32 = 64;
/// Defaults of registry:2.
const TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_secs(1);
const THRESHOLD: u32 = 10;
/// Shortest time and smallest size for which events are kept.
const KEEP_MIN: Duration = Duration::from_secs(1);
const SIZE_MIN: u64 = 1 << 20;

impl Endpoint {
    /// True if the endpoint gets events with this action and media type; deletions have no media type.
    pub fn wants(&self, action: &str, media_type: &str) -> bool {
        !self.ignored_actions.iter().any(|ignored| ignored == action)
            && !self.ignored_types.iter().any(|ignored| ignored == media_type)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Loader {
    pub(super) fn notifications(&self) -> Notifications {
        let mut endpoints: Vec<Endpoint> = Vec::new();
        for path in self.elements(ENDPOINTS, &NAMES) {
            if !self.get(&path).is_some_and(is_enabled) {
                continue;
            }
            let Some(mut endpoint) = self.endpoint(&path) else { continue };
            if endpoints.iter().any(|other| other.name == endpoint.name) {
                endpoint.name = other_name(&endpoint, &endpoints);
                let text = format!(
                    "has the name of another endpoint, so it is called `{}`: set `name` to that, or it loses its undelivered events when the other one is removed",
                    endpoint.name
                );
                self.warn(&path, text);
            }
            endpoints.push(endpoint);
        }
        if endpoints.len() > ENDPOINTS_MAX {
            self.mistake(ENDPOINTS, format!("there are more than {ENDPOINTS_MAX} endpoints"), "remove some");
        }
        Notifications { include_references: self.read("notifications.events.includereferences"), endpoints }
    }

    fn endpoint(&self, path: &str) -> Option<Endpoint> {
        let at = |key: &str| format!("{path}.{key}");
        let Some((url, credentials)) = parse(&self.required_at(path, "url")?) else {
            self.mistake(&at("url"), "expected an http(s) URL", "write `https://host/path`");
            return None;
        };
        let mut headers = self.headers_at(&at("headers"));
        if let Some(credentials) = credentials
            && !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("authorization"))
        {
            headers.push(("Authorization".to_owned(), credentials));
        }
        let host = || url.authority().map(ToString::to_string).unwrap_or_default();
        let name = self.text_at(&at("name")).unwrap_or_else(host);
        if name.len() > NAME_BYTES_MAX {
            let problem = format!("the name is longer than {NAME_BYTES_MAX} bytes");
            self.mistake(&at("name"), problem, "use a shorter one");
        }
        let media_type = self.text_at(&at("mediatype")).unwrap_or_else(|| MEDIA_TYPES[0].to_owned());
        let known = MEDIA_TYPES.into_iter().find(|known| *known == media_type);
        if known.is_none() {
            self.mistake(&at("mediatype"), "unknown media type", format!("use one of {}", MEDIA_TYPES.join(", ")));
        }
        let subscribed = self.texts_at(&at("subscribe"));
        if subscribed.iter().any(|action| !OPTIONAL_ACTIONS.contains(&action.as_str())) {
            self.mistake(
                &at("subscribe"),
                "unknown action",
                "use `finding` or `blocked`; all others are sent unless `ignore` names them",
            );
        }
        let mut ignored_actions = self.texts_at(&at("ignore.actions"));
        ignored_actions
            .extend(OPTIONAL_ACTIONS.map(str::to_owned).into_iter().filter(|action| !subscribed.contains(action)));
        let positive = |key: &str| self.duration_at(&at(key)).filter(|time| !time.is_zero());
        Some(Endpoint {
            name,
            headers,
            media_type: known.unwrap_or(MEDIA_TYPES[0]),
            timeout: positive("timeout").unwrap_or(TIMEOUT),
            threshold: self.number_at(&at("threshold"), THRESHOLD, u32::MAX),
            backoff: positive("backoff").unwrap_or(BACKOFF),
            concurrency: self.number_at(&at("concurrency"), 1, CONCURRENCY_MAX) as usize,
            ignored_types: [self.texts_at(&at("ignoredmediatypes")), self.texts_at(&at("ignore.mediatypes"))].concat(),
            ignored_actions,
            url,
        })
    }

    fn texts_at(&self, path: &str) -> Vec<String> {
        Vec::<String>::parse(self.get(path).unwrap_or(&Value::Null)).unwrap_or_else(|Wrong { problem, fix }| {
            self.mistake(path, problem, fix);
            Vec::new()
        })
    }

    /// `is_needed` is true if there is an endpoint.
    pub(super) fn events(&self, gc: &Gc, has_endpoints: bool, replicates: bool) -> Events {
        let is_needed = has_endpoints || replicates;
        let enabled: bool = self.read(ENABLED);
        if is_needed && !enabled {
            self.uses(ENABLED, true, Some(if has_endpoints { ENDPOINTS } else { "replication.rules" }));
        }
        let keep: Duration = self.read("events.keep");
        if keep < KEEP_MIN {
            self.mistake("events.keep", "this time is too short", "write at least `1s`");
        }
        // Otherwise the next tick could drop an event before webhooks and replication have read it.
        let keep = keep.max(shortest_lifetime(gc));

        let written: String = self.read(SIZE);
        let size = size(&written).filter(|size| *size >= SIZE_MIN);
        if size.is_none() {
            self.mistake(SIZE, "expected a size of at least 1MiB", "write a size with its unit, like `256MiB`");
        }
        Events { enabled: enabled || is_needed, keep, size: size.unwrap_or(SIZE_MIN) }
    }
}

/// A name that none of `others` has. Its suffix depends on the URL, so that it stays the same if further endpoints come and go.
fn other_name(endpoint: &Endpoint, others: &[Endpoint]) -> String {
    let hash = Digest::of(Algorithm::Sha256, endpoint.url.to_string().as_bytes()).hex();
    let start = &endpoint.name[..endpoint.name.floor_char_boundary(NAME_BYTES_MAX - 16)];
    let name = format!("{start}-{}", &hash[..8]);
    match others.iter().filter(|other| other.name.starts_with(&name)).count() {
        0 => name,
        earlier => format!("{name}-{}", earlier + 1),
    }
}

/// Parses an http(s) URL. Returns a user and a password in it as the value of `Authorization`, as Go does.
fn parse(text: &str) -> Option<(Uri, Option<String>)> {
    let (scheme, rest) = text.split_once("://")?;
    let scheme = ["http", "https"].into_iter().find(|known| known.eq_ignore_ascii_case(scheme))?;
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
    let path = path.split('#').next().unwrap_or_default();
    let slash = if path.starts_with('/') { "" } else { "/" };
    let url = format!("{scheme}://{host}{slash}{path}").parse::<Uri>().ok().filter(|_| authority::is_sound(host))?;
    let credentials = user.map(|user| {
        let (name, password) = user.split_once(':').unwrap_or((user, ""));
        let [name, password] = [name, password].map(|part| percent_decode_str(part).decode_utf8_lossy());
        format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{password}")))
    });
    Some((url, credentials))
}
