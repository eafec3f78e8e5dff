//! Headers that proxies add to forwarded requests: `Forwarded` (RFC 7239) and the older `X-Forwarded-*`.
//!
//! Every proxy appends an element, so the headers are read from right to left. The peer wrote the last element, which is trusted
//! if the peer is. If that element names another trusted proxy, the element before it is trusted as well, and so on. The first
//! address that is not trusted is the client. The client may have forged everything to the left of it.

use super::connection::client::Connection;
use crate::stateless::protocol::STATELESS;
use flotilla_base::config::address;
use http::{
    HeaderMap, HeaderName, Version,
    header::{self, FORWARDED, VIA},
    request::Parts,
    uri::Authority,
};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

const FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Trusted information about a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Said<'a> {
    /// Address of the client, or else of the outermost known proxy. Absent if the peer does not report any.
    pub(super) client: Option<IpAddr>,
    /// `http` or `https`, as used by the client.
    pub(super) scheme: Option<&'static str>,
    /// Host that the client requested, not validated.
    pub(super) host: Option<&'a str>,
}

/// Reads the headers of a request whose peer is trusted.
pub(super) fn read(headers: &HeaderMap, trusts: impl Fn(IpAddr) -> bool) -> Said<'_> {
    let (new, old) = (forwarded(headers, &trusts), x_forwarded(headers, &trusts));
    match (new, old) {
        (None, None) => plain(headers, 1),
        (Some(new), None) => {
            let rest = plain(headers, 1);
            Said { client: new.said.client, scheme: new.said.scheme.or(rest.scheme), host: new.said.host.or(rest.host) }
        }
        (None, Some(old)) => old.said,
        (Some(new), Some(old)) if new.last == old.last => Said {
            client: new.said.client,
            scheme: new.said.scheme.or(old.said.scheme),
            host: new.said.host.or(old.said.host),
        },
        // The headers disagree: the proxy wrote only one of them and passed the other on from the client. It is unknown which one
        // is forged, so neither address is trusted.
        (Some(_), Some(old)) => Said { client: None, ..old.said },
    }
}

/// Replaces what earlier proxies have said by what this node believes, for a request that it passes on.
pub(super) fn replace(headers: &mut HeaderMap, client: Option<IpAddr>, scheme: &str) {
    for name in [FOR, HOST, FORWARDED, REAL_IP] {
        headers.remove(name);
    }
    headers.extend(client.map(|client| (FOR, super::headers::value(client.to_string()))));
    headers.insert(PROTO, super::headers::value(scheme));
}

/// The scheme that a stateless node reports, trusted or not. Its clients need not use the scheme of the members, and a forged
/// header affects only the response to its sender.
pub(super) fn scheme_at_stateless_node(headers: &HeaderMap) -> Option<&'static str> {
    headers.contains_key(STATELESS).then(|| plain(headers, 1).scheme).flatten()
}

/// True if any header, trusted or not, comes from a proxy.
pub(super) fn by_proxy(headers: &HeaderMap) -> bool {
    [FOR, HOST, PROTO, FORWARDED, VIA, REAL_IP].iter().any(|name| headers.contains_key(name))
}

/// True if the request has any trace of a proxy. Without configuration, nginx adds no header, but speaks HTTP/1.0. Other proxies
/// only show by a host without a port. Any port may be one that a container has published.
pub(super) fn has_trace_of_proxy(head: &Parts) -> bool {
    let host = head.uri.authority().map(Authority::as_str).or_else(|| head.headers.get(header::HOST)?.to_str().ok());
    let connection = head.extensions.get::<Connection>().copied().unwrap_or_default();
    let lacks_port = host.and_then(address::split).is_none() && ![80, 443].contains(&connection.port);
    by_proxy(&head.headers) || head.version == Version::HTTP_10 || lacks_port
}

/// True if any header, trusted or not, says that the client used this scheme.
pub(super) fn speaks_of(scheme: &str, headers: &HeaderMap) -> bool {
    let is_meant = |said| known_scheme(said) == Some(scheme);
    let new = || from_the_right(headers, &FORWARDED).filter_map(|element| parameter(element, "proto")).any(is_meant);
    from_the_right(headers, &PROTO).any(is_meant) || new()
}

/// Information from `Forwarded` or from `X-Forwarded-*`.
struct Chain<'a> {
    said: Said<'a>,
    /// Address in the element that the peer wrote.
    last: Option<IpAddr>,
}

fn forwarded<'a>(headers: &'a HeaderMap, trusts: &impl Fn(IpAddr) -> bool) -> Option<Chain<'a>> {
    if !headers.contains_key(FORWARDED) {
        return None;
    }
    let mut chain = Chain { said: Said::default(), last: None };
    for (n, element) in from_the_right(headers, &FORWARDED).enumerate() {
        let [address, scheme, host] = ["for", "proto", "host"].map(|name| parameter(element, name));
        chain.said.scheme = scheme.and_then(known_scheme).or(chain.said.scheme);
        chain.said.host = host.or(chain.said.host);
        let Some(address) = address.and_then(address_of) else { break };
        if n == 0 {
            chain.last = Some(address);
        }
        chain.said.client = Some(address);
        if !trusts(address) {
            break;
        }
    }
    Some(chain)
}

fn x_forwarded<'a>(headers: &'a HeaderMap, trusts: &impl Fn(IpAddr) -> bool) -> Option<Chain<'a>> {
    if !headers.contains_key(FOR) {
        return None;
    }
    let (mut client, mut last, mut proxies) = (None, None, 1);
    for (n, element) in from_the_right(headers, &FOR).enumerate() {
        let Some(address) = address_of(element) else { break };
        if n == 0 {
            last = Some(address);
        }
        client = Some(address);
        if !trusts(address) {
            break;
        }
        proxies += 1;
    }
    Some(Chain { said: Said { client, ..plain(headers, proxies) }, last })
}

/// `X-Forwarded-Proto` and `-Host` as written by the outermost of this number of proxies. A proxy may append to these headers or
/// replace them.
fn plain(headers: &HeaderMap, proxies: usize) -> Said<'_> {
    let outermost = |name| from_the_right(headers, name).take(proxies).last();
    Said { client: None, scheme: outermost(&PROTO).and_then(known_scheme), host: outermost(&HOST) }
}

/// Elements of a list that may be split over several headers, from last to first.
fn from_the_right<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> + use<'a> {
    // A header that is not text counts as one empty element. Valid elements contain no commas.
    let lines = headers.get_all(name).iter().rev().map(|line| line.to_str().unwrap_or_default());
    lines.flat_map(|line| line.rsplit(',')).map(str::trim)
}

/// Value of the parameter `name` in an element of `Forwarded`. `None` if it occurs twice or has escaped characters, which no
/// valid value needs.
fn parameter<'a>(element: &'a str, name: &str) -> Option<&'a str> {
    let mut values = element.split(';').filter_map(|pair| {
        let (key, value) = pair.split_once('=')?;
        key.trim().eq_ignore_ascii_case(name).then_some(value.trim())
    });
    let value = values.next().filter(|_| values.next().is_none())?;
    let value = match value.strip_prefix('"') {
        Some(quoted) => quoted.strip_suffix('"')?,
        None => value,
    };
    (!value.contains(['"', '\\'])).then_some(value)
}

fn known_scheme(text: &str) -> Option<&'static str> {
    ["http", "https"].into_iter().find(|known| known.eq_ignore_ascii_case(text))
}

/// Parses an address with or without a port. `unknown` and obfuscated identifiers give `None`.
fn address_of(text: &str) -> Option<IpAddr> {
    let bracketed = || text.strip_prefix('[')?.strip_suffix(']')?.parse::<Ipv6Addr>().ok();
    let address: Option<IpAddr> = text.parse().ok();
    let address = address.or_else(|| text.parse().ok().map(|address: SocketAddr| address.ip()));
    address.or_else(|| bracketed().map(IpAddr::from)).map(|address| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Client and URL from headers written as `name: value`. The trusted proxies are in 10.0.0.0/8.
    fn said(lines: &[&str]) -> (String, String) {
        let mut headers = HeaderMap::new();
        for line in lines {
            let (name, value) = line.split_once(": ").unwrap();
            headers
                .append(name.parse::<HeaderName>().unwrap(), http::HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        let said = read(&headers, |address| address.to_string().starts_with("10."));
        let client = said.client.map(|address| address.to_string()).unwrap_or_default();
        (client, format!("{}://{}", said.scheme.unwrap_or_default(), said.host.unwrap_or_default()))
    }

    #[test]
    fn the_client_is_the_last_address_that_is_not_trusted() {
        for (lines, client) in [
            (&["x-forwarded-for: 1.1.1.1"][..], "1.1.1.1"),
            (&["x-forwarded-for: 1.1.1.1, 2.2.2.2"], "2.2.2.2"),
            (&["x-forwarded-for: 9.9.9.9, 1.1.1.1, 10.0.0.2,10.0.0.3"], "1.1.1.1"),
            (&["x-forwarded-for: 9.9.9.9", "x-forwarded-for: 1.1.1.1", "x-forwarded-for: 10.0.0.2"], "1.1.1.1"),
            (&["x-forwarded-for: 10.0.0.4, 10.0.0.2"], "10.0.0.4"),
            (&["x-forwarded-for: 1.1.1.1:4711"], "1.1.1.1"),
            (&["x-forwarded-for: 2001:db8::1"], "2001:db8::1"),
            (&["x-forwarded-for: [2001:db8::1]"], "2001:db8::1"),
            (&["x-forwarded-for: [2001:db8::1]:4711"], "2001:db8::1"),
            (&["x-forwarded-for: ::ffff:10.0.0.2"], "10.0.0.2"),
            (&["x-forwarded-for: 1.1.1.1, ::ffff:10.0.0.2"], "1.1.1.1"),
            (&["forwarded: for=1.1.1.1"], "1.1.1.1"),
            (&["forwarded: FOR = 1.1.1.1 ; proto=http"], "1.1.1.1"),
            (&["forwarded: for=\"[2001:db8::1]:4711\""], "2001:db8::1"),
            (&["forwarded: for=\"1.1.1.1:80\";by=10.0.0.1, for=10.0.0.2"], "1.1.1.1"),
            (&["forwarded: for=9.9.9.9, for=1.1.1.1", "forwarded: for=10.0.0.2"], "1.1.1.1"),
            // Both headers agree.
            (&["forwarded: for=1.1.1.1", "x-forwarded-for: 1.1.1.1"], "1.1.1.1"),
            (&["forwarded: for=1.1.1.1, for=10.0.0.2", "x-forwarded-for: 10.0.0.2"], "1.1.1.1"),
        ] {
            assert_eq!(said(lines).0, client, "{lines:?}");
        }
    }

    #[test]
    fn what_is_no_address_ends_the_search() {
        let long = format!("x-forwarded-for: {}10.0.0.2", "x, ".repeat(2_000));
        for (lines, client) in [
            (&["x-forwarded-for: "][..], ""),
            (&["x-forwarded-for: unknown"], ""),
            (&["x-forwarded-for: 1.1.1.1, _hidden"], ""),
            (&["x-forwarded-for: 1.1.1.1,"], ""),
            (&["x-forwarded-for: 1.1.1.1, unknown, 10.0.0.2"], "10.0.0.2"),
            (&["x-forwarded-for: 1.1.1.1 2.2.2.2"], ""),
            (&["x-forwarded-for: 1.1.1"], ""),
            (&["x-forwarded-for: 1.1.1.1:port"], ""),
            (&["x-forwarded-for: [1.1.1.1]"], ""),
            (&["x-forwarded-for: [::1"], ""),
            (&["x-forwarded-for: <script>"], ""),
            (&["x-forwarded-for: 1.1.1.1\", \"x"], ""),
            (&["x-forwarded-for: é, 1.1.1.1"], ""),
            (&[long.as_str()], "10.0.0.2"),
            (&["forwarded: "], ""),
            (&["forwarded: for"], ""),
            (&["forwarded: proto=https"], ""),
            (&["forwarded: for=unknown"], ""),
            (&["forwarded: for=_x"], ""),
            (&["forwarded: for=1.1.1.1;for=2.2.2.2"], ""),
            (&["forwarded: for=\"1.1.1.1"], ""),
            (&["forwarded: for=\"1.1.1.\\1\""], ""),
            // The client left a quoted string open, and the proxy appended its element.
            (&["forwarded: for=\"x, for=1.1.1.1"], "1.1.1.1"),
            // The proxy wrote only one of the two headers.
            (&["forwarded: for=8.8.8.8", "x-forwarded-for: 1.1.1.1"], ""),
            (&["forwarded: for=1.1.1.1", "x-forwarded-for: 8.8.8.8"], ""),
            (&["forwarded: for=1.1.1.1", "x-forwarded-for: x"], ""),
        ] {
            assert_eq!(said(lines).0, client, "{lines:?}");
        }
    }

    #[test]
    fn the_address_that_the_client_asked_is_the_one_of_the_outermost_trusted_proxy() {
        for (lines, url) in [
            (&["x-forwarded-proto: https"][..], "https://"),
            (&["x-forwarded-proto: HTTPS", "x-forwarded-host: a"], "https://a"),
            (&["x-forwarded-proto: gopher", "x-forwarded-host: a"], "://a"),
            (&["x-forwarded-for: 1.1.1.1", "x-forwarded-host: evil, a"], "://a"),
            (&["x-forwarded-for: 1.1.1.1", "x-forwarded-host: evil", "x-forwarded-host: a"], "://a"),
            (&["x-forwarded-for: 1.1.1.1, 10.0.0.2", "x-forwarded-host: evil, a, inner"], "://a"),
            (&["x-forwarded-for: 1.1.1.1, 10.0.0.2", "x-forwarded-host: a"], "://a"),
            (&["x-forwarded-for: 1.1.1.1, 10.0.0.2", "x-forwarded-proto: https, http"], "https://"),
            (&["x-forwarded-for: 10.0.0.9, 1.1.1.1", "x-forwarded-host: evil, a"], "://a"),
            (&["forwarded: for=1.1.1.1;proto=https;host=a"], "https://a"),
            (&["forwarded: for=1.1.1.1;proto=https;host=\"a:5000\""], "https://a:5000"),
            (&["forwarded: for=9.9.9.9;host=evil, for=1.1.1.1;host=a;proto=https"], "https://a"),
            (&["forwarded: for=1.1.1.1;host=a;proto=https, for=10.0.0.2;host=inner;proto=http"], "https://a"),
            (&["forwarded: for=1.1.1.1, for=10.0.0.2;host=inner;proto=https"], "https://inner"),
            // `Forwarded` has precedence; `X-Forwarded-*` adds what is missing.
            (&["forwarded: for=1.1.1.1;host=a", "x-forwarded-host: b", "x-forwarded-proto: https"], "https://a"),
            (&["forwarded: for=8.8.8.8;host=evil", "x-forwarded-for: 1.1.1.1", "x-forwarded-host: a"], "://a"),
        ] {
            assert_eq!(said(lines).1, url, "{lines:?}");
        }
    }
}
