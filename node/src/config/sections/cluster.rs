//! Section `cluster`.

use crate::config::{
    address,
    key::section,
    kind::{Kind, Wrong, choice},
    load::Loader,
};
use serde_json::Value;
use std::{path::PathBuf, time::Duration};

section! {
    /// Section `cluster`.
    #[derive(Clone, Debug)]
    pub struct Cluster {
        /// name of the cluster; nodes of a cluster with another name are rejected
        name: String = "cluster.name", "flotilla";
        /// directory of the Raft log, the state and the node's identity
        "cluster.datadir", "/var/lib/flotilla";
        /// address of the cluster port; without `tls` it must be a loopback address
        addr: String = "cluster.addr", "127.0.0.1:5001";
        /// address at which peers reach this node, if it differs from `addr`
        advertise: String = "cluster.advertise";
        /// cluster addresses of all nodes: a list, or one DNS name with port that has the addresses of all. Each certificate must
        /// then be valid for this name, too
        "cluster.peers";
        /// number of new nodes that form a new cluster; required with `peers`
        bootstrap_expect: usize = "cluster.bootstrapexpect", "1";
        /// a voter that has not answered for this time gives its seat to another node that has caught up; at least `5s`. `off`
        /// disables this
        dead_after: Option<Duration> = "cluster.deadafter", "10m";
        /// [number of voters](members.md#number-of-voters): `1`, `3`, `5`, `7`, or `auto` to follow the number of nodes. By default,
        /// `flotillactl cluster voters` sets it
        voters: Option<Voters> = "cluster.voters";
        /// the availability zone, room or rack of this node; the cluster prefers [voters in different zones](members.md#zones). By
        /// default the variable `FLOTILLA_ZONE`
        zone: String = "cluster.zone";
        /// a learner that has not answered for this time is removed, and a removed node joins again as a new one; at least `5s`
        forget_after: Option<Duration> = "cluster.forgetafter", "off";
        /// after an update, use the features of the new version as soon as all nodes run it. By default,
        /// `flotillactl cluster upgrade` does this, and you can go back to the old version until then. A new cluster always uses
        /// all features
        auto_upgrade: bool = "cluster.autoupgrade", "false";
        /// without a leader, answer requests for tags and lists with 503. By default, they are answered from the
        /// [last known state](outages.md#pulls-without-a-leader)
        strict_tags: bool = "cluster.stricttags", "false";
        /// PEM file with this node's certificate chain. [`flotillactl pki`](auth.md#certificates-of-the-cluster-port) creates it;
        /// the files of this section are reloaded when they change
        "cluster.tls.certificate";
        /// PEM file with this node's private key
        "cluster.tls.key";
        /// PEM file with one or more CAs; the certificate of each peer must chain to one of them
        "cluster.tls.ca";
        /// start a new, empty registry in a store that has another cluster's marker
        new_store: bool = "cluster.newstore", "false";
        fn(loader) {
            /// `cluster.peers`, with or without this node
            peers: Vec<String> = loader.peers("cluster.peers");
            /// `cluster.tls`
            tls: Option<ClusterTls> = loader.cluster_tls();
        }
    }
}

/// `cluster.voters`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Voters {
    /// This number.
    Fixed(usize),
    /// The largest odd number that the nodes can fill.
    Auto,
}

impl Kind for Option<Voters> {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        use Voters::{Auto, Fixed};
        let words = [("1", Fixed(1)), ("3", Fixed(3)), ("5", Fixed(5)), ("7", Fixed(7)), ("auto", Auto)];
        if value.is_null() { Ok(None) } else { choice(value, &words).map(Some) }
    }
}

/// Minimum of `cluster.deadafter` and `cluster.forgetafter`.
const DEAD_AFTER_MIN: Duration = Duration::from_secs(5);

/// Maximum length of `cluster.zone` in bytes: that of a label of Kubernetes.
const ZONE_BYTES_MAX: usize = 63;

/// Section `cluster.tls`: mutual TLS of the cluster port.
#[derive(Clone, Debug)]
pub struct ClusterTls {
    /// `certificate`: PEM file with the certificate chain
    pub certificate: PathBuf,
    /// `key`: PEM file with the private key
    pub key: PathBuf,
    /// `ca`: PEM file with the CAs that issue the peers' certificates
    pub ca: PathBuf,
}

impl Loader {
    pub(super) fn cluster(&self) -> Option<Cluster> {
        let mut cluster = Cluster::read(self);
        self.check_address("cluster.addr", &cluster.addr);
        self.check_address("cluster.advertise", &cluster.advertise);
        if cluster.advertise.is_empty() {
            self.uses("cluster.advertise", cluster.addr.as_str(), None);
            cluster.advertise.clone_from(&cluster.addr);
        }
        self.set("cluster.datadir");
        if !self.get("cluster").is_some_and(Value::is_object) {
            self.has_no_effect("cluster");
            return None;
        }
        if cluster.bootstrap_expect > 7 {
            self.mistake("cluster.bootstrapexpect", "expected a number from 1 to 7", "write 3 or 5");
        }
        if cluster.zone.len() > ZONE_BYTES_MAX || cluster.zone.contains(|c: char| c.is_control() || c.is_whitespace()) {
            let problem = format!("expected a name of at most {ZONE_BYTES_MAX} bytes, without spaces");
            self.mistake("cluster.zone", problem, "write a name like `eu-central-1a`");
        }
        for (path, time) in [("cluster.deadafter", cluster.dead_after), ("cluster.forgetafter", cluster.forget_after)] {
            if time.is_some_and(|time| time < DEAD_AFTER_MIN) {
                self.mistake(path, "this time is shorter than 5s", "write a longer time, like `10m`, or `off`");
            }
        }
        if !address::is_loopback(&cluster.addr) && cluster.tls.is_none() && address::split(&cluster.addr).is_some() {
            let fix = "set cluster.tls.{certificate,key,ca}, or listen on a loopback address";
            self.mistake("cluster.addr", "without mutual TLS, anyone who can reach this port could write", fix);
        }
        if !self.is_written("cluster.advertise") && address::is_unspecified(&cluster.addr) {
            let fix = "set it to this node's host:port";
            self.mistake("cluster.advertise", "peers cannot reach an unspecified address", fix);
        }
        if cluster.peers.is_empty() && cluster.bootstrap_expect > 1 {
            let fix = "list the cluster addresses of all nodes, or one DNS name with port";
            self.mistake("cluster.peers", "the addresses of the other nodes are missing", fix);
        }
        if !cluster.peers.is_empty() && !self.is_written("cluster.bootstrapexpect") {
            let fix = "set the number of nodes that form the new cluster, e.g. 3; use the same value on every node";
            self.mistake("cluster.bootstrapexpect", "this key is required with `peers`", fix);
        }
        Some(cluster)
    }

    pub(super) fn peers(&self, path: &'static str) -> Vec<String> {
        let peers: Vec<String> = self.read(path);
        let peers = peers.iter().flat_map(|text| text.split([',', ' '])).filter(|peer| !peer.is_empty());
        let peers: Vec<String> = peers.map(str::to_owned).collect();
        if peers.iter().any(|peer| address::split(peer).is_none_or(|(host, _)| host.is_empty())) {
            self.mistake(path, "each peer needs a host and a port", "write `[host:port, ...]`");
        }
        peers
    }

    fn cluster_tls(&self) -> Option<ClusterTls> {
        let paths = ["cluster.tls.certificate", "cluster.tls.key", "cluster.tls.ca"];
        let [certificate, key, ca]: [Option<PathBuf>; 3] = paths.map(|path| self.read(path));
        let given = [&certificate, &key, &ca].map(|path| path.is_some());
        if given.contains(&true) {
            for (path, _) in paths.iter().zip(given).filter(|(_, given)| !given) {
                self.mistake(path, "mutual TLS needs certificate, key and ca", "set the path of the PEM file");
            }
        }
        Some(ClusterTls { certificate: certificate?, key: key?, ca: ca? })
    }
}
