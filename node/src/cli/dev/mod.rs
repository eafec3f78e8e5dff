//! `flotilla dev`: runs a complete cluster on one machine, for trials and tests. Each node is a process of its own, so that it
//! can be killed, and a TCP load balancer distributes connections. This module knows the nodes only by their configuration files and
//! addresses.
//!
//! `files` writes the configurations and keeps the ports; `nodes` starts, watches and stops the processes; `balancer` distributes
//! connections. `settings` adds to the configurations, and `demo` fills the cluster with samples.

mod balancer;
mod demo;
mod files;
mod hints;
mod nodes;
mod probe;
mod settings;
#[cfg(test)]
mod tests;

use anyhow::{Context as _, bail};
use clap::Args;
use std::{io::Write as _, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    net::TcpSocket,
    signal::unix::{SignalKind, signal},
};
use tokio_util::sync::CancellationToken;

/// Longest wait for all nodes to be ready. A node with a long log needs some time to catch up.
const READY_MAX: Duration = Duration::from_secs(120);

/// Arguments of `flotilla dev`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// Number of nodes, 1 to 7 [default: the existing number in --data, otherwise 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=7))]
    pub nodes: Option<u16>,
    /// Address to listen on for clients such as Docker
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:5000")]
    pub listen: String,
    /// Directory for configuration files, logs and data
    #[arg(long, value_name = "DIR", default_value = "./flotilla-data")]
    pub data: PathBuf,
    /// S3 endpoint URL; credentials are read from the AWS_* environment variables
    #[arg(long, value_name = "URL")]
    pub s3_endpoint: Option<String>,
    /// S3 bucket for blobs, instead of a directory
    #[arg(long, value_name = "NAME")]
    pub s3_bucket: Option<String>,
    /// Region of the bucket
    #[arg(long, value_name = "NAME")]
    pub s3_region: Option<String>,
    /// Create demo users, teams and sample images, and print the credentials
    #[arg(long)]
    demo: bool,
    /// Allow the demo to listen on a non-loopback address, even though its passwords are publicly known
    #[arg(long)]
    expose_demo: bool,
    /// Configuration file with additional settings for all nodes. REGISTRY_* environment variables also apply
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Number of stateless nodes (up to 32); if there are any, all client traffic goes through them
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=32))]
    stateless: u8,
}

/// Runs until Ctrl-C or SIGTERM, then stops every node.
///
/// # Errors
/// If the data directory is in use, an address is taken, or a node does not become ready (its log's tail is in the text).
pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    let program = std::env::current_exe().context("cannot find the path of this program")?;
    run_program(options, program, stop_signals()?).await
}

/// Cancelled by signals: `soft` by the first one, `hard` by the second.
struct Signals {
    soft: CancellationToken,
    hard: CancellationToken,
    /// Task that waits for the signals. Dropping this ends it.
    _watcher: tokio::task::JoinSet<()>,
}

fn stop_signals() -> anyhow::Result<Signals> {
    let (mut term, mut int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let (soft, hard) = (CancellationToken::new(), CancellationToken::new());
    let mut watcher = tokio::task::JoinSet::new();
    let tokens = [soft.clone(), hard.clone()];
    watcher.spawn(async move {
        for token in tokens {
            tokio::select! {
                _ = term.recv() => {}
                _ = int.recv() => {}
            }
            token.cancel();
        }
    });
    Ok(Signals { soft, hard, _watcher: watcher })
}

async fn run_program(options: Options, program: PathBuf, signals: Signals) -> anyhow::Result<()> {
    let socket =
        crate::server::listen::bind(&options.listen).await.context("--listen needs a free address host:port")?;
    let listen = socket.local_addr()?;

    let demo = demo::Demo::open(&options, listen)?;
    let mut settings = settings::Settings::default();
    if let Some(demo) = &demo {
        settings.add(&demo.settings());
    }
    if let Some(file) = &options.config {
        settings.add_file(file)?;
    }

    let cluster = files::prepare(&options, options.stateless.into(), &settings)?;
    let hints = hints::Hints::new(client_address(listen), &program, &options.data)?;
    let mut nodes = nodes::Nodes::start(&program, &cluster, demo.is_some())?;

    let member_pids = &nodes.pids[..nodes.pids.len() - usize::from(options.stateless)];
    let hints = if demo.is_some() { hints.for_demo(member_pids) } else { hints.for_empty_cluster() };
    let result = serve(&cluster, demo.as_ref(), &mut nodes, socket, listen, &hints, &signals).await;
    nodes.stop(&signals.hard).await;
    result
}

async fn serve(
    cluster: &files::Cluster,
    demo: Option<&demo::Demo>,
    nodes: &mut nodes::Nodes,
    socket: TcpSocket,
    listen: SocketAddr,
    hints: &str,
    signals: &Signals,
) -> anyhow::Result<()> {
    cluster.write_report(listen, &nodes.pids)?;
    let client = probe::client()?;
    tokio::select! {
        ready = tokio::time::timeout(READY_MAX, probe::all_ready(&client, &cluster.nodes)) => {
            if ready.is_err() {
                bail!("not ready after {} s\n{}", READY_MAX.as_secs(), nodes::tails(&cluster.nodes));
            }
        }
        ended = nodes.ended() => bail!("a node ended before it was ready: {ended}\n{}", nodes::tails(&cluster.nodes)),
        () = signals.soft.cancelled() => return Ok(()),
    }
    for (node, pid) in cluster.nodes.iter().zip(&nodes.pids) {
        say(&format!("{}  pid {pid}  http://{}", node.name(), node.http));
    }

    let registry = client_address(listen);
    // Dropping this ends its task.
    let mut background = tokio::task::JoinSet::new();
    if let Some(demo) = demo {
        // The first Ctrl-C waits for this, because half a demo could not be continued.
        let Some(robots) = signals.hard.run_until_cancelled(demo.fill_once(&cluster.nodes[0])).await else {
            return Ok(());
        };
        background.spawn(robots?.keep_reporting(registry));
    }

    let listener = socket.listen(4096)?;
    let count = cluster.behind_balancer().len();
    say(&format!(
        "ready: {registry} distributes connections over {count} node{}; try",
        if count == 1 { "" } else { "s" }
    ));
    say(hints);

    let backends = Arc::new(balancer::Backends::new(cluster.behind_balancer()));
    let watch = probe::watch(&client, backends.clone());
    let balancer = balancer::serve(listener, backends);
    tokio::pin!(watch, balancer);
    loop {
        tokio::select! {
            () = signals.soft.cancelled() => {
                say("stopping");
                return Ok(());
            }
            ended = nodes.ended() => say(&ended),
            () = &mut watch => {}
            error = &mut balancer => return Err(error).context("cannot accept connections any more"),
        }
    }
}

/// The address at which clients on this machine reach a listener.
fn client_address(listen: SocketAddr) -> SocketAddr {
    if listen.ip().is_unspecified() { SocketAddr::from(([127, 0, 0, 1], listen.port())) } else { listen }
}

/// Prints a line. The cluster keeps running if nobody reads it.
fn say(line: &str) {
    _ = writeln!(std::io::stdout(), "{line}");
}
