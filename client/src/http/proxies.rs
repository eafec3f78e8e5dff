//! Chooses the proxy for a request, by the rules of Go's HTTP client.

use ::http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use ipnet::IpNet;
use std::{net::IpAddr, sync::Arc};

/// Proxies for connections with and without TLS. Loopback and link-local addresses are always contacted directly.
#[derive(Clone, Debug)]
pub struct Proxies(Arc<(Matcher, Vec<Exception>)>);

/// An entry of `no_proxy`.
#[derive(Debug)]
struct Exception {
    hosts: Hosts,
    /// `None` for all ports.
    port: Option<u16>,
}

#[derive(Debug)]
enum Hosts {
    All,
    Network(IpNet),
    /// This name, and those below it.
    Domain(String),
    /// The names with this end, which begins with a dot.
    Below(String),
}

impl Proxies {
    /// `http` and `https` are proxy URLs, optionally with user and password; empty for no proxy. `except` is a comma-separated
    /// list of hosts, domains and networks to contact directly. Hosts and domains may have a port, and `*` stands for all.
    pub fn new(http: &str, https: &str, except: &str) -> Self {
        let exceptions = except.split(',').filter_map(Exception::parse).collect();
        Self(Arc::new((Matcher::builder().http(escaped(http)).https(escaped(https)).build_lossy(), exceptions)))
    }

    /// Reads the variables `http_proxy`, `https_proxy`, `all_proxy` and `no_proxy`, in lower or upper case.
    pub fn from_env() -> Option<Self> {
        let all = variable("all_proxy");
        let [http, https] = ["http_proxy", "https_proxy"].map(|name| variable(name).or_else(|| all.clone()));
        let except = variable("no_proxy").unwrap_or_default();
        let is_set = http.is_some() || https.is_some();
        is_set.then(|| Self::new(&http.unwrap_or_default(), &https.unwrap_or_default(), &except))
    }

    /// The first of the variables whose value is not the URL of an HTTP proxy.
    pub fn unusable_variable() -> Option<&'static str> {
        let is_usable = |url: String| {
            let proxy = Self::new(&url, "", "").of(&Uri::from_static("http://server"));
            proxy.is_some_and(|proxy| matches!(proxy.uri().scheme_str(), Some("http" | "https")))
        };
        ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"].into_iter().find(|name| !variable(name).is_none_or(is_usable))
    }

    pub(super) fn of(&self, target: &Uri) -> Option<Intercept> {
        let (matcher, exceptions) = &*self.0;
        let (host, port) = (super::host_of(target).to_ascii_lowercase(), super::port_of(target));
        let address = host.parse().ok().map(|address: IpAddr| address.to_canonical());
        // A proxy would reach its own machine, and the credentials of its own cloud instance.
        let is_near = |address: IpAddr| address.is_loopback() || super::is_link_local(address);
        let is_direct = host == "localhost"
            || address.is_some_and(is_near)
            || exceptions.iter().any(|exception| exception.covers(&host, address, port));
        if is_direct { None } else { matcher.intercept(target) }
    }
}

/// A variable in upper or lower case, unless it is empty.
fn variable(name: &str) -> Option<String> {
    let values = [name.to_ascii_uppercase(), name.to_ascii_lowercase()].map(std::env::var);
    values.into_iter().flatten().find(|value| !value.trim().is_empty())
}

/// A URL without spaces around it. As in Go, its last `@` ends the password.
fn escaped(url: &str) -> String {
    url.trim().replacen('@', "%40", url.matches('@').count().saturating_sub(1))
}

impl Exception {
    fn parse(entry: &str) -> Option<Self> {
        let entry = entry.trim().to_ascii_lowercase();
        let network = |text: &str| text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok();
        if let Some(network) = network(&entry) {
            return Some(Self { hosts: Hosts::Network(network), port: None });
        }
        let (host, port) = match entry.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?))) {
            Some((host, port)) => (host, Some(port)),
            None => (entry.as_str(), None),
        };
        let hosts = match network(host.trim_matches(['[', ']'])) {
            Some(network) => Hosts::Network(network),
            None if host.is_empty() => return None,
            None if host == "*" => Hosts::All,
            None if host.starts_with("*.") || host.starts_with('.') => {
                Hosts::Below(host.trim_start_matches('*').into())
            }
            None => Hosts::Domain(host.to_owned()),
        };
        Some(Self { hosts, port })
    }

    fn covers(&self, host: &str, address: Option<IpAddr>, port: u16) -> bool {
        let is_covered = match &self.hosts {
            Hosts::All => true,
            Hosts::Network(network) => address.is_some_and(|address| network.contains(&address)),
            Hosts::Domain(name) => host.strip_suffix(name).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')),
            Hosts::Below(end) => host.ends_with(end),
        };
        is_covered && self.port.is_none_or(|only| only == port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_contain_at_signs() {
        let proxy =
            Proxies::new("http://a:b@c@proxy.test ", "", "").of(&Uri::from_static("http://a.test")).expect("a proxy");
        assert_eq!(proxy.basic_auth().expect("a login"), "Basic YTpiQGM=");
    }

    #[test]
    fn exceptions_mean_what_they_mean_in_go() {
        for (except, direct, proxied) in [
            ("", "http://localhost:1 http://[::1] http://127.0.0.2 http://169.254.0.1", "http://10.0.0.1"),
            ("a, *", "http://10.0.0.1 https://[2001:db8::1] http://b.test", ""),
            ("A.test", "http://a.test https://x.A.test:1", "http://xa.test http://a.test.x"),
            (".a.test,*.b.test", "http://x.a.test http://x.b.test", "http://a.test http://b.test"),
            ("a.test:443, 10.0.0.1:81", "https://a.test http://10.0.0.1:81", "http://a.test http://10.0.0.1"),
            ("10.1.2.3/16,10.2.0.1", "http://10.1.0.1:1 http://10.2.0.1:1", "http://10.2.0.2"),
            ("2001:db8::1,[2001:db8::2]:81", "http://[2001:db8::1] http://[2001:db8::2]:81", "http://[2001:db8::2]"),
            (",:80,", "", "http://a.test"),
        ] {
            let proxies = Proxies::new("proxy.test:1", "http://proxy.test:2", except);
            for (urls, is_direct) in [(direct, true), (proxied, false)] {
                for url in urls.split_whitespace() {
                    assert_eq!(proxies.of(&url.parse().expect("a URL")).is_none(), is_direct, "{url} with {except}");
                }
            }
        }
    }
}
