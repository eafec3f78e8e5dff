//! Limits where an upstream can send this node. Its redirects and its token server are not covered by the configuration.

use flotilla_base::telemetry::Throttle;
use flotilla_client::http::{self as client, host_of, is_link_local, port_of};
use http::Uri;
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    sync::OnceLock,
};

/// The rules for one upstream.
#[derive(Debug)]
pub(super) struct Guard {
    upstream: Uri,
    /// `trustedhosts`
    listed: Vec<String>,
    /// True if the upstream is on this machine. Its first connection decides, so that it cannot change this through its DNS.
    is_here: OnceLock<bool>,
    /// True if the upstream has credentials.
    has_login: bool,
    warned: Throttle,
}

impl Guard {
    pub(super) fn new(upstream: Uri, listed: Vec<String>, has_login: bool) -> Self {
        Self { upstream, listed, is_here: OnceLock::new(), has_login, warned: Throttle::default() }
    }

    fn is_listed(&self, target: &Uri) -> bool {
        let host = target.host().unwrap_or_default().to_ascii_lowercase();
        self.listed.contains(&format!("{host}:{}", port_of(target))) || self.listed.contains(&host)
    }
}

impl client::Guard for Guard {
    fn admit(&self, target: &Uri, addresses: &[IpAddr]) -> Result<(), &'static str> {
        let host = name_of(target);
        if (&host, port_of(target)) == (&name_of(&self.upstream), port_of(&self.upstream)) {
            self.is_here.get_or_init(|| !addresses.is_empty() && addresses.iter().copied().all(is_own));
            return Ok(());
        }
        let leads_here = || is_localhost(&host) || addresses.iter().copied().any(is_own);
        let is_forbidden =
            addresses.iter().copied().any(is_link_local) || self.is_here.get() != Some(&true) && leads_here();
        match is_forbidden && !self.is_listed(target) {
            true => Err("it is on this machine or link-local; if the upstream may use it, add it to `trustedhosts`"),
            false => Ok(()),
        }
    }

    fn trusts(&self, token_server: &Uri) -> bool {
        let (host, upstream) = (name_of(token_server), name_of(&self.upstream));
        let is_trusted = domain(&host) == domain(&upstream) || self.is_listed(token_server);
        if !is_trusted && self.has_login {
            self.warned.warn(|| {
                format!(
                    "{upstream} names the token server {host}, which gets no credentials, because it is in another domain: if it \
                     may have them, add it to `trustedhosts`"
                )
            });
        }
        is_trusted
    }
}

fn name_of(uri: &Uri) -> String {
    host_of(uri).trim_end_matches('.').to_ascii_lowercase()
}

/// The part of a host that one party can register, such as `docker.io` or `example.co.uk`. An address stands for itself.
fn domain(host: &str) -> &str {
    let is_name = !host.contains(':') && !host.ends_with(|last: char| last.is_ascii_digit());
    psl::domain_str(host).filter(|_| is_name).unwrap_or(host)
}

/// True for the names that mean the loopback address (RFC 6761).
pub(super) fn is_localhost(host: &str) -> bool {
    host == "localhost" || host.ends_with(".localhost")
}

/// True for an address of this machine. Only for those, the kernel chooses the address itself as the source. No packet is sent.
fn is_own(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = || UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((address, 9)).and(socket.local_addr()));
    address.is_loopback() || address.is_unspecified() || source().is_ok_and(|source| source.ip() == address)
}

#[cfg(test)]
mod tests {
    use super::{client::Guard as _, *};

    fn guard(upstream: &str, listed: &[&str]) -> Guard {
        Guard::new(upstream.parse().unwrap(), listed.iter().map(ToString::to_string).collect(), true)
    }

    /// CVE-2026-33540
    #[test]
    fn credentials_only_go_to_the_domain_of_the_upstream_and_to_listed_hosts() {
        for (upstream, trusted, others) in [
            ("registry-1.docker.io", "auth.docker.io Docker.io.:444 sso.test", "docker.io.evil.test notdocker.io io"),
            ("registry.example.co.uk", "auth.example.co.uk port.test:8443", "other.co.uk co.uk port.test"),
            ("a.github.io", "auth.a.github.io", "b.github.io"),
            ("10.0.0.1:5000", "10.0.0.1:5001", "10.9.0.1 10.0.0.2"),
            ("nexus", "nexus:8443", "other nexus.test"),
        ] {
            let guard = guard(&format!("https://{upstream}"), &["sso.test", "port.test:8443"]);
            for (hosts, expected) in [(trusted, true), (others, false)] {
                for host in hosts.split(' ') {
                    assert_eq!(
                        guard.trusts(&format!("https://{host}/t").parse().unwrap()),
                        expected,
                        "{upstream}: {host}"
                    );
                }
            }
        }
    }

    /// CVE-2026-32591. No connection is opened.
    #[test]
    fn an_upstream_elsewhere_cannot_send_us_to_this_machine_or_its_link() {
        let admits = |guard: &Guard, url: &str, addresses: &str| {
            let addresses: Vec<IpAddr> = addresses.split_whitespace().map(|text| text.parse().unwrap()).collect();
            guard.admit(&url.parse().unwrap(), &addresses).is_ok()
        };
        let far = guard("https://far.test", &["store.test:9000"]);
        // A proxy resolves these two.
        assert!(admits(&far, "https://far.test/v2/", "") && admits(&far, "https://cdn.test", ""));
        for addresses in ["127.0.0.2", "::1", "0.0.0.0", "::ffff:127.0.0.1", "169.254.0.1", "fe80::1", "fd00:ec2::1"] {
            assert!(!admits(&far, "http://name.test", addresses), "{addresses}");
        }
        assert!(!admits(&far, "http://a.localhost", ""));
        assert!(admits(&far, "http://store.test:9000", "127.0.0.1") && !admits(&far, "http://store.test", "127.0.0.1"));
        // Its own name leads here later.
        assert!(admits(&far, "https://far.test", "127.0.0.1") && !admits(&far, "http://far.test:5001", "127.0.0.1"));

        let near = guard("http://near.test:5000", &[]);
        assert!(admits(&near, "http://near.test:5000", "127.0.0.1") && admits(&near, "http://[::1]:9000", "::1"));
        assert!(!admits(&near, "http://name.test", "169.254.0.1"));
    }
}
