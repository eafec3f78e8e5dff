//! `flotilla dev --demo`: users, teams and sample images.
//!
//! `samples.yml` lists the content, and `images` builds and pushes it. Only the first policy goes through a node's socket, because
//! there is no admin before it. All else uses the public port, as users would. Two robots stand in for a scanner and for Kubernetes.

mod images;

use super::{
    Options,
    files::{Node, write_whole},
};
use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use flotilla_client::{Registry, admin, text};
use flotilla_metadata::clock;
use flotilla_proto::{
    admin::{
        access::{ApplyPolicy, CreateRobot},
        namespaces::ApplyNamespace,
        ownership::{CreateNamespace, SetNamespaceQuota},
        retention::GetUsage,
    },
    browse::Time,
    trust::Finding,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{Method, header};
use images::{Pusher, SampleRepository};
use rcgen::KeyPair;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs, net::SocketAddr, path::PathBuf, time::Duration};

const USERS: [&str; 4] = ["admin", "owner", "developer", "leaver"];
pub(super) const PASSWORD: &str = "demo";
/// The lowest cost of bcrypt: the password is no secret.
const BCRYPT_COST: u32 = 4;
/// Number of repositories that are filled at once.
const PARALLEL: usize = 8;
const NEARLY_FULL_PERCENT: u64 = 96;
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
struct Samples {
    teams: Vec<Team>,
    nearly_full: String,
    findings: BTreeMap<String, Finding>,
    running: Vec<String>,
    repositories: Vec<SampleRepository>,
}

#[derive(Deserialize)]
struct Team {
    name: String,
    owner: String,
    quota: Option<String>,
    document: Option<String>,
}

/// The folder `demo` in the data directory.
pub(super) struct Demo(PathBuf);

/// The secrets of the robots that report, and what they report. Their file is written last, so it also marks a complete demo.
#[derive(Serialize, Deserialize)]
pub(super) struct Robots {
    scanner: String,
    reporter: String,
    database: Time,
    running: Vec<String>,
}

impl Demo {
    /// `None` unless a demo is asked for, or the directory has one. Without its users, its policy would lock everybody out.
    pub(super) fn open(options: &Options, listen: SocketAddr) -> Result<Option<Self>> {
        let data = &options.data;
        let folder = std::path::absolute(data)?.join("demo");
        let users = folder.join("htpasswd");
        if !options.demo && !users.exists() {
            return Ok(None);
        }
        ensure!(
            listen.ip().is_loopback() || options.expose_demo,
            "everybody knows the passwords of the demo, so it listens only on this machine: add --expose-demo to use {listen}"
        );

        if !users.exists() {
            let has_cluster = data.join("node-1").exists();
            ensure!(
                !has_cluster,
                "{} has a cluster that is no demo: choose another directory with --data",
                data.display()
            );
            let hash = bcrypt::hash(PASSWORD, BCRYPT_COST)?;
            fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
            write_whole(&users, &USERS.map(|user| format!("{user}:{hash}\n")).concat())?;
        }
        Ok(Some(Self(folder)))
    }

    pub(super) fn settings(&self) -> Value {
        json!({"auth": {"htpasswd": {"realm": "demo", "path": self.0.join("htpasswd")}, "local": {"enabled": true}}})
    }

    /// Fills the cluster through a member, unless an earlier start has done so.
    pub(super) async fn fill_once(&self, member: &Node) -> Result<Robots> {
        let file = self.0.join("robots.json");
        if file.exists() {
            return Ok(serde_json::from_str(&text::read(&file, text::FILE_BYTES_MAX)?)?);
        }
        let robots =
            fill(member).await.context("cannot add the samples; begin again with an empty directory for --data")?;
        write_whole(&file, &serde_json::to_string(&robots)?)?;
        Ok(robots)
    }
}

fn log_in(address: SocketAddr, name: &str, password: &str) -> Result<Registry> {
    let credentials = STANDARD.encode(format!("{name}:{password}"));
    Ok(Registry::new(&format!("http://{address}"))?.authorized(&format!("Basic {credentials}"))?)
}

fn operations(registry: &Registry) -> admin::Node {
    admin::Node::Api(admin::Api::new(registry.clone()))
}

async fn post(registry: &Registry, path: &str, body: Value) -> Result<()> {
    let headers = [(header::CONTENT_TYPE, "application/json")];
    let answer =
        registry.raw(Method::POST, &format!("/api/v1/{path}"), &headers, Bytes::from(body.to_string())).await?;
    ensure!(answer.status.is_success(), "{path}: {}", String::from_utf8_lossy(&answer.body));
    Ok(())
}

async fn create_robot(creator: &Registry, name: &str, allow: &str) -> Result<String> {
    let request = CreateRobot { name: name.to_owned(), allow: vec![allow.to_owned()], life: None };
    Ok(operations(creator).ask(request).await?.secret)
}

async fn fill(member: &Node) -> Result<Robots> {
    let samples: Samples = serde_yaml_ng::from_str(include_str!("samples.yml"))?;
    let key = KeyPair::generate()?;
    let indented_key: String = key.public_key_pem().lines().flat_map(|line| ["    ", line, "\n"]).collect();
    let text = format!("{}{indented_key}", include_str!("policy.yml"));
    let socket = member.config.with_file_name("data").join(admin::SOCKET);
    admin::Node::Socket(socket).ask(ApplyPolicy { text, replaces: 0, removes: None }).await?;

    let as_admin = log_in(member.http, "admin", PASSWORD)?;
    let api = operations(&as_admin);
    for Team { name, owner, quota, document } in samples.teams {
        api.ask(CreateNamespace { namespace: name.clone(), owners: vec![owner], quota }).await?;
        if let Some(text) = document {
            api.ask(ApplyNamespace { namespace: name, text, replaces: 1, removes: None }).await?;
        }
    }

    create_robot(&log_in(member.http, "leaver", PASSWORD)?, "sample-ci", "pay/**:pull,push").await?;
    let robots = Robots {
        scanner: create_robot(&as_admin, "sample-scanner", "**:scan").await?,
        reporter: create_robot(&as_admin, "sample-reporter", "**:report").await?,
        database: Time(clock::wall_ms()),
        running: samples.running,
    };

    let scanner = log_in(member.http, "sample-scanner", &robots.scanner)?;
    let pusher = Pusher { registry: as_admin, scanner, database: robots.database, key, findings: samples.findings };
    stream::iter(&samples.repositories).map(Ok).try_for_each_concurrent(PARALLEL, |sample| pusher.fill(sample)).await?;

    let used = api.ask(GetUsage { path: samples.nearly_full.clone() }).await?.total.bytes;
    let quota = format!("{}kB", used * 100 / NEARLY_FULL_PERCENT / 1_000);
    api.ask(SetNamespaceQuota { namespace: samples.nearly_full, quota }).await?;
    robots.report(member.http).await?;
    Ok(robots)
}

impl Robots {
    /// The scanner only asks for work. It makes up no findings for the images that a user pushes.
    async fn report(&self, address: SocketAddr) -> Result<()> {
        post(&log_in(address, "sample-scanner", &self.scanner)?, "scans", json!({"database": self.database})).await?;
        let reporter = log_in(address, "sample-reporter", &self.reporter)?;
        post(&reporter, "running/sample-cluster", json!({"images": self.running})).await
    }

    /// Without this, the status would soon miss both robots.
    pub(super) async fn keep_reporting(self, address: SocketAddr) {
        let mut ticks = tokio::time::interval(REPORT_INTERVAL);
        loop {
            ticks.tick().await;
            // The user may have killed nodes or deleted these robots, and the status shows that.
            _ = self.report(address).await;
        }
    }
}
