//! The cluster of one row, and what its clients and its operator can see.

use super::{Condition, History, NODES, Row};
use crate::{
    clients::check_tag,
    disaster::{Bucket, LIMIT, copied, ctl, start_with},
};
use anyhow::{Result, ensure};
use flotilla_tests::{
    cluster::{Cluster, Node},
    relay::Line,
    wait::in_time,
    wait_for, wait_in_time,
};
use http::Method;
use serde_json::Value;
use std::time::Duration;

/// Time within which `docs/outages.md` promises pulls.
const PULLS_WITHIN: Duration = Duration::from_secs(30);
/// Time within which `docs/second-store.md` promises that the status shows a fault of a store.
const NOTICED_WITHIN: Duration = Duration::from_secs(60);

pub(super) struct Site {
    /// The nodes are lost in their order.
    pub(super) cluster: Cluster,
    /// The stores in the roles that they have before the failure.
    pub(super) primary: Store,
    pub(super) secondary: Store,
    /// The tags that must survive, with their digests.
    promised: Vec<(String, String)>,
}

pub(super) struct Store {
    bucket: Bucket,
    pub(super) driver: Value,
}

impl Store {
    async fn start(root: &str) -> Self {
        let bucket = Bucket::start().await;
        Self { driver: bucket.driver_with_root(root), bucket }
    }

    pub(super) fn set(&self, condition: Condition) {
        self.bucket.way.set(if condition == Condition::Hanging { Line::Silent } else { Line::FAST });
        self.bucket.refuse("AccessDenied", move |_| condition == Condition::Refusing);
        self.bucket.content.remove(|_| condition == Condition::Emptied);
    }
}

impl Site {
    pub(super) async fn with_history(history: History) -> Self {
        // Without a cache, each pull needs a store.
        let cluster =
            Cluster::builder().nodes(NODES).sections("blobcache: {disk: 'off', memory: 'off'}\n").prepare().unwrap();
        let mut site = Self {
            cluster,
            primary: Store::start("/a").await,
            secondary: Store::start("/b").await,
            promised: Vec::new(),
        };
        start_with(&mut site.cluster, &site.primary.driver, Some(&site.secondary.driver)).await;
        site.push("old").await;
        site.survivor().ask(&["store", "status", "--wait"]).await;

        match history {
            History::Fresh => {}
            History::Switched => {
                site.survivor().ask(&["store", "switch"]).await;
                std::mem::swap(&mut site.primary, &mut site.secondary);
            }
            History::Restored => {
                // A node that stops archives its last changes.
                site.survivor_mut().stop().await.unwrap();
                site.lose_nodes(NODES);
                site.start_stopped_nodes().await;
            }
        }
        site.wait_until_healthy().await;
        site
    }

    /// Lets everything in the row fail at once.
    pub(super) async fn fail(&mut self, row: Row) {
        let leader = self.cluster.leader().await;
        self.cluster.nodes.swap(0, leader);

        self.push("new").await;
        crate::accidents::archived(self.survivor()).await;
        copied(self.survivor()).await;
        // Nothing is promised for this tag, as it is within the lag. But it must not harm the image whose blob it pushes again.
        self.survivor().client().push_image("team/app", "within-lag", "old").await.unwrap();

        self.lose_nodes(row.lost_nodes);
        self.primary.set(row.primary);
        self.secondary.set(row.secondary);
    }

    fn lose_nodes(&mut self, count: usize) {
        self.cluster.nodes[..count].iter_mut().for_each(Node::kill);
        (0..count).for_each(|number| self.cluster.wipe(number).unwrap());
    }

    pub(super) async fn start_stopped_nodes(&mut self) {
        for node in &mut self.cluster.nodes {
            if !node.is_running() {
                node.start().unwrap();
            }
        }
        self.cluster.wait_ready().await;
    }

    /// The node that is lost last. The operator works on it.
    pub(super) fn survivor(&self) -> &Node {
        &self.cluster.nodes[NODES - 1]
    }

    pub(super) fn survivor_mut(&mut self) -> &mut Node {
        &mut self.cluster.nodes[NODES - 1]
    }

    pub(super) async fn push(&mut self, tag: &str) {
        let digest = self.survivor().client().push_image("team/app", tag, tag).await.unwrap();
        self.promised.push((tag.to_owned(), digest));
    }

    /// Pulls as containerd does behind a load balancer.
    pub(super) async fn pull_all(&self) -> Result<()> {
        let node = self.survivor();
        ensure!(node.is_ready().await, "the load balancer leaves the node out");
        for (tag, digest) in &self.promised {
            let head = node.client().send(Method::HEAD, &format!("/v2/team/app/manifests/{tag}")).await?;
            assert_ne!(head.status, 404, "{tag} is said not to exist");
            head.expect(200)?;
            assert_eq!(check_tag("team/app", tag, std::slice::from_ref(&node.http)).await?, *digest);
        }
        Ok(())
    }

    pub(super) async fn wait_for_pulls(&self) {
        wait_in_time("pulls by tag", PULLS_WITHIN, || async { self.pull_all().await.ok() }).await;
    }

    async fn is_healthy(&self) -> bool {
        ctl(self.survivor(), "status --check").await.0 == 0
    }

    pub(super) async fn wait_until_healthy(&self) {
        wait_for("a healthy cluster", LIMIT, || async { self.is_healthy().await.then_some(()) }).await;
    }

    pub(super) async fn wait_until_unhealthy(&self) {
        wait_in_time("a reported problem", NOTICED_WITHIN, || async { (!self.is_healthy().await).then_some(()) }).await;
    }

    pub(super) async fn wait_for_honest_status(&self) {
        wait_for("a status that agrees with the drills", in_time(NOTICED_WITHIN), || async {
            (!self.is_healthy().await || self.drill_both_stores().await.is_ok()).then_some(())
        })
        .await;
    }

    pub(super) async fn drill_both_stores(&self) -> Result<()> {
        for arguments in [&["--drill", "--hash", "--second"][..], &["--drill", "--hash"]] {
            let (code, page) = self.survivor().command("restore", arguments).await;
            ensure!(code == 0, "{arguments:?}: {page}");
        }
        Ok(())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in &self.cluster.nodes {
                let log = node.log_text();
                let lines = Vec::from_iter(log.lines().filter(|line| line.contains("flotilla_node::")));
                println!("end of the log of {}:\n{}", node.cluster, lines[lines.len().saturating_sub(25)..].join("\n"));
            }
        }
    }
}
