//! A client with expensive requests must not slow down the others.

use flotilla_tests::{
    cluster::Cluster,
    http::{Client, digest_of, full, manifest},
};
use futures_util::{StreamExt, stream};
use http::Method;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

/// Layers of a huge manifest: more would exceed the limit of 4 MiB.
const LAYERS: u64 = 9_900;
const CLIENTS: u64 = 8;
const WATCHED: Duration = Duration::from_secs(10);
/// Longest time for the push of a small image by another client, as a multiple of the time between two huge manifests.
const PUSH_MAX: u32 = 5;

mod measurements {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn manifests_with_thousands_of_layers_do_not_hold_up_the_pushes_of_others() {
        let cluster = Cluster::builder().start().await.unwrap();
        let client = cluster.client();
        let blobs: Vec<_> = (0..LAYERS).map(|number| number.to_string()).collect();
        let push = |blob: &String| {
            let (path, bytes) =
                (format!("/v2/team/huge/blobs/uploads/?digest={}", digest_of(blob.as_bytes())), blob.clone());
            let client = &client;
            async move { client.send_body(Method::POST, &path, &[], full(bytes.into())).await.unwrap().expect(201).unwrap() }
        };
        stream::iter(&blobs).map(push).buffer_unordered(64).collect::<Vec<_>>().await;

        let layers: Vec<_> = blobs.iter().map(|blob| (digest_of(blob.as_bytes()), blob.len() as u64)).collect();
        let huge: serde_json::Value = serde_json::from_str(&manifest(&layers[0].0, layers[0].1, &layers)).unwrap();
        let (done, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let mut tasks = JoinSet::new();
        for task in 0..CLIENTS {
            let (mut huge, client) = (huge.clone(), Client::new(cluster.addresses()));
            let (done, count) = (done.clone(), count.clone());
            tasks.spawn(async move {
                while !done.load(Ordering::SeqCst) {
                    let number = count.fetch_add(1, Ordering::SeqCst);
                    huge["annotations"] = serde_json::json!({"number": format!("{task} {number}")});
                    client.put_manifest("team/huge", "tag", huge.to_string().as_bytes()).await.unwrap();
                }
            });
        }
        let (begun, mut times) = (Instant::now(), Vec::new());
        while begun.elapsed() < WATCHED {
            let start = Instant::now();
            client.push_image("team/small", "tag", &format!("{}", times.len())).await.unwrap();
            times.push(start.elapsed());
        }
        done.store(true, Ordering::SeqCst);
        while let Some(ended) = tasks.join_next().await {
            ended.unwrap();
        }
        times.sort();
        let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
        let count = count.load(Ordering::SeqCst);
        println!(
            "{} pushes beside {count} manifests of {LAYERS} layers: {median:?} at the median, {longest:?} at most",
            times.len()
        );
        assert!(count > CLIENTS, "only {count} manifests");
        let between_huge = WATCHED / u32::try_from(count).unwrap();
        assert!(longest < between_huge * PUSH_MAX, "{longest:?}, with a huge manifest every {between_huge:?}");
    }
}
