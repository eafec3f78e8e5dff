//! Times `docker push` and `docker pull` with a private engine, which shares no socket or data with the machine's own.

use super::server::{Server, isolated, run_to_end};
use crate::{
    mix::Recorder,
    results::{Operation, OperationStats},
};
use anyhow::{Context as _, Result, ensure};
use flotilla_client::registry::digest_of;
use rand::{RngCore as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};
use tokio::time::Instant;

/// The layers of a typical application image, 53 MB in all. Their content is random, so it does not compress.
const LAYER_BYTES: [usize; 8] = [29_000_000, 12_000_000, 7_000_000, 3_000_000, 1_500_000, 400_000, 90_000, 10_000];
/// Each round has a new image. The report's p50 is their median.
const ROUNDS: u64 = 3;

pub(super) struct Engine {
    // Fields are dropped in this order, and dockerd needs containerd to shut down.
    _dockerd: Server,
    _containerd: Server,
    cli: Cli,
}

struct Cli {
    directory: PathBuf,
}

impl Engine {
    /// Fails unless this process can start an engine. Returns its version.
    pub(super) async fn version(home: &Path) -> Result<String> {
        ensure!(rustix::process::geteuid().is_root(), "dockerd needs root");

        let version_of = async |program| {
            let mut command = isolated(program, home);
            command.arg("--version");
            run_to_end(command).await
        };
        version_of("containerd").await?;
        version_of("docker").await?;
        version_of("dockerd").await
    }

    pub(super) async fn start(directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory)?;
        let path = |name: &str| directory.join(name).display().to_string();

        // Without its own containerd, dockerd would use that of the machine.
        let plugins = r#"["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]"#;
        fs::write(path("containerd.toml"), format!("version = 2\ndisabled_plugins = {plugins}\n"))?;
        let mut command = isolated("containerd", directory);
        command.args(["--config", &path("containerd.toml"), "--address", &path("containerd.sock")]);
        command.args(["--root", &path("containerd-root"), "--state", &path("containerd-state")]);
        let mut containerd = Server::start(command, &directory.join("containerd.log"))?.with_graceful_shutdown();
        containerd.wait_for("containerd", async || Ok(fs::metadata(path("containerd.sock"))?)).await?;

        // Docker accepts any certificate on loopback. No container runs, so the engine leaves the network alone.
        let config = json!({
            "hosts": [format!("unix://{}", path("docker.sock"))],
            "containerd": path("containerd.sock"),
            "data-root": path("data"),
            "exec-root": path("exec"),
            "pidfile": path("pid"),
            "bridge": "none",
            "iptables": false,
            "ip6tables": false,
            "ip-forward": false,
            "ip-masq": false,
        });
        fs::write(path("daemon.json"), config.to_string())?;
        let mut command = isolated("dockerd", directory);
        command.args(["--config-file", &path("daemon.json")]);
        let mut dockerd = Server::start(command, &directory.join("dockerd.log"))?.with_graceful_shutdown();

        let cli = Cli { directory: directory.to_owned() };
        dockerd.wait_for("dockerd", async || cli.run(&["version"]).await).await?;
        Ok(Self { _dockerd: dockerd, _containerd: containerd, cli })
    }

    /// Pushes new images to one port, and pulls them from another. Docker verifies their digests.
    pub(super) async fn push_and_pull(
        &self,
        push_port: u16,
        pull_port: u16,
        seed: u64,
    ) -> Result<BTreeMap<Operation, OperationStats>> {
        let recorder = Recorder::new();
        let timed = async |operation, arguments: &[&str]| {
            let began = Instant::now();
            self.cli.run(arguments).await?;
            recorder.record(operation, began, &Ok(LAYER_BYTES.iter().sum::<usize>() as u64));
            anyhow::Ok(())
        };

        let archive = self.cli.directory.join("image.tar");
        let mut rng = StdRng::seed_from_u64(seed);
        for round in 0..ROUNDS {
            let pushed = format!("127.0.0.1:{push_port}/bench/docker:v{round}");
            let pulled = format!("127.0.0.1:{pull_port}/bench/docker:v{round}");
            write_image(&archive, &pushed, &mut rng).context("cannot write the image")?;
            self.cli.run(&["load", "--input", &archive.display().to_string()]).await?;

            timed(Operation::DockerPush, &["push", &pushed]).await?;
            // Otherwise the pull would find all layers in the engine.
            self.cli.run(&["rmi", &pushed]).await?;
            timed(Operation::DockerPull, &["pull", &pulled]).await?;
        }
        Ok(recorder.stats())
    }
}

impl Cli {
    async fn run(&self, arguments: &[&str]) -> Result<String> {
        let mut command = isolated("docker", &self.directory);
        command.arg(format!("--host=unix://{}", self.directory.join("docker.sock").display())).args(arguments);
        run_to_end(command).await
    }
}

/// Writes an image with random layers in the format of `docker save`.
fn write_image(path: &Path, name: &str, rng: &mut StdRng) -> io::Result<()> {
    let mut archive = tar::Builder::new(File::create(path)?);
    let mut layer_names = Vec::new();
    let mut diff_ids = Vec::new();
    for (index, bytes) in LAYER_BYTES.into_iter().enumerate() {
        let mut content = vec![0; bytes];
        rng.fill_bytes(&mut content);
        let mut layer = tar::Builder::new(Vec::new());
        append(&mut layer, &format!("file{index}"), &content)?;
        let layer = layer.into_inner()?;

        let layer_name = format!("layer{index}.tar");
        append(&mut archive, &layer_name, &layer)?;
        layer_names.push(layer_name);
        diff_ids.push(digest_of(&layer).to_string());
    }

    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let config =
        json!({"architecture": architecture, "os": "linux", "rootfs": {"type": "layers", "diff_ids": diff_ids}});
    let manifest = json!([{"Config": "config.json", "RepoTags": [name], "Layers": layer_names}]);
    append(&mut archive, "config.json", config.to_string().as_bytes())?;
    append(&mut archive, "manifest.json", manifest.to_string().as_bytes())?;
    archive.finish()
}

fn append(archive: &mut tar::Builder<impl io::Write>, name: &str, content: &[u8]) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    archive.append_data(&mut header, name, content)
}
