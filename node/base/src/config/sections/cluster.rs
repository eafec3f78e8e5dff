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
        /// Name of the cluster. Nodes that use a different name are rejected.
        name: String = "cluster.name", "flotilla";
        /// Data directory, which holds the Raft log, the metadata database and the node's identity.
        "cluster.datadir", "/var/lib/flotilla";
        /// Listen address of the cluster port, which nodes use to communicate with each other. It must be a loopback
        /// address unless `cluster.tls` is set.
        addr: String = "cluster.addr", "127.0.0.1:5001";
        /// Address that other nodes use to reach this node's cluster port. Set it if that address differs from
        /// `cluster.addr`.
        advertise: String = "cluster.advertise";
        /// Cluster port addresses of all nodes, either as a list or as a single `name:port` whose DNS name resolves to
        /// all nodes. With a single DNS name, every node's certificate must also be valid for that name.
        "cluster.peers";
        /// Number of new nodes that must be up before they form a new cluster. Required if `cluster.peers` is set.
        bootstrap_expect: usize = "cluster.bootstrapexpect", "1";
        /// How long a voter can be unreachable before an up-to-date learner (a non-voting member) replaces it. The
        /// minimum is `5s`. `off` disables automatic replacement.
        dead_after: Option<Duration> = "cluster.deadafter", "10m";
        /// Number of [voting members](members.md): `1`, `3`, `5` or `7`, or `auto` to adjust it to the number of nodes.
        /// If this key is not set, use `flotillactl cluster voters` to change the number.
        voters: Option<Voters> = "cluster.voters";
        /// Failure domain of this node, such as its availability zone, server room or rack. The cluster [spreads voters
        /// across zones](members.md) where possible. Defaults to the `FLOTILLA_ZONE` environment variable.
        zone: String = "cluster.zone";
        /// How long a learner (a non-voting member) can be unreachable before it is removed from the cluster. With this
        /// key set, a removed node rejoins as a new node the next time it starts. The minimum is `5s`.
        forget_after: Option<Duration> = "cluster.forgetafter", "off";
        /// Enables the features of a new version as soon as all nodes run it. By default, you enable them with
        /// `flotillactl cluster upgrade`, and can roll back to the previous version until then. A new cluster always
        /// starts with all features enabled.
        auto_upgrade: bool = "cluster.autoupgrade", "false";
        /// Rejects requests for tags and listings with status 503 while the node has no leader. By default, they are
        /// served from the node's [last known metadata](outages.md), which may be stale.
        strict_tags: bool = "cluster.stricttags", "false";
        /// PEM file with this node's certificate chain for mutual TLS (mTLS) on the cluster port. You can create it
        /// with [`flotillactl pki`](flotillactl.md). All files in `cluster.tls` are reloaded when they change.
        "cluster.tls.certificate";
        /// PEM file with the private key for `cluster.tls.certificate`.
        "cluster.tls.key";
        /// PEM file with one or more CA certificates. Every other node's certificate must chain to one of them.
        "cluster.tls.ca";
        /// Starts a new, empty registry in a blob store that is marked as belonging to another cluster. Set it for one
        /// start only: while it is set, the metadata backup is not restored automatically.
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
