//! Content is written to the store only once: checks the number of requests to Garage.

use crate::{garage, on_garage};
use flotilla_tests::{
    http::{Noise, digest_of, full},
    layer_mib,
};
use std::time::Instant;

/// Garage would count the objects of the archive, too.
const NO_ARCHIVE: &str = "backup: {enabled: false}\n";

/// Largest number of reads that do not belong to a push: the three nodes read the marker of the store every 3 s, and before they
/// delete objects.
fn marker_reads_max(began: Instant) -> u64 {
    6 * (began.elapsed().as_secs() / 3 + 1)
}

/// Largest number of small objects with which the three nodes have proven again that they share the store. A node that takes pushes
/// writes and deletes one at most every 10 s after its start.
fn proofs_max(started: Instant) -> u64 {
    3 * (started.elapsed().as_secs() / 10)
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_large_push_is_one_multipart_upload_without_copy_or_read_back() {
    let store = garage().await;
    let started = Instant::now();
    let cluster = on_garage(&store).await.sections(NO_ARCHIVE).start().await.unwrap();
    let mib = layer_mib();
    let noise = Noise::new(5, mib << 20);
    let digest = noise.digest();
    let mut client = cluster.client();
    client.limit = std::time::Duration::from_secs(600);
    let (began, before) = (Instant::now(), store.requests().await.unwrap());
    client.push_blob("team/large", &digest, noise.body()).await.unwrap();
    let requests = store.requests().await.unwrap().since(&before);
    println!("a push of {mib} MiB: {requests:?}");
    assert_eq!((requests.create, requests.complete), (1, 1), "{requests:?}");
    assert_eq!(requests.part, mib.div_ceil(16), "{requests:?}");
    assert_eq!(requests.copy, 0, "{requests:?}");
    assert!(requests.put.max(requests.delete) <= proofs_max(started), "{requests:?}");
    assert!(requests.get <= marker_reads_max(began), "{requests:?}");
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_small_blob_is_one_put() {
    let store = garage().await;
    let cluster = on_garage(&store).await.sections(NO_ARCHIVE).start().await.unwrap();
    let (began, before) = (Instant::now(), store.requests().await.unwrap());
    let bytes = vec![7; 100_000];
    cluster.client().push_blob("team/small", &digest_of(&bytes), full(bytes.into())).await.unwrap();
    let requests = store.requests().await.unwrap().since(&before);
    println!("a push of 100 kB: {requests:?}");
    assert_eq!((requests.put, requests.part, requests.create), (1, 0, 0), "{requests:?}");
    assert_eq!((requests.copy, requests.delete), (0, 0), "{requests:?}");
    assert!(requests.get <= marker_reads_max(began), "{requests:?}");
}
