//! Rolling restarts and upgrades behind HAProxy lose no request, and a node that hangs does not hold on to its requests.

use anyhow::{Result, ensure};
use flotilla_proto::metadata::FEATURE_LEVEL;
use flotilla_tests::{
    cluster::next_version,
    cluster::{Cluster, server},
    haproxy::Haproxy,
    http::{Client, Noise, digest_of, empty},
    is_timed, wait_for,
};
use http::{Method, Request, header};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use rustix::process::Signal;
use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    task::JoinSet,
    time::{Instant, interval, sleep_until},
};

const LIMIT: Duration = Duration::from_secs(30);
/// The level of `next_version`.
const NEXT_LEVEL: u32 = FEATURE_LEVEL + 1;
/// Number of clients that push and pull, and the time in which each sends [`ROUND`] requests: 200 requests per second in total.
const CLIENTS: u64 = 10;
const ROUND: u64 = 5;
const PACE: Duration = Duration::from_millis(250);
/// Duration and size of the long pull.
const LONG: Duration = Duration::from_secs(60);
const LAYER: u64 = 60 << 20;

/// Clients that pull and push until they are stopped. They repeat nothing, and every request must succeed.
pub(crate) struct Load {
    done: Arc<AtomicBool>,
    requests: Arc<AtomicU64>,
    tasks: JoinSet<()>,
    began: Instant,
}

impl Load {
    pub(crate) fn start(balancer: &Haproxy) -> Self {
        let (done, requests) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let mut tasks = JoinSet::new();
        for client in 0..CLIENTS {
            tasks.spawn(push_and_pull(client, balancer.listen.clone(), done.clone(), requests.clone()));
        }
        tasks.spawn(pull_over_one_connection(balancer.listen.clone(), done.clone()));
        Self { done, requests, tasks, began: Instant::now() }
    }

    /// Stops the clients and prints the number of their requests. Returns their rate per second.
    pub(crate) async fn end(mut self) -> u64 {
        self.done.store(true, Ordering::SeqCst);
        while let Some(ended) = self.tasks.join_next().await {
            ended.unwrap();
        }
        let (requests, took) = (self.requests.load(Ordering::Relaxed), self.began.elapsed().as_secs());
        println!("{requests} requests in {took} s, none failed");
        requests / took.max(1)
    }
}

async fn push_and_pull(number: u64, address: String, done: Arc<AtomicBool>, requests: Arc<AtomicU64>) {
    let client = Client::new([address]);
    let mut pace = interval(PACE);
    for round in 0.. {
        pace.tick().await;
        if done.load(Ordering::SeqCst) {
            break;
        }
        client.get("/v2/team/app/manifests/v1").await.unwrap();
        client.push_image("team/app", &format!("client{number}"), &format!("{number} {round}")).await.unwrap();
        requests.fetch_add(ROUND, Ordering::Relaxed);
    }
}

/// HAProxy must keep this connection although the nodes close theirs.
async fn pull_over_one_connection(address: String, done: Arc<AtomicBool>) {
    let stream = TcpStream::connect(&address).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    let pulls = async {
        let mut pace = interval(PACE);
        while !done.load(Ordering::SeqCst) {
            pace.tick().await;
            sender.ready().await.unwrap();
            let request = Request::get("/v2/team/app/manifests/v1").header(header::HOST, &address);
            let answer = sender.send_request(request.body(empty()).unwrap()).await.unwrap();
            assert_eq!(answer.status(), 200);
            answer.into_body().collect().await.unwrap();
        }
    };
    tokio::select! {
        () = pulls => {}
        ended = connection => panic!("the balancer has closed the connection: {ended:?}"),
    }
}

/// Pulls a blob of [`LAYER`] bytes so slowly that it takes [`LONG`].
async fn pull_slowly(address: String, digest: String) -> Result<()> {
    let mut stream = TcpStream::connect(&address).await?;
    let request = format!("GET /v2/team/app/blobs/{digest} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    ensure!(line.starts_with("HTTP/1.1 200 "), "{line}");
    while line != "\r\n" {
        line.clear();
        ensure!(stream.read_line(&mut line).await? > 0, "half a head");
    }
    let (began, mut bytes) = (Instant::now(), Vec::with_capacity(LAYER as usize));
    while (bytes.len() as u64) < LAYER {
        let received = stream.read_buf(&mut bytes).await?;
        ensure!(received > 0, "cut after {} bytes and {:?}", bytes.len(), began.elapsed());
        sleep_until(began + LONG.mul_f64(bytes.len() as f64 / LAYER as f64)).await;
    }
    ensure!(digest_of(&bytes) == digest, "wrong bytes");
    Ok(())
}

/// The node with the only open connection.
async fn serving(cluster: &Cluster) -> usize {
    wait_for("one node to serve the pull", LIMIT, || async {
        let mut busy = Vec::new();
        for (number, node) in cluster.nodes.iter().enumerate() {
            if node.metric("flotilla_http_connections").await > 0.0 {
                busy.push(number);
            }
        }
        (busy.len() == 1).then(|| busy[0])
    })
    .await
}

/// Stops a node as an operator would, however long its requests take, and starts `program` in its place.
pub(crate) async fn replace(cluster: &mut Cluster, number: usize, program: PathBuf) {
    let node = &mut cluster.nodes[number];
    let ended = node.process().terminate(LONG + LIMIT).await.unwrap();
    assert!(ended.success(), "{ended}: {}", node.log_text());
    node.program = program;
    cluster.restart(number).await.unwrap();
}

/// Runs `flotillactl cluster upgrade` on a node. Returns its exit code and its output.
async fn upgrade(cluster: &Cluster, number: usize, arguments: &[&str]) -> (Option<i32>, String) {
    let arguments = [&["cluster", "upgrade"], arguments].concat();
    let ended = cluster.nodes[number].operate(&arguments, LIMIT).await.unwrap();
    let (out, err) = (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
    (ended.status.code(), format!("{out}{err}"))
}

/// Waits until a dry run prints `text`. After a start, the nodes need a moment to hear from each other.
async fn until_dry_run_says(cluster: &Cluster, number: usize, text: &str) {
    wait_for(text, LIMIT, || async {
        let (code, said) = upgrade(cluster, number, &["--dry-run"]).await;
        (code == Some(0) && said.contains(text)).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "needs haproxy"]
async fn three_rolling_restarts_and_an_upgrade_behind_haproxy_lose_no_request() {
    let mut cluster = Cluster::builder().start().await.unwrap();
    let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
    let client = cluster.client();
    client.push_image("team/app", "v1", "first").await.unwrap();
    let layer = Noise::new(1, LAYER);
    let digest = layer.digest();
    client.push_blob("team/app", &digest, layer.body()).await.unwrap();

    // On a slow machine, the clients fall behind their pace without any restart.
    let mut undisturbed = None;
    if is_timed() {
        // Its connections end with it, so that the long pull has the only one.
        let own_balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
        let load = Load::start(&own_balancer);
        // This is the length of the measurement, and waits for no condition.
        tokio::time::sleep(Duration::from_secs(20)).await;
        undisturbed = Some(load.end().await);
    }

    let mut pull = JoinSet::new();
    pull.spawn(pull_slowly(balancer.listen.clone(), digest));
    // The node that serves the long pull is the last in each round, so that the others do not have to wait for it.
    let last = serving(&cluster).await;
    let order = [(last + 1) % 3, (last + 2) % 3, last];
    let load = Load::start(&balancer);
    for round in 0..3 {
        for number in order {
            replace(&mut cluster, number, server()).await;
        }
        println!("restart {} is complete after {:?}", round + 1, load.began.elapsed());
    }
    pull.join_next().await.unwrap().unwrap().unwrap();
    let next = next_version();
    for number in order {
        replace(&mut cluster, number, next.clone()).await;
    }
    until_dry_run_says(&cluster, last, &format!("all nodes support level {NEXT_LEVEL}")).await;
    let (code, said) = upgrade(&cluster, last, &[]).await;
    assert!(code == Some(0) && said.contains(&format!("uses feature level {NEXT_LEVEL}")), "{code:?}: {said}");

    let rate = load.end().await;
    if let Some(undisturbed) = undisturbed {
        assert!(rate * 10 >= undisturbed * 9, "the restarts slowed the clients from {undisturbed} to {rate} a second");
    }
    cluster.wait_equal_hash().await;
}

#[tokio::test]
async fn a_new_version_can_be_taken_back_until_the_cluster_is_upgraded() {
    let next = next_version();
    let mut cluster = Cluster::builder().start().await.unwrap();
    cluster.client().push_image("team/app", "v1", "first").await.unwrap();
    until_dry_run_says(&cluster, 0, &format!("uses feature level {FEATURE_LEVEL}, the newest of its nodes")).await;

    replace(&mut cluster, 0, next.clone()).await;
    replace(&mut cluster, 1, next.clone()).await;
    // Old and new nodes name the node that is missing.
    for number in 0..3 {
        until_dry_run_says(&cluster, number, &format!("({}) runs version", cluster.nodes[2].cluster)).await;
    }
    let (code, said) = upgrade(&cluster, 0, &[]).await;
    assert!(code == Some(1) && said.contains("update it"), "{code:?}: {said}");

    replace(&mut cluster, 2, next.clone()).await;
    until_dry_run_says(&cluster, 2, &format!("all nodes support level {NEXT_LEVEL}")).await;
    replace(&mut cluster, 1, server()).await;
    replace(&mut cluster, 1, next.clone()).await;
    until_dry_run_says(&cluster, 1, &format!("all nodes support level {NEXT_LEVEL}")).await;
    let (code, said) = upgrade(&cluster, 1, &[]).await;
    assert!(code == Some(0) && said.contains(&format!("uses feature level {NEXT_LEVEL}")), "{code:?}: {said}");

    // From now on, the old version refuses to start. The attempt must not lose any data.
    cluster.nodes[1].stop().await.unwrap();
    cluster.nodes[1].program = server();
    cluster.nodes[1].start().unwrap();
    let ended = cluster.nodes[1].process().wait(LIMIT).await.unwrap();
    let log = cluster.nodes[1].log_text();
    assert!(ended.code() == Some(3) && log.contains("of a newer version"), "{ended}: {log}");
    cluster.nodes[1].program = next;
    cluster.restart(1).await.unwrap();
    assert!(!cluster.nodes[1].data.join("damaged").exists());
    cluster.wait_equal_hash().await;
}

#[tokio::test]
async fn with_autoupgrade_the_last_new_node_upgrades_the_cluster() {
    let next = next_version();
    let builder = Cluster::builder().nodes(1).cluster_section("  autoupgrade: true\n");
    let mut cluster = builder.start().await.unwrap();
    replace(&mut cluster, 0, next).await;
    until_dry_run_says(&cluster, 0, &format!("uses feature level {NEXT_LEVEL}")).await;
}

#[tokio::test]
#[ignore = "needs haproxy"]
async fn haproxy_frees_the_requests_of_a_node_that_hangs() {
    let mut cluster = Cluster::builder().start().await.unwrap();
    let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
    cluster.client().push_image("team/app", "v1", "first").await.unwrap();
    let victim = (cluster.leader().await + 1) % 3;
    cluster.nodes[victim].process().signal(Signal::STOP);
    // In turn, so that some of each kind reach the node that hangs.
    let mut requests = JoinSet::new();
    for number in 0..6 {
        let client = Client::new([balancer.listen.clone()]);
        requests.spawn(async move {
            let began = Instant::now();
            match number {
                // Reads are repeated on another node.
                0..3 => drop(client.get("/v2/team/app/manifests/v1").await.unwrap()),
                // Writes may fail, but soon.
                _ => drop(client.send(Method::POST, "/v2/team/app/blobs/uploads/").await),
            }
            began.elapsed()
        });
    }
    let took = requests.join_all().await;
    println!("the requests took {took:?}");
    assert!(took.iter().all(|took| *took < flotilla_tests::in_time(Duration::from_secs(20))), "{took:?}");
    cluster.nodes[victim].process().signal(Signal::CONT);
    cluster.wait_ready().await;
}
