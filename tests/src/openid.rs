//! npm's `oidc-provider` as a real OpenID provider (`tests/lib/provider.mjs`).

use crate::{http::Client, ports, process::Process, tool, wait_for};
use anyhow::Result;
use std::{process::Command, time::Duration};
use tempfile::TempDir;

/// Secret of the client `flotilla`. It needs escapes in a header.
pub const SECRET: &str = "s+cr:t/of the=client%";

/// A running provider.
pub struct Provider {
    /// The server.
    pub process: Process,
    _dir: TempDir,
}

impl Provider {
    /// A free address for a provider, as its issuer.
    pub fn issuer() -> String {
        format!("http://{}", ports::address())
    }

    /// Starts it.
    pub async fn start(issuer: &str, callback: &str) -> Result<Self> {
        let home = tool("oidc-provider");
        let (dir, mut command) = (TempDir::new()?, Command::new("node"));
        command
            .args([concat!(env!("CARGO_MANIFEST_DIR"), "/lib/provider.mjs"), issuer, callback, SECRET])
            .current_dir(home);
        let process = Process::start("oidc-provider", &mut command, &dir.path().join("log"))?;
        let client = Client::new([issuer.trim_start_matches("http://")]);
        let is_up = || async { client.get("/.well-known/openid-configuration").await.ok() };
        wait_for("oidc-provider", Duration::from_secs(60), is_up).await;
        Ok(Self { process, _dir: dir })
    }
}
