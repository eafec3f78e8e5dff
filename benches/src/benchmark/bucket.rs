//! A distant bucket. Requests pass through the link, which delays them, and through the gateway to MinIO.

use super::{
    gateway,
    metrics::{self, Scraper},
    server::{Server, free_port, isolated},
};
use crate::process;
use anyhow::Result;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

const NAME: &str = "bench";
/// The directory of the bucket in which the registries keep their objects.
pub(super) const ROOT: &str = "registry";
const HEALTH_PATH: &str = "/minio/health/cluster";
const ACCESS_KEY: &str = "bench";

pub(super) struct Bucket {
    link: Server,
    gateway: Option<Server>,
    minio: Server,
    link_port: u16,
    gateway_port: u16,
    minio_port: u16,
    secret_key: String,
    directory: PathBuf,
    scraper: Scraper,
}

impl Bucket {
    /// Starts an empty bucket in `directory`, `rtt_ms` away.
    pub(super) async fn start(program: &Path, rtt_ms: u16, directory: &Path) -> Result<Self> {
        // MinIO takes each directory of its data as a bucket.
        let data = directory.join("minio");
        fs::create_dir_all(data.join(NAME))?;

        let minio_port = free_port()?;
        let secret_key = format!("{:032x}", rand::random::<u128>());
        let mut command = isolated(program, directory);
        command.args(["server", "--quiet", "--address", &format!("127.0.0.1:{minio_port}")]).arg(&data);
        command.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", &secret_key)]);
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CALLHOME_ENABLE", "off")]);
        command.envs([("MINIO_CI_CD", "on"), ("MINIO_PROMETHEUS_AUTH_TYPE", "public")]);
        // Its scanner would read the whole bucket in the middle of a phase.
        command.env("MINIO_SCANNER_SPEED", "slowest");
        let mut minio = Server::start(command, &directory.join("minio.log"))?;

        let gateway_port = free_port()?;
        let link_port = free_port()?;
        let mut command = isolated(std::env::current_exe()?, directory);
        command.args([
            "link",
            &format!("--to={gateway_port}"),
            &format!("--port={link_port}"),
            &format!("--rtt={rtt_ms}"),
        ]);
        let link = Server::start(command, &directory.join("link.log"))?;

        let scraper = Scraper::new()?;
        minio.wait_for("MinIO", async || scraper.get(minio_port, HEALTH_PATH).await).await?;

        let directory = directory.to_owned();
        let mut bucket =
            Self { link, gateway: None, minio, link_port, gateway_port, minio_port, secret_key, directory, scraper };
        bucket.restart_gateway(None).await?;
        Ok(bucket)
    }

    /// From now on, the bucket also seems to have an object for each file below `objects`. No node may be running.
    pub(super) async fn restart_gateway(&mut self, objects: Option<&Path>) -> Result<()> {
        // Frees its port.
        self.gateway = None;

        let mut command = isolated(std::env::current_exe()?, &self.directory);
        command.args(["gateway", &format!("--to={}", self.minio_port), &format!("--port={}", self.gateway_port)]);
        if let Some(objects) = objects {
            command.arg("--objects").arg(objects);
        }
        let gateway = self.gateway.insert(Server::start(command, &self.directory.join("gateway.log"))?);

        let is_reachable = async || self.scraper.get(self.link_port, HEALTH_PATH).await;
        gateway.wait_for("the bucket", is_reachable).await.map(drop)
    }

    /// The section `storage` for both registries. Without redirects, all content passes through the nodes.
    pub(super) fn storage_config(&self) -> Value {
        json!({
            "s3": {
                "bucket": NAME,
                "rootdirectory": format!("/{ROOT}"),
                "region": "us-east-1",
                "regionendpoint": format!("http://127.0.0.1:{}", self.link_port),
                "forcepathstyle": true,
                "accesskey": ACCESS_KEY,
                "secretkey": self.secret_key,
            },
            "redirect": {"disable": true},
            "delete": {"enabled": true},
            "cache": {"blobdescriptor": "inmemory"},
        })
    }

    /// CPU time of MinIO, the gateway and the link since their start.
    pub(super) fn cpu_time(&self) -> Result<Duration> {
        [&self.minio, &self.link].into_iter().chain(&self.gateway).map(|server| process::cpu_time(server.pid())).sum()
    }

    /// Requests since the start, by S3 action.
    pub(super) async fn requests(&mut self) -> Result<BTreeMap<String, u64>> {
        for server in [&mut self.minio, &mut self.link].into_iter().chain(&mut self.gateway) {
            server.ensure_running()?;
        }
        let of_minio = self.scraper.get(self.minio_port, "/minio/metrics/v3/api/requests").await?;
        let of_gateway = self.scraper.get(self.gateway_port, gateway::METRICS_PATH).await?;

        let mut requests = BTreeMap::new();
        let samples = metrics::samples(&of_minio, "minio_api_requests_total");
        for sample in samples.chain(metrics::samples(&of_gateway, gateway::REQUESTS_METRIC)) {
            *requests.entry(sample.label("name").unwrap_or("other").to_owned()).or_default() += sample.value as u64;
        }
        Ok(requests)
    }
}
