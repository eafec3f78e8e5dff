//! A child process with its log, signals and memory usage. Killed when dropped.

use crate::wait::{excerpt, saw};
use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Output, Stdio},
    time::{Duration, Instant},
};

/// A child process, running or ended.
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `command`; standard output and standard error are appended to the file `log`.
    pub fn start(name: &str, command: &mut Command, log: &Path) -> Result<Self> {
        let file = std::fs::OpenOptions::new().create(true).append(true).open(log)?;
        let child = command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .with_context(|| format!("start {name}: {:?}", command.get_program()))?;
        Ok(Self { name: name.to_owned(), child, log: log.to_owned() })
    }

    /// Process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal; does nothing if the process has ended.
    pub fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw).expect("a child has a positive id");
        let _ = kill_process(pid, signal);
        // The threads of a process go on until one of them has got a core and has seen the signal.
        let end = Instant::now() + Duration::from_secs(2);
        while signal == Signal::STOP && self.has_awake_threads() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// True if a thread runs, or could be woken to run.
    fn has_awake_threads(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid())).into_iter().flatten().flatten();
        let mut stats = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
        stats.any(|stat| stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with(['R', 'S'])))
    }

    /// Kills the process with SIGKILL and waits for its end.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// True if the process still runs.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Waits for the process to end.
    pub async fn wait(&mut self, limit: Duration) -> Result<ExitStatus> {
        let start = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status);
            }
            if start.elapsed() > limit {
                bail!("{} did not end within {limit:?}; its log ends with\n{}", self.name, self.log_tail());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Sends SIGTERM and waits for the process to end.
    pub async fn terminate(&mut self, limit: Duration) -> Result<ExitStatus> {
        self.signal(Signal::TERM);
        self.wait(limit).await
    }

    /// The last lines of its log, without those of the access log.
    pub fn log_tail(&self) -> String {
        let text = self.log_text();
        let lines: Vec<_> = text.lines().filter(|line| !line.contains(r#""target":"access""#)).collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    /// Its whole log.
    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Resident memory now, in bytes.
    pub fn rss(&self) -> u64 {
        memory(self.pid(), "VmRSS:")
    }

    /// Peak of resident memory, in bytes.
    pub fn peak_rss(&self) -> u64 {
        memory(self.pid(), "VmHWM:")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let unexpected = std::thread::panicking();
        self.kill();
        if unexpected {
            eprintln!("---- {} ({}) ended with\n{}", self.name, self.log.display(), self.log_tail());
        }
    }
}

/// A value of `/proc/<pid>/status`, in bytes.
fn memory(pid: u32, key: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
    line.split_whitespace().next().and_then(|text| text.parse::<u64>().ok()).unwrap_or(0) * 1024
}

/// Runs a command and returns its standard output.
///
/// # Errors
/// If it cannot start, fails (the error contains its output), or takes longer than `limit` (then it is killed).
pub async fn run(command: &mut Command, limit: Duration) -> Result<String> {
    let shown = format!("{command:?}");
    let output = output(command, limit).await?;
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if !output.status.success() {
        bail!("{shown}: {}\n{text}", output.status);
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command and returns its output with any exit code.
pub async fn output(command: &mut Command, limit: Duration) -> Result<Output> {
    let shown = format!("{command:?}");
    let mut child = tokio::process::Command::from(std::mem::replace(command, Command::new("false")));
    child.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let running = child.output();
    let result = tokio::time::timeout(limit, running).await;
    let result = result.with_context(|| format!("took longer than {limit:?}")).and_then(|ended| Ok(ended?));
    let output = result.context(shown.clone()).inspect_err(|error| saw(format_args!("{error:#}")))?;
    saw(format_args!("{shown}: {}\n{}{}", output.status, excerpt(&output.stdout), excerpt(&output.stderr)));
    Ok(output)
}
