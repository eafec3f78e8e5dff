//! Images of an upstream. The upstream is a registry of this program that records all requests.

use super::*;
use crate::{
    auth::Grant,
    proxy::{self, Eviction, Limits, Names, Nodes, Parts, Proxy, Tagging},
    registry::workers::pulls::LastPulls,
};
use flotilla_base::{config, workers::Worker};
use flotilla_blobstore as blobstore;
use flotilla_proto::oci::RepositoryName;
use flotilla_raft::{Content, Handler};
use futures_util::{FutureExt as _, StreamExt as _, future::join_all, stream};
use parking_lot::Mutex;
use std::{io, time::Duration};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

struct World {
    upstream: Cluster,
    /// Address of the upstream with underscores: the first part of its repositories.
    prefix: String,
    /// Requests to the upstream.
    seen: Arc<Mutex<Vec<String>>>,
    /// Response of the upstream to all requests, instead of the usual ones. With status 102, it never responds.
    forced: Arc<Mutex<Option<http::Response<Bytes>>>>,
    figures: prometheus_client::registry::Registry,
    metrics: proxy::Metrics,
    /// The nodes with the cache.
    cache: Cluster,
    config: config::Proxy,
    proxies: Vec<Proxy>,
    handlers: Arc<Mutex<Vec<Handler>>>,
    folder: TempDir,
}

/// Connections between the nodes. The position of a node is its id.
struct Wires {
    me: u64,
    handlers: Arc<Mutex<Vec<Handler>>>,
}

#[async_trait::async_trait]
impl Nodes for Wires {
    fn live(&self) -> Option<(u64, Vec<u64>)> {
        let count = self.handlers.lock().len() as u64;
        Some((self.me, (0..count).filter(|node| *node != self.me).collect()))
    }

    async fn get(&self, node: u64, path: &str) -> io::Result<http::Response<Content>> {
        let handler = self.handlers.lock()[node as usize].clone();
        Ok(handler(Request::get(path).body(()).unwrap()).await)
    }
}

impl World {
    /// Starts the upstream, and nodes whose plain names belong to it, except for `own/**`. `keys` are further keys of `proxy`.
    async fn start(nodes: u64, keys: &str) -> Self {
        let (upstream, cache) = (Cluster::of(1).await, Cluster::of(0).await);
        let (seen, forced) = (Arc::<Mutex<Vec<String>>>::default(), Arc::new(Mutex::new(None)));
        let recording = (seen.clone(), forced.clone());
        let (address, _) = serve(&upstream, None, move |http_server, request| {
            let (seen, forced) = recording.clone();
            async move {
                let range = request.headers().get(header::RANGE).map_or("", |range| range.to_str().unwrap());
                let line = format!("{} {} {range}", request.method(), request.uri().path());
                seen.lock().push(line.trim_end().to_owned());
                let forced: Option<http::Response<Bytes>> = forced.lock().clone();
                match forced {
                    Some(response) if response.status() == 102 => std::future::pending().await,
                    Some(response) => response.map(|body| Body::Full(Some(body))),
                    None => http_server.handle(request).await,
                }
            }
        })
        .await;
        let keys = format!("remoteurl: 'http://{address}', local: ['own/**'], recheck: 0s{keys}");
        let config = config::from_yaml(&format!("storage: {{filesystem: }}\nproxy: {{{keys}}}"), []).unwrap();
        let config = config.config.proxy.unwrap();
        let mut figures = prometheus_client::registry::Registry::default();
        let mut world = Self {
            upstream,
            prefix: address.to_string().replace(':', "_"),
            seen,
            forced,
            metrics: proxy::Metrics::register(&mut figures),
            figures,
            cache,
            config,
            proxies: Vec::new(),
            handlers: Arc::default(),
            folder: tempfile::tempdir().unwrap(),
        };
        for me in 0..nodes {
            let proxy = world.open(me);
            let (address, registry) =
                serve(&world.cache, Some(proxy.clone()), |http_server, request| http_server.handle(request)).await;
            world.handlers.lock().push(proxy.handler());
            world.cache.nodes.push(address);
            world.cache.registries.push(registry);
            world.proxies.push(proxy);
        }
        world
    }

    fn open(&self, me: u64) -> Proxy {
        self.open_over(me, registry(&self.cache, Some(Names::new(&self.config))))
    }

    fn open_over(&self, me: u64, registry: Registry) -> Proxy {
        let parts = Parts {
            registry,
            metadata: self.cache.metadata.clone(),
            nodes: Arc::new(Wires { me, handlers: self.handlers.clone() }),
            lifecycle: self.cache.lifecycle.clone(),
            folder: self.folder.path().to_owned(),
            metrics: self.metrics.clone(),
        };
        Proxy::open(self.config.clone(), parts).unwrap()
    }

    fn force(&self, status: u16, fields: &[(&str, &str)], body: &'static str) {
        let response =
            fields.iter().fold(http::Response::builder(), |response, (name, value)| response.header(*name, *value));
        *self.forced.lock() = Some(response.status(status).body(body.into()).unwrap());
    }

    /// The work of the first node after pulls.
    async fn record(&self) {
        let stop = CancellationToken::new();
        Tagging(self.proxies[0].clone()).pass(&stop).await.unwrap();
        LastPulls::new(self.cache.registries[0].clone(), Some(&self.config)).pass(&stop).await.unwrap();
    }

    /// Lets time pass, with the work of the first node before and after it.
    async fn pass(&self, seconds: u64) {
        let stop = CancellationToken::new();
        self.record().await;
        self.cache.metadata.advance(Duration::from_secs(seconds)).unwrap();
        while Eviction::new(self.cache.metadata.clone(), Some(&self.config)).pass(&stop).await.unwrap().more {}
    }

    /// Transfers of content from the upstream since the last call.
    fn transfers(&self) -> Vec<String> {
        let seen = std::mem::take(&mut *self.seen.lock());
        let mut transfers: Vec<_> = seen.into_iter().filter(|line| line.starts_with("GET /v2/team/")).collect();
        transfers.sort_unstable();
        transfers
    }

    /// Pulls the manifest `v1` and a layer, and waits until the layer is stored.
    async fn pull(&self, name: &str, layer: &[u8]) {
        self.cache.get(&format!("/v2/{name}/manifests/v1")).await.expect(200);
        let digest = digest_of(layer);
        assert!(self.cache.get(&format!("/v2/{name}/blobs/{digest}")).await.expect(200).body == layer);
        let end = Instant::now() + Duration::from_secs(30);
        while self.cache.metadata.view().unwrap().blob_anywhere(&digest).unwrap().is_none() {
            assert!(Instant::now() < end, "the layer is not stored");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Number of manifests that the cache has of an image.
    fn manifests(&self, name: &str) -> u64 {
        let name: RepositoryName = format!("{}/{name}", self.prefix).parse().unwrap();
        self.cache.metadata.view().unwrap().repository(&name).unwrap().map_or(0, |repository| repository.manifests)
    }
}

fn registry(cluster: &Cluster, names: Option<Names>) -> Registry {
    let upstreams = names.map(|names| Arc::new(names) as _);
    let blobs = Arc::new(cluster.blobs.clone());
    Registry::new(
        cluster.metadata.clone(),
        blobs,
        cluster.lifecycle.clone(),
        Settings { upstreams, ..Settings::default() },
    )
}

/// Starts a server for the content of `cluster`, whose requests go through `handle`.
async fn serve<F>(
    cluster: &Cluster,
    proxy: Option<Proxy>,
    handle: impl Fn(HttpServer, Request<hyper::body::Incoming>) -> F + Clone + Send + Sync + Unpin + 'static,
) -> (SocketAddr, Registry)
where
    F: Future<Output = http::Response<Body>> + Send + 'static,
{
    let metrics = Metrics::new(&mut prometheus_client::registry::Registry::default());
    let names = proxy.as_ref().map(|proxy| proxy.names().clone());
    let registry = registry(cluster, names);
    let setup = Setup::new(registry.clone(), cluster.readiness.subscribe(), metrics);
    let http_server = super::http_server_of(Setup { proxy, ..setup });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let handler = move |request| handle(http_server.clone(), request);
    cluster.lifecycle.spawn(server::serve(listener, cluster.lifecycle.clone(), server::Settings::default(), handler));
    (address, registry)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_is_fetched_once_for_all_clients_of_all_nodes() {
    let world = World::start(3, "").await;
    let layer: Vec<u8> = (0..3_000_000_u32).map(|at| (at / 7) as u8).collect();
    let (_, manifest) = world.upstream.push_image("team/app", "v1", &layer).await;
    let path = format!("/v2/team/app/blobs/{}", digest_of(&layer));
    let pulls = (0..30).map(|number| {
        let (world, manifest, layer, path) = (&world, &manifest, &layer, &path);
        async move {
            let get = |path, fields| world.cache.send_to(number % 3, Method::GET, path, fields, "");
            let found = get("/v2/team/app/manifests/v1", &[]).await.expect(200);
            assert_eq!((&found.body[..], found.field("content-type")), (manifest.as_bytes(), MANIFEST));
            assert!(get(path, &[]).await.expect(200).body == layer[..]);
            let part = get(path, &[("range", "bytes=2000000-2000099")]).await.expect(206);
            assert_eq!(part.body, layer[2_000_000..2_000_100]);
        }
    });
    join_all(pulls).await;
    let transfers = world.transfers();
    assert!(transfers.len() == 2 && transfers[0] == format!("GET {path}"), "{transfers:?}");
}

#[tokio::test]
async fn a_transfer_from_a_node_that_fails_continues_at_the_upstream() {
    let world = World::start(1, "").await;
    // The second node is the first in the order for this digest.
    let layer = vec![1_u8; 200_000];
    world.upstream.push_image("team/app", "v1", &layer).await;
    let failing: Handler = Arc::new(|request: Request<()>| {
        let is_blob = request.uri().path().starts_with("/blobs/");
        async move {
            let start = Ok(Bytes::from(vec![1_u8; 50_000]));
            let content = stream::iter([start, Err(io::ErrorKind::ConnectionReset.into())]).boxed();
            let mut response = http::Response::new(content);
            match is_blob {
                true => drop(response.headers_mut().insert("flotilla-size", "200000".parse().unwrap())),
                false => *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE,
            }
            response
        }
        .boxed()
    });
    world.handlers.lock().push(failing);
    world.pull("team/app", &layer).await;
    let transfers = world.transfers();
    assert!(transfers[0].ends_with("bytes=50000-199999"), "{transfers:?}");
}

#[tokio::test]
async fn a_tag_follows_the_upstream_and_is_served_while_this_refuses_requests() {
    let world = World::start(1, "").await;
    let path = "/v2/team/app/manifests/v1";
    let mut last = String::new();
    for layer in [b"first", b"other"] {
        last = world.upstream.push_image("team/app", "v1", layer).await.0.to_string();
        let found = world.cache.get(path).await.expect(200);
        assert_eq!((found.field("docker-content-digest"), found.field("warning")), (last.as_str(), ""));
    }
    world.force(429, &[("retry-after", "60")], "");
    world.transfers();
    for _ in 0..3 {
        let found = world.cache.get(path).await.expect(200);
        assert_eq!(found.field("docker-content-digest"), last);
        assert!(found.field("warning").starts_with("110 "), "{:?}", found.fields);
    }
    assert_eq!(world.seen.lock().len(), 1, "the upstream got requests after its refusal");
}

#[tokio::test]
async fn a_tag_is_cached_even_if_its_manifest_was_requested_by_digest() {
    let world = World::start(2, "").await;
    let digest = world.upstream.push_image("team/app", "v1", b"layer").await.0.to_string();
    // docker and containerd do this, and a load balancer chooses the nodes.
    let (tag, manifest) = ("/v2/team/app/manifests/v1", format!("/v2/team/app/manifests/{digest}"));
    world.cache.send_to(0, Method::HEAD, tag, &[], "").await.expect(200);
    world.cache.send_to(1, Method::GET, &manifest, &[], "").await.expect(200);
    world.record().await;
    world.force(429, &[], "");
    let found = world.cache.send_to(1, Method::GET, tag, &[], "").await.expect(200);
    assert_eq!(found.field("docker-content-digest"), digest);
}

#[tokio::test]
async fn nodes_only_exchange_images_that_have_the_same_name_on_both() {
    let world = World::start(1, "").await;
    let (digest, _) = world.upstream.push_image("team/app", "v1", b"layer").await;
    let handler = world.handlers.lock()[0].clone();
    for (name, status) in [(format!("{}/team/app", world.prefix), 200), ("team/app".to_owned(), 503)] {
        let request = Request::get(format!("/manifests/{digest}/0/{name}")).body(()).unwrap();
        assert_eq!(handler(request).await.status().as_u16(), status, "{name}");
    }
}

#[tokio::test]
async fn only_the_configuration_decides_who_owns_a_name() {
    let world = World::start(1, "").await;
    let (digest, _) = world.upstream.push_image("team/app", "v1", b"layer").await;
    let cached = format!("{}/team/app", world.prefix);
    let host = world.prefix.replace('_', ":");
    for (name, query, namespace) in
        [("team/app", String::new(), ""), (&cached, String::new(), ""), ("team/app", format!("?ns={host}"), &host)]
    {
        let found = world.cache.get(&format!("/v2/{name}/manifests/v1{query}")).await.expect(200);
        assert_eq!(found.field("docker-content-digest"), digest.to_string(), "{name}{query}");
        assert_eq!(found.field("oci-namespace"), namespace);
    }
    assert_eq!(world.manifests("team/app"), 1);
    assert_eq!(world.cache.get("/v2/team/app/manifests/v1?ns=evil.example").await.expect(404).code(), "NAME_UNKNOWN");
    for name in ["team/app", "new", &cached] {
        let path = format!("/v2/{name}/blobs/uploads/");
        assert_eq!(world.cache.send(Method::POST, &path, &[], "").await.expect(405).code(), "UNSUPPORTED");
    }
    let tags = world.cache.get("/v2/team/app/tags/list").await.expect(200);
    assert_eq!(tags.json(), serde_json::json!({ "name": "team/app", "tags": ["v1"] }));
    assert_eq!(world.cache.get("/v2/team/app/manifests/no").await.expect(404).code(), "MANIFEST_UNKNOWN");
    world.cache.push_image("own/app", "v1", b"layer").await;
    assert_eq!(world.cache.get("/v2/own/app/manifests/v1").await.expect(200).field("warning"), "");
}

#[tokio::test]
async fn a_blob_of_the_cluster_is_shared_only_if_the_upstream_has_it_too() {
    let world = World::start(1, "").await;
    world.upstream.push_image("team/app", "v1", b"common").await;
    let [common, secret] = [b"common", b"secret"].map(|bytes| digest_of(bytes));
    world.cache.push_blob("own/app", b"common").await;
    world.cache.push_blob("own/app", b"secret").await;
    let answer = world.cache.get(&format!("/v2/team/app/blobs/{secret}")).await.expect(404);
    assert_eq!(answer.code(), "BLOB_UNKNOWN");
    assert_eq!(world.cache.get(&format!("/v2/team/app/blobs/{common}")).await.expect(200).body, "common");

    // The upstream's word is not enough for a blob that was pushed: it has to send the bytes.
    assert_eq!(world.transfers(), [secret, common].map(|digest| format!("GET /v2/team/app/blobs/{digest}")));
}

#[tokio::test]
async fn images_that_nobody_pulls_make_room_for_others() {
    let world = World::start(1, ", size: 2500KiB, ttl: 1h").await;
    let (stop, layers) = (CancellationToken::new(), [1_u8, 2, 3].map(|fill| vec![fill; 1 << 20]));
    for (name, layer) in ["team/a", "team/b", "team/c"].into_iter().zip(&layers) {
        world.upstream.push_image(name, "v1", layer).await;
        world.pull(name, layer).await;
        world.record().await;
        world.cache.metadata.advance(Duration::from_secs(60)).unwrap();
    }
    // Its layer is not requested again, but stays with the image.
    world.cache.get("/v2/team/a/manifests/v1").await.expect(200);
    world.record().await;
    let mut eviction = Eviction::new(world.cache.metadata.clone(), Some(&world.config));
    while eviction.pass(&stop).await.unwrap().more {}
    assert_eq!(["team/a", "team/b", "team/c"].map(|name| world.manifests(name)), [1, 0, 1]);
    let view = world.cache.metadata.view().unwrap();
    let stored = layers.map(|layer| view.blob_anywhere(&digest_of(&layer)).unwrap().is_some());
    assert_eq!(stored, [true, false, true]);

    world.cache.metadata.advance(Duration::from_secs(2 * 3_600)).unwrap();
    while eviction.pass(&stop).await.unwrap().more {}
    assert_eq!(["team/a", "team/c"].map(|name| world.manifests(name)), [0, 0]);
}

#[tokio::test]
async fn a_nearly_full_volume_evicts_the_oldest_images_and_frees_their_space_at_once() {
    let world = World::start(1, "").await;
    let names = ["team/a", "team/b", "team/c", "team/d"];
    for (fill, name) in (1_u8..).zip(names) {
        let layer = vec![fill; 1 << 20];
        world.upstream.push_image(name, "v1", &layer).await;
        world.pull(name, &layer).await;
        world.record().await;
        world.cache.metadata.advance(Duration::from_secs(60)).unwrap();
    }
    let stop = CancellationToken::new();
    let mut eviction = crate::proxy::PressureEviction(world.cache.registries[0].clone());
    eviction.pass(&stop).await.unwrap();
    assert_eq!(names.map(|name| world.manifests(name)), [1; 4]);

    // The second pass must wait until the store has deleted what the first one has freed.
    world.cache.blobs.set_shortage(3 << 19);
    for _ in 0..2 {
        eviction.pass(&stop).await.unwrap();
        assert_eq!(names.map(|name| world.manifests(name)), [0, 0, 1, 1]);
    }
    world.cache.metadata.apply(Command::StartDelete(wire::StartDelete { limit: 100 })).unwrap();
    let keys = world.cache.metadata.view().unwrap().deleting(None, 100).unwrap();
    assert!(keys.len() >= 2, "{keys:?}");

    // An image that was just pulled stays, however full the volume is.
    world.cache.metadata.apply(Command::DeletesDone(wire::DeletesDone { keys })).unwrap();
    eviction.pass(&stop).await.unwrap();
    assert_eq!(names.map(|name| world.manifests(name)), [0, 0, 0, 1]);
}

#[tokio::test]
async fn the_size_holds_while_ten_times_as_much_passes_through() {
    let (world, popular) = (World::start(1, ", size: 450KiB").await, vec![0; 100 << 10]);
    world.upstream.push_image("team/popular", "v1", &popular).await;
    for round in 1..=45 {
        let (name, layer) = (format!("team/r{round}"), vec![round; 100 << 10]);
        if round % 2 == 1 {
            world.pull("team/popular", &popular).await;
        }
        world.upstream.push_image(&name, "v1", &layer).await;
        world.pull(&name, &layer).await;
        world.pass(30).await;
        assert!(world.cache.metadata.view().unwrap().cluster().unwrap().blob_bytes <= 450 << 10, "round {round}");
    }
    assert_eq!(world.transfers().iter().filter(|line| line.contains("/popular/")).count(), 2);
}

#[tokio::test]
async fn only_the_wanted_platform_is_fetched_and_it_stays_while_its_index_is_pulled() {
    let (world, mut children) = (World::start(1, ", ttl: 1h").await, Vec::new());
    for platform in ["amd64", "arm64"] {
        let (digest, body) = world.upstream.push_image("team/app", platform, platform.as_bytes()).await;
        children.push(serde_json::json!({"mediaType": MANIFEST, "digest": digest.to_string(), "size": body.len()}));
    }
    let (tag, child) = ("/v2/team/app/manifests/v1", children[0]["digest"].as_str().unwrap().to_owned());
    let index = serde_json::json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": children}).to_string();
    world.upstream.send(Method::PUT, tag, &[("content-type", INDEX)], index).await.expect(201);
    let pull = async || {
        world.cache.get(&format!("/v2/team/app/manifests/{child}")).await.expect(200);
        world.pull("team/app", b"amd64").await;
    };
    pull().await;
    for _ in 0..4 {
        world.pass(40 * 60).await;
        assert_eq!(world.cache.get(tag).await.expect(200).field("content-type"), INDEX);
    }
    assert_eq!((world.transfers().len(), world.manifests("team/app")), (3, 2));
    world.force(503, &[], "");
    pull().await;
}

#[tokio::test]
async fn cached_tags_lists_and_referrers_are_served_whatever_fails() {
    for status in [102, 401, 429, 500] {
        let world = World::start(1, "").await;
        let (digest, body) = world.upstream.push_image("team/app", "v1", b"layer").await;
        let mut signature: serde_json::Value = serde_json::from_str(&body).unwrap();
        signature["subject"] =
            serde_json::json!({"mediaType": MANIFEST, "digest": digest.to_string(), "size": body.len()});
        let paths = ["manifests/sig", "manifests/v1", "tags/list", &format!("referrers/{digest}")];
        let (paths, mut usual) = (paths.map(|path| format!("/v2/team/app/{path}")), Vec::new());
        world
            .upstream
            .send(Method::PUT, &paths[0], &[("content-type", MANIFEST)], signature.to_string())
            .await
            .expect(201);
        for path in &paths {
            usual.push(world.cache.get(path).await.expect(200).json());
        }
        assert_eq!(usual[3]["manifests"].as_array().unwrap().len(), 1);
        world.force(status, &[], "");
        for (answer, usual) in join_all(paths.iter().map(|path| world.cache.get(path))).await.into_iter().zip(usual) {
            assert!(answer.field("warning").starts_with("110 "), "{status}: {:?}", answer.fields);
            assert_eq!(answer.expect(200).json(), usual, "{status}");
        }
    }
}

#[tokio::test]
async fn a_manifest_of_schema_1_is_passed_on_and_not_stored() {
    let (world, body) = (World::start(1, "").await, r#"{"schemaVersion":1,"fsLayers":[]}"#);
    world.force(200, &[("content-type", "application/vnd.docker.distribution.manifest.v1+json")], body);
    assert_eq!(world.cache.get("/v2/team/app/manifests/v1").await.expect(200).body, body);
    assert_eq!(world.manifests("team/app"), 0);
}

#[tokio::test]
async fn a_pause_doubles_until_the_upstream_permits_pulls_again() {
    let world = World::start(1, "").await;
    world.upstream.push_image("team/app", "v1", b"layer").await;
    world.pull("team/app", b"layer").await;
    world.force(429, &[("ratelimit-remaining", "0;w=21600")], "");
    let (path, key) =
        (format!("/v2/team/app/manifests/{}", digest_of(b"new")), format!("{} pulls", world.config.upstreams[0].name));
    let pause = || world.cache.metadata.view().unwrap().pause(&key).unwrap();
    let paused = async {
        while pause().is_none() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = paused => {}
        answer = world.cache.get(&path) => panic!("no pause before the status {}", answer.status),
    }
    for (status, remaining) in [(429, "0"), (200, "0;w=21600"), (200, "7;w=21600")] {
        world.force(status, &[("ratelimit-remaining", remaining), ("content-type", MANIFEST)], "{}");
        let before = pause().unwrap().pause_ms;
        world.transfers();
        world.pass(before / 1_000).await;
        for _ in 0..2 {
            Limits::new(world.proxies[0].clone()).pass(&CancellationToken::new()).await.unwrap();
        }
        assert_eq!(*world.seen.lock(), [format!("HEAD {path}")]);
        assert_eq!(pause().map(|pause| pause.pause_ms >= 2 * before), remaining.starts_with('0').then_some(true));
    }
}

#[tokio::test]
async fn further_pulls_are_counted_and_do_not_change_the_state() {
    let world = World::start(1, "").await;
    world.upstream.push_image("team/app", "v1", b"layer").await;
    world.pull("team/app", b"layer").await;
    world.pass(60).await;
    let before = world.cache.metadata.snapshot();
    for _ in 0..3 {
        world.pull("team/app", b"layer").await;
        world.record().await;
    }
    assert!(Arc::ptr_eq(&before, &world.cache.metadata.snapshot()));
    let mut page = String::new();
    prometheus_client::encoding::text::encode(&mut page, &world.figures).unwrap();
    for figure in [
        r#"hits_total{type="manifest"} 3"#,
        r#"misses_total{type="manifest"} 1"#,
        r#"pulled_bytes_total{type="blob"} 5"#,
        r#"pushed_bytes_total{type="blob"} 20"#,
    ] {
        assert!(page.contains(&format!("registry_proxy_{figure}\n")), "{figure}: {page}");
    }
    let manifest = world.upstream.get("/v2/team/app/manifests/v1").await.expect(200).body.len();
    let asked = world.seen.lock().len();
    for figure in [
        format!("saved_bytes_total {}", 3 * (manifest + 5)),
        format!(r#"upstream_requests_total{{result="ok"}} {asked}"#),
    ] {
        assert!(page.contains(&format!("flotilla_proxy_{figure}\n")), "{figure}: {page}");
    }
}

#[tokio::test]
async fn a_moved_tag_keeps_its_image_until_the_new_one_is_old_enough() {
    let world = World::start(2, ", minage: 72h").await;
    let served = async |node, method| {
        let answer = world.cache.send_to(node, method, "/v2/team/app/manifests/v1", &[], "").await.expect(200);
        (answer.field("docker-content-digest").parse::<Digest>().unwrap(), answer.field("warning").contains("minage"))
    };
    let hours = |hours: u64| world.cache.metadata.advance_wall(Duration::from_secs(hours * 3_600));
    let (first, _) = world.upstream.push_image("team/app", "v1", b"first").await;
    assert_eq!(served(0, Method::GET).await, (first, false));
    let (hijacked, _) = world.upstream.push_image("team/app", "v1", b"hijacked").await;
    assert_eq!(served(0, Method::HEAD).await, (first, true));
    world.cache.get(&format!("/v2/team/app/manifests/{hijacked}")).await.expect(200);
    world.record().await;
    hours(71);
    assert_eq!(served(1, Method::GET).await, (first, true));
    let (second, _) = world.upstream.push_image("team/app", "v1", b"second").await;
    for (passed, expected) in [(0, (first, true)), (71, (first, true)), (1, (second, false))] {
        hours(passed);
        assert_eq!([served(1, Method::HEAD).await, served(0, Method::GET).await], [expected; 2]);
    }
    let (urgent, _) = world.upstream.push_image("team/app", "v1", b"urgent").await;
    assert_eq!(served(1, Method::GET).await, (second, true));
    assert_eq!(world.proxies[0].accept("team/app:v1").await.unwrap(), urgent);
    assert_eq!(served(1, Method::GET).await, (urgent, false));
    for day in ["1", "2"] {
        let config = world.upstream.push_blob("team/db", day.as_bytes()).await;
        let body = manifest(&[(config, 1)], r#","artifactType":"application/vnd.aquasec.trivy.config.v1+json""#);
        world.upstream.put("/v2/team/db/manifests/2", &[], body.clone()).await.expect(201);
        assert_eq!(world.cache.get("/v2/team/db/manifests/2").await.expect(200).body, body);
    }
    assert!(world.proxies[0].accept("team/app").await.unwrap_err().to_string().contains("has no team/app:latest"));
    assert!(world.proxies[0].accept("own/app:v1").await.unwrap_err().to_string().contains("not a tag of an upstream"));
}

#[tokio::test]
async fn a_report_protects_the_cached_images_of_short_and_full_names() {
    let world = World::start(1, "").await;
    let report = flotilla_proto::admin::running::Report {
        images: vec!["nginx:1".to_owned(), "org/app".to_owned(), format!("{}/redis:7", world.prefix.replace('_', ":"))],
        ..Default::default()
    };
    let scope = crate::auth::Listing::of_operator().scope();
    crate::retention::running::RunningImages::of(&world.cache.registries[0])
        .report("host", "robot:host", scope, report)
        .await
        .unwrap();
    let view = world.cache.registries[0].metadata().view().unwrap();
    for name in ["library/nginx", "org/app", "redis"] {
        assert_eq!(view.sources_in(&format!("{}/{name}", world.prefix)).unwrap(), ["host"], "{name}");
    }
}

#[tokio::test]
async fn a_running_image_is_purged_from_the_cache_only_by_force() {
    use flotilla_proto::admin::{requests::PurgeProxy, running::Report};

    let world = World::start(1, "").await;
    world.upstream.push_image("team/app", "v1", b"layer").await;
    world.pull("team/app", b"layer").await;
    let report = Report { images: vec!["team/app:v1".to_owned()], ..Default::default() };
    let running = crate::retention::running::RunningImages::of(&world.cache.registries[0]);
    running.report("host", "robot:host", crate::auth::Listing::of_operator().scope(), report).await.unwrap();

    let refused = world.proxies[0].purge(&PurgeProxy::default(), None).await.unwrap_err();
    assert!(refused.to_string().contains("team/app run in host"), "{refused}");
    let purged = world.proxies[0].purge(&PurgeProxy { name: None, force: true }, None).await.unwrap();
    assert_eq!(purged.repositories, 1);
}

#[tokio::test]
async fn a_client_that_is_slower_than_the_download_gets_a_blob_that_cannot_be_stored() {
    let world = World::start(0, "").await;
    world.upstream.push_image("team/app", "v1", b"layer").await;
    let root = world.folder.path().join("store");
    let lifecycle = world.cache.lifecycle.clone();
    let store =
        blobstore::fs::Filesystem::open(root.clone(), lifecycle.clone(), blobstore::Metrics::default()).await.unwrap();
    std::fs::remove_dir_all(&root).unwrap();
    std::fs::write(&root, "a file in place of the store").unwrap();
    let proxy = world
        .open_over(0, Registry::new(world.cache.metadata.clone(), Arc::new(store), lifecycle, Settings::default()));

    let proxy::Place::Upstream(image) = proxy.names().find(&"team/app".parse().unwrap(), None) else { panic!() };
    let grant = Grant::of_operator(image.repository().clone(), None);
    let digest = digest_of(b"layer");
    let mut slow = Box::pin(proxy.blob(&grant, &image, digest));
    assert!((&mut slow).now_or_never().is_none());

    // A second transfer only begins after the first download has ended.
    let mut transfers = 0;
    while transfers < 2 {
        _ = proxy.blob(&grant, &image, digest).await;
        transfers += world.transfers().len();
        tokio::task::yield_now().await;
    }

    let proxy::Blob::Arriving(blob) = slow.await.unwrap() else { panic!("the blob was stored") };
    assert_eq!(blob.read(0..5).next().await.unwrap().unwrap(), "layer");
}
