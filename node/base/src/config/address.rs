//! Addresses as `host:port`, `[ipv6]:port` or `:port`.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

/// Splits an address into host (without brackets, empty for all interfaces) and port; `None` if it is invalid.
pub fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let port = port.parse().ok()?;
    match host.strip_prefix('[') {
        Some(host) => host.strip_suffix(']').filter(|host| host.parse::<Ipv6Addr>().is_ok()).map(|host| (host, port)),
        None => (!host.contains([':', '/', ' '])).then_some((host, port)),
    }
}

/// True for a loopback address.
pub fn is_loopback(address: &str) -> bool {
    split(address).is_some_and(|(host, _)| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()))
}

/// True if the address means all interfaces.
pub fn is_unspecified(address: &str) -> bool {
    split(address).is_some_and(|(host, _)| host.is_empty() || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()))
}

/// True if listeners at both addresses would need the same port.
pub fn collide(one: &str, other: &str) -> bool {
    let Some(((host, port), (other_host, other_port))) = split(one).zip(split(other)) else { return false };
    let [host, other_host] = [host, other_host].map(|host| if host == "localhost" { "127.0.0.1" } else { host });
    port == other_port && port != 0 && (host == other_host || is_unspecified(one) || is_unspecified(other))
}

/// Socket addresses to try for a listener, in this order. An unspecified host means all interfaces, as in Go also `0.0.0.0`: IPv6
/// and IPv4, or only IPv4 if the machine has no IPv6. A name means one address.
///
/// # Errors
/// `InvalidInput` if the address is invalid, or the error of the resolver.
pub async fn to_bind(address: &str) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = split(address).ok_or(io::ErrorKind::InvalidInput)?;
    if is_unspecified(address) {
        return Ok(vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()]);
    }
    let found = preferred(tokio::net::lookup_host((host, port)).await?);
    found.map(|address| vec![address]).ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Address to use for a name: the first IPv4 address, as in registry:2, so that `localhost` is 127.0.0.1.
fn preferred(found: impl Iterator<Item = SocketAddr>) -> Option<SocketAddr> {
    found.min_by_key(SocketAddr::is_ipv6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unspecified_host_means_all_interfaces_of_both_kinds() {
        let all: &[&str] = &["[::]:5000", "0.0.0.0:5000"];
        let cases: [(&str, &[&str]); 5] = [
            (":5000", all),
            ("0.0.0.0:5000", all),
            ("[::]:5000", all),
            ("127.0.0.1:1", &["127.0.0.1:1"]),
            ("[::1]:1", &["[::1]:1"]),
        ];
        for (address, expected) in cases {
            let found: Vec<String> = to_bind(address).await.unwrap().iter().map(ToString::to_string).collect();
            assert_eq!(found, expected, "{address}");
        }
        assert!(to_bind("5000").await.is_err());
    }

    #[test]
    fn a_name_with_addresses_of_both_kinds_stands_for_the_older_one() {
        let of = |texts: &[&str]| {
            preferred(texts.iter().map(|text| text.parse().unwrap())).map(|address| address.to_string())
        };
        assert_eq!(of(&["[::1]:5001", "127.0.0.1:5001"]).as_deref(), Some("127.0.0.1:5001"));
        assert_eq!(of(&["[::1]:5001", "[::2]:5001"]).as_deref(), Some("[::1]:5001"));
        assert_eq!(of(&[]), None);
    }
}
