//! kill -9 during a push: docker's push succeeds, no acknowledged content is lost, and all nodes agree afterwards.

use crate::{
    churn::{number, seed},
    clients::check_tag,
    garage, on_garage,
};
use flotilla_tests::{
    churn::{report::Report, tags::Tags},
    cluster::{Cluster, Node},
    dockerd::{Dockerd, clis},
    haproxy::Haproxy,
    http::{digest_of, full, manifest},
    images::Layout,
    in_time, is_timed,
    process::{Process, run},
    relay::{Line, Relay},
    wait_for,
};
use rustix::process::Signal;
use std::{
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};
use tempfile::TempDir;

/// Size of the layer. The node is killed after more than `PART` of it has arrived.
const LAYER: u64 = 120 << 20;
const PART: u64 = 20 << 20;

#[tokio::test]
#[ignore = "needs root, docker, garage, haproxy, skopeo, ss"]
async fn dockers_push_survives_kill_9_of_the_leader() {
    kill_while_docker_pushes(true).await;
}

#[tokio::test]
#[ignore = "needs root, docker, garage, haproxy, skopeo, ss"]
async fn dockers_push_survives_kill_9_of_the_node_that_serves_its_patch() {
    kill_while_docker_pushes(false).await;
}

async fn kill_while_docker_pushes(leader: bool) {
    let store = garage().await;
    let engine = Dockerd::start().await.unwrap();
    let mut cluster = on_garage(&store).await.start().await.unwrap();
    let balancer = Haproxy::start(&cluster.addresses()).await.unwrap();
    let (cli, _) = clis().into_iter().next().expect("a docker CLI");

    // Content acknowledged before the failure must still exist afterwards.
    let earlier = cluster.client().push_image("team/earlier", "v1", "earlier").await.unwrap();
    let dir = TempDir::new().unwrap();
    let layout = Layout::image(&dir.path().join("image"), 300, &[LAYER]).unwrap();
    let relay = Relay::start(&balancer.listen).await.unwrap();
    relay.hold_after(2 * PART);
    let image = format!("{}/team/large:v1", relay.listen);
    let archive = dir.path().join("image.tar");
    let mut convert = Command::new("skopeo");
    let target = format!("docker-archive:{}:{image}", archive.display());
    run(convert.args(["--insecure-policy", "copy", &layout.source(), &target]), Duration::from_secs(120))
        .await
        .unwrap();
    engine.docker(&cli, &["load", "-q", "-i", &archive.display().to_string()]).await.unwrap();

    let mut command = engine.command(&cli);
    let mut push = Process::start("docker push", command.args(["push", &image]), &dir.path().join("push.log")).unwrap();
    // In the middle of the push: a node has received a part of it on one connection, and most of the layer is left.
    relay.wait_held().await;
    let serving = wait_for("a node to receive the layer", Duration::from_secs(60), || async {
        for (number, node) in cluster.nodes.iter().enumerate() {
            if received(&node.http).await > PART {
                return Some(number);
            }
        }
        None
    })
    .await;
    let victim = if leader { cluster.leader().await } else { serving };
    assert!(push.is_running(), "the push was over too soon: {}", push.log_text());
    cluster.nodes[victim].kill();
    relay.set(Line::FAST);

    let status = push.wait(Duration::from_secs(300)).await.unwrap();
    assert!(status.success(), "docker push: {status}\n{}", push.log_text());
    let survivors: Vec<_> = (0..3).filter(|number| *number != victim).collect();
    let addresses: Vec<_> = survivors.iter().map(|number| cluster.nodes[*number].http.clone()).collect();
    let pushed = check_tag("team/large", "v1", &addresses).await.unwrap();
    assert_eq!(check_tag("team/earlier", "v1", &addresses).await.unwrap(), earlier);
    for address in &addresses {
        let local = engine.docker(&cli, &["image", "ls", "-aq"]).await.unwrap();
        let ids: Vec<_> = local.split_whitespace().collect();
        engine.docker(&cli, &[&["rmi", "-f"], ids.as_slice()].concat()).await.unwrap();
        engine.docker(&cli, &["pull", "-q", &format!("{address}/team/large@{pushed}")]).await.unwrap();
    }
    cluster.restart(victim).await.unwrap();
    cluster.wait_equal_hash().await;
    assert_eq!(check_tag("team/large", "v1", &cluster.addresses()).await.unwrap(), pushed);
    engine.stop().await.unwrap();
}

/// Largest number of bytes received on one of the open connections to this address.
async fn received(address: &str) -> u64 {
    let port = address.rsplit(':').next().expect("host:port");
    let mut command = Command::new("ss");
    let text = run(command.args(["-Htni", "sport", "=", &format!(":{port}")]), Duration::from_secs(10)).await.unwrap();
    let counts = text.split_whitespace().filter_map(|word| word.strip_prefix("bytes_received:")?.parse().ok());
    counts.max().unwrap_or(0)
}

/// Longest interruption of writes after the leader was killed or hangs.
const INTERRUPTED_MAX: Duration = Duration::from_secs(2);
/// Number of killed leaders from which on the times below are checked; a few say little about them.
const MANY: usize = 100;
const MEDIAN: Duration = Duration::from_millis(600);
const WORST: Duration = Duration::from_millis(1500);

/// Time until another node takes a write that begins now. `tag` is new, so that the write cannot be skipped.
async fn first_write(node: &Node, tag: &str) -> Duration {
    let begun = Instant::now();
    let (client, body) = (node.client(), manifest(&digest_of(b"{}"), 2, &[]));
    wait_for("a write", Duration::from_secs(30), || async {
        client.put_manifest("team/app", tag, body.as_bytes()).await.ok()
    })
    .await;
    begun.elapsed()
}

/// Most connections per second that all other nodes together may open to a dead node: heartbeats every 100 ms, and appends with
/// their own pause.
const DIALS_PER_SECOND_MAX: usize = 60;
/// Most warnings about these connections: one from each place in openraft that makes them.
const WARNINGS_MAX: usize = 5;

#[tokio::test]
async fn a_node_that_is_away_is_dialled_now_and_then() {
    const LOOK: Duration = Duration::from_secs(5);
    let mut cluster = Cluster::builder().start().await.unwrap();
    let leader = cluster.leader().await;
    let away = (leader + 1) % 3;
    cluster.nodes[away].kill();
    // Accepts every connection and closes it immediately.
    let door = tokio::net::TcpListener::bind(&cluster.nodes[away].cluster).await.unwrap();
    // New log entries for the dead node, so that the leader tries appends too.
    cluster.nodes[leader].client().push_image("team/app", "v1", "first").await.unwrap();
    let mut dials = 0;
    let counting = async {
        loop {
            drop(door.accept().await.unwrap());
            dials += 1;
        }
    };
    tokio::time::timeout(LOOK, counting).await.expect_err("it counts until the time is over");
    println!("{dials} connections in {LOOK:?} to a node that is away");
    assert!(dials > 0, "nobody looks for the node");
    assert!(dials <= DIALS_PER_SECOND_MAX * LOOK.as_secs() as usize, "{dials} connections in {LOOK:?}");
    let log = cluster.nodes[leader].log_text();
    assert!(log.matches("Unreachable node").count() <= WARNINGS_MAX, "every attempt is logged: {log}");
    drop(door);
    cluster.restart(away).await.unwrap();
    cluster.wait_equal_hash().await;
}

#[tokio::test]
async fn what_was_acknowledged_survives_kill_9_of_all_nodes() {
    let mut cluster = Cluster::builder().start().await.unwrap();
    let mut digests = Vec::new();
    for number in 0..20 {
        let tag = format!("v{number}");
        digests.push((cluster.client().push_image("team/app", &tag, &tag).await.unwrap(), tag));
    }
    for node in &mut cluster.nodes {
        node.kill();
    }
    for node in &mut cluster.nodes {
        node.start().unwrap();
    }
    cluster.wait_ready().await;
    for (digest, tag) in digests {
        assert_eq!(check_tag("team/app", &tag, &cluster.addresses()).await.unwrap(), digest);
    }
    cluster.wait_equal_hash().await;
}

mod deadlines {
    use super::*;

    /// Kills the leader `FLOTILLA_FAILOVERS` times, by default 5 times, then lets one hang.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn writes_resume_within_two_seconds_of_losing_the_leader() {
        let mut cluster = Cluster::builder().start().await.unwrap();
        cluster.client().push_blob("team/app", &digest_of(b"{}"), full(b"{}".as_slice().into())).await.unwrap();
        let report = Arc::new(Report::default());
        let tags = Tags::new(cluster.addresses(), report.clone()).await.unwrap();
        let load = tags.start(seed(), Duration::from_millis(130));
        let mut times = Vec::new();
        for kill in 0..number("FLOTILLA_FAILOVERS").unwrap_or(5) {
            let leader = cluster.leader().await;
            cluster.nodes[leader].kill();
            let survivor = &cluster.nodes[(leader + 1) % 3];
            times.push(first_write(survivor, &format!("v{kill}")).await);
            let members = survivor.status().await.unwrap().members;
            assert!(members.iter().filter(|member| member["role"] == "leader").count() <= 1, "{members:#?}");
            cluster.restart(leader).await.unwrap();
        }
        let leader = cluster.leader().await;
        cluster.nodes[leader].process().signal(Signal::STOP);
        let hung = first_write(&cluster.nodes[(leader + 1) % 3], "hung").await;
        cluster.nodes[leader].process().signal(Signal::CONT);
        cluster.wait_ready().await;
        drop(load);
        let answered = tags.check().await;
        times.sort_unstable();
        let (median, worst) = (times[times.len() / 2], times[times.len() - 1]);
        println!(
            "{} leaders killed: writes resumed after {median:?} in the median, {worst:?} at most; after {hung:?} when the \
         leader hung; {answered} requests on shared tags",
            times.len()
        );
        assert!(worst.max(hung) < in_time(INTERRUPTED_MAX), "{worst:?}, {hung:?}");
        assert!(!is_timed() || times.len() < MANY || median <= MEDIAN && worst <= WORST, "{times:?}");
        assert!(report.violations().is_empty(), "{:#?}", report.violations());
        cluster.wait_equal_hash().await;
    }
}
