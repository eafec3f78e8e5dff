//! Addresses of the peers. If `cluster.peers` is one name, each IP address of this name is a peer. Such a peer is written
//! `name@ip:port`: connections go to the IP address, and its certificate must be valid for the name.

use flotilla_base::config::{Cluster, address};
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::{net::lookup_host, time::timeout};

/// Longest wait for the addresses of a name.
const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// Largest number of addresses of a name that are used.
const ADDRESSES_MAX: usize = 64;

/// The only entry of `cluster.peers`, if it may stand for several nodes.
fn shared(cluster: &Cluster) -> Option<&str> {
    let [peer] = cluster.peers.as_slice() else { return None };
    let is_name = address::split(peer)?.0.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
    (is_name && *peer != cluster.advertise).then_some(peer)
}

/// True if the configuration lets this node expect several others.
pub(crate) fn has_several(cluster: &Cluster) -> bool {
    cluster.peers.len() > 1 || cluster.bootstrap_expect > 1 && shared(cluster).is_some()
}

/// The peers, with or without this node. Each call looks a shared name up again.
pub(crate) async fn peers(cluster: Option<&Cluster>) -> Vec<String> {
    let Some(cluster) = cluster else { return Vec::new() };
    let Some(peer) = shared(cluster) else { return cluster.peers.clone() };
    let found = timeout(LOOKUP_MAX, lookup_host(peer)).await.ok().and_then(Result::ok);
    spread(peer, found.into_iter().flatten().collect())
}

fn spread(peer: &str, mut found: BTreeSet<SocketAddr>) -> Vec<String> {
    // A node may have an address of each family, and need not answer at both.
    if found.iter().any(SocketAddr::is_ipv4) {
        found.retain(SocketAddr::is_ipv4);
    }
    match address::split(peer).filter(|_| found.len() > 1) {
        Some((name, _)) => found.iter().take(ADDRESSES_MAX).map(|address| format!("{name}@{address}")).collect(),
        None => vec![peer.to_owned()],
    }
}

/// The `host:port` to connect to.
pub(crate) fn target(peer: &str) -> &str {
    peer.split_once('@').map_or(peer, |(_, target)| target)
}

/// The name or IP address for which the certificate of a peer must be valid.
pub(crate) fn host(peer: &str) -> &str {
    let host = peer.split_once('@').or_else(|| peer.rsplit_once(':')).map_or(peer, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_of_one_family_is_a_peer() {
        let of = |found: &[&str]| spread("all:7", found.iter().map(|address| address.parse().unwrap()).collect());
        assert_eq!(of(&[]), ["all:7"]);
        assert_eq!(of(&["[::1]:7", "127.0.0.1:7"]), ["all:7"]);
        assert_eq!(of(&["10.0.0.2:7", "[fd00::1]:7", "10.0.0.1:7"]), ["all@10.0.0.1:7", "all@10.0.0.2:7"]);
        let peers = of(&["[fd00::1]:7", "[fd00::2]:7"]);
        assert_eq!((host(&peers[1]), target(&peers[1])), ("all", "[fd00::2]:7"));
        assert_eq!((host("[fd00::2]:7"), target("one:7")), ("fd00::2", "one:7"));
    }
}
