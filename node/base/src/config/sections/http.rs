//! Section `http`: listeners, public addresses and headers. TLS is in `tls`.

use super::tls::HttpTls;
use crate::config::{
    Network, authority,
    key::{Key, ignored, section},
    kind::{Kind, Wrong, choice, wrong},
    load::Loader,
};
use ::http::HeaderMap;
use serde_json::Value;
use std::time::Duration;

section! {
    /// Section `http`.
    #[derive(Clone, Debug)]
    pub struct Http {
        /// Listen address for client requests, as `host:port` or as the path of a Unix socket.
        addr: String = "http.addr", ":5000";
        /// Network type of `http.addr`: `tcp`, or `unix` for a Unix socket.
        net: Net = "http.net", "tcp";
        /// External URL of the registry. If it is set, `Location` headers are absolute and start with this URL. A path
        /// in the URL must end with a slash, and replaces `http.prefix` in responses.
        host: Option<Host> = "http.host";
        /// Path prefix for all routes, such as `/registry/`. `/livez` and `/readyz` are also served without the prefix.
        "http.prefix", "/";
        /// Controls the URLs in `Location` headers. By default, they are absolute for clients that connect directly and
        /// relative for clients behind a proxy. With `true`, they are always relative. With `false`, they are always
        /// absolute and use the host reported by a trusted proxy, or otherwise the host of the request. This key is
        /// ignored if `http.host` is set.
        relative_urls: Option<bool> = "http.relativeurls";
        /// IP addresses and CIDR ranges of the reverse proxies whose `Forwarded`, `X-Forwarded-For`,
        /// `X-Forwarded-Proto` and `X-Forwarded-Host` headers are trusted. Setting this key also enables throttling of
        /// failed logins by client address, so set it to `[]` if clients connect directly. Connections over a Unix
        /// socket are always trusted.
        trusted_proxies: Option<Vec<Network>> = "http.trustedproxies";
        /// Headers to add to every response, as a map from header name to a list of values. Use this key to configure
        /// CORS as well.
        "http.headers";
        /// Disables HTTP/2, so that clients use HTTP/1.1.
        "http.http2.disabled", "false";
        /// Listen address of the metrics port, which serves `/livez`, `/readyz`, `/metrics` and `/debug/health`.
        debug_addr: Option<String> = "http.debug.addr";
        /// Serves Prometheus metrics on the metrics port.
        "http.debug.prometheus.enabled", "true";
        /// URL path at which the [metrics](metrics.md) are served.
        "http.debug.prometheus.path", "/metrics";
        /// How long a node waits for requests in progress to finish during a graceful shutdown. A second SIGTERM aborts
        /// them immediately. Set a longer stop timeout in your service manager or container runtime. See [load
        /// balancers and proxies](proxies.md).
        drain_timeout: Duration = "http.draintimeout", "10m";
        fn(loader) {
            /// `http.prefix` without its trailing slash; empty if there is none
            prefix: String = loader.read::<Prefix>("http.prefix").0;
            /// `http.headers`
            headers: HeaderMap = loader.headers();
            /// `http.http2.disabled`, negated
            http2: bool = !loader.read::<bool>("http.http2.disabled");
            /// `http.debug.prometheus.path`, unless `http.debug.prometheus.enabled` is false
            metrics_path: Option<String> = loader.metrics_path();
            /// `http.tls`; `None` for plain HTTP
            tls: Option<HttpTls> = loader.http_tls();
        }
    }
}

section! {
    /// Settings that only affect HTTP/1.1.
    #[derive(Clone, Copy, Debug)]
    pub struct Http1 {
        /// Sends HTTP/1.1 header names in lowercase. By default, they are capitalized as
        /// in registry:2, such as `Docker-Content-Digest`. HTTP/2 header names are always lowercase.
        lowercase_headers: bool = "http.lowercaseheaders", "false";
    }
}

pub(in crate::config) const KEYS: &[Key] = &[
    ignored("http.secret", "upload sessions are part of the replicated state and need no secret"),
    ignored("http.h2c", "HTTP/2 without TLS (prior knowledge) needs no setting"),
];

/// Type of the public listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Net {
    /// A TCP port.
    Tcp,
    /// A Unix socket.
    Unix,
}

impl Kind for Net {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        choice(value, &[("tcp", Self::Tcp), ("unix", Self::Unix)])
    }
}

/// `http.host`, split into its parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// `http` or `https`
    pub scheme: &'static str,
    /// Host, with a port if the URL has one.
    pub authority: String,
    /// Path of the URL, without its trailing slash. If it is empty, `http.prefix` applies.
    pub path: String,
}

impl Kind for Host {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let host = value.as_str().and_then(host);
        host.ok_or_else(|| wrong("expected the URL of the registry", "write `https://registry.example.com`"))
    }
}

/// A path without its trailing slash.
struct Prefix(String);

impl Kind for Prefix {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let fix = "write a path of letters, digits, `-`, `.`, `_` and `~`, like `/registry/`";
        value.as_str().and_then(path).map(|path| Self(path.to_owned())).ok_or_else(|| wrong("expected a path", fix))
    }
}

impl Loader {
    pub(super) fn http(&self) -> Http {
        let http = Http::read(self);
        if http.net == Net::Tcp {
            self.check_address("http.addr", &http.addr);
        } else if !http.addr.starts_with('/') {
            self.mistake("http.addr", "expected the path of a socket", "write an absolute path, or `http.net: tcp`");
        }
        if http.net == Net::Unix && http.tls.is_some() {
            let fix = "remove `http.tls`, and configure TLS at the proxy";
            self.mistake("http.net", "TLS is not supported on a Unix socket", fix);
        }
        self.check_address("http.debug.addr", http.debug_addr.as_deref().unwrap_or_default());
        http
    }

    fn metrics_path(&self) -> Option<String> {
        let path: String = self.read("http.debug.prometheus.path");
        if !path.starts_with('/') || !path.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#".contains(&byte)) {
            self.mistake("http.debug.prometheus.path", "expected a path", "write `/metrics`");
        }
        self.read::<bool>("http.debug.prometheus.enabled").then_some(path)
    }
}

/// Parses `scheme://authority`, with an optional path.
fn host(text: &str) -> Option<Host> {
    let (scheme, rest) = text.split_once("://")?;
    let scheme = ["http", "https"].into_iter().find(|known| known.eq_ignore_ascii_case(scheme))?;
    let (authority, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    if !authority::is_sound(authority) {
        return None;
    }
    path(rest)?;
    // Like registry:2, which resolves its paths as relative references.
    let folder = rest.rsplit_once('/').map_or("", |(folder, _)| folder);
    Some(Host { scheme, authority: authority.to_owned(), path: folder.to_owned() })
}

/// Checks a path and removes its trailing slash.
fn path(text: &str) -> Option<&str> {
    let path = text.strip_suffix('/').unwrap_or(text);
    if path.is_empty() {
        return Some(path);
    }
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let segment = |segment: &str| !matches!(segment, "" | "." | "..") && segment.bytes().all(plain);
    path.strip_prefix('/')?.split('/').all(segment).then_some(path)
}
