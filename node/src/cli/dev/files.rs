//! Data directory of a development cluster: one configuration file per node, which also keeps its ports, and `dev.json`.

use super::{Options, nodes, settings::Settings};
use anyhow::{Context as _, bail};
use flotilla_client::text;
use rand::Rng as _;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Write as _,
    net::{SocketAddr, TcpListener},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

/// Range of the nodes' ports, below the ports that systems use for outgoing connections.
const PORTS: std::ops::Range<u16> = 15_000..32_000;

/// Addresses and files of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    /// Number of the node among those of its kind, from 1.
    pub(super) id: usize,
    /// Public address.
    pub(super) http: SocketAddr,
    /// Cluster address; `None` for a stateless node.
    pub(super) cluster: Option<SocketAddr>,
    /// Ops address.
    pub(super) ops: SocketAddr,
    /// Its configuration file.
    pub(super) config: PathBuf,
    /// Receives its stdout and stderr.
    pub(super) log: PathBuf,
}

impl Node {
    fn addresses(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        [Some(self.http), self.cluster, Some(self.ops)].into_iter().flatten()
    }

    pub(super) fn name(&self) -> String {
        format!("{} {}", if self.cluster.is_some() { "node" } else { "stateless node" }, self.id)
    }
}

/// A prepared data directory. Holds its lock.
pub(super) struct Cluster {
    /// The members, and then the stateless nodes.
    pub(super) nodes: Vec<Node>,
    data: PathBuf,
    _lock: File,
}

/// Locks the directory, chooses ports or reuses the existing ones, and writes the configurations.
pub(super) fn prepare(options: &Options, stateless: usize, settings: &Settings) -> anyhow::Result<Cluster> {
    fs::create_dir_all(&options.data)
        .with_context(|| format!("cannot create the directory --data {}", options.data.display()))?;
    let data = options.data.canonicalize()?;
    let lock = File::create(data.join("dev.lock"))?;
    if rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_err() {
        bail!("another `flotilla dev` runs on {}; stop it first", data.display());
    }
    let old = existing(&data)?;
    let count = match options.nodes.map(usize::from) {
        Some(count) if !old.is_empty() && count != old.len() => {
            bail!("{} holds {} nodes, not {count}; choose another --data", data.display(), old.len())
        }
        Some(count) => count,
        None if old.is_empty() => 3,
        None => old.len(),
    };
    for node in &old {
        if let Some(pid) = nodes::running(&node.config) {
            bail!("node {} of {} is already running, pid {pid}; stop it first", node.id, data.display());
        }
        for address in node.addresses() {
            TcpListener::bind(address).with_context(|| {
                format!("node {} needs {address}, which another program uses; stop that program", node.id)
            })?;
        }
    }
    let storage = storage(options, &data)?;
    let mut nodes = if old.is_empty() { fresh(&data, count)? } else { old };
    for node in &nodes {
        let folder = node.config.parent().context("the configuration file has no directory")?;
        fs::create_dir_all(folder)?;
        write_whole(&node.config, &configuration(node, &nodes, folder, &storage, settings)?)?;
    }
    nodes.extend(prepare_stateless(&data, stateless, &nodes, settings)?);
    Ok(Cluster { nodes, data, _lock: lock })
}

/// Writes the configurations of stateless nodes. Nothing depends on their ports, so each start chooses new ones.
fn prepare_stateless(data: &Path, count: usize, members: &[Node], settings: &Settings) -> anyhow::Result<Vec<Node>> {
    let addresses = free_addresses(count * 2, members.iter().flat_map(Node::addresses).collect())?;
    let (public, ops) = addresses.split_at(count);
    let member_urls: Vec<String> = members.iter().map(|member| format!("http://{}", member.http)).collect();

    let mut nodes = Vec::new();
    for (id, (&http, &ops)) in (1..).zip(public.iter().zip(ops)) {
        let folder = data.join(format!("stateless-{id}"));
        let node = Node { id, http, cluster: None, ops, config: folder.join("config.yml"), log: folder.join("log") };
        if let Some(pid) = nodes::running(&node.config) {
            bail!("{} of {} is already running, pid {pid}; stop it first", node.name(), data.display());
        }

        let mut file = json!({
            "version": 0.1,
            "log": {"level": "info", "formatter": "text"},
            "http": {"addr": http, "debug": {"addr": ops}, "draintimeout": "10s"},
            "stateless": {"members": member_urls, "peers": public, "advertise": http, "directory": folder.join("cache")},
        });
        settings.apply_to_stateless_node(&mut file);
        fs::create_dir_all(&folder)?;
        let yaml = serde_yaml_ng::to_string(&file).context("cannot write the configuration as YAML")?;
        write_whole(&node.config, &format!("# Written by `flotilla dev` at each start.\n{yaml}"))?;
        nodes.push(node);
    }
    Ok(nodes)
}

impl Cluster {
    fn member_count(&self) -> usize {
        self.nodes.iter().filter(|node| node.cluster.is_some()).count()
    }

    /// The nodes that get the connections of clients: the stateless ones, if there are any.
    pub(super) fn behind_balancer(&self) -> &[Node] {
        let (members, stateless) = self.nodes.split_at(self.member_count());
        if stateless.is_empty() { members } else { stateless }
    }

    /// Writes `dev.json`.
    pub(super) fn write_report(&self, listen: SocketAddr, pids: &[u32]) -> anyhow::Result<()> {
        let nodes = self.nodes.iter().zip(pids).map(|(node, pid)| {
            json!({"id": node.id, "pid": pid, "http": node.http, "cluster": node.cluster, "ops": node.ops, "config": node.config})
        });
        let nodes: Vec<Value> = nodes.collect();
        let (members, stateless) = nodes.split_at(self.member_count());
        let report = json!({"listen": listen, "nodes": members, "stateless": stateless});
        write_whole(&self.data.join("dev.json"), &format!("{report:#}\n"))
    }
}

/// Only its owner can read the file, because settings may be secrets.
pub(super) fn write_whole(path: &Path, text: &str) -> anyhow::Result<()> {
    let temporary = path.with_extension("tmp");
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .and_then(|()| fs::rename(&temporary, path))
        .with_context(|| format!("cannot write {}", path.display()))
}

fn node(data: &Path, id: usize, [http, cluster, ops]: [SocketAddr; 3]) -> Node {
    let folder = data.join(format!("node-{id}"));
    Node { id, http, cluster: Some(cluster), ops, config: folder.join("config.yml"), log: folder.join("log") }
}

/// Nodes that already have a configuration file.
fn existing(data: &Path) -> anyhow::Result<Vec<Node>> {
    let mut nodes = Vec::new();
    for id in 1.. {
        let path = data.join(format!("node-{id}/config.yml"));
        if !path.exists() {
            break;
        }
        let file = read(&path)?;
        let address = |keys: &str| -> anyhow::Result<SocketAddr> {
            let text = file.pointer(keys).and_then(Value::as_str);
            text.and_then(|text| text.parse().ok())
                .with_context(|| format!("no address at {keys} in {}", path.display()))
        };
        nodes.push(node(data, id, [address("/http/addr")?, address("/cluster/addr")?, address("/http/debug/addr")?]));
    }
    Ok(nodes)
}

fn read(path: &Path) -> anyhow::Result<Value> {
    let text = text::read(path, text::FILE_BYTES_MAX).with_context(|| format!("cannot read {}", path.display()))?;
    serde_yaml_ng::from_str(&text).with_context(|| format!("cannot parse {}", path.display()))
}

fn fresh(data: &Path, count: usize) -> anyhow::Result<Vec<Node>> {
    // A new cluster numbers its nodes in the order of their addresses.
    let addresses = free_addresses(count * 3, BTreeSet::new())?;
    let triples = addresses.chunks_exact(3).enumerate();
    Ok(triples.map(|(i, three)| node(data, i + 1, [three[0], three[1], three[2]])).collect())
}

/// Addresses that nothing listens at and that were not `chosen` before, in their order.
fn free_addresses(count: usize, mut chosen: BTreeSet<SocketAddr>) -> anyhow::Result<Vec<SocketAddr>> {
    let mut random = rand::rng();
    let mut addresses = Vec::new();
    for _ in 0..10_000 {
        if addresses.len() == count {
            addresses.sort_unstable();
            return Ok(addresses);
        }
        let address = SocketAddr::from(([127, 0, 0, 1], random.random_range(PORTS)));
        if TcpListener::bind(address).is_ok() && chosen.insert(address) {
            addresses.push(address);
        }
    }
    bail!("no free ports from {} to {}", PORTS.start, PORTS.end)
}

/// Section `storage`: the bucket from the options, else the bucket of the last start, else a directory.
fn storage(options: &Options, data: &Path) -> anyhow::Result<Value> {
    let driver = if let Some(bucket) = &options.s3_bucket {
        let mut s3 = json!({"bucket": bucket});
        if let Some(endpoint) = &options.s3_endpoint {
            s3["regionendpoint"] = json!(endpoint);
        }
        if let Some(region) = &options.s3_region {
            s3["region"] = json!(region);
        }
        ("s3", s3)
    } else if options.s3_endpoint.is_some() || options.s3_region.is_some() {
        bail!("--s3-endpoint and --s3-region need --s3-bucket")
    } else {
        let first = data.join("node-1/config.yml");
        match first.exists().then(|| read(&first)).transpose()?.and_then(|file| file.pointer("/storage/s3").cloned()) {
            Some(s3) => ("s3", s3),
            None => ("filesystem", json!({"rootdirectory": data.join("blobs")})),
        }
    };
    Ok(json!({driver.0: driver.1, "delete": {"enabled": true}}))
}

fn configuration(
    node: &Node,
    nodes: &[Node],
    folder: &Path,
    storage: &Value,
    settings: &Settings,
) -> anyhow::Result<String> {
    let mut file = json!({
        "version": 0.1,
        "log": {"level": "info", "formatter": "text"},
        // Scripts need URLs in `Location`. By default, a node sends only a path if the client asked for another port.
        "http": {"addr": node.http, "relativeurls": false, "debug": {"addr": node.ops}, "draintimeout": "10s"},
        "storage": storage,
        "events": {"enabled": true},
        "cluster": {
            "name": "dev",
            "datadir": folder.join("data"),
            "addr": node.cluster,
            "advertise": node.cluster,
            "peers": nodes.iter().map(|node| node.cluster).collect::<Vec<_>>(),
            "bootstrapexpect": nodes.len(),
        },
    });
    settings.apply_to_member(&mut file);
    let yaml = serde_yaml_ng::to_string(&file).context("cannot write the configuration as YAML")?;
    Ok(format!(
        "# Written by `flotilla dev` at each start; only the ports are kept. Add settings with --config.\n{yaml}"
    ))
}
