//! Public address of this registry: the start of `Location` and of other URLs in responses. It is determined once per request. Of
//! the headers of an untrusted client only `Host` counts, except in [`Origin::realm_host`], and for the scheme that a
//! stateless node reports.
//!
//! By default, `Location` is absolute if no header comes from a proxy, and either the node terminates TLS, or the
//! client asks for the node's own port or any port of `localhost`. The URL of the token service has `https`, unless something
//! shows that the client uses plain HTTP.

use super::{
    connection::client::Connection,
    forwarded::{self, Said},
    ollama,
};
use flotilla_base::config::{self, Host, Network, address, authority};
use http::{HeaderMap, Uri, header};
use std::net::IpAddr;

/// Settings of the public address and of the trusted proxies.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins {
    host: Option<Host>,
    /// Without a trailing slash.
    prefix: String,
    /// True if `Location` is always a URL, false if it never is.
    absolute: Option<bool>,
    trusted: Vec<Network>,
    /// True if the trusted proxies are configured, even as an empty list. Only then are client addresses reliable.
    knows_clients: bool,
}

/// Public address of this registry, for one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin<'a> {
    /// `http` or `https`
    pub scheme: &'a str,
    /// Host and port, safe in a header.
    pub authority: &'a str,
    /// Start of every path, without a trailing slash.
    pub prefix: &'a str,
    absolute: Option<bool>,
    /// Port on which the request arrived.
    port: u16,
    headers: &'a HeaderMap,
    /// False if a proxy that is not trusted, or leaves no trace, may have terminated TLS.
    knows_scheme: bool,
}

impl From<&config::Http> for Origins {
    fn from(http: &config::Http) -> Self {
        Self {
            host: http.host.clone(),
            prefix: http.prefix.clone(),
            absolute: if http.host.is_some() { Some(true) } else { http.relative_urls.map(|relative| !relative) },
            trusted: http.trusted_proxies.clone().unwrap_or_default(),
            knows_clients: http.trusted_proxies.is_some(),
        }
    }
}

impl Origins {
    /// Removes the prefix from a request path; `None` if the path does not have it.
    pub(super) fn inner<'a>(&self, path: &'a str) -> Option<&'a str> {
        let rest = path.strip_prefix(self.prefix.as_str())?;
        (rest.starts_with('/')).then_some(rest)
    }

    /// True if `host` is the configured public host.
    pub(super) fn is_host(&self, host: &str) -> bool {
        self.host.as_ref().is_some_and(|own| own.authority == host)
    }

    /// True if client addresses are reliable. Otherwise an address may belong to an unknown load balancer and stand for all of
    /// its clients.
    pub(super) fn know_clients(&self) -> bool {
        self.knows_clients
    }

    /// True if this is the address of a trusted proxy.
    pub(super) fn trusts(&self, address: IpAddr) -> bool {
        self.trusted.iter().any(|network| network.contains(address))
    }

    /// Returns the client's address and the registry's public address for one request.
    pub(super) fn of<'a>(
        &'a self,
        uri: &'a Uri,
        headers: &'a HeaderMap,
        connection: Connection,
    ) -> (Option<IpAddr>, Origin<'a>) {
        let peer = connection.peer.map(|address| address.ip().to_canonical());
        let trusts = |address: IpAddr| self.trusts(address);
        let is_proxy = connection.local || peer.is_some_and(trusts);
        let said = match is_proxy {
            true => forwarded::read(headers, trusts),
            false => Said { scheme: forwarded::scheme_at_stateless_node(headers), ..Said::default() },
        };
        (said.client.or(peer), self.decide(uri, headers, connection, &said))
    }

    fn decide<'a>(
        &'a self,
        uri: &'a Uri,
        headers: &'a HeaderMap,
        connection: Connection,
        said: &Said<'a>,
    ) -> Origin<'a> {
        let prefix = self.prefix.as_str();
        if let Some(Host { scheme, authority, path }) = &self.host {
            let prefix = if path.is_empty() { prefix } else { path };
            let (absolute, port) = (self.absolute, connection.port);
            return Origin { scheme, authority, prefix, absolute, port, headers, knows_scheme: true };
        }
        let asked = || match uri.authority() {
            Some(authority) => Some(authority.as_str()),
            None => headers.get(header::HOST).and_then(|host| host.to_str().ok()),
        };
        let sound = |authority: &&str| authority::is_sound(authority);
        let authority = said.host.filter(sound).or_else(|| asked().filter(sound));
        Origin {
            scheme: said.scheme.unwrap_or(if connection.secure { "https" } else { "http" }),
            // For requests without a valid host. Only challenges need it; `Location` is relative then.
            authority: authority.unwrap_or("localhost"),
            prefix,
            absolute: if authority.is_some() { self.absolute } else { Some(false) },
            port: connection.port,
            headers,
            knows_scheme: said.scheme.is_some() || connection.secure,
        }
    }
}

impl Origin<'_> {
    /// Absolute URL of a path that begins with a slash.
    pub(crate) fn url(&self, path: &str) -> String {
        [self.scheme, "://", self.authority, self.prefix, path].concat()
    }

    /// Scheme and host of the token service in a challenge. Clients send their passwords there, so in doubt it is `https`. The header
    /// of an untrusted proxy counts, too: a forged one affects only the response to its sender.
    pub(crate) fn realm_host(&self) -> String {
        format!("{}://{}", self.realm_scheme(), self.authority)
    }

    /// The scheme of [`Origin::realm_host`].
    pub(super) fn realm_scheme(&self) -> &str {
        if self.knows_scheme {
            return self.scheme;
        }
        let is_plain = forwarded::speaks_of("http", self.headers) || self.names_own_port();
        if is_plain && !forwarded::speaks_of("https", self.headers) { "http" } else { "https" }
    }

    /// The path with the prefix, without scheme and host.
    pub(crate) fn path(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    /// Value of `Location` for a path. By default it is a URL for clients without a proxy, because scripts pass it to `curl` as it
    /// is, and for ollama, which cannot use a path.
    pub(crate) fn location(&self, path: &str) -> String {
        match self.absolute {
            None if ollama::is_client(self.headers) => self.realm_host() + &self.path(path),
            absolute if absolute.unwrap_or_else(|| self.is_direct()) => self.url(path),
            _ => self.path(path),
        }
    }

    /// True if no proxy has left a trace. Without TLS, a silent proxy may have terminated it, and a URL would have the wrong scheme.
    fn is_direct(&self) -> bool {
        (self.scheme == "https" || self.names_own_port()) && !forwarded::by_proxy(self.headers)
    }

    /// True if the client has asked for the port on which the request arrived, or for a port of its own machine: containers publish
    /// theirs under other numbers.
    fn names_own_port(&self) -> bool {
        address::split(self.authority).is_some_and(|(_, port)| port == self.port)
            || address::is_loopback(self.authority)
    }
}
