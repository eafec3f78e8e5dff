//! A MinIO bucket behind a slow link.

use super::{
    metrics::{self, Scraper},
    server::{Server, free_port, isolated},
};
use anyhow::Result;
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs, path::Path};

const NAME: &str = "bench";
const ACCESS_KEY: &str = "bench";

pub(super) struct Bucket {
    link: Server,
    minio: Server,
    link_port: u16,
    minio_port: u16,
    secret_key: String,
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

        let link_port = free_port()?;
        let mut command = isolated(std::env::current_exe()?, directory);
        command.args([
            "link",
            &format!("--to={minio_port}"),
            &format!("--port={link_port}"),
            &format!("--rtt={rtt_ms}"),
        ]);
        let mut link = Server::start(command, &directory.join("link.log"))?;

        let scraper = Scraper::new()?;
        minio.wait_for("MinIO", async || scraper.get(minio_port, "/minio/health/cluster").await).await?;
        link.wait_for("the link", async || scraper.get(link_port, "/minio/health/cluster").await).await?;
        Ok(Self { link, minio, link_port, minio_port, secret_key, scraper })
    }

    /// The section `storage` for both registries. Without redirects, all content passes through the nodes.
    pub(super) fn storage_config(&self) -> Value {
        json!({
            "s3": {
                "bucket": NAME,
                "rootdirectory": "/registry",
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

    /// Requests since the start, by S3 action.
    pub(super) async fn requests(&mut self) -> Result<BTreeMap<String, u64>> {
        self.minio.ensure_running()?;
        self.link.ensure_running()?;
        let text = self.scraper.get(self.minio_port, "/minio/metrics/v3/api/requests").await?;

        let mut requests = BTreeMap::new();
        for sample in metrics::samples(&text, "minio_api_requests_total") {
            *requests.entry(sample.label("name").unwrap_or("other").to_owned()).or_default() += sample.value as u64;
        }
        Ok(requests)
    }
}
