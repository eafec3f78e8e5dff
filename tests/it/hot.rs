//! Copies of hot blobs on the nodes, in front of a bucket.

use crate::{
    faults::{Disks, fill},
    garage, on_garage,
};
use flotilla_tests::{
    cluster::{Cluster, Node, Storage},
    faulty_s3::{Fault, FaultyS3, Rates},
    http::{Client, Noise, digest_of, empty},
    wait::cached_blocks,
    wait_for,
};
use futures_util::{StreamExt as _, stream};
use http::Method;
use std::{fs, os::unix::fs::FileExt as _, path::PathBuf, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpSocket,
};

const LIMIT: Duration = Duration::from_secs(60);
const MIB: u64 = 1 << 20;

/// Pushes a blob, and returns its path.
pub async fn push(client: &Client, seed: u64, length: u64) -> String {
    let noise = Noise::new(seed, length);
    let digest = noise.digest();
    client.push_blob("team/app", &digest, noise.body()).await.unwrap();
    format!("/v2/team/app/blobs/{digest}")
}

async fn pull(client: &Client, path: &str) {
    assert!(path.ends_with(&digest_of(&client.get(path).await.unwrap().body)), "{path}");
}

/// Bytes that a node has read from the store, including those of the archive.
async fn read_bytes(node: &Node) -> u64 {
    node.metric("flotilla_blobstore_read_bytes_total").await as u64
}

async fn reads(node: &Node, result: &str) -> u64 {
    node.metric(&format!("flotilla_blobcache_reads_total{{result=\"{result}\"}}")).await as u64
}

/// The files of the blob cache, without the one that has its position in the feed of removed blobs.
pub fn files(node: &Node) -> Vec<PathBuf> {
    let entries = fs::read_dir(node.data.join("blobcache")).into_iter().flatten();
    entries.map(|entry| entry.unwrap().path()).filter(|path| !path.ends_with("removals")).collect()
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_thousand_pulls_read_each_blob_once_for_each_node() {
    let mut store = garage().await;
    let cluster = on_garage(&store).await.start().await.unwrap();
    let client = cluster.client();
    let (sizes, mut blobs) = ([1_000, 100_000, MIB + 7], Vec::new());
    for size in sizes {
        blobs.push(push(&cluster.nodes[0].client(), size, size).await);
    }
    let (nodes, blobs) = (&cluster.nodes, &blobs);
    let image = |number: usize| async move {
        for blob in blobs {
            pull(&nodes[number % 3].client(), blob).await;
        }
    };
    stream::iter(0..1_000).for_each_concurrent(100, image).await;
    // The blobs have four blocks, and the first node has kept them from the push.
    for (node, misses) in nodes.iter().zip([0, 4, 4]) {
        assert_eq!(
            [reads(node, "miss").await, reads(node, "bypass").await, reads(node, "failed").await],
            [misses, 0, 0]
        );
        assert!((0..2 * sizes.iter().sum::<u64>()).contains(&read_bytes(node).await));
    }
    store.process().kill();
    stream::iter(0..3).for_each(image).await;

    // The copies answer only for repositories that hold the blob.
    client.send(Method::GET, &blobs[0].replace("team/app", "team/other")).await.unwrap().expect(404).unwrap();
    client.send(Method::DELETE, &blobs[2]).await.unwrap().expect(202).unwrap();
    for node in nodes {
        node.client().send(Method::GET, &blobs[2]).await.unwrap().expect(404).unwrap();
    }
}

#[tokio::test]
#[ignore = "needs garage"]
async fn copies_outlast_a_crash_and_damaged_ones_cause_no_wrong_byte() {
    let store = garage().await;
    let mut cluster = on_garage(&store).await.nodes(1).start().await.unwrap();
    let client = cluster.client();
    let blob = push(&client, 1, 20 * MIB + 5).await;
    let whole = client.get(&blob).await.unwrap().body;
    let harms: [fn(&fs::File, &PathBuf); 5] = [
        |_, _| {},
        |file, _| file.write_all_at(b"wrong", MIB / 2).unwrap(),
        |file, _| file.set_len(MIB + 1).unwrap(),
        // As after a loss of power.
        |file, _| file.write_all_at(&vec![0; file.metadata().unwrap().len() as usize], 0).unwrap(),
        |_, path| fs::remove_file(path).unwrap(),
    ];
    for (crashes, number) in
        [false, true].into_iter().flat_map(|crashes| (0..harms.len()).map(move |number| (crashes, number)))
    {
        let node = &cluster.nodes[0];
        wait_for("a file for each block", LIMIT, || async {
            pull(&client, &blob).await;
            (files(node).len() == 21 && cached_blocks(&node.data).len() == 21).then_some(())
        })
        .await;
        files(node).iter().for_each(|path| harms[number](&fs::File::options().write(true).open(path).unwrap(), path));
        if crashes {
            cluster.nodes[0].kill();
            cluster.restart(0).await.unwrap();
        }
        let node = &cluster.nodes[0];
        let before = read_bytes(node).await;
        pull(&client, &blob).await;
        assert_eq!(read_bytes(node).await - before < MIB, number == 0, "harm {number}, crashes: {crashes}");
        let before = [reads(node, "failed").await, reads(node, "miss").await];
        pull(&client, &blob).await;
        assert_eq!(
            [reads(node, "failed").await, reads(node, "miss").await],
            before,
            "one pull replaces all damaged copies"
        );
        for (first, last) in
            [(0, 0), (3 * MIB - 1, 3 * MIB + 9), (16 * MIB - 3, 19 * MIB + 3), (20 * MIB, 20 * MIB + 4)]
        {
            let part =
                client.send_body(Method::GET, &blob, &[("range", &format!("bytes={first}-{last}"))], empty()).await;
            assert!(part.unwrap().body == whole[first as usize..=last as usize], "{first}-{last}");
        }
    }
    cluster.nodes[0].wait_log("is damaged, and is fetched again").await;
}

#[tokio::test]
#[ignore = "needs root, garage, mkfs.ext4"]
async fn a_scan_keeps_the_hot_blobs_and_a_full_disk_gets_their_room() {
    let store = garage().await;
    let mut cluster: Cluster =
        on_garage(&store).await.nodes(1).sections("blobcache: {disk: 8MiB}\n").prepare().unwrap();
    let _disks = Disks::mount(&cluster, 400).await;
    cluster.restart(0).await.unwrap();
    let (client, node) = (cluster.client(), &cluster.nodes[0]);
    let (hot, mut others) = (push(&client, 0, MIB).await, Vec::new());
    for seed in 1..30 {
        others.push(push(&client, seed, MIB).await);
    }
    for blob in [&hot, &hot].into_iter().chain(&others) {
        pull(&client, blob).await;
    }
    let before = read_bytes(node).await;
    pull(&client, &hot).await;
    assert!(read_bytes(node).await - before < MIB);
    wait_for("at most 8 MiB", LIMIT, || async { (files(node).len() <= 8).then_some(()) }).await;

    fill(&node.data.join("ballast"));
    wait_for("an empty cache", LIMIT, || async { files(node).is_empty().then_some(()) }).await;
    pull(&client, &hot).await;
    assert!(files(node).is_empty());
}

#[tokio::test]
#[ignore = "needs garage"]
async fn wrong_bytes_of_the_store_do_not_become_a_copy() {
    let store = garage().await;
    let (mut storage, proxy) = (Storage::garage(&store).await.unwrap(), FaultyS3::start(&store.s3, 1).await.unwrap());
    if let Storage::S3 { endpoint, .. } = &mut storage {
        endpoint.clone_from(&proxy.listen);
    }
    let cluster = Cluster::builder().storage(storage).start().await.unwrap();
    let (pusher, client) = (cluster.nodes[0].client(), cluster.nodes[1].client());
    for length in [1_000, 2 * MIB] {
        let blob = push(&pusher, length, length).await;
        proxy.set(Rates::only(Fault::WrongByte, 1_000));
        assert!(client.get(&blob).await.is_err());
        proxy.set(Rates::none());
        // The blob may have become suspect, which a push heals.
        let answer =
            wait_for("the blob", LIMIT, || async { client.get(&push(&pusher, length, length).await).await.ok() }).await;
        assert!(blob.ends_with(&digest_of(&answer.body)));
    }
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_copy_is_sent_only_to_those_who_may_read_the_repository() {
    let store = garage().await;
    let mut cluster = on_garage(&store).await.nodes(1).start().await.unwrap();
    let client = cluster.client();
    let blobs = [push(&client, 1, 1_000).await, push(&client, 2, MIB).await];
    client.push_image("public/app", "v1", "open").await.unwrap();
    let users = cluster.dir().join("users");
    // The password is `secret`.
    fs::write(&users, "ann:$2y$04$KCS4BpyY8w6OuOPuy6q5x.DJfaWj3Op/cYYkDFtr1Up4xpK2QjFqG").unwrap();
    let sections = format!(
        "auth: {{htpasswd: {{realm: r, path: {}}}}}\naccess:\n  rules:\n    \
         - {{repositories: [public/**], users: [$all], rights: [pull]}}\n    \
         - {{repositories: [team/**], users: [ann], rights: [pull]}}\n",
        users.display()
    );
    let config = &cluster.nodes[0].config;
    fs::write(config, fs::read_to_string(config).unwrap() + &sections).unwrap();
    cluster.nodes[0].stop().await.unwrap();
    cluster.restart(0).await.unwrap();
    for blob in blobs {
        let of_ann =
            client.send_body(Method::GET, &blob, &[("authorization", "Basic YW5uOnNlY3JldA==")], empty()).await;
        of_ann.unwrap().expect(200).unwrap();
        client.send(Method::GET, &blob).await.unwrap().expect(401).unwrap();
        client.send(Method::GET, &blob.replace("team/", "public/")).await.unwrap().expect(404).unwrap();
    }
    assert_eq!([reads(&cluster.nodes[0], "miss").await, reads(&cluster.nodes[0], "hit").await], [1, 1]);
}

#[tokio::test]
#[ignore = "needs garage"]
async fn slow_clients_hold_no_more_than_the_buffers_of_their_connections() {
    let store = garage().await;
    let mut cluster =
        on_garage(&store).await.nodes(1).sections("blobcache: {memory: 4MiB, disk: 40MiB}\n").start().await.unwrap();
    let (client, mut small, mut large) = (cluster.client(), Vec::new(), Vec::new());
    for seed in 0..100 {
        small.push(push(&client, seed, MIB / 4).await);
    }
    for seed in 100..105 {
        large.push(push(&client, seed, 16 * MIB).await);
    }
    // The peak must not be that of the pushes.
    cluster.nodes[0].stop().await.unwrap();
    cluster.restart(0).await.unwrap();
    let (before, mut held) = (cluster.nodes[0].process().peak_rss(), Vec::new());
    for blob in small.iter().chain(large.iter().cycle().take(200)) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4_096).unwrap();
        let mut stream = socket.connect(cluster.nodes[0].http.parse().unwrap()).await.unwrap();
        stream.write_all(format!("GET {blob} HTTP/1.1\r\nhost: tests\r\n\r\n").as_bytes()).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        held.push(stream);
    }
    for blob in small.iter().chain(&large) {
        pull(&client, blob).await;
    }
    let grown = cluster.nodes[0].process().peak_rss() - before;
    println!("{} slow clients: {} MiB more", held.len(), grown / MIB);
    assert!(grown < (4 + held.len() as u64) * MIB, "{} MiB", grown / MIB);
    // Evicted files are deleted in the background. The slow clients still hold theirs.
    let on_disk = || files(&cluster.nodes[0]).iter().filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>();
    wait_for("at most 60 MiB on the disk", LIMIT, || async { (on_disk() <= 60 * MIB).then_some(()) }).await;
}

#[tokio::test]
#[ignore = "needs garage"]
async fn only_large_blobs_without_a_copy_are_redirected_and_only_for_clients_near_the_bucket() {
    let store = garage().await;
    let builder = on_garage(&store).await.nodes(1).redirects().http_section("  trustedproxies: [127.0.0.1]\n");
    let mut cluster = builder.prepare().unwrap();
    let rules = [
        ("REGISTRY_STORAGE_REDIRECT_ABOVE", "1KiB"),
        ("REGISTRY_STORAGE_REDIRECT_NETWORKS", "10.0.0.0/8, fd00::/8, 127.0.0.0/8"),
    ];
    cluster.nodes[0].environment.extend(rules.map(|(name, value)| (name.to_owned(), value.to_owned())));
    cluster.restart(0).await.unwrap();
    let client = cluster.client();
    let blobs = [push(&client, 1, 1_024).await, push(&client, 2, 1_025).await, push(&client, 3, 17 * MIB).await];
    for (blob, from, range, status) in [
        (0, "10.1.2.3", "", 200),
        (1, "10.1.2.3", "", 307),
        (1, "fd00::1", "", 307),
        (2, "10.1.2.3", "bytes=0-1024", 307),
        (2, "10.1.2.3", "bytes=0-1023", 206),
        (2, "unknown", "bytes=0-1024", 206),
        (1, "192.0.2.1", "", 200),
        (1, "10.1.2.3", "", 200),
        (2, "192.0.2.1", "bytes=0-9999", 206),
        (2, "10.1.2.3", "", 307),
        (2, "192.0.2.1", "", 200),
        (2, "10.1.2.3", "", 200),
    ] {
        let headers = [("x-forwarded-for", from), ("range", range)];
        let headers = &headers[..if range.is_empty() { 1 } else { 2 }];
        let answer = client.send_body(Method::GET, &blobs[blob], headers, empty()).await.unwrap();
        assert_eq!(answer.status, status, "blob {blob} for {from}");
    }
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_new_release_replaces_one_that_was_pulled_more_often() {
    let store = garage().await;
    let cluster = on_garage(&store).await.sections("blobcache: {disk: 32MiB}\n").start().await.unwrap();
    let node = &cluster.nodes[1];
    for (release, pulls) in [(1, 10), (2, 3), (3, 3)] {
        let mut layers = Vec::new();
        for layer in 0..4 {
            layers.push(push(&cluster.nodes[0].client(), 10 * release + layer, 5 * MIB).await);
        }
        for number in 0..pulls {
            let before = read_bytes(node).await;
            for layer in &layers {
                pull(&node.client(), layer).await;
            }
            assert!(number < 2 || read_bytes(node).await - before < MIB, "pull {number} of release {release}");
        }
    }
}
