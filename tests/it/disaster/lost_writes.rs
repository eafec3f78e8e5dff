//! A first store that loses writes which it has acknowledged, alone or together with the disks.

use super::*;
use crate::accidents::archived;
use flotilla_tests::relay::Line;
use http::Method;
use std::{
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// The scrub would need hours to reach an object, as in a large registry.
const SLOW_SCRUB: &str = "gc: {scrub: 1}\n";

async fn is_healthy(node: &Node) -> bool {
    ctl(node, "status --check").await.0 == 0
}

async fn wait_until_healthy(node: &Node) {
    wait_for("a healthy cluster", LIMIT, || async { is_healthy(node).await.then_some(()) }).await;
}

/// Returns a function that removes all objects that are written from now on.
fn checkpoint(bucket: &Bucket) -> impl Fn() {
    let kept = bucket.content.objects();
    move || _ = bucket.content.remove(|name| !kept.contains_key(name))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_layers_are_reported_with_and_without_a_restart() {
    let bucket = Bucket::start().await;
    let mut cluster = Cluster::builder().nodes(1).redirects().sections(SLOW_SCRUB).prepare().unwrap();
    start_with(&mut cluster, &bucket.driver(), None).await;
    push(&cluster.client(), "old", 1_000).await;

    for (tag, length, restarts) in [("crash", 1_001, true), ("running", 1_002, false)] {
        archived(&cluster.nodes[0]).await;
        let lose_writes = checkpoint(&bucket);
        let layer = push(&cluster.client(), tag, length).await;
        archived(&cluster.nodes[0]).await;

        if restarts {
            cluster.nodes[0].kill();
            lose_writes();
            cluster.restart(0).await.unwrap();
        } else {
            lose_writes();
        }

        let node = &cluster.nodes[0];
        let broken = says(node, "broken", &format!("team/app:{tag}")).await;
        assert!(!broken.contains("team/app:old") && !is_healthy(node).await, "{broken}");
        assert_eq!(node.client().send(Method::HEAD, &layer).await.unwrap().status, 404);

        push(&node.client(), tag, length).await;
        assert!(!ctl(node, "broken").await.1.contains("team/app"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_object_is_tried_again_without_another_listing_of_the_store() {
    let bucket = Bucket::start().await;
    let mut cluster = Cluster::builder().nodes(1).sections(SLOW_SCRUB).prepare().unwrap();
    start_with(&mut cluster, &bucket.driver(), None).await;
    push(&cluster.client(), "v1", 1_234).await;
    cluster.nodes[0].stop().await.unwrap();

    let (layer, _) = bucket.content.objects().into_iter().find(|(_, length)| *length == 1_234).unwrap();
    let whole_store = format!("prefix={}/", layer.rsplitn(4, '/').last().unwrap());
    let [reads, listings] = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
    let counters = (reads.clone(), listings.clone());
    bucket.set_fault(move |asked| {
        let target = percent_encoding::percent_decode_str(&asked.uri().to_string()).decode_utf8_lossy().into_owned();
        let is_read = asked.method() == Method::GET && target.ends_with(&layer);
        counters.0.fetch_add(is_read.into(), Relaxed);
        counters.1.fetch_add(target.split(['?', '&']).any(|part| part == whole_store).into(), Relaxed);
        is_read.then(|| gcs::error(403, "InvalidObjectState").map(full))
    });
    cluster.restart(0).await.unwrap();
    let node = &cluster.nodes[0];

    let listings_after = async |attempts| {
        wait_for("more attempts", LIMIT, || ready((reads.load(Relaxed) >= attempts).then_some(()))).await;
        listings.load(Relaxed)
    };
    says(node, "workers", "InvalidObjectState").await;
    let at_first = listings_after(reads.load(Relaxed) + 1).await;
    assert!(at_first > 0);
    assert_eq!(listings_after(reads.load(Relaxed) + 3).await, at_first);

    bucket.set_fault(|_| None);
    wait_for("the worker to succeed", LIMIT, || async {
        let (_, workers) = ctl(node, "workers").await;
        workers.lines().any(|line| line.split_whitespace().take(2).eq(["store_comparison", "idle"])).then_some(())
    })
    .await;
    assert_eq!(listings.load(Relaxed), at_first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_backup_does_not_block_a_start_and_is_replaced() {
    let bucket = Bucket::start().await;
    let mut cluster = Cluster::builder().nodes(1).prepare().unwrap();
    start_with(&mut cluster, &bucket.driver(), None).await;
    push(&cluster.client(), "v1", 1_000).await;
    cluster.nodes[0].stop().await.unwrap();

    let mut unreadable = bucket.content.objects();
    unreadable.retain(|name, _| name.contains("/log/") || name.contains("/snapshot/"));
    bucket.set_fault(move |asked| {
        let path = percent_encoding::percent_decode_str(asked.uri().path()).decode_utf8_lossy();
        let fails = asked.method() == Method::GET && unreadable.keys().any(|name| path.ends_with(name));
        fails.then(|| gcs::error(500, "InternalError").map(full))
    });

    cluster.restart(0).await.unwrap();
    assert_served(&cluster, &["v1"]).await;
    let node = &cluster.nodes[0];
    node.wait_log("the archive continues with a new snapshot").await;
    wait_for("a drill", LIMIT, || async { (node.command("restore", &["--drill"]).await.0 == 0).then_some(()) }).await;
}

/// Returns a function that brings these folders back to their present content.
fn snapshot_of(folders: Vec<PathBuf>) -> impl FnOnce() {
    for folder in &folders {
        let copy = Command::new("cp").arg("-a").arg(folder).arg(folder.with_extension("snapshot")).status();
        assert!(copy.unwrap().success());
    }
    move || {
        for folder in &folders {
            fs::remove_dir_all(folder).unwrap();
            fs::rename(folder.with_extension("snapshot"), folder).unwrap();
        }
    }
}

/// A machine with its metadata and its first store, which was restored from a snapshot. Only the second store has the tag `new`.
struct RolledBack {
    cluster: Cluster,
    second: Bucket,
}

impl RolledBack {
    async fn new(sections: &str) -> Self {
        Self::after(sections, async |_| {}).await
    }

    /// `event` happens to the stopped node after the snapshot.
    async fn after(sections: &str, event: impl AsyncFnOnce(&mut Cluster)) -> Self {
        let second = Bucket::start().await;
        let mut cluster = Cluster::builder().nodes(1).sections(sections).prepare().unwrap();
        let first = folder(&cluster, "first");
        start_with(&mut cluster, &directory(&first), Some(&second.driver())).await;
        push(&cluster.client(), "old", 1_000).await;
        copied(&cluster.nodes[0]).await;

        cluster.nodes[0].stop().await.unwrap();
        let roll_back = snapshot_of(vec![first, cluster.nodes[0].data.clone()]);

        event(&mut cluster).await;
        cluster.restart(0).await.unwrap();
        cluster.nodes[0].ask(&["store", "status", "--wait"]).await;
        push(&cluster.client(), "new", 1_001).await;
        copied(&cluster.nodes[0]).await;
        cluster.nodes[0].kill();
        roll_back();
        Self { cluster, second }
    }

    async fn with_conflict() -> Self {
        Self::new("").await.start_other_history().await
    }

    /// Starts the node without its second store, and pushes the tag `other`. Then the store returns.
    async fn start_other_history(mut self) -> Self {
        self.second.way.set(Line::Cut);
        self.cluster.restart(0).await.unwrap();
        push(&self.cluster.client(), "other", 1_002).await;
        self.second.way.set(Line::FAST);

        says(&self.cluster.nodes[0], "status", "the second store has changes that this cluster is missing").await;
        self.assert_serves_only_pulls().await;
        self
    }

    async fn assert_serves_only_pulls(&self) {
        assert_served(&self.cluster, &["old", "other"]).await;
        let upload = self.cluster.client().send(Method::POST, "/v2/team/app/blobs/uploads/").await.unwrap();
        assert_eq!(upload.status, 503);
    }

    async fn run(&mut self, command: &str, arguments: &[&str]) -> (i32, String) {
        self.cluster.nodes[0].stop().await.unwrap();
        self.cluster.nodes[0].command(command, arguments).await
    }

    /// Starts the node, and waits until the first store alone has these tags.
    async fn assert_continues_with(&mut self, tags: &[&str]) {
        self.cluster.restart(0).await.unwrap();
        assert_served(&self.cluster, tags).await;
        push(&self.cluster.client(), "after", 1_003).await;

        let node = &self.cluster.nodes[0];
        archived(node).await;
        let drill = || async { (node.command("restore", &["--drill", "--hash"]).await.0 == 0).then_some(()) };
        wait_for("a drill of the first store", LIMIT, drill).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_takes_the_changes_that_only_the_second_store_has() {
    let mut site = RolledBack::new(SLOW_SCRUB).await;
    site.assert_continues_with(&["old", "new"]).await;
    wait_until_healthy(&site.cluster.nodes[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_automatic_restore_takes_the_newer_backup() {
    let mut site = RolledBack::new("backup: {sync: true}\n").await;
    site.cluster.wipe(0).unwrap();
    site.assert_continues_with(&["old", "new"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_restore_command_takes_the_newer_backup() {
    let mut site = RolledBack::new("").await;
    let (code, page) = site.run("restore", &["--set-aside", "--force"]).await;
    assert!(code == 0 && page.contains("the second store had later changes"), "{page}");
    site.assert_continues_with(&["old", "new"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_lasts_until_the_operator_keeps_the_disk() {
    let mut site = RolledBack::with_conflict().await;
    let (code, page) = ctl(&site.cluster.nodes[0], "store take").await;
    assert!(code == 1 && page.contains("--ignore-archive"), "{page}");

    site.second.way.set(Line::Cut);
    site.cluster.nodes[0].start().unwrap();
    let node = &site.cluster.nodes[0];
    wait_for("a ready node", LIMIT, || async { node.is_ready().await.then_some(()) }).await;
    site.assert_serves_only_pulls().await;
    site.second.way.set(Line::FAST);

    let (code, page) = site.run("recover", &["--accept-loss", "--ignore-archive", "--force"]).await;
    assert_eq!(code, 0, "{page}");
    site.assert_continues_with(&["old", "other"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_ends_when_the_operator_restores_the_second_store() {
    let mut site = RolledBack::with_conflict().await;

    let (code, page) = site.run("restore", &["--set-aside", "--force"]).await;
    assert!(code != 0 && page.contains("different histories"), "{page}");

    let (code, page) = site.run("restore", &["--second", "--set-aside", "--force"]).await;
    assert_eq!(code, 0, "{page}");
    site.assert_continues_with(&["old", "new"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_without_the_second_store_is_a_conflict_until_the_operator_takes_it() {
    let mut site = RolledBack::new("backup: {sync: true}\n").await;
    site.cluster.wipe(0).unwrap();
    let site = site.start_other_history().await;

    let node = &site.cluster.nodes[0];
    node.ask(&["store", "take"]).await;
    wait_until_healthy(node).await;
    push(&node.client(), "after", 1_003).await;
    assert_served(&site.cluster, &["old", "other", "after"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_to_before_a_restore_is_a_conflict() {
    let site = RolledBack::after("backup: {sync: true}\n", async |cluster| cluster.wipe(0).unwrap()).await;
    let mut site = site.start_other_history().await;

    let (code, page) = site.run("restore", &["--second", "--set-aside", "--force"]).await;
    assert_eq!(code, 0, "{page}");
    site.assert_continues_with(&["old", "new"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_does_not_hide_that_the_histories_had_diverged() {
    let mut site = RolledBack::new("backup: {sync: true}\n").await;
    site.second.way.set(Line::Cut);
    site.cluster.restart(0).await.unwrap();

    // The log of the first store grows beyond the end of the second.
    for length in 2_000..2_005 {
        push(&site.cluster.client(), "longer", length).await;
    }
    site.cluster.nodes[0].kill();
    site.cluster.wipe(0).unwrap();
    site.start_other_history().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn taking_the_store_does_not_answer_a_conflict_that_was_not_shown() {
    let restore = async |cluster: &mut Cluster| {
        let (code, page) = cluster.nodes[0].command("restore", &["--second", "--set-aside", "--force"]).await;
        assert_eq!(code, 0, "{page}");
    };
    let mut site = RolledBack::after("", restore).await;

    // With its old disk, the node notices the later cluster by itself.
    site.cluster.restart(0).await.unwrap();
    says(&site.cluster.nodes[0], "status", "the second store has changes that this cluster is missing").await;

    // Without peers, an empty node first asks whether the old cluster has stopped.
    site.cluster.nodes[0].kill();
    site.cluster.wipe(0).unwrap();
    edit(&site.cluster.nodes[0], |config| config["cluster"]["peers"] = json!([]));
    site.cluster.nodes[0].start().unwrap();
    let node = &site.cluster.nodes[0];
    says(node, "status", "If that cluster has stopped for good").await;
    node.ask(&["store", "take"]).await;
    says(node, "status", "which has replaced cluster").await;
}

/// Applied to the state of one history, the entries of another one can turn a layer into garbage.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_do_not_mix_histories_after_a_rollback_to_before_a_switch() {
    let second = Bucket::start().await;
    let mut cluster = Cluster::builder().prepare().unwrap();
    let first = folder(&cluster, "first");
    start_with(&mut cluster, &directory(&first), Some(&second.driver())).await;
    cluster.nodes[0].ask(&["store", "status", "--wait"]).await;
    cluster.nodes.iter_mut().for_each(Node::kill);
    let roll_back = snapshot_of(cluster.nodes.iter().map(|node| node.data.clone()).chain([first.clone()]).collect());

    start_with(&mut cluster, &directory(&first), Some(&second.driver())).await;
    for length in 1_000..1_010 {
        push(&cluster.client(), &format!("v{length}"), length).await;
    }
    cluster.nodes[0].ask(&["store", "status", "--wait"]).await;
    cluster.nodes[0].ask(&["store", "switch"]).await;
    cluster.nodes.iter_mut().for_each(Node::kill);

    roll_back();
    second.way.set(Line::Cut);
    start_with(&mut cluster, &directory(&first), Some(&second.driver())).await;
    let follower = &cluster.nodes[(cluster.leader().await + 1) % 3];
    second.way.set(Line::FAST);

    follower.wait_log("has another history than this node").await;
    assert!((1_000..1_010).all(|length| second.has_object_of(length)));
}
