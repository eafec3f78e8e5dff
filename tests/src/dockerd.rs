//! A separate docker engine: Debian's dockerd with its own folders and socket, controlled by every docker CLI in `PATH`.

use crate::{
    process::{Process, run},
    program, wait_for,
};
use anyhow::{Context, Result};
use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(300);

/// A running engine.
pub struct Dockerd {
    socket: String,
    process: Process,
    dir: TempDir,
}

/// The installed docker CLIs, Debian's first, each with its version.
pub fn clis() -> Vec<(PathBuf, String)> {
    let mut found: Vec<(PathBuf, String)> = Vec::new();
    let path = std::env::var("PATH").unwrap_or_default();
    for dir in ["/usr/bin"].into_iter().chain(path.split(':')) {
        let Ok(file) = Path::new(dir).join("docker").canonicalize() else { continue };
        if found.iter().any(|(known, _)| *known == file) {
            continue;
        }
        if let Ok(output) = Command::new(&file).arg("--version").output() {
            found.push((file, String::from_utf8_lossy(&output.stdout).trim().to_owned()));
        }
    }
    found
}

impl Dockerd {
    /// Starts an engine.
    pub async fn start() -> Result<Self> {
        Self::start_with(&[]).await
    }

    /// Starts an engine with further arguments.
    pub async fn start_with(arguments: &[&str]) -> Result<Self> {
        Self::start_in(&[], arguments).await
    }

    /// Starts an engine with further arguments. `runner` are words before its command, which run it in a network namespace.
    pub async fn start_in(runner: &[String], arguments: &[&str]) -> Result<Self> {
        let dockerd = program("dockerd");
        for driver in ["overlay2", "vfs"] {
            match Self::start_driver(runner, &dockerd, driver, arguments).await {
                Ok(engine) => return Ok(engine),
                Err(error) => eprintln!("dockerd with {driver}: {error:#}"),
            }
        }
        anyhow::bail!("dockerd does not start on this machine")
    }

    /// Starts the engine of Debian's packages that are unpacked in `root`, with the image store of containerd.
    pub async fn start_with_containerd_store(root: &Path) -> Result<Self> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, r#"{"features": {"containerd-snapshotter": true}}"#)?;
        let arguments = ["--config-file", file.path().to_str().context("the path is no text")?];
        let runner = ["env".to_owned(), format!("PATH={0}/usr/sbin:{0}/usr/bin:/usr/sbin:/usr/bin", root.display())];
        let dockerd = root.join("usr/sbin/dockerd");
        match Self::start_driver(&runner, &dockerd, "overlayfs", &arguments).await {
            Ok(engine) => Ok(engine),
            Err(_) => Self::start_driver(&runner, &dockerd, "native", &arguments).await,
        }
    }

    async fn start_driver(runner: &[String], dockerd: &Path, driver: &str, arguments: &[&str]) -> Result<Self> {
        let dir = TempDir::new()?;
        let path = |name: &str| dir.path().join(name).display().to_string();
        let socket = format!("unix://{}", path("docker.sock"));
        let mut words = runner.iter().map(OsStr::new).chain([dockerd.as_os_str()]);
        let mut command = Command::new(words.next().context("there is a program")?);
        command.args(words);
        // The engine refuses to start if an option is set both in its file and on the command line.
        let configured = arguments.contains(&"--config-file");
        command
            .args(["--host", &socket, "--data-root", &path("data"), "--exec-root", &path("exec")])
            .args(["--pidfile", &path("pid"), "--storage-driver", driver])
            .args(["--insecure-registry", "127.0.0.0/8"].into_iter().filter(|_| !configured))
            .args(["--bridge", "none", "--iptables=false", "--ip-forward=false", "--ip-masq=false"])
            .args(arguments);
        let mut process = Process::start("dockerd", &mut command, &dir.path().join("dockerd.log"))?;
        let cli = clis().into_iter().next().context("no docker CLI")?.0;
        for _ in 0..600 {
            if run(Command::new(&cli).args(["-H", &socket, "version"]), LIMIT).await.is_ok() {
                return Ok(Self { socket, process, dir });
            }
            anyhow::ensure!(process.is_running(), "ended: {}", process.log_tail());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        anyhow::bail!("not up within 30 s: {}", process.log_tail())
    }

    /// Runs `docker` with these arguments and returns its standard output.
    pub async fn docker(&self, cli: &Path, arguments: &[&str]) -> Result<String> {
        let mut command = self.command(cli);
        run(command.args(arguments), LIMIT).await
    }

    /// `docker -H …` with an empty configuration.
    pub fn command(&self, cli: &Path) -> Command {
        let mut command = Command::new(cli);
        command.args(["-H", &self.socket]).env("DOCKER_CONFIG", self.dir.path().join("config"));
        command
    }

    /// Value for the variable `DOCKER_HOST`.
    pub fn host(&self) -> &str {
        &self.socket
    }

    /// Stops the engine with SIGTERM, so that it unmounts its file systems.
    pub async fn stop(mut self) -> Result<()> {
        self.process.terminate(Duration::from_secs(30)).await.map(drop)
    }
}

impl Drop for Dockerd {
    fn drop(&mut self) {
        // The engine stops its containerd and unmounts its layers only after SIGTERM.
        self.process.signal(rustix::process::Signal::TERM);
        for _ in 0..200 {
            if !self.process.is_running() {
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }

        // After a container on the host's network, the engine leaves this mounted, and so its folder could not be removed.
        let host_network = self.dir.path().join("exec/netns/default");
        if host_network.exists() {
            _ = Command::new("umount").arg(host_network).output();
        }
    }
}

/// Waits until `docker push` (or any other command) has written `text` to `log`.
pub async fn wait_for_output(log: &Path, text: &str) {
    wait_for(text, LIMIT, || async { std::fs::read_to_string(log).ok().filter(|log| log.contains(text)) }).await;
}
