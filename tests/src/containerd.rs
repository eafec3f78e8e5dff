//! A separate containerd instance: Debian's daemon with its own folders and sockets, controlled by `ctr`.

use crate::{
    process::{Process, run},
    wait_for,
};
use anyhow::Result;
use std::{path::Path, process::Command, time::Duration};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);

/// A running daemon.
pub struct Containerd {
    // Declared before the folder, so that the process ends before the folder is removed.
    process: Process,
    dir: TempDir,
}

impl Containerd {
    /// Starts a daemon.
    pub async fn start() -> Result<Self> {
        let dir = TempDir::new()?;
        let config = dir.path().join("config.toml");
        std::fs::write(&config, configuration(dir.path()))?;
        let mut command = Command::new("containerd");
        let process = Process::start("containerd", command.arg("-c").arg(&config), &dir.path().join("log"))?;
        let daemon = Self { process, dir };
        wait_for("containerd", LIMIT, || async { daemon.ctr(&["version"]).await.ok() }).await;
        Ok(daemon)
    }

    /// Runs `ctr` with these arguments and returns its standard output.
    pub async fn ctr(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new("ctr");
        run(command.arg("-a").arg(self.dir.path().join("socket")).args(arguments), LIMIT).await
    }

    /// A shell command that runs `/bin/echo` of an image, and prints `started` if it succeeds. It relies on the exit code,
    /// because `ctr` sometimes loses the output of a container that ends at once.
    pub fn start_command(image: &str, container: &str) -> String {
        format!(
            "ctr run --rm --null-io --snapshotter=native --cgroup= {image} {container}-$$ /bin/echo && echo started"
        )
    }

    /// Value for the variable `CONTAINERD_ADDRESS`.
    pub fn socket(&self) -> String {
        self.dir.path().join("socket").display().to_string()
    }

    /// Removes all images and waits until their content is gone, so that the next pull has to download everything.
    pub async fn forget(&self) -> Result<()> {
        let images = self.ctr(&["images", "ls", "-q"]).await?;
        let images: Vec<_> = images.split_whitespace().collect();
        self.ctr(&[&["images", "rm", "--sync"], images.as_slice()].concat()).await?;
        wait_for("containerd to forget its content", LIMIT, || async {
            let content = self.ctr(&["content", "ls", "-q"]).await.ok()?;
            content.trim().is_empty().then_some(())
        })
        .await;
        Ok(())
    }

    /// Stops the daemon with SIGTERM.
    pub async fn stop(mut self) -> Result<()> {
        self.process.terminate(Duration::from_secs(30)).await.map(drop)
    }
}

fn configuration(dir: &Path) -> String {
    // Plugins that a registry test does not need, and that require more from the machine.
    let disabled = ["grpc.v1.cri", "internal.v1.opt", "snapshotter.v1.aufs", "snapshotter.v1.btrfs"];
    let disabled = disabled.into_iter().chain(["snapshotter.v1.devmapper", "snapshotter.v1.zfs"]);
    let disabled: Vec<_> = disabled.map(|name| format!("\"io.containerd.{name}\"")).collect();
    let dir = dir.display();
    format!(
        "version = 2\nroot = \"{dir}/root\"\nstate = \"{dir}/state\"\ndisabled_plugins = [{}]\n[grpc]\n  \
         address = \"{dir}/socket\"\n[ttrpc]\n  address = \"{dir}/socket.ttrpc\"\n",
        disabled.join(", ")
    )
}
