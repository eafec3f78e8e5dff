//! Section `proxy`: the pull-through cache.

use super::access::is_pattern;
use crate::config::{
    Config,
    key::{Key, ignored, keys},
    kind::{Kind, Wrong, is_off, size, wrong},
    load::Loader,
    value::duration,
};
use flotilla_client::http::tls_config;
use flotilla_proto::oci::RepositoryName;
use serde_json::{Map, Value};
use std::{fmt, iter, path::PathBuf, time::Duration};

/// Section `proxy`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    /// `upstreams`, and the registry at `remoteurl`
    pub upstreams: Vec<Upstream>,
    /// Position of the upstream at `remoteurl`, to which plain names belong; `None` if they are local
    pub default: Option<usize>,
    /// `local`
    pub local: Vec<String>,
    /// `aliases`, in lower case
    pub aliases: Vec<String>,
    /// `followdeletes`
    pub follow_deletes: bool,
    /// `ttl`; `None` if cached images are kept
    pub ttl: Option<Duration>,
    /// `recheck`
    pub recheck: Duration,
    /// `minage`; `None` if a tag moves at once
    pub min_age: Option<Duration>,
    /// `size`; `None` if there is no limit
    pub size: Option<u64>,
}

/// A registry whose images are cached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upstream {
    /// `name`: its host in the names of images, with the port if there is one
    pub name: String,
    /// `remoteurl`
    pub url: String,
    /// `username`, `password`, `passwordfile` and `exec`
    pub login: Login,
    /// `trustedhosts`, in lower case
    pub trusted_hosts: Vec<String>,
    /// `ca`
    pub ca: Option<Ca>,
    /// `alternatives`. They have the same name, and inherit nothing else.
    pub alternatives: Vec<Upstream>,
}

/// CA certificates that are trusted for one registry, in addition to those of the system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ca {
    /// The path of a PEM file.
    File(PathBuf),
    /// The PEM text itself.
    Pem(String),
}

impl Ca {
    fn read(value: &Value) -> Result<Self, &'static str> {
        let text = value.as_str().filter(|text| !text.is_empty()).ok_or("`ca` must be a file name or PEM text")?;
        if !text.contains("-----BEGIN") {
            return Ok(Self::File(text.into()));
        }
        if text.contains("PRIVATE KEY") {
            return Err("`ca` must not contain a private key");
        }
        tls_config(Some(text.as_bytes())).map_err(|_| "`ca` contains no valid certificate")?;
        Ok(Self::Pem(text.to_owned()))
    }
}

impl Upstream {
    /// Reads an entry of `proxy.upstreams`. Fails with the problem.
    pub fn read(item: &Value) -> Result<Self, String> {
        let map = fields(item, &["name", "remoteurl", "alternatives"])?;
        let name = text(map, "name").map(|name| name.to_ascii_lowercase()).filter(|name| is_name(name));
        let mut upstream = remote(map, name.ok_or("`name` must be a host, like `ghcr.io`")?, "remoteurl")?;

        let alternatives = match map.get("alternatives") {
            None | Some(Value::Null) => &[][..],
            Some(Value::Array(items)) if items.len() <= ALTERNATIVES_MAX => items.as_slice(),
            Some(_) => return Err(format!("`alternatives` must be a list of at most {ALTERNATIVES_MAX} registries")),
        };
        for (number, item) in alternatives.iter().enumerate() {
            let read = fields(item, &["remoteurl"]).and_then(|map| remote(map, upstream.name.clone(), "remoteurl"));
            upstream.alternatives.push(read.map_err(|why| format!("alternative {number} (from 0): {why}"))?);
        }
        Ok(upstream)
    }

    /// This registry, and then its alternatives.
    pub fn endpoints(&self) -> impl Iterator<Item = &Self> {
        iter::once(self).chain(&self.alternatives)
    }

    /// `passwordfile`
    pub fn password_file(&self) -> Option<&PathBuf> {
        if let Login::File(_, path) = &self.login { Some(path) } else { None }
    }

    /// `ca`, if it names a file.
    pub fn ca_file(&self) -> Option<&PathBuf> {
        if let Some(Ca::File(path)) = &self.ca { Some(path) } else { None }
    }

    /// The repositories of an upstream begin with its name, without the colon.
    fn has_name_of(&self, other: &Self) -> bool {
        self.name.replace(':', "_") == other.name.replace(':', "_")
    }

    /// The host and port of its URL, in lower case.
    pub fn host(&self) -> String {
        authority(&self.url).unwrap_or_default().to_ascii_lowercase()
    }
}

/// Credentials for an upstream.
#[derive(Clone, PartialEq, Eq)]
pub enum Login {
    /// None.
    Anonymous,
    /// `username` and `password`
    Password(String, String),
    /// `username` and `passwordfile`
    File(String, PathBuf),
    /// `exec.command` and `exec.lifetime`
    Helper(String, Option<Duration>),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => write!(f, "Anonymous"),
            Self::Password(user, _) => write!(f, "Password({user:?})"),
            Self::File(user, path) => write!(f, "File({user:?}, {path:?})"),
            Self::Helper(command, lifetime) => write!(f, "Helper({command:?}, {lifetime:?})"),
        }
    }
}

const URL: &str = "proxy.remoteurl";
const UPSTREAMS: &str = "proxy.upstreams";
const LOCAL: &str = "proxy.local";
const ALIASES: &str = "proxy.aliases";
const TRUSTED: &str = "proxy.trustedhosts";
/// Hosts of Docker Hub. Images name it `docker.io`.
pub const DOCKER_HUB: [&str; 3] = ["registry-1.docker.io", "index.docker.io", "registry.hub.docker.com"];
/// Maximum number of upstreams.
const UPSTREAMS_MAX: usize = 100;
/// Maximum number of alternatives of an upstream. A client must still be waiting when the last one is asked.
const ALTERNATIVES_MAX: usize = 4;

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// URL of the upstream registry for the [pull-through cache](pull-through.md), such as
    /// `https://registry-1.docker.io`. Cached images keep their upstream repository names, and clients cannot push to
    /// those repositories.
    key(URL);
    /// Username for authenticating to `proxy.remoteurl`.
    key("proxy.username");
    /// Password for authenticating to `proxy.remoteurl`.
    key("proxy.password");
    /// File that contains the password for `proxy.remoteurl`. It is reloaded when it changes.
    key("proxy.passwordfile");
    /// Docker credential helper that provides the username and password for `proxy.remoteurl`, such as
    /// `docker-credential-ecr-login`.
    key("proxy.exec.command");
    /// How long the credentials from the helper are cached. With `off`, they are reused until the upstream rejects
    /// them.
    key("proxy.exec.lifetime", "off");
    /// Hosts, each with an optional port, that the upstream is trusted to refer to. By default, nodes do not follow an
    /// upstream to a link-local address or to their own machine, and send credentials only to token servers in the
    /// upstream's domain. The listed hosts are exempt from both restrictions.
    key(TRUSTED);
    /// Evicts a cached image when it has not been pulled for this long. `0` disables expiry.
    key("proxy.ttl", "168h");
    /// Additional upstream registries, as a list of `{name, remoteurl}`. `name` is the host name that appears in image
    /// references: with `ghcr.io`, clients pull the repository `ghcr.io/org/app` from this registry. Each entry also
    /// accepts `username`, `password`, `passwordfile`, `exec`, `trustedhosts`, [`ca`](pull-through.md#private-cas) and
    /// [`alternatives`](pull-through.md#fall-back-to-other-registries).
    key(UPSTREAMS);
    /// Patterns, such as `team/**`, for the repositories that are hosted in this registry rather than cached. If
    /// `proxy.remoteurl` is set, every other repository is fetched from it, unless its name starts with the `name` of
    /// an entry in `proxy.upstreams`.
    key(LOCAL);
    /// Additional host names that containerd uses for this registry, such as `registry.internal:5000`. You do not need
    /// to list `http.host` or loopback names.
    key(ALIASES);
    /// Stops serving a cached tag once the upstream reports that it no longer exists.
    key("proxy.followdeletes", "false");
    /// How long a node waits before it checks the upstream again for an updated tag, or for content that was not found.
    key("proxy.recheck", "10s");
    /// [Cooldown period](trust.md) for updated upstream tags, such as `72h`. When a cached tag changes upstream, the
    /// cache continues to serve the previous image until this long after the cluster first saw the new one.
    key("proxy.minage", "off");
    /// Maximum total size of the cached images, such as `500GiB`. The least recently pulled images are evicted first. A
    /// layer is counted once for each repository that contains it. `off` means no limit.
    key("proxy.size", "off");
    [ignored("proxy.cachewritetimeout", "an image is stored however long it takes")]
};

/// `500GiB`, or `off`.
struct Size(Option<u64>);

impl Kind for Size {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        match value.as_str().and_then(size).filter(|bytes| *bytes > 0) {
            _ if is_off(value) => Ok(Self(None)),
            Some(bytes) => Ok(Self(Some(bytes))),
            None => Err(wrong("expected a size", "write a size, like `500GiB`, or `off`")),
        }
    }
}

impl Loader {
    pub(super) fn proxy(&self) -> Proxy {
        let url: Option<String> = self.read(URL);
        let url = url.as_deref().map(normal);
        let [user, password, file, command] =
            ["proxy.username", "proxy.password", "proxy.passwordfile", "proxy.exec.command"]
                .map(|path| self.read::<Option<String>>(path));
        let lifetime = self.read("proxy.exec.lifetime");
        let ttl = Some(self.read("proxy.ttl")).filter(|ttl: &Duration| !ttl.is_zero());
        let (recheck, local) = (self.read("proxy.recheck"), self.read::<Vec<String>>(LOCAL));
        let (size, min_age) = (self.read::<Size>("proxy.size").0, self.read("proxy.minage"));
        let [aliases, trusted_hosts] = [ALIASES, TRUSTED].map(|path| {
            let form = "write a list like `[registry.example.com, 'auth.example.com:8443']`";
            hosts(self.read(path)).map_err(|problem| self.mistake(path, problem, form)).unwrap_or_default()
        });
        let (follow_deletes, mut upstreams) = (self.read("proxy.followdeletes"), self.upstreams());
        if url.is_none() && upstreams.is_empty() {
            if self.get("proxy").and_then(Value::as_object).is_some_and(|section| !section.is_empty()) {
                self.ignored("proxy", "no effect without `remoteurl` or `upstreams`, here or through the API");
            }
            self.has_no_effect("proxy");
        } else if local.iter().any(|pattern| !is_pattern(pattern)) {
            self.mistake(LOCAL, "expected patterns of repository names", "write a list like `[team/**, tools]`");
        }
        let default = url.and_then(|url| {
            let login = login(user, password, file, command, lifetime);
            let login = login.map_err(|problem| self.mistake("proxy.password", problem, "remove one of the two"));
            let login = login.unwrap_or(Login::Anonymous);
            if let Some(at) = upstreams.iter().position(|upstream| upstream.url == url) {
                if upstreams[at].login == Login::Anonymous {
                    upstreams[at].login = login;
                }
                upstreams[at].trusted_hosts.extend(trusted_hosts);
                return Some(at);
            }
            let name = authority(&url).map(|host| if DOCKER_HUB.contains(&host) { "docker.io" } else { host });
            let Some(name) = name.filter(|name| is_name(name)).map(str::to_owned) else {
                let fix = "write `https://host` without user and password, which have their own keys";
                self.mistake(URL, "expected the URL of a registry", fix);
                return None;
            };
            upstreams.push(Upstream { name, url, login, trusted_hosts, ca: None, alternatives: Vec::new() });
            Some(upstreams.len() - 1)
        });
        for (at, upstream) in upstreams.iter().enumerate() {
            if upstreams[..at].iter().any(|other| other.has_name_of(upstream)) {
                let problem = format!("there are two upstreams with the name `{}`", upstream.name);
                self.mistake(UPSTREAMS, problem, "remove one of the two, or use the same `remoteurl` for both");
            }
        }
        Proxy { upstreams, default, local, aliases, follow_deletes, ttl, recheck, min_age, size }
    }

    fn upstreams(&self) -> Vec<Upstream> {
        let form = "write a list of `{name: ghcr.io, remoteurl: 'https://ghcr.io'}`";
        let items = match self.set(UPSTREAMS) {
            None => return Vec::new(),
            Some(Value::Array(items)) if items.len() <= UPSTREAMS_MAX => items,
            Some(_) => {
                self.mistake(UPSTREAMS, format!("expected a list of at most {UPSTREAMS_MAX} upstreams"), form);
                return Vec::new();
            }
        };
        let upstreams = items.iter().enumerate().map(|(n, item)| {
            let upstream = Upstream::read(item);
            upstream.map_err(|why| self.mistake(UPSTREAMS, format!("upstream {n} (from 0): {why}"), form)).ok()
        });
        upstreams.flatten().collect()
    }
}

impl Config {
    /// Adds an upstream that is not from the file. Fails with the problem.
    pub fn add_upstream(&mut self, upstream: Upstream) -> Result<(), String> {
        let present = &self.proxy.as_ref().unwrap_or(&self.proxy_section).upstreams;
        if present.iter().any(|other| other.has_name_of(&upstream)) {
            return Err("the configuration file has an upstream with this name: keep only one of the two".to_owned());
        }
        if present.len() >= UPSTREAMS_MAX {
            return Err(format!("there can be at most {UPSTREAMS_MAX} upstreams"));
        }
        self.proxy.get_or_insert_with(|| self.proxy_section.clone()).upstreams.push(upstream);
        Ok(())
    }
}

/// The fields of an element that describes another registry: those of its connection and login, and `own`.
pub(super) fn fields<'a>(item: &'a Value, own: &[&str]) -> Result<&'a Map<String, Value>, String> {
    const COMMON: [&str; 6] = ["username", "password", "passwordfile", "exec", "trustedhosts", "ca"];
    let map = item.as_object().ok_or("expected a map")?;
    let unknown = map.keys().find(|key| !COMMON.contains(&key.as_str()) && !own.contains(&key.as_str()));
    let mut exec = map.get("exec").and_then(Value::as_object).into_iter().flat_map(Map::keys);
    match unknown.or_else(|| exec.find(|key| !["command", "lifetime"].contains(&key.as_str()))) {
        Some(key) => Err(format!("unknown key `{key}`")),
        None => Ok(map),
    }
}

pub(super) fn text(map: &Map<String, Value>, key: &str) -> Option<String> {
    match map.get(key)? {
        Value::String(text) => Some(text.clone()).filter(|text| !text.is_empty()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// The registry whose URL is at `key`, with its login.
pub(super) fn remote(map: &Map<String, Value>, name: String, key: &str) -> Result<Upstream, String> {
    let none = Map::new();
    let exec = map.get("exec").and_then(Value::as_object).unwrap_or(&none);
    let url = text(map, key).as_deref().map(normal).filter(|url| authority(url).is_some());
    let url = url.ok_or_else(|| format!("`{key}` must be a URL without user and password"))?;
    let lifetime = text(exec, "lifetime").map(|text| duration(&text).ok_or("`exec.lifetime` must be a duration"));
    let [user, password, file] = ["username", "password", "passwordfile"].map(|key| text(map, key));
    let login = login(user, password, file, text(exec, "command"), lifetime.transpose()?)?;
    let listed = Vec::<String>::parse(map.get("trustedhosts").unwrap_or(&Value::Null));
    let trusted_hosts = hosts(listed.map_err(|_| "`trustedhosts` must be a list")?)?;
    let ca = map.get("ca").filter(|ca| !ca.is_null()).map(Ca::read).transpose()?;
    Ok(Upstream { name, url, login, trusted_hosts, ca, alternatives: Vec::new() })
}

/// Checks a list of hosts, which may have ports.
fn hosts(listed: Vec<String>) -> Result<Vec<String>, &'static str> {
    match listed.iter().all(|host| crate::config::authority::is_sound(host) && !host.contains(['*', '/', '@'])) {
        true => Ok(listed.iter().map(|host| host.to_ascii_lowercase()).collect()),
        false => Err("expected hosts, without a scheme, a path or a pattern"),
    }
}

/// A URL with its scheme and host in lower case, and without a slash at its end.
fn normal(url: &str) -> String {
    let path = url.match_indices('/').nth(2).map_or(url.len(), |(at, _)| at);
    url[..path].to_ascii_lowercase() + url[path..].trim_end_matches('/')
}

/// As in registry:2, a credential helper has priority.
fn login(
    user: Option<String>,
    password: Option<String>,
    file: Option<String>,
    command: Option<String>,
    lifetime: Option<Duration>,
) -> Result<Login, &'static str> {
    match (command, user, password, file) {
        (Some(command), ..) => Ok(Login::Helper(command, lifetime)),
        (None, _, Some(_), Some(_)) => Err("`password` and `passwordfile` are both set"),
        (None, Some(user), _, Some(file)) => Ok(Login::File(user, file.into())),
        (None, Some(user), password, None) => Ok(Login::Password(user, password.unwrap_or_default())),
        (None, None, ..) => Ok(Login::Anonymous),
    }
}

/// Host and port of an http(s) URL without user and password.
fn authority(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let authority = rest.split('/').next().filter(|authority| !authority.is_empty() && !authority.contains('@'))?;
    url.parse::<::http::Uri>().is_ok().then_some(authority)
}

/// True if the repositories of an upstream can begin with its name.
fn is_name(name: &str) -> bool {
    !name.contains('/') && name.replace(':', "_").parse::<RepositoryName>().is_ok()
}
