//! The pull-through cache, with an upstream that records all requests. `FLOTILLA_PULLS` sets the number of simultaneous pulls
//! of a new image (100; 1000 before a release). With `FLOTILLA_CACHE_ON_S3=1`, the tests of faults, size and speed use a bucket.

mod fallback;
mod faults;
mod guide;
mod habits;
mod names;
mod size;
mod speed;

use crate::{churn::number, connections::raise_open_files, garage, on_garage};
use anyhow::{Context, Result, ensure};
use flotilla_client::Registry;
use flotilla_proto::oci::{Digest, RepositoryName};
use flotilla_tests::{
    cluster::Cluster,
    garage::Garage,
    haproxy::Haproxy,
    images::Layout,
    is_timed,
    upstream::{Debian, Seen, Upstream},
};
use http::Method;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tokio::task::JoinSet;

const LIMIT: Duration = Duration::from_secs(120);
/// `proxy.recheck` of the tests.
const RECHECK: Duration = Duration::from_secs(1);

/// A cluster behind HAProxy, and the upstream that it caches.
struct Cache {
    upstream: Upstream,
    cluster: Cluster,
    balancer: Haproxy,
    store: Option<Garage>,
}

impl Cache {
    /// Starts all of them. `keys` are further lines of the section `proxy`.
    async fn start(nodes: usize, keys: &str) -> Self {
        let store = if number("FLOTILLA_CACHE_ON_S3") == Some(1) { Some(garage().await) } else { None };
        Self::start_on(store, nodes, keys).await
    }

    async fn start_on(store: Option<Garage>, nodes: usize, keys: &str) -> Self {
        let upstream = Upstream::start().await.unwrap();
        let builder = match &store {
            Some(store) => on_garage(store).await,
            None => Cluster::builder(),
        };
        let cluster = builder.nodes(nodes).sections(&section(&upstream, keys)).start().await.unwrap();
        let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
        Self { upstream, cluster, balancer, store }
    }

    /// A client of the balancer.
    fn registry(&self) -> Registry {
        registry(std::slice::from_ref(&self.balancer.listen))
    }
}

/// Section `proxy` of a cluster whose plain names belong to `upstream`.
fn section(upstream: &Upstream, keys: &str) -> String {
    format!("proxy:\n  remoteurl: {}\n  recheck: {}s\n{keys}", upstream.url(), RECHECK.as_secs())
}

fn registry(addresses: &[String]) -> Registry {
    let urls: Vec<_> = addresses.iter().map(|address| format!("http://{address}")).collect();
    Registry::spread(&urls, flotilla_client::registry::Credentials::Anonymous, Default::default()).unwrap()
}

/// Pulls an image like a client that has none of its blobs, and checks all bytes. Broken downloads are not continued. Returns
/// the number of bytes.
async fn pull(registry: &Registry, repository: &str, reference: &str) -> Result<u64> {
    let name: RepositoryName = repository.parse()?;
    let manifest = registry.get_manifest(&name, &reference.parse()?).await?;
    let document: Value = serde_json::from_slice(&manifest.body)?;
    let layers = document["layers"].as_array().into_iter().flatten();
    let mut size = 0;
    for blob in layers.chain([&document["config"]]) {
        let digest: Digest = blob["digest"].as_str().context("a descriptor has a digest")?.parse()?;
        size += download(registry, &name, &digest).await.with_context(|| digest.to_string())?;
    }
    Ok(size)
}

async fn download(registry: &Registry, repository: &RepositoryName, digest: &Digest) -> Result<u64> {
    let mut reply = registry.open_blob(repository, digest).await?;
    let (mut hash, mut size) = (Sha256::new(), 0);
    while let Some(bytes) = reply.chunk().await? {
        hash.update(&bytes);
        size += bytes.len() as u64;
    }
    ensure!(hex::encode(hash.finalize()) == digest.hex(), "wrong content");
    Ok(size)
}

/// Pulls a tag of `library/app` `count` times at once. Returns the errors.
async fn pull_many(registry: &Registry, tag: &'static str, count: u64) -> Vec<String> {
    let mut pulls = JoinSet::new();
    for _ in 0..count {
        let registry = registry.clone();
        pulls.spawn(async move { pull(&registry, "library/app", tag).await });
    }
    let results = pulls.join_all().await;
    results.into_iter().filter_map(|result| Some(format!("{:#}", result.err()?))).collect()
}

/// The baseline for the cache's speed: simultaneous pulls from registry:2, divided by their number.
async fn time_of_a_direct_pull(upstream: &Upstream) -> Duration {
    const PULLS: u32 = 100;
    let direct = registry(std::slice::from_ref(&upstream.listen));

    let began = Instant::now();
    assert_eq!(pull_many(&direct, "v1", PULLS.into()).await, [] as [&str; 0]);
    let took = began.elapsed();

    // These requests are not the cache's.
    upstream.seen();
    took / PULLS
}

/// Number of transfers of each manifest and blob.
fn transfers(seen: &[Seen]) -> BTreeMap<&str, u32> {
    let mut counts = BTreeMap::new();
    for request in seen.iter().filter(|request| request.is_fetch()) {
        *counts.entry(request.path.as_str()).or_default() += 1;
    }
    counts
}

#[tokio::test]
#[ignore = "needs docker-registry, haproxy"]
async fn a_new_image_is_fetched_once_for_all_clients_on_a_directory() {
    fetched_once(None).await;
}

#[tokio::test]
#[ignore = "needs docker-registry, garage, haproxy"]
async fn a_new_image_is_fetched_once_for_all_clients_on_s3() {
    let store = garage().await;
    fetched_once(Some(store)).await;
}

async fn fetched_once(store: Option<Garage>) {
    let cache = Cache::start_on(store, 3, "").await;
    let (upstream, clients) = (&cache.upstream, cache.registry());
    raise_open_files();
    let (dir, pulls) = (TempDir::new().unwrap(), number("FLOTILLA_PULLS").unwrap_or(100));
    let layout = Layout::image(&dir.path().join("image"), 160, &[5_000; 10]).unwrap();
    for tag in ["v1", "compared"] {
        upstream.push("library/app", tag, &layout).await.unwrap();
    }
    let direct = if is_timed() { Some(time_of_a_direct_pull(upstream).await) } else { None };

    assert_eq!(pull_many(&clients, "v1", pulls).await, [] as [&str; 0]);
    let seen = upstream.seen();
    let ours = transfers(&seen);
    // Ten layers, a config and a manifest.
    assert!(ours.len() == 12 && ours.values().all(|count| *count == 1), "{ours:?}");

    // Later pulls only check the tag.
    let reads = async || match &cache.store {
        Some(store) => store.requests().await.unwrap().get,
        None => 0,
    };
    let (reads_before, began) = (reads().await, Instant::now());
    for _ in 0..10 {
        assert_eq!(pull_many(&clients, "v1", pulls).await, [] as [&str; 0]);
    }
    let (seen, periods) = (upstream.seen(), began.elapsed().as_secs() / RECHECK.as_secs() + 2);
    println!("{} further pulls in {:?}: {} checks of the tag", pulls * 10, began.elapsed(), seen.len());
    if let Some(direct) = direct {
        let cached = began.elapsed().div_f64((pulls * 10) as f64);
        println!("a pull takes {cached:?} through the cache, and {direct:?} at the upstream");
        assert!(cached * 3 < direct, "the cache is not three times as fast as registry:2");
    }
    let is_check = |request: &Seen| request.method == Method::HEAD && request.path == "/v2/library/app/manifests/v1";
    assert!(seen.iter().all(is_check), "{seen:?}");
    assert!(seen.len() as u64 <= 3 * periods, "{} checks in {periods} periods", seen.len());

    if cache.store.is_some() {
        // Each node reads the eleven blobs at most once in a second, and now and then the marker of the store.
        let reads = reads().await - reads_before;
        println!("{reads} reads from the bucket");
        assert!(reads <= 3 * 12 * (began.elapsed().as_secs() + 2));
    } else if is_timed() {
        count_transfers_through_registry_2(upstream, pulls).await;
    }
}

/// Prints a figure of benches/README.md. This keeps registry:2 busy for too long to run beside other tests.
async fn count_transfers_through_registry_2(upstream: &Upstream, pulls: u64) {
    let other = Debian::start(&format!("proxy: {{remoteurl: '{}'}}\n", upstream.url())).await.unwrap();
    upstream.seen();
    let failed = pull_many(&registry(std::slice::from_ref(&other.listen)), "compared", pulls).await;
    let theirs: u32 = transfers(&upstream.seen()).values().sum();
    println!("{pulls} pulls of a new image: 12 transfers; through docker-registry {theirs}, {} failed", failed.len());
    assert!(theirs >= 12, "the upstream does not count");
}
