//! Memory usage, time from the last byte to the response, and slow clients.

use crate::{garage, on_garage};
use flotilla_tests::{
    cluster::Cluster,
    http::{AnyBody, Client, Noise, digest_of, empty, full, path_of, with_digest},
    layer_mib, wait_for,
};
use http::Method;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
};

const RSS_MAX: u64 = 200 << 20;
const LIMIT: Duration = Duration::from_secs(900);

#[tokio::test]
async fn eight_large_pushes_at_once_stay_under_200_mib_on_a_directory() {
    eight_pushes(Cluster::builder().nodes(1).start().await.unwrap(), "directory").await;
}

#[tokio::test]
#[ignore = "needs garage"]
async fn eight_large_pushes_at_once_stay_under_200_mib_on_s3() {
    let store = garage().await;
    eight_pushes(on_garage(&store).await.nodes(1).start().await.unwrap(), "s3").await;
}

async fn eight_pushes(mut cluster: Cluster, store: &str) {
    let size = layer_mib() << 20;
    let address = cluster.nodes[0].http.clone();
    let start = Instant::now();
    let mut pushes = JoinSet::new();
    for seed in 0..8 {
        let address = address.clone();
        pushes.spawn(async move {
            let mut client = Client::new([address]);
            client.limit = LIMIT;
            push_to_a_slow_store(&client, Noise::new(seed + 1, size), size).await
        });
    }
    while let Some(pushed) = pushes.join_next().await {
        pushed.unwrap();
    }
    let peak = cluster.nodes[0].process().peak_rss();
    println!("8 pushes of {} MiB at once, {store}: peak RSS {} MiB, {:?}", size >> 20, peak >> 20, start.elapsed());
    assert!(peak < RSS_MAX, "peak RSS {} MiB", peak >> 20);
}

/// Sends one PATCH and a PUT. If the store needs longer than a client waits, the node returns 503 and continues the commit.
async fn push_to_a_slow_store(client: &Client, noise: Noise, size: u64) {
    let digest = noise.digest();
    let location = client.open_upload("team/large").await.unwrap();
    let answer = client.send_body(Method::PATCH, &location, &[], noise.body()).await.unwrap();
    if answer.status != 503 {
        answer.expect(202).unwrap();
    }
    let whole = format!("0-{}", size - 1);
    wait_for("the recorded chunk", LIMIT, || async {
        let answer = client.send(Method::GET, &location).await.unwrap().expect(204).unwrap();
        (answer.header("range") == whole).then_some(())
    })
    .await;
    let answer = wait_for("the commit", LIMIT, || async {
        let answer = client.send_body(Method::PUT, &with_digest(&location, &digest), &[], empty()).await.unwrap();
        (answer.status != 503).then_some(answer)
    })
    .await;
    answer.expect(201).unwrap();
}

async fn last_byte(cluster: Cluster, store: &str) {
    let mut times = Vec::new();
    for mib in [10, layer_mib()] {
        let mut best = Duration::MAX;
        for seed in 0..2 {
            let noise = Noise::new(40 + seed + mib, mib << 20);
            let digest = noise.digest();
            best = best.min(put_whole(&cluster, noise, &digest, mib << 20).await);
        }
        println!("{store}: {mib} MiB, last byte to 201: {best:?}");
        times.push(best);
    }
    // Constant time: the tolerance covers a final sync of at most 32 MiB on a shared disk.
    assert!(times[1] < times[0] + Duration::from_secs(2), "{times:?}");
}

/// Sends the whole blob in one PUT (like containerd); returns the time from its last byte to the response.
async fn put_whole(cluster: &Cluster, mut noise: Noise, digest: &str, length: u64) -> Duration {
    let client = cluster.client();
    let location = with_digest(&client.open_upload("team/put").await.unwrap(), digest);
    let mut stream = TcpStream::connect(&cluster.nodes[0].http).await.unwrap();
    let head =
        format!("PUT {location} HTTP/1.1\r\nhost: tests\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    while let Some(bytes) = noise.take() {
        stream.write_all(&bytes).await.unwrap();
    }
    stream.flush().await.unwrap();
    let start = Instant::now();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let took = start.elapsed();
    assert!(answer.starts_with(b"HTTP/1.1 201"), "{}", String::from_utf8_lossy(&answer));
    took
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_client_that_hangs_up_after_the_last_byte_and_repeats_its_put_gets_201() {
    hang_up(&Cluster::builder().start().await.unwrap()).await;
    let store = garage().await;
    hang_up(&on_garage(&store).await.start().await.unwrap()).await;
}

/// Tests the requests of containerd (whole blob in the PUT) and of docker (PATCH, then an empty PUT).
async fn hang_up(cluster: &Cluster) {
    let node = &cluster.nodes[0];
    for seed in 70..75 {
        let noise = Noise::new(seed, 20 << 20);
        let digest = noise.digest();
        let location = with_digest(&node.client().open_upload("team/hangup").await.unwrap(), &digest);
        put_and_hang_up(&node.http, &location, noise.clone(), 20 << 20).await;
        put_until_created(cluster, &location, || noise.clone().body()).await;
        found_everywhere(cluster, &digest).await;
    }
    for seed in 80..85 {
        let noise = Noise::new(seed, 20 << 20);
        let digest = noise.digest();
        let location = node.client().open_upload("team/hangup").await.unwrap();
        let answer = node.client().send_body(Method::PATCH, &location, &[], noise.body()).await.unwrap();
        let location = with_digest(&path_of(answer.expect(202).unwrap().header("location")), &digest);
        put_and_hang_up(&node.http, &location, Noise::new(0, 0), 0).await;
        put_until_created(cluster, &location, empty).await;
        found_everywhere(cluster, &digest).await;
    }
}

async fn put_and_hang_up(address: &str, location: &str, mut noise: Noise, length: u64) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let head = format!("PUT {location} HTTP/1.1\r\nhost: tests\r\ncontent-length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    while let Some(bytes) = noise.take() {
        stream.write_all(&bytes).await.unwrap();
    }
}

/// Repeats a PUT on the same node, then on another one, like a client that lost its connection or got a 503.
async fn put_until_created(cluster: &Cluster, location: &str, body: impl Fn() -> AnyBody) {
    for number in [0, 1] {
        let client = cluster.nodes[number].client();
        let answer = wait_for("an answer to the repeated PUT", Duration::from_secs(30), || async {
            // An early response may interrupt the upload of the body, which the client sees as an error.
            let answer = client.send_body(Method::PUT, location, &[], body()).await.ok()?;
            (answer.status != 503).then_some(answer)
        })
        .await;
        answer.expect(201).unwrap();
    }
}

async fn found_everywhere(cluster: &Cluster, digest: &str) {
    for node in &cluster.nodes {
        let answer = node.client().send(Method::HEAD, &format!("/v2/team/hangup/blobs/{digest}")).await.unwrap();
        answer.expect(200).unwrap();
    }
}

async fn stalled(cluster: Cluster, store: &str) {
    let client = Arc::new(cluster.client());
    let mut alone = Duration::MAX;
    for round in 0..3 {
        alone = alone.min(push_64_mib(&client, 100 + round).await);
    }
    let mut held = Vec::new();
    for seed in 0..12 {
        let location = client.open_upload("team/stalled").await.unwrap();
        let mut stream = TcpStream::connect(&cluster.nodes[0].http).await.unwrap();
        let head = format!("PATCH {location} HTTP/1.1\r\nhost: tests\r\ncontent-length: {}\r\n\r\n", 1_u64 << 30);
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut noise = Noise::new(seed, 15 << 20);
        while let Some(bytes) = noise.take() {
            stream.write_all(&bytes).await.unwrap();
        }
        held.push(stream);
    }
    let mut beside = Duration::MAX;
    for round in 0..3 {
        beside = beside.min(push_64_mib(&client, 200 + round).await);
    }
    println!("{store}: 64 MiB alone {alone:?}, beside 12 stalled uploads {beside:?}");
    assert!(beside < alone * 2, "{beside:?} beside them, {alone:?} alone");
    drop(held);
}

async fn push_64_mib(client: &Client, seed: u64) -> Duration {
    let noise = Noise::new(seed, 64 << 20);
    let digest = noise.digest();
    let start = Instant::now();
    client.push_blob("team/further", &digest, noise.body()).await.unwrap();
    start.elapsed()
}

#[tokio::test]
async fn an_upload_goes_on_at_another_node_after_its_own_was_killed_in_mid_patch() {
    let mut cluster = Cluster::builder().start().await.unwrap();
    let whole = b"0123456789";
    let location = cluster.nodes[0].client().open_upload("team/moving").await.unwrap();
    let patch = |node: usize, location: String, from: usize, to: usize| {
        let client = cluster.nodes[node].client();
        async move {
            let range = format!("{from}-{}", to - 1);
            let body: AnyBody = full(whole[from..to].to_vec().into());
            let answer = client.send_body(Method::PATCH, &location, &[("content-range", &range)], body).await.unwrap();
            let answer = answer.expect(202).unwrap();
            assert_eq!(answer.header("range"), format!("0-{}", to - 1));
            path_of(answer.header("location"))
        }
    };
    let location = patch(1, location, 0, 4).await;
    // Node 2 receives only a part of the next chunk.
    let mut stream = TcpStream::connect(&cluster.nodes[2].http).await.unwrap();
    let head = format!("PATCH {location} HTTP/1.1\r\nhost: tests\r\ncontent-length: 6\r\n\r\n45");
    stream.write_all(head.as_bytes()).await.unwrap();
    cluster.nodes[2].kill();
    let client = cluster.nodes[0].client();
    let answer = client.send(Method::GET, &location).await.unwrap().expect(204).unwrap();
    assert_eq!(answer.header("range"), "0-3");
    let digest = digest_of(whole);
    let put = with_digest(&path_of(answer.header("location")), &digest);
    let answer = cluster.nodes[1].client().send_body(Method::PUT, &put, &[], full(whole[4..].to_vec().into())).await;
    answer.unwrap().expect(201).unwrap();
    assert_eq!(client.get(&format!("/v2/team/moving/blobs/{digest}")).await.unwrap().body, whole.as_slice());
}

mod measurements {
    use super::*;

    #[tokio::test]
    #[ignore = "needs garage"]
    async fn the_time_from_the_last_byte_to_201_does_not_depend_on_the_size() {
        last_byte(Cluster::builder().start().await.unwrap(), "directory").await;
        let store = garage().await;
        last_byte(on_garage(&store).await.start().await.unwrap(), "s3").await;
    }

    #[tokio::test]
    #[ignore = "needs garage"]
    async fn twelve_stalled_uploads_do_not_slow_a_further_push() {
        stalled(Cluster::builder().nodes(1).start().await.unwrap(), "directory").await;
        let store = garage().await;
        stalled(on_garage(&store).await.nodes(1).start().await.unwrap(), "s3").await;
    }
}
