//! HAProxy in front of several nodes: round robin without sticky sessions. Health checks use `/readyz`, or a TCP connection if
//! the nodes terminate TLS.

use crate::{authority::Authority, cluster::Node, ports, process::Process, program, wait_for};
use anyhow::{Context, Result, ensure};
use std::{fmt::Write, path::Path, process::Command, time::Duration};
use tempfile::TempDir;
use tokio::net::TcpStream;

/// A running balancer.
pub struct Haproxy {
    /// `host:port` it listens on.
    pub listen: String,
    process: Process,
    _dir: TempDir,
}

impl Haproxy {
    /// Starts it in front of `nodes` (`host:port`).
    pub async fn start<S: AsRef<str>>(nodes: &[S]) -> Result<Self> {
        Self::start_with(nodes, HTTP).await
    }

    /// Starts it in TCP mode, for nodes that terminate TLS themselves.
    pub async fn start_tcp<S: AsRef<str>>(nodes: &[S]) -> Result<Self> {
        Self::start_with(nodes, TCP).await
    }

    /// Starts it with `deploy/haproxy.cfg`. Only the addresses are replaced.
    pub async fn start_shipped(nodes: &[Node]) -> Result<Self> {
        let listen = ports::address();
        let configuration = shipped(&listen, nodes)?;
        Self::run(listen, &configuration).await
    }

    /// The same, but it terminates TLS as the comment in that file describes.
    pub async fn start_shipped_with_tls(nodes: &[Node], authority: &Authority) -> Result<Self> {
        let certificate = std::fs::read(authority.file("tls.crt"))?;
        let key = std::fs::read(authority.file("tls.key"))?;
        let bundle = authority.file("haproxy.pem");
        std::fs::write(&bundle, [certificate, key].concat())?;
        let listen = ports::address();
        let configuration = shipped(&format!("{listen} ssl crt {bundle} alpn h2,http/1.1"), nodes)?;
        Self::run(listen, &configuration).await
    }

    /// True if the node with this index gets new requests. HAProxy starts with all nodes, and logs each change.
    pub fn uses(&self, number: usize) -> bool {
        let log = self.process.log_text();
        log.rsplit_once(&format!("/node{number} is ")).is_none_or(|(_, state)| state.starts_with("UP"))
    }

    async fn start_with<S: AsRef<str>>(nodes: &[S], mode: Mode) -> Result<Self> {
        let listen = ports::address();
        let configuration = configuration(&listen, nodes, mode)?;
        Self::run(listen, &configuration).await
    }

    async fn run(listen: String, configuration: &str) -> Result<Self> {
        let dir = TempDir::new()?;
        let config = dir.path().join("haproxy.cfg");
        std::fs::write(&config, configuration)?;
        let mut command = Command::new(program("haproxy"));
        command.arg("-db").arg("-f").arg(&config);
        let process = Process::start("haproxy", &mut command, &dir.path().join("haproxy.log")).context("haproxy")?;
        wait_for("haproxy", Duration::from_secs(10), || async { TcpStream::connect(&listen).await.ok() }).await;
        Ok(Self { listen, process, _dir: dir })
    }
}

/// Name of the mode, and health check lines of the backend.
type Mode = (&'static str, &'static str);
const HTTP: Mode = (
    "http",
    "http-reuse safe\n  option httpchk\n  http-check send meth GET uri /readyz\n  http-check expect status 200\n  ",
);
const TCP: Mode = ("tcp", "");

/// Simpler than `deploy/haproxy.cfg`, with shorter check intervals. Without `timeout check`, a busy node would count as down.
fn configuration<S: AsRef<str>>(listen: &str, nodes: &[S], (mode, checks): Mode) -> Result<String> {
    let mut text = format!(
        "global\n  maxconn 2000\ndefaults\n  mode {mode}\n  timeout connect 2s\n  timeout client 10m\n  timeout server 10m\n  \
         timeout check 2s\n  timeout http-keep-alive 1m\n  option redispatch\n  retries 3\n  \
         retry-on conn-failure\nfrontend registry\n  \
         bind {listen}\n  default_backend nodes\nbackend nodes\n  balance roundrobin\n  {checks}\
         default-server check inter 200ms fall 1 rise 1\n"
    );
    for (number, node) in nodes.iter().enumerate() {
        writeln!(text, "  server node{number} {}", node.as_ref())?;
    }
    Ok(text)
}

/// `deploy/haproxy.cfg` with other addresses.
fn shipped(listen: &str, nodes: &[Node]) -> Result<String> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/haproxy.cfg");
    let text = std::fs::read_to_string(file)?;
    let (bind, servers) = ("    bind :5000\n", "    server node1 ");
    ensure!(text.contains(bind) && text.contains(servers), "deploy/haproxy.cfg has changed");
    let mut text = text.replace(bind, &format!("    bind {listen}\n"));
    text.truncate(text.find(servers).unwrap_or(text.len()));
    for (number, Node { http, ops, .. }) in nodes.iter().enumerate() {
        let port = ops.rsplit(':').next().context("the ops address has a port")?;
        writeln!(text, "    server node{number} {http} port {port}")?;
    }
    Ok(text)
}
