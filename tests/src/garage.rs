//! A real Garage: one node, one bucket per cluster, request counts from its metrics.

use crate::{
    http::Client,
    ports,
    process::{Process, run},
    wait_for,
};
use anyhow::{Context, Result};
use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};
use tempfile::TempDir;

const ADMIN_TOKEN: &str = "flotilla-tests";
const LIMIT: Duration = Duration::from_secs(30);

/// Most tests need speed rather than durability. With SQLite, concurrent uploads can fail with "database is locked".
const UNSYNCED: &str = "db_engine = \"lmdb\"\nmetadata_fsync = false\ndata_fsync = false";

/// A running Garage.
pub struct Garage {
    program: PathBuf,
    /// Its configuration file.
    pub config: PathBuf,
    admin: String,
    log_level: String,
    /// `host:port` of its S3 interface.
    pub s3: String,
    /// Access key with access to every bucket created here.
    pub access_key: String,
    /// Secret key.
    pub secret_key: String,
    buckets: AtomicU32,
    // Declared before the folder, so that the process ends before the folder is removed.
    process: Process,
    _dir: TempDir,
}

/// Number of requests that Garage has answered, by S3 operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// PutObject
    pub put: u64,
    /// UploadPart
    pub part: u64,
    /// CreateMultipartUpload
    pub create: u64,
    /// CompleteMultipartUpload
    pub complete: u64,
    /// GetObject
    pub get: u64,
    /// CopyObject and UploadPartCopy
    pub copy: u64,
    /// DeleteObject and DeleteObjects
    pub delete: u64,
}

impl Requests {
    /// Requests since `earlier`.
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            put: self.put - earlier.put,
            part: self.part - earlier.part,
            create: self.create - earlier.create,
            complete: self.complete - earlier.complete,
            get: self.get - earlier.get,
            copy: self.copy - earlier.copy,
            delete: self.delete - earlier.delete,
        }
    }
}

impl Garage {
    /// Starts Garage.
    pub async fn start() -> Result<Self> {
        Self::start_at("warn").await
    }

    /// Like [`Garage::start`], with a level of its log. At `info`, it has a line for each request.
    pub async fn start_at(level: &str) -> Result<Self> {
        Self::launch(level, None, UNSYNCED).await
    }

    /// Starts Garage with its data in `volume`. `durability` has the TOML lines for the database engine and for fsync.
    pub async fn start_on(volume: &Path, durability: &str) -> Result<Self> {
        Self::launch("warn", Some(volume), durability).await
    }

    /// Kills Garage if it is running, and starts it again with the same data and ports.
    pub async fn restart(&mut self) -> Result<()> {
        self.process.kill();
        self.process = spawn(&self.program, &self.config, &self.log_level)?;

        let s3 = self.s3.as_str();
        wait_for("garage's S3 port", LIMIT, || async { tokio::net::TcpStream::connect(s3).await.ok() }).await;
        Ok(())
    }

    async fn launch(level: &str, volume: Option<&Path>, durability: &str) -> Result<Self> {
        let program = crate::tool("garage");
        let dir = TempDir::new()?;
        let (s3, rpc, admin) = (ports::address(), ports::address(), ports::address());
        let config = dir.path().join("garage.toml");
        std::fs::write(&config, configuration(volume.unwrap_or(dir.path()), durability, &s3, &rpc, &admin))?;

        let process = spawn(&program, &config, level)?;
        let garage = Self {
            program,
            config,
            admin,
            log_level: level.to_owned(),
            s3,
            access_key: String::new(),
            secret_key: String::new(),
            buckets: AtomicU32::new(0),
            process,
            _dir: dir,
        };
        garage.prepare().await
    }

    async fn prepare(mut self) -> Result<Self> {
        let id = wait_for("garage", LIMIT, || async { self.cli(&["node", "id", "-q"]).await.ok() }).await;
        let id = id.trim().split('@').next().context("no node id")?.to_owned();
        wait_for("garage's layout", LIMIT, || async {
            self.cli(&["layout", "assign", "-z", "dc1", "-c", "100G", &id]).await.ok()
        })
        .await;
        self.cli(&["layout", "apply", "--version", "1"]).await?;
        let key = wait_for("garage's key", LIMIT, || async { self.cli(&["key", "create", "tests"]).await.ok() }).await;
        let field = |name: &str| -> Result<String> {
            let line = key.lines().find(|line| line.trim_start().starts_with(name));
            Ok(line.and_then(|line| line.split_whitespace().last()).with_context(|| format!("{name} in {key}"))?.into())
        };
        (self.access_key, self.secret_key) = (field("Key ID:")?, field("Secret key:")?);
        Ok(self)
    }

    /// Creates an empty bucket.
    pub async fn bucket(&self) -> Result<String> {
        let name = format!("flotilla-{}", self.buckets.fetch_add(1, Ordering::Relaxed));
        self.cli(&["bucket", "create", &name]).await?;
        self.cli(&["bucket", "allow", "--read", "--write", "--owner", &name, "--key", &self.access_key]).await?;
        Ok(name)
    }

    /// The Garage process.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Number of requests of each kind answered so far.
    pub async fn requests(&self) -> Result<Requests> {
        let text = self.metrics().await?;
        let count = |names: &[&str]| -> u64 {
            let of = |name: &&str| {
                let label = format!("api_endpoint=\"{name}\"");
                let lines =
                    text.lines().filter(|line| line.starts_with("api_s3_request_counter") && line.contains(&label));
                lines.filter_map(|line| line.split_whitespace().last()?.parse::<u64>().ok()).sum::<u64>()
            };
            names.iter().map(of).sum()
        };
        Ok(Requests {
            put: count(&["PutObject"]),
            part: count(&["UploadPart"]),
            create: count(&["CreateMultipartUpload"]),
            complete: count(&["CompleteMultipartUpload"]),
            get: count(&["GetObject"]),
            copy: count(&["CopyObject", "UploadPartCopy"]),
            delete: count(&["DeleteObject", "DeleteObjects"]),
        })
    }

    /// The metrics page.
    pub async fn metrics(&self) -> Result<String> {
        let answer = Client::new([self.admin.clone()]).get("/metrics").await?;
        Ok(String::from_utf8_lossy(&answer.body).into_owned())
    }

    /// Runs a command of Garage and returns its output.
    pub async fn cli(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.program);
        run(command.arg("-c").arg(&self.config).args(arguments).env("RUST_LOG", "error"), LIMIT).await
    }
}

fn spawn(program: &Path, config: &Path, log_level: &str) -> Result<Process> {
    let mut command = Command::new(program);
    command.arg("-c").arg(config).arg("server").env("RUST_LOG", format!("garage={log_level}"));
    Process::start("garage", &mut command, &config.with_file_name("garage.log"))
}

fn configuration(dir: &Path, durability: &str, s3: &str, rpc: &str, admin: &str) -> String {
    format!(
        r#"metadata_dir = "{dir}/meta"
data_dir = "{dir}/data"
{durability}
replication_factor = 1
compression_level = "none"
rpc_bind_addr = "{rpc}"
rpc_public_addr = "{rpc}"
rpc_secret = "{secret}"
[s3_api]
api_bind_addr = "{s3}"
s3_region = "garage"
[admin]
api_bind_addr = "{admin}"
admin_token = "{ADMIN_TOKEN}"
"#,
        dir = dir.display(),
        secret = "5a".repeat(32),
    )
}
