//! `proxy.size`: the images that were not pulled for the longest time make room for new ones.

use super::{Cache, LIMIT, pull, transfers};
use flotilla_tests::{
    bucket::Store,
    http::{full, manifest},
    images::Layout,
    wait_for,
};
use std::{
    cell::Cell,
    time::{Duration, Instant},
};
use tempfile::TempDir;

const SIZE: u64 = 8 << 20;
const IMAGE: u64 = 2 << 20;
/// Short delays, so that the store shrinks during the test.
const GC: &str = "gc:\n  unsafedelays: true\n  grace: 30s\n  promise: 2s\n  deletedelay: 1s\n  sweepdelay: 10s\n";

#[tokio::test]
#[ignore = "needs docker-registry, haproxy"]
async fn images_of_ten_times_the_size_pass_through() {
    let keys = format!("  local: [team/**]\n  size: {}MiB\n{GC}", SIZE >> 20);
    let cache = Cache::start(3, &keys).await;
    let (clients, client, dir) = (cache.registry(), cache.cluster.client(), TempDir::new().unwrap());
    let pulled = Cell::new(Instant::now());
    let pull_popular = async || {
        if pulled.get().elapsed() >= Duration::from_secs(60) {
            pulled.set(Instant::now());
            pull(&clients, "library/popular", "v0").await.unwrap();
        }
    };
    let rounds = 10 * SIZE / IMAGE;
    for round in 0..=rounds {
        let folder = dir.path().join(round.to_string());
        let layout = Layout::image(&folder, 200 + round, &[IMAGE]).unwrap();
        let repository = if round == 0 { "library/popular" } else { "library/passing" };
        cache.upstream.push(repository, &format!("v{round}"), &layout).await.unwrap();
        if round == 1 {
            // A local image with the same layer.
            let (layer, size) = &layout.blobs[0];
            let (config, config_size) = &layout.blobs[1];
            for digest in [layer, config] {
                client.push_blob("team/app", digest, full(layout.read(digest).unwrap())).await.unwrap();
            }
            let document = manifest(config, *config_size, &[(layer.clone(), *size)]);
            client.put_manifest("team/app", "v1", document.as_bytes()).await.unwrap();
        }
        std::fs::remove_dir_all(folder).unwrap();
        pull(&clients, repository, &format!("v{round}")).await.unwrap();
        pull_popular().await;
    }
    // Images in use stay. The layer of the local image does not count.
    wait_for("the store to shrink", LIMIT * 2, || async {
        pull_popular().await;
        let objects = Store::of(&cache.cluster.storage, None).objects().await.ok()?;
        (objects.values().sum::<u64>() <= SIZE + IMAGE + (1 << 20)).then_some(())
    })
    .await;
    pull(&clients, "library/popular", "v0").await.unwrap();
    pull(&clients, "team/app", "v1").await.unwrap();
    let seen = cache.upstream.seen();
    let counts: Vec<_> = transfers(&seen).into_iter().filter(|(path, _)| path.contains("/popular/")).collect();
    assert!(counts.len() == 3 && counts.iter().all(|(_, count)| *count == 1), "{counts:?}");
    let verified = cache.cluster.nodes[0].operate(&["verify", "--hash"], LIMIT).await.unwrap();
    assert!(verified.status.success(), "{}", String::from_utf8_lossy(&verified.stdout));
}
