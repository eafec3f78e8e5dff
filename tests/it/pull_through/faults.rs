//! The upstream refuses, breaks off, sends wrong bytes or is away; and the node that downloads from it is killed.

use super::{Cache, LIMIT, RECHECK, pull, registry, transfers};
use flotilla_client::{Error, Registry};
use flotilla_proto::oci::{Digest, RepositoryName};
use flotilla_tests::{
    http::empty,
    images::Layout,
    in_time,
    process::run,
    upstream::{Behavior, Upstream},
    wait_for,
};
use http::StatusCode;
use std::{
    process::Command,
    time::{Duration, Instant},
};
use tempfile::TempDir;

/// `Retry-After` of the upstream in seconds.
const WAIT: u64 = 30;

/// Pushes an image of two layers to the upstream.
async fn image(upstream: &Upstream, repository: &str, seed: u64) -> Layout {
    let dir = TempDir::new().unwrap();
    let layout = Layout::image(dir.path(), seed, &[3_000_000, 50_000]).unwrap();
    upstream.push(repository, "v1", &layout).await.unwrap();
    layout
}

async fn stored_blobs(cache: &Cache) -> u64 {
    let verified = cache.cluster.nodes[0].ask(&["verify", "--json"]).await;
    serde_json::from_str::<serde_json::Value>(&verified).unwrap()["blobs"].as_u64().unwrap()
}

#[tokio::test]
#[ignore = "needs docker-registry, haproxy"]
async fn a_transfer_that_breaks_off_continues_unnoticed() {
    let cache = Cache::start(3, "").await;
    let layout = image(&cache.upstream, "library/app", 163).await;
    cache.upstream.behave(Behavior { breaks_after: Some(1_000_000), ..Behavior::default() });
    pull(&cache.registry(), "library/app", "v1").await.unwrap();
    let (seen, large) = (cache.upstream.seen(), format!("/v2/library/app/blobs/{}", layout.blobs[0].0));
    let parts: Vec<_> = seen.iter().filter(|request| request.is_fetch() && request.path == large).collect();
    assert_eq!(parts.iter().map(|request| request.status).collect::<Vec<_>>(), [200, 206, 206, 206], "{parts:?}");
}

#[tokio::test]
#[ignore = "needs docker-registry, haproxy"]
async fn a_range_is_served_while_the_blob_arrives_and_the_fetch_goes_on_without_clients() {
    let cache = Cache::start(3, "").await;
    let layout = image(&cache.upstream, "library/app", 173).await;
    // The whole layer takes ten seconds.
    cache.upstream.behave(Behavior { speed: Some(300_000), ..Behavior::default() });
    let (client, path) = (cache.cluster.client(), format!("/v2/library/app/blobs/{}", layout.blobs[0].0));
    let part = client.send_body(http::Method::GET, &path, &[("range", "bytes=1000-1099")], empty()).await;
    assert_eq!(stored_blobs(&cache).await, 0);
    wait_for("the blob", LIMIT, || async { (stored_blobs(&cache).await == 1).then_some(()) }).await;
    assert_eq!(part.unwrap().expect(206).unwrap().body, client.get(&path).await.unwrap().body[1000..1100]);
    assert_eq!(transfers(&cache.upstream.seen()), [(path.as_str(), 1)].into());
}

#[tokio::test]
#[ignore = "needs docker-registry, haproxy"]
async fn wrong_bytes_never_arrive_completely_and_are_not_stored() {
    let cache = Cache::start(3, "").await;
    let layout = image(&cache.upstream, "library/app", 164).await;
    cache.upstream.behave(Behavior { damages: true, speed: Some(1_000_000), ..Behavior::default() });
    let (name, clients): (RepositoryName, _) = ("library/app".parse().unwrap(), cache.registry());
    clients.get_manifest(&name, &"v1".parse().unwrap()).await.unwrap();
    for (digest, size) in &layout.blobs {
        let downloads = (0..6).map(|_| received(&clients, &name, digest));
        let most = futures_util::future::join_all(downloads).await.into_iter().max().unwrap();
        assert!(most < *size, "{digest}: a client got all {size} bytes");
        assert!(most > 0 || *size < 1 << 20, "{digest}: no transfer began");
    }
    assert_eq!(stored_blobs(&cache).await, 0);
    cache.upstream.behave(Behavior::default());
    pull(&clients, "library/app", "v1").await.unwrap();
}

/// Number of bytes that a client gets before an error.
async fn received(registry: &Registry, name: &RepositoryName, digest: &str) -> u64 {
    let digest: Digest = digest.parse().unwrap();
    let Ok(mut reply) = registry.open_blob(name, &digest).await else { return 0 };
    let mut size = 0;
    while let Ok(Some(bytes)) = reply.chunk().await {
        size += bytes.len() as u64;
    }
    size
}

#[tokio::test]
#[ignore = "needs docker-registry, haproxy, ss"]
async fn pulls_survive_kill_9_of_the_node_that_downloads() {
    let mut cache = Cache::start(3, "").await;
    let Cache { upstream, cluster, .. } = &mut cache;
    image(upstream, "library/app", 165).await;
    upstream.behave(Behavior { speed: Some(500_000), ..Behavior::default() });
    let pids: Vec<_> = cluster.nodes.iter_mut().map(|node| node.process().pid()).collect();
    // The clients of a node fail with it. Those of the other nodes must not notice.
    let addresses = cluster.addresses();
    let pulls = addresses.iter().map(|address| {
        let registry = registry(std::slice::from_ref(address));
        tokio::time::timeout(LIMIT, async move { pull(&registry, "library/app", "v1").await })
    });
    let kill = async {
        let victim = wait_for("a node to receive the layer", LIMIT, || async {
            let pid = receiver(&upstream.listen, 500_000).await?;
            pids.iter().position(|known| *known == pid)
        })
        .await;
        cluster.nodes[victim].kill();
        victim
    };
    let (pulled, victim) = tokio::join!(futures_util::future::join_all(pulls), kill);
    for (number, result) in pulled.into_iter().enumerate().filter(|(number, _)| *number != victim) {
        result.unwrap().unwrap_or_else(|error| panic!("through node {number}, with node {victim} killed: {error:#}"));
    }
    let seen = upstream.seen();
    // A node that has no bytes yet begins at the first one, without a range.
    assert!(transfers(&seen).values().any(|count| *count == 2), "the kill has not hit a transfer: {seen:?}");
    assert!(transfers(&seen).values().all(|count| *count <= 2), "{:?}", transfers(&seen));
}

/// Id of the process that has received at least `bytes` on a connection to this address.
async fn receiver(address: &str, bytes: u64) -> Option<u32> {
    let port = address.rsplit(':').next()?;
    let mut command = Command::new("ss");
    let lines = run(command.args(["-HtnpiO", "dport", "=", &format!(":{port}")]), LIMIT).await.ok()?;
    let number = |line: &str, name: &str| -> Option<u64> {
        let rest = line.split_once(name)?.1;
        rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
    };
    let line = lines.lines().find(|line| number(line, "bytes_received:") >= Some(bytes))?;
    number(line, "pid=")?.try_into().ok()
}

#[tokio::test]
#[ignore = "needs docker-registry, haproxy"]
async fn cached_images_are_pulled_while_the_upstream_refuses_or_is_away() {
    let cache = Cache::start(3, "").await;
    image(&cache.upstream, "library/app", 166).await;
    image(&cache.upstream, "library/other", 167).await;
    let clients = cache.registry();
    pull(&clients, "library/app", "v1").await.unwrap();
    cache.upstream.seen();

    cache.upstream.behave(Behavior { refusal: Some((429, Some(WAIT))), ..Behavior::default() });
    let refused = Instant::now();
    pull_for(&clients, RECHECK * 2).await;
    // An image that is not cached is refused only after a while, because some clients would then go to the upstream themselves.
    let began = Instant::now();
    let other = async { (pull(&clients, "library/other", "v1").await.expect_err("it is not cached"), began.elapsed()) };
    let cached = futures_util::future::join_all((0..6).map(|_| pull_for(&clients, RECHECK * 4)));
    let (_, (error, waited)) = tokio::join!(cached, other);
    let refusal = error.downcast_ref::<Error>().and_then(Error::refusal).expect("a response");
    assert!([StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE].contains(&refusal.status), "{error:#}");
    assert!(refusal.retry_after.is_some(), "{refusal:?}");
    assert!((Duration::from_secs(5)..in_time(Duration::from_secs(25))).contains(&waited), "refused after {waited:?}");
    let seen = cache.upstream.seen();
    assert!(refused.elapsed() < in_time(Duration::from_secs(WAIT)), "{:?}", refused.elapsed());
    // One request for each repository in each pause.
    let pauses = 1 + refused.elapsed().as_secs() / WAIT;
    assert!(seen.len() as u64 <= 2 * pauses, "{seen:?}");
    let status = cache.cluster.nodes[1].ask(&["proxy", "status"]).await;
    assert!(status.contains("accepts no more requests"), "{status}");

    cache.upstream.behave(Behavior::default());
    wait_for("the end of the pause", LIMIT, || async { pull(&clients, "library/other", "v1").await.ok() }).await;
    assert!(refused.elapsed() >= Duration::from_secs(WAIT));
    cache.upstream.behave(Behavior { off: true, ..Behavior::default() });
    pull_for(&clients, RECHECK * 2).await;
    assert!(cache.upstream.seen().iter().any(|request| request.status == 0), "the upstream was not tried");
}

#[tokio::test]
#[ignore = "needs docker-registry, haproxy"]
async fn a_moved_tag_keeps_its_complete_image_for_outages_until_the_new_one_was_pulled() {
    let cache = Cache::start(1, "").await;
    let (clients, client) = (cache.registry(), cache.cluster.client());
    let served = async |digest: &str, off: bool| {
        cache.upstream.behave(Behavior { off, ..Behavior::default() });
        wait_for(digest, LIMIT, || async {
            let answer = client.get("/v2/library/app/manifests/v1").await.unwrap();
            let is_stale = answer.headers.contains_key("warning");
            (is_stale == off && answer.header("docker-content-digest") == digest).then_some(())
        })
        .await;
    };
    let old = image(&cache.upstream, "library/app", 168).await;
    pull(&clients, "library/app", "v1").await.unwrap();
    wait_for("the blobs", LIMIT, || async { (stored_blobs(&cache).await == 3).then_some(()) }).await;
    let new = image(&cache.upstream, "library/app", 169).await;
    served(&new.digest, false).await;
    for (layout, off) in [(&old, true), (&new, false), (&new, true)] {
        served(&layout.digest, off).await;
        pull(&clients, "library/app", "v1").await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs docker-registry, haproxy"]
async fn blobs_are_shared_without_head_and_missing_ones_are_asked_for_once() {
    let cache = Cache::start(1, "").await;
    cache.upstream.behave(Behavior { refuses_head: true, ..Behavior::default() });
    for repository in ["library/one", "library/two"] {
        image(&cache.upstream, repository, 170).await;
        pull(&cache.registry(), repository, "v1").await.unwrap();
        // Clients have the last byte of a blob before it is stored.
        wait_for("the blobs", LIMIT, || async { (stored_blobs(&cache).await == 3).then_some(()) }).await;
    }
    assert!(cache.upstream.seen().iter().any(|request| request.status == 401));
    let path = format!("/v2/library/one/blobs/sha256:{}", "0".repeat(64));
    let began = Instant::now();
    for _ in 0..3 {
        assert_eq!(cache.cluster.client().send(http::Method::GET, &path).await.unwrap().status, 404);
    }
    assert!(cache.upstream.seen().len() as u64 <= 1 + began.elapsed().as_secs() / RECHECK.as_secs());
    let node = &cache.cluster.nodes[0];
    assert!(node.ask(&["proxy", "purge"]).await.starts_with("2 repositories"));
    assert!(node.ask(&["proxy", "status"]).await.contains("cached: 0 repositories"));
}

/// Pulls a cached image again and again. Each pull must succeed, and the last manifest has a warning.
async fn pull_for(clients: &Registry, length: Duration) {
    let began = Instant::now();
    while began.elapsed() < length {
        pull(clients, "library/app", "v1").await.unwrap();
    }
    let manifest = clients.get_manifest(&"library/app".parse().unwrap(), &"v1".parse().unwrap()).await.unwrap();
    assert!(manifest.headers.contains_key("warning"), "{:?}", manifest.headers);
}
