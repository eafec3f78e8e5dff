//! Child processes: servers that end with the benchmark, and commands that run once.

use anyhow::{Context as _, Result, bail, ensure};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs::{self, File},
    net::{Ipv4Addr, TcpListener},
    ops::Range,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

/// Above the ports of the tests, and below those of outgoing connections.
const PORTS: Range<u16> = 30_000..32_700;
/// Longest wait for a server. A node that joins must first receive the whole metadata database.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// Longest time of a command, such as seeding millions of blobs.
const COMMAND_MAX: Duration = Duration::from_secs(3_600);
/// Longest wait for a graceful shutdown.
const SHUTDOWN_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Lines of a server's log that an error quotes.
const LOG_TAIL_LINES: usize = 15;

/// A running server. Dropping it ends the process.
pub(super) struct Server {
    child: Child,
    program: String,
    log: PathBuf,
    stop_signal: Signal,
}

impl Server {
    /// Starts `command`, and appends its output to `log`.
    pub(super) fn start(mut command: Command, log: &Path) -> Result<Self> {
        let program = command.get_program().display().to_string();
        let file = File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);

        let child = command.spawn().with_context(|| format!("cannot start {program}"))?;
        Ok(Self { child, program, log: log.to_owned(), stop_signal: Signal::KILL })
    }

    /// Makes the drop send SIGTERM first, for a server that must clean up.
    pub(super) fn with_graceful_shutdown(mut self) -> Self {
        self.stop_signal = Signal::TERM;
        self
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Repeats `check` until it succeeds. Fails if the server exits first.
    pub(super) async fn wait_for<T>(&mut self, what: &str, check: impl AsyncFn() -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            self.ensure_running()?;
            match check().await {
                Ok(value) => return Ok(value),
                Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
                Err(error) => bail!("timed out waiting for {what}: {error:#}\n{}", self.log_tail()),
            }
        }
    }

    pub(super) fn ensure_running(&mut self) -> Result<()> {
        match self.child.try_wait()? {
            Some(status) => bail!("{} has exited ({status})\n{}", self.program, self.log_tail()),
            None => Ok(()),
        }
    }

    fn log_tail(&self) -> String {
        let log = fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().collect();
        format!("end of its log:\n{}", lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n"))
    }

    fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The pid of a process that was already reaped may belong to another one by now.
        if self.stop_signal != Signal::KILL && self.is_running() {
            let _already_exited = kill_process(Pid::from_child(&self.child), self.stop_signal);
            let deadline = Instant::now() + SHUTDOWN_MAX;
            while self.is_running() && Instant::now() < deadline {
                std::thread::sleep(POLL_INTERVAL);
            }
        }

        let _already_exited = self.child.kill();
        let _status = self.child.wait();
    }
}

/// A command without the caller's environment, whose proxies, credentials or `REGISTRY_*` variables would change the setup.
pub(super) fn isolated(program: impl AsRef<OsStr>, home: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.env("HOME", home).env("AWS_EC2_METADATA_DISABLED", "true");
    command
}

/// Runs `command`, and returns its standard output. Fails unless it succeeds. Cancelling the future kills the process.
pub(super) async fn run_to_end(command: Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::null()).kill_on_drop(true);

    let output = tokio::time::timeout(COMMAND_MAX, command.output()).await;
    let output = output.with_context(|| format!("{program} timed out"))?;
    let output = output.with_context(|| format!("cannot run {program}"))?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} failed ({}): {}", output.status, complaint.trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// A loopback port that is free now, and that this process has not handed out before.
pub(super) fn free_port() -> Result<u16> {
    static HANDED_OUT: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

    // A random start keeps two benchmarks on one machine apart.
    let start = rand::random_range(PORTS);
    let mut candidates = (start..PORTS.end).chain(PORTS.start..start);
    let is_free =
        |port: &u16| HANDED_OUT.lock().insert(*port) && TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    candidates.find(is_free).context("no free port")
}
