//! nginx as a proxy, or as the server of other web pages.

use crate::{process::Process, program, wait_for};
use anyhow::Result;
use std::{process::Command, time::Duration};
use tempfile::TempDir;
use tokio::net::TcpStream;

/// A running server.
pub struct Nginx {
    _process: Process,
    _dir: TempDir,
}

impl Nginx {
    /// Starts one server with these directives on a port of the loopback address.
    pub async fn start(port: u16, directives: &str) -> Result<Self> {
        let tls = if directives.contains("ssl_certificate") { " ssl" } else { "" };
        Self::run(port, &format!("events {{}}\nhttp {{ server {{ listen 127.0.0.1:{port}{tls}; {directives} }} }}"))
            .await
    }

    /// Starts it with `deploy/nginx.conf`. Only the addresses are replaced.
    pub async fn start_shipped(port: u16, nodes: &[String]) -> Result<Self> {
        let mut text =
            include_str!("../../deploy/nginx.conf").replace("listen 5000", &format!("listen 127.0.0.1:{port}"));
        for (number, node) in (1..=3).zip(nodes.iter().cycle()) {
            text = text.replace(&format!("10.0.0.{number}:5000"), node);
        }
        Self::run(port, &text).await
    }

    /// Starts it with a whole configuration, which listens on `port`.
    pub async fn run(port: u16, configuration: &str) -> Result<Self> {
        let dir = TempDir::new()?;
        std::fs::write(dir.path().join("nginx.conf"), configuration.replace("http {", "http { access_log off;"))?;
        let mut command = Command::new(program("nginx"));
        command.arg("-p").arg(dir.path()).args([
            "-c",
            "nginx.conf",
            "-e",
            "stderr",
            "-g",
            "daemon off; master_process off; pid pid;",
        ]);
        let process = Process::start("nginx", &mut command, &dir.path().join("log"))?;
        wait_for("nginx", Duration::from_secs(20), || async { TcpStream::connect(("127.0.0.1", port)).await.ok() })
            .await;
        Ok(Self { _process: process, _dir: dir })
    }
}
