//! Starts, watches and stops the node processes.

use super::files::{Cluster, Node};
use crate::ui::sample_history;
use anyhow::Context as _;
use flotilla_client::words::shell_word;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs::{self, OpenOptions},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};
use tokio::{
    process::{Child, Command},
    task::JoinSet,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

/// Environment variables that the nodes do not inherit: they would override each node's own configuration with the same value.
const OWN: [&str; 6] = [
    "REGISTRY_CONFIGURATION_PATH",
    "REGISTRY_HTTP_ADDR",
    "REGISTRY_HTTP_DEBUG_ADDR",
    "REGISTRY_CLUSTER_ADDR",
    "REGISTRY_CLUSTER_ADVERTISE",
    "REGISTRY_CLUSTER_DATADIR",
];
/// Beginnings of the variables with which a stateless node refuses to start.
const ONLY_FOR_MEMBERS: [&str; 3] = ["REGISTRY_AUTH", "REGISTRY_ACCESS", "REGISTRY_CLUSTER"];
/// Longest wait for the nodes to stop: 10 s to drain (see their configuration), and some time to shut down.
const STOP_MAX: Duration = Duration::from_secs(15);
const TAIL_BYTES: usize = 3000;

/// The processes of a cluster.
pub(super) struct Nodes {
    waiting: JoinSet<(usize, std::io::Result<ExitStatus>)>,
    nodes: Vec<Node>,
    /// Process ids, in the order of the nodes.
    pub(super) pids: Vec<u32>,
}

impl Nodes {
    /// Starts one process per node: `program serve <its configuration>`. If one fails to start, the others are killed.
    pub(super) fn start(program: &Path, cluster: &Cluster, is_demo: bool) -> anyhow::Result<Self> {
        let mut children = Vec::new();
        for node in &cluster.nodes {
            children.push(spawn(program, node, is_demo)?);
        }
        let pids = children.iter().map(|child| child.id().unwrap_or_default()).collect();
        let mut waiting = JoinSet::new();
        for (index, mut child) in children.into_iter().enumerate() {
            waiting.spawn(async move { (index, child.wait().await) });
        }
        Ok(Self { waiting, nodes: cluster.nodes.clone(), pids })
    }

    /// Waits until a process ends, and returns a message about it. Waits for ever if none is left. Safe to cancel.
    pub(super) async fn ended(&mut self) -> String {
        loop {
            match self.waiting.join_next().await {
                Some(Ok((index, status))) => {
                    let (node, pid) = (&self.nodes[index], self.pids[index]);
                    let how = status.map_or_else(|error| error.to_string(), |status| status.to_string());
                    let again =
                        format!("restart it with `flotilla serve {}`", shell_word(&node.config.to_string_lossy()));
                    return format!("{} (pid {pid}) ended: {how}; {again}", node.name());
                }
                Some(Err(_)) => {}
                None => std::future::pending().await,
            }
        }
    }

    /// Asks every process to stop, including those that were restarted by hand. Kills the remaining ones after [`STOP_MAX`] or
    /// when `hard` is cancelled.
    pub(super) async fn stop(mut self, hard: &CancellationToken) {
        let deadline = Instant::now() + STOP_MAX;
        self.signal(Signal::TERM);
        let mut poll = tokio::time::interval(Duration::from_millis(50));
        while self.nodes.iter().any(|node| running(&node.config).is_some()) {
            tokio::select! {
                _ = poll.tick() => {}
                Some(_) = self.waiting.join_next() => {}
                () = hard.cancelled() => break,
                () = tokio::time::sleep_until(deadline) => break,
            }
        }
        self.signal(Signal::KILL);
        while self.waiting.join_next().await.is_some() {}
    }

    fn signal(&self, signal: Signal) {
        for pid in self.nodes.iter().filter_map(|node| running(&node.config)) {
            if let Some(pid) = Pid::from_raw(pid) {
                // This fails if the process has already ended, which is fine.
                let _ = kill_process(pid, signal);
            }
        }
    }
}

fn spawn(program: &Path, node: &Node, is_demo: bool) -> anyhow::Result<Child> {
    let log = OpenOptions::new().create(true).append(true).open(&node.log);
    let log = log.with_context(|| format!("cannot write {}", node.log.display()))?;
    let mut command = Command::new(program);
    command.arg("serve").arg(&node.config).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    for name in OWN {
        command.env_remove(name);
    }
    if is_demo {
        command.env(sample_history::VARIABLE, "1");
    }
    let is_stateless = node.cluster.is_none();
    for (name, _) in std::env::vars_os().filter(|_| is_stateless) {
        if ONLY_FOR_MEMBERS.iter().any(|start| name.to_string_lossy().starts_with(start)) {
            command.env_remove(name);
        }
    }
    // The node gets its own process group: Ctrl-C reaches only this process, which then stops the nodes in order. The node is
    // killed if `child` is dropped, as when a later node fails to start.
    command.process_group(0).kill_on_drop(true);
    command.spawn().with_context(|| format!("cannot start {}", program.display()))
}

/// Id of the process that uses this configuration file, started by `flotilla dev` or by hand.
pub(super) fn running(config: &Path) -> Option<i32> {
    fs::read_dir("/proc").ok()?.flatten().find_map(|entry| {
        let pid: i32 = entry.file_name().to_str()?.parse().ok()?;
        let line = fs::read(entry.path().join("cmdline")).ok()?;
        let mut arguments = line.split(|byte| *byte == 0).map(|word| String::from_utf8_lossy(word).into_owned());
        let serves = arguments.find(|word| word == "serve").is_some();
        let here = fs::read_link(entry.path().join("cwd")).unwrap_or_default();
        let named = |word: String| !word.is_empty() && (Path::new(&word) == config || is(&here.join(&word), config));
        (serves && arguments.any(named)).then_some(pid)
    })
}

fn is(path: &Path, config: &Path) -> bool {
    path.file_name() == config.file_name() && path.canonicalize().is_ok_and(|path: PathBuf| path == config)
}

/// The last lines of every node's log.
pub(super) fn tails(nodes: &[Node]) -> String {
    let mut text = String::new();
    for node in nodes {
        let log = fs::read(&node.log).unwrap_or_default();
        let tail = &log[log.len().saturating_sub(TAIL_BYTES)..];
        text.push_str(&format!("--- {}\n{}\n", node.log.display(), String::from_utf8_lossy(tail).trim_end()));
    }
    text
}
