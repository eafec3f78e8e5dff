//! Stored bytes that change later: no client gets a complete response with wrong bytes, and the next push repairs the blob.

use crate::garage;
use flotilla_tests::{
    bucket::{Store, by_session},
    cluster::{Cluster, Storage},
    faulty_s3::{Fault, FaultyS3, Rates},
    http::{Client, Noise, digest_of, full},
    wait_for,
};
use http::Method;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);
/// Part of the log message for each read with wrong bytes.
const REPORTED: &str = "do not match their checksum";

fn noise(seed: u64, length: u64) -> Vec<u8> {
    let mut noise = Noise::new(seed, length);
    std::iter::from_fn(move || noise.take()).flatten().collect()
}

#[tokio::test]
async fn a_rotten_blob_is_never_served_whole_and_heals_by_a_push() {
    let cluster = Cluster::builder().start().await.unwrap();
    let client = cluster.client();
    let bytes = noise(1, (3 << 20) + 77);
    let digest = digest_of(&bytes);
    client.push_blob("team/app", &digest, full(bytes.clone().into())).await.unwrap();
    rot(&cluster).await;

    let blob = format!("/v2/team/app/blobs/{digest}");
    let answer = client.send(Method::GET, &blob).await;
    assert!(answer.is_err(), "a complete answer");
    wait_for("the blob to count as absent", LIMIT, || async {
        (client.send(Method::HEAD, &blob).await.ok()?.status == 404).then_some(())
    })
    .await;
    client.push_blob("team/app", &digest, full(bytes.clone().into())).await.unwrap();
    assert_eq!(client.get(&blob).await.unwrap().body, bytes);

    // A client pushes the blob again before any read has detected the damage.
    rot(&cluster).await;
    client.push_blob("team/app", &digest, full(bytes.clone().into())).await.unwrap();
    assert_eq!(client.get(&blob).await.unwrap().body, bytes);
}

/// Flips a bit in each object.
async fn rot(cluster: &Cluster) {
    let Store::Directory(root) = Store::of(&cluster.storage, None) else { panic!("a directory") };
    let objects = Store::of(&cluster.storage, None).objects().await.unwrap();
    let keys: Vec<_> = by_session(&objects).unwrap().into_values().flatten().collect();
    assert!(!keys.is_empty());
    for key in keys {
        let path = root.join(key);
        let mut rotten = std::fs::read(&path).unwrap();
        rotten[2 << 20] ^= 0x10;
        std::fs::write(&path, rotten).unwrap();
    }
}

#[tokio::test]
#[ignore = "needs garage"]
async fn of_a_store_that_gives_wrong_bytes_no_wrong_answer_is_complete() {
    const READS: u64 = 2000;
    let garage = garage().await;
    let proxy = FaultyS3::start(&garage.s3, 1).await.unwrap();
    let Storage::S3 { bucket, access_key, secret_key, .. } = Storage::garage(&garage).await.unwrap() else {
        panic!("a bucket")
    };
    let storage = Storage::S3 { endpoint: proxy.listen.clone(), bucket, access_key, secret_key };
    // With copies on the node, the store would be read only once.
    let builder = Cluster::builder().nodes(1).storage(storage).sections("blobcache: {memory: off, disk: off}\n");
    let cluster = builder.start().await.unwrap();
    let client = cluster.client();
    let mut blobs = Vec::new();
    for (seed, length) in [(1, 100), (2, 70_000), (3, (1 << 20) + 5), (4, 2 << 20)] {
        let bytes = noise(seed, length);
        let digest = digest_of(&bytes);
        client.push_blob("team/app", &digest, full(bytes.clone().into())).await.unwrap();
        blobs.push((format!("/v2/team/app/blobs/{digest}"), bytes));
    }
    proxy.set(Rates::only(Fault::WrongByte, 10));
    let mut broken = 0;
    for round in 0..READS {
        let (path, bytes) = &blobs[(round % 4) as usize];
        let from = (round * 7919) as usize % bytes.len();
        let range = format!("bytes={from}-");
        let headers = if round % 3 == 0 { vec![("range", range.as_str())] } else { Vec::new() };
        let expected = if headers.is_empty() { &bytes[..] } else { &bytes[from..] };
        match client.send_body(Method::GET, path, &headers, flotilla_tests::http::empty()).await {
            Ok(answer) if answer.status.is_success() => assert!(answer.body == expected, "round {round}: wrong bytes"),
            Ok(answer) => assert_eq!(answer.status, 503, "suspect for a moment"),
            Err(_) => broken += 1,
        }
    }
    proxy.set(Rates::none());
    let injected = proxy.counters().of_fault(Fault::WrongByte);
    // The proxy also damages the reads that verify an error; those do not reach a client.
    let reported = cluster.nodes[0].wait_log_count(REPORTED, broken).await.matches(REPORTED).count();
    println!("{READS} reads, {injected} with a wrong byte: {broken} broken off, {reported} reported");
    assert!(injected >= READS / 200, "{injected}");
    assert!(broken > 0);
    wait_for("all blobs to be whole", Duration::from_secs(180), || async {
        let client = Client::new(cluster.addresses());
        for (path, bytes) in &blobs {
            if client.get(path).await.ok()?.body != *bytes {
                return None;
            }
        }
        Some(())
    })
    .await;
}
