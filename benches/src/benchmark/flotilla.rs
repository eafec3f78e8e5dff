//! Three Flotilla nodes on modelled volumes, with a large metadata database and a backlog of garbage.

use super::{
    Options,
    bucket::{self, Bucket},
    cluster::Cluster,
    disk::{DiskModel, Volume},
    gateway::OBJECT_BYTES,
    metrics::{self, Scraper},
    node::{Certificate, NODES, Node},
    phases::WARMUP,
    server::{free_port, isolated, run_to_end},
};
use crate::{progress, results::DiskUsage};
use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Time for which the garbage must last beyond the warm-up and the phase: the workers wake up, and the last operations end.
const GARBAGE_MARGIN: Duration = Duration::from_secs(25);
/// The cluster counts as idle if the bucket gets at most this many requests in this time.
const IDLE_REQUESTS_MAX: u64 = 10;
const IDLE_INTERVAL: Duration = Duration::from_secs(3);
const COMPARISON_MAX: Duration = Duration::from_secs(900);
const DELETED_METRIC: &str = "flotilla_gc_objects_deleted_total";

pub(super) struct Flotilla {
    nodes: Vec<Node>,
    /// In the order of `nodes`.
    members: Vec<Member>,
    programs: Programs,
    scraper: Scraper,
    live_blobs: u64,
    dead_blobs: u64,
}

/// The parts that only a Flotilla node has.
struct Member {
    volume: Volume,
    metrics_port: u16,
}

pub(super) struct Programs {
    pub server: PathBuf,
    pub ctl: PathBuf,
    pub seed: PathBuf,
}

impl Flotilla {
    /// Returns when all nodes are voters. Garbage collection is paused.
    pub(super) async fn start(
        options: &Options,
        bucket: &mut Bucket,
        certificate: &Certificate,
        directory: &Path,
    ) -> Result<Self> {
        let gc_time = WARMUP + options.seconds + GARBAGE_MARGIN;
        let mut cluster = Self {
            nodes: Vec::new(),
            members: Vec::new(),
            programs: options.flotilla_programs(),
            scraper: Scraper::new()?,
            live_blobs: options.blobs,
            dead_blobs: gc_time.as_secs() * u64::from(options.gc_rate),
        };

        let disk = DiskModel::compile(options.disk, directory).await?;
        let raft_ports = (0..NODES).map(|_| free_port()).collect::<Result<Vec<_>>>()?;
        for (index, raft_port) in raft_ports.iter().enumerate() {
            let mut node = Node::new(directory.join(format!("node{index}")), bucket, certificate)?;
            let member = Member { volume: disk.volume(&node.directory)?, metrics_port: free_port()? };

            node.config["http"]["debug"] = json!({"addr": format!("127.0.0.1:{}", member.metrics_port)});
            node.config["cluster"] = json!({
                "name": "bench",
                "datadir": node.directory.join("data"),
                "addr": format!("127.0.0.1:{raft_port}"),
                "advertise": format!("127.0.0.1:{raft_port}"),
                "peers": [format!("127.0.0.1:{}", raft_ports[0])],
                "bootstrapexpect": 1,
            });
            node.config["gc"] = gc_config(options.gc_rate);
            // The backup window follows `gc.deletedelay`. With a short delay, it would write a snapshot every few seconds.
            node.config["backup"] = json!({"enabled": false});

            cluster.nodes.push(node);
            cluster.members.push(member);
        }

        let title = format!("flotilla: seeding {} live and {} dead blobs", cluster.live_blobs, cluster.dead_blobs);
        progress::step(&title, cluster.seed_first_node(bucket)).await?;
        progress::step("flotilla: forming the cluster", cluster.form()).await?;
        progress::step("flotilla: waiting for the leader to check the bucket", cluster.wait_for_comparison(bucket))
            .await?;
        Ok(cluster)
    }

    async fn seed_first_node(&mut self, bucket: &mut Bucket) -> Result<()> {
        // The first start creates the database that `seed` fills.
        self.start_node(0).await?;
        let node = &mut self.nodes[0];
        node.shut_down();

        // `seed` writes the objects as sparse files, from which the gateway takes their keys.
        let objects = tempfile::tempdir_in(&node.directory)?;
        let scratch = json!({"filesystem": {"rootdirectory": objects.path().join(bucket::ROOT)}});
        let storage = std::mem::replace(&mut node.config["storage"], scratch);
        let mut seed = isolated(&self.programs.seed, &node.directory);
        seed.args(["metadata", "--config"]).arg(node.write_config()?);
        seed.args([format!("--live={}", self.live_blobs), format!("--dead={}", self.dead_blobs)]);
        seed.args([format!("--objects={}", self.live_blobs), format!("--size={OBJECT_BYTES}")]);
        run_to_end(seed).await?;
        node.config["storage"] = storage;
        bucket.restart_gateway(Some(objects.path())).await?;

        // The seeded blobs are not in the Raft log. After a recovery, a new node gets a snapshot instead of the log.
        let mut recover = isolated(&self.programs.server, &node.directory);
        recover.args(["recover", "--accept-loss", "--ignore-archive"]).arg(node.write_config()?);
        run_to_end(recover).await.map(drop)
    }

    async fn form(&mut self) -> Result<()> {
        for index in 0..NODES {
            self.start_node(index).await?;
        }
        run_to_end(self.ctl()(&["cluster", "voters", &NODES.to_string()])).await?;

        let ctl = self.ctl();
        let all_vote = async || {
            let status: Value = serde_json::from_str(&run_to_end(ctl(&["status", "--json"])).await?)?;
            let members = status["members"].as_array().context("the status has no members")?;
            let voters = members.iter().filter(|member| member["voter"] == true).count();
            ensure!(voters == NODES, "the cluster has {voters} voters");
            Ok(())
        };
        self.nodes[0].server()?.wait_for("all nodes to become voters", all_vote).await
    }

    /// A new leader compares its metadata with a listing of the whole bucket. That must not run into the first phase.
    async fn wait_for_comparison(&self, bucket: &mut Bucket) -> Result<()> {
        let deadline = Instant::now() + COMPARISON_MAX;
        let mut requests_before = 0;
        loop {
            let requests: u64 = bucket.requests().await?.values().sum();
            let is_idle = requests_before > 0 && requests - requests_before <= IDLE_REQUESTS_MAX;
            if is_idle {
                break;
            }
            ensure!(Instant::now() < deadline, "the nodes keep sending requests to the bucket without any load");

            requests_before = requests;
            sleep(IDLE_INTERVAL).await;
        }

        let suspects = self.metric(&self.members[0], "flotilla_gc_suspects_marked_total").await?;
        ensure!(suspects == 0.0, "the leader has not found the objects of {suspects} seeded blobs");
        Ok(())
    }

    async fn start_node(&mut self, index: usize) -> Result<()> {
        let node = &mut self.nodes[index];
        let member = &self.members[index];
        let mut command = isolated(&self.programs.server, &node.directory);
        member.volume.attach_to(&mut command);
        node.start(command).await?;

        let server = node.server()?;
        member.volume.verify_attached(server.pid())?;
        let is_ready = async || self.scraper.get(member.metrics_port, "/readyz").await;
        server.wait_for("a node to become ready", is_ready).await.map(drop)
    }

    /// Returns a function that builds `flotillactl` commands for the first node.
    fn ctl(&self) -> impl Fn(&[&str]) -> Command + use<> {
        let program = self.programs.ctl.clone();
        let directory = self.nodes[0].directory.clone();
        move |arguments| {
            let mut command = isolated(&program, &directory);
            command.args(arguments).arg("--data").arg(directory.join("data"));
            command
        }
    }

    async fn metric(&self, member: &Member, name: &str) -> Result<f64> {
        let text = self.scraper.get(member.metrics_port, "/metrics").await?;
        let values = metrics::samples(&text, name).map(|sample| sample.value);
        values.reduce(|sum, value| sum + value).with_context(|| format!("the node has no metric {name}"))
    }
}

fn gc_config(rate: u32) -> Value {
    json!({
        "rate": rate,
        // Objects are deleted within the phase, and the deletion limit does not pause the collection.
        "unsafedelays": true,
        "deletedelay": "1s",
        "breaker": "off",
        // The seeded objects have no content, which the scrub and the rehash would report.
        "scrub": 1,
        "rehash": "off",
        "recount": "off",
    })
}

impl Cluster for Flotilla {
    const HAS_ONLINE_GC: bool = true;

    fn nodes(&mut self) -> &mut [Node] {
        &mut self.nodes
    }

    fn notes(&self) -> Vec<String> {
        vec![
            format!(
                "Its metadata database starts with {} live blobs and {} unreferenced ones. Their objects are \
                 emulated: a proxy in front of MinIO answers the requests that list and delete them.",
                self.live_blobs, self.dead_blobs
            ),
            "Its disks are a model that delays fsyncs. Reads and writes that are never synced, such as those of the blob \
             cache, are not limited."
                .to_owned(),
            "Garbage collection is paused outside of its phase. The metadata backup, the scrub and the recount are off."
                .to_owned(),
        ]
    }

    async fn leader(&self) -> Result<usize> {
        for (index, member) in self.members.iter().enumerate() {
            if self.metric(member, "flotilla_raft_is_leader").await? > 0.0 {
                return Ok(index);
            }
        }
        bail!("the cluster has no leader")
    }

    fn disk_usage(&self) -> Result<Option<DiskUsage>> {
        let mut total = DiskUsage::default();
        for member in &self.members {
            let usage = member.volume.usage()?;
            total.fsyncs += usage.fsyncs;
            total.synced_pages += usage.synced_pages;
            total.ios += usage.ios;
        }
        Ok(Some(total))
    }

    async fn resume_gc(&mut self) -> Result<()> {
        run_to_end(self.ctl()(&["gc", "resume"])).await?;

        let scraper = &self.scraper;
        let port = self.members[0].metrics_port;
        let is_deleting = async || {
            let text = scraper.get(port, "/metrics").await?;
            ensure!(metrics::samples(&text, DELETED_METRIC).any(|sample| sample.value > 0.0), "nothing was deleted");
            Ok(())
        };
        self.nodes[0].server()?.wait_for("garbage collection to begin", is_deleting).await
    }

    async fn pause_gc(&mut self) -> Result<()> {
        run_to_end(self.ctl()(&["gc", "pause", "benchmark"])).await?;
        ensure!(self.blobs_deleted().await? < self.dead_blobs, "the garbage ran out before the end of the phase");
        Ok(())
    }

    async fn blobs_deleted(&self) -> Result<u64> {
        let mut deleted = 0;
        for member in &self.members {
            deleted += self.metric(member, DELETED_METRIC).await? as u64;
        }
        Ok(deleted)
    }
}
