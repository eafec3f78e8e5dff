//! A cluster of `flotilla serve` processes on loopback ports.

mod observe;

pub use crate::programs::{next_version, operator, server};

use crate::{
    garage::Garage,
    http::Client,
    ports,
    process::{Process, output},
    wait_for,
};
use anyhow::{Context, Result};
use futures_util::future::{join_all, try_join_all};
use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(30);

/// Variable for servers whose status must have no problem. The disk of a test machine may be fuller than that of a healthy node.
pub const FULLER_DISK: (&str, &str) = ("REGISTRY_HEALTH_DISKFREE", "1");

/// Runs `flotillactl` on the node of a data directory; returns its output with any exit code.
pub async fn operate(data: &Path, arguments: &[&str], limit: Duration) -> Result<Output> {
    output(Command::new(operator()).args(arguments).arg("--data").arg(data), limit).await
}

/// Blob storage of a cluster.
#[derive(Clone, Debug)]
pub enum Storage {
    /// A directory that all nodes share.
    Directory(PathBuf),
    /// A bucket.
    S3 {
        /// `host:port`
        endpoint: String,
        /// Bucket
        bucket: String,
        /// Access key
        access_key: String,
        /// Secret key
        secret_key: String,
    },
    /// Another driver, as `name: {settings}`.
    Other(String),
}

impl Storage {
    /// A new bucket in `garage`.
    pub async fn garage(garage: &Garage) -> Result<Self> {
        Ok(Self::S3 {
            endpoint: garage.s3.clone(),
            bucket: garage.bucket().await?,
            access_key: garage.access_key.clone(),
            secret_key: garage.secret_key.clone(),
        })
    }

    /// The `storage` section, without redirects: blobs are streamed through the node.
    pub fn yaml(&self) -> String {
        self.yaml_with(false)
    }

    fn yaml_with(&self, redirects: bool) -> String {
        let driver = match self {
            Self::Directory(dir) => format!("  filesystem:\n    rootdirectory: {}\n", dir.display()),
            Self::Other(driver) => format!("  {driver}\n"),
            Self::S3 { endpoint, bucket, access_key, secret_key } => format!(
                "  s3:\n    bucket: {bucket}\n    region: garage\n    regionendpoint: http://{endpoint}\n    \
                 accesskey: {access_key}\n    secretkey: {secret_key}\n    forcepathstyle: true\n    \
                 rootdirectory: /registry\n"
            ),
        };
        let redirect = if redirects { "above: 0" } else { "disable: true" };
        format!("storage:\n{driver}  delete:\n    enabled: true\n  redirect:\n    {redirect}\n")
    }
}

/// Status of a node (`flotillactl status --json`).
#[derive(Clone, Debug, serde::Deserialize)]
pub struct Status {
    /// ID of the node.
    pub node_id: serde_json::Value,
    /// `leader`, `follower` or `learner`
    pub role: String,
    /// ID of the leader, if known.
    pub leader: Option<serde_json::Value>,
    /// Term
    pub term: u64,
    /// Index of the last applied log entry.
    pub applied_index: u64,
    /// Members of the cluster, each with `id` and `voter`.
    pub members: Vec<serde_json::Value>,
    /// Hash of the node's state.
    pub state_hash: Option<StateHash>,
}

/// Hash of the state at a log index.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
pub struct StateHash {
    /// Index of the last log entry included.
    pub index: u64,
    /// SHA-256 in hexadecimal.
    pub sha256: String,
}

/// Configuration of a cluster to start.
pub struct Builder {
    nodes: usize,
    hosts: Vec<String>,
    storage: Option<Storage>,
    redirects: bool,
    http_extra: String,
    cluster_extra: String,
    extra: String,
}

impl Builder {
    /// Number of nodes; 3 by default.
    #[must_use]
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// IP addresses of the nodes, including those added later; by default all have the loopback address.
    #[must_use]
    pub fn hosts(mut self, hosts: Vec<String>) -> Self {
        self.hosts = hosts;
        self
    }

    /// Blob storage; by default a directory of this cluster.
    #[must_use]
    pub fn storage(mut self, storage: Storage) -> Self {
        self.storage = Some(storage);
        self
    }

    /// Redirects blob downloads to the store; off by default.
    #[must_use]
    pub fn redirects(mut self) -> Self {
        self.redirects = true;
        self
    }

    /// Adds lines to the `http` section, indented by two.
    #[must_use]
    pub fn http_section(mut self, lines: &str) -> Self {
        self.http_extra = lines.to_owned();
        self
    }

    /// Adds lines to the `cluster` section, indented by two.
    #[must_use]
    pub fn cluster_section(mut self, lines: &str) -> Self {
        self.cluster_extra = lines.to_owned();
        self
    }

    /// Adds further sections.
    #[must_use]
    pub fn sections(mut self, lines: &str) -> Self {
        self.extra = lines.to_owned();
        self
    }

    /// Writes the configuration files without starting any process.
    pub fn prepare(self) -> Result<Cluster> {
        let dir = TempDir::new()?;
        let storage = self.storage.clone().unwrap_or_else(|| Storage::Directory(dir.path().join("store")));
        let nodes: Vec<Node> = (0..self.nodes).map(|number| self.node(dir.path(), number)).collect();
        for node in &nodes {
            self.configure(node, &nodes, &storage)?;
        }
        Ok(Cluster { nodes, storage, dir, builder: self })
    }

    fn node(&self, dir: &Path, number: usize) -> Node {
        let mut node = Node::new(dir, number);
        if let Some(host) = self.hosts.get(number) {
            for address in [&mut node.http, &mut node.ops, &mut node.cluster] {
                *address = address.replace("127.0.0.1", host);
            }
        }
        node
    }

    /// Writes the configuration file of a node. `peers` are all nodes, also this one.
    fn configure(&self, node: &Node, peers: &[Node], storage: &Storage) -> Result<()> {
        std::fs::create_dir_all(&node.data)?;
        let peers: Vec<_> = peers.iter().map(|node| format!("\"{}\"", node.cluster)).collect();
        let text = format!(
            "version: 0.1\nlog:\n  level: info\n  formatter: json\nhttp:\n  addr: {http}\n  debug:\n    addr: {ops}\n\
             {http_extra}{storage}cluster:\n  name: tests\n  datadir: {data}\n  addr: {cluster}\n  advertise: {cluster}\n  \
             peers: [{peers}]\n  bootstrapexpect: {count}\n{cluster_extra}{extra}",
            http = node.http,
            ops = node.ops,
            storage = storage.yaml_with(self.redirects),
            data = node.data.display(),
            cluster = node.cluster,
            peers = peers.join(", "),
            count = self.nodes,
            http_extra = self.http_extra,
            cluster_extra = self.cluster_extra,
            extra = self.extra,
        );
        std::fs::write(&node.config, text)?;
        Ok(())
    }

    /// Starts all nodes and waits until each is ready.
    pub async fn start(self) -> Result<Cluster> {
        let mut cluster = self.prepare()?;
        for number in 0..cluster.nodes.len() {
            cluster.nodes[number].start()?;
        }
        cluster.wait_ready().await;
        Ok(cluster)
    }
}

/// One node: its addresses, its files and its process.
pub struct Node {
    /// Configuration file.
    pub config: PathBuf,
    /// Data directory.
    pub data: PathBuf,
    /// Public address.
    pub http: String,
    /// Ops address.
    pub ops: String,
    /// Cluster address.
    pub cluster: String,
    /// Words before the command, for example to run it in another network namespace.
    pub runner: Vec<String>,
    /// Server binary.
    pub program: PathBuf,
    /// Environment variables for its process.
    pub environment: Vec<(String, String)>,
    log: PathBuf,
    process: Option<Process>,
}

impl Node {
    /// A node with free ports and files in `dir`. Its configuration is not written yet.
    pub fn new(dir: &Path, number: usize) -> Self {
        Self {
            config: dir.join(format!("node{number}.yml")),
            data: dir.join(format!("node{number}")),
            log: dir.join(format!("node{number}.log")),
            http: ports::address(),
            ops: ports::address(),
            cluster: ports::address(),
            runner: Vec::new(),
            program: server(),
            environment: Vec::new(),
            process: None,
        }
    }

    /// Starts the process. One that still runs is killed first, so that its ports are free.
    pub fn start(&mut self) -> Result<()> {
        self.kill();
        let mut words = self.runner.iter().map(OsStr::new).chain([self.program.as_os_str()]);
        let mut command = Command::new(words.next().expect("there is a program"));
        command.envs([FULLER_DISK]).args(words).arg("serve").arg(&self.config).envs(self.environment.iter().cloned());
        self.process = Some(Process::start(&self.http, &mut command, &self.log)?);
        Ok(())
    }

    /// The process of the node.
    ///
    /// # Panics
    /// If it was not started.
    pub fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("the node was started")
    }

    /// The log of all its processes so far.
    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill();
        }
    }

    /// Stops the process with SIGTERM; fails if it does not exit with code 0 within a minute.
    pub async fn stop(&mut self) -> Result<()> {
        let Some(mut process) = self.process.take() else { return Ok(()) };
        let status = process.terminate(Duration::from_secs(60)).await?;
        anyhow::ensure!(status.success(), "{status}; {}", process.log_tail());
        Ok(())
    }

    /// True if the process runs.
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(Process::is_running)
    }

    /// True if `/readyz` answers 200, as it also does on a degraded node.
    pub async fn is_ready(&self) -> bool {
        Client::new([&self.ops]).get("/readyz").await.is_ok()
    }

    /// Fails unless the node is ready, and not degraded.
    async fn takes_writes(&self) -> Result<()> {
        let answer = Client::new([&self.ops]).get("/readyz").await?;
        anyhow::ensure!(answer.body.starts_with(b"ready"), "{:?}", answer.body);
        Ok(())
    }

    /// A client of this node alone.
    pub fn client(&self) -> Client {
        Client::new([self.http.clone()])
    }

    /// Runs `flotillactl` on this node.
    pub async fn operate(&self, arguments: &[&str], limit: Duration) -> Result<Output> {
        operate(&self.data, arguments, limit).await
    }

    /// Runs `flotillactl` on this node, and returns its standard output.
    ///
    /// # Panics
    /// If the command fails.
    pub async fn ask(&self, arguments: &[&str]) -> String {
        let ended = self.operate(arguments, LIMIT * 10).await.expect("flotillactl ends");
        assert!(ended.status.success(), "{arguments:?}: {ended:?}");
        String::from_utf8_lossy(&ended.stdout).into_owned()
    }

    /// Runs a command of `flotilla` with the configuration of this node. Returns its exit code and everything that it printed.
    ///
    /// # Panics
    /// If the command does not end by itself.
    pub async fn command(&self, name: &str, arguments: &[&str]) -> (i32, String) {
        let mut command = Command::new(&self.program);
        let ended = output(command.arg(name).args(arguments).arg(&self.config), LIMIT * 10).await.expect("it ends");
        let text = [ended.stdout, ended.stderr].concat();
        (ended.status.code().expect("no signal"), String::from_utf8_lossy(&text).into_owned())
    }

    /// Status of the node, without the state hash, which takes seconds for a large state.
    pub async fn status(&self) -> Result<Status> {
        self.status_by(&["status", "--json"]).await
    }

    async fn status_by(&self, arguments: &[&str]) -> Result<Status> {
        let answer = self.operate(arguments, LIMIT).await?;
        let text = String::from_utf8_lossy(&answer.stdout);
        anyhow::ensure!(answer.status.success(), "{}: {}", answer.status, String::from_utf8_lossy(&answer.stderr));
        serde_json::from_str(&text).with_context(|| format!("status: {text}"))
    }
}

/// A cluster of several nodes.
pub struct Cluster {
    /// The nodes, in the order of their configuration.
    pub nodes: Vec<Node>,
    /// Blob storage.
    pub storage: Storage,
    dir: TempDir,
    builder: Builder,
}

impl Cluster {
    /// A builder with the defaults.
    pub fn builder() -> Builder {
        Builder {
            nodes: 3,
            hosts: Vec::new(),
            storage: None,
            redirects: false,
            http_extra: String::new(),
            cluster_extra: String::new(),
            extra: String::new(),
        }
    }

    /// Adds a node with addresses of its own, and returns its index in `nodes`. It is configured like the others, whose addresses
    /// are its `cluster.peers`, but not started.
    pub fn add(&mut self) -> Result<usize> {
        let number = self.nodes.len();
        self.nodes.push(self.builder.node(self.dir.path(), number));
        self.builder.configure(&self.nodes[number], &self.nodes, &self.storage)?;
        Ok(number)
    }

    /// A folder that exists as long as the cluster.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The public addresses.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.http.clone()).collect()
    }

    /// A client that distributes its requests over all nodes.
    pub fn client(&self) -> Client {
        Client::new(self.addresses())
    }

    /// Waits until every running node is ready, and not degraded.
    pub async fn wait_ready(&mut self) {
        for node in &mut self.nodes {
            if node.process.is_none() {
                continue;
            }
            let start = std::time::Instant::now();
            while let Err(reason) = node.takes_writes().await {
                let process = node.process();
                assert!(process.is_running(), "a node ended: {}", process.log_tail());
                assert!(start.elapsed() < Duration::from_secs(60), "not ready: {reason:#}\n{}", process.log_tail());
                tokio::time::sleep(Duration::from_millis(25)).await;
            }
        }
    }

    /// Waits for a leader and returns its index in `nodes`.
    pub async fn leader(&self) -> usize {
        wait_for("a leader", LIMIT, || async {
            for (number, node) in self.nodes.iter().enumerate() {
                if node.process.is_some() && node.status().await.is_ok_and(|status| status.role == "leader") {
                    return Some(number);
                }
            }
            None
        })
        .await
    }

    /// Starts a node anew and waits until it is ready.
    pub async fn restart(&mut self, number: usize) -> Result<()> {
        self.nodes[number].start()?;
        self.wait_ready().await;
        Ok(())
    }

    /// Empties the data directory of a stopped node.
    pub fn wipe(&mut self, number: usize) -> Result<()> {
        assert!(self.nodes[number].process.is_none(), "a running node is not wiped");
        std::fs::remove_dir_all(&self.nodes[number].data)?;
        std::fs::create_dir_all(&self.nodes[number].data)?;
        Ok(())
    }

    /// `None` unless all nodes respond and have applied the same entries.
    pub async fn common_applied_index(&self) -> Option<u64> {
        let statuses = try_join_all(self.nodes.iter().map(Node::status)).await.ok()?;
        let index = statuses.first()?.applied_index;
        statuses.iter().all(|status| status.applied_index == index).then_some(index)
    }

    /// Waits until all nodes report the same state hash at the same index, and returns it. Stop any load first: under load,
    /// the nodes are hardly ever at the same index.
    pub async fn wait_equal_hash(&self) -> StateHash {
        wait_for("equal state hashes at one index", Duration::from_secs(60), || async {
            // Hashing is expensive, and would slow down a node that is still catching up.
            self.common_applied_index().await?;

            // Ticks move the index on, and a large state takes seconds to hash. So all nodes must begin at the same moment.
            let statuses =
                join_all(self.nodes.iter().map(|node| node.status_by(&["status", "--hash", "--json"]))).await;
            let mut hashes = Vec::new();
            for status in statuses {
                hashes.push(status.ok()?.state_hash?);
            }
            for hash in &hashes {
                if hash.index == hashes[0].index {
                    assert_eq!(hash.sha256, hashes[0].sha256, "states differ at index {}", hash.index);
                }
            }
            hashes.iter().all(|hash| *hash == hashes[0]).then(|| hashes[0].clone())
        })
        .await
    }
}
