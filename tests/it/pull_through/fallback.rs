//! A member hangs, or an upstream stalls: the pull continues elsewhere, or fails in time for the client to try its next mirror.

use super::{LIMIT, download, registry};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use flotilla_client::http::Reply as Transfer;
use flotilla_tests::{
    cluster::Cluster,
    containerd::Containerd,
    http::{Response, digest_of, full},
    images::Layout,
    in_time,
    mock::{Asked, Mock, Reply, forward, header, reply},
    wait_for,
};
use futures_util::{StreamExt as _, future::join_all, stream};
use http::Method;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    convert::Infallible,
    fs,
    sync::Arc,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tokio::sync::Semaphore;

const LAYER_BYTES: usize = 100_000;
const HALF: usize = LAYER_BYTES / 2;
/// Each member is the first to fetch a third of all layers. With so many, that is practically never none.
const LAYERS: u8 = 36;

fn layer(number: u8) -> Bytes {
    vec![number; LAYER_BYTES].into()
}

/// A layer, or the end of it that the request asks for.
fn send(asked: &Asked, layer: &Bytes) -> Reply {
    let Some((first, _)) = header(asked, "range").trim_start_matches("bytes=").split_once('-') else {
        return reply(200, &[], layer.clone());
    };
    let range = format!("bytes {first}-{}/{LAYER_BYTES}", LAYER_BYTES - 1);
    reply(206, &[("content-range", &range)], layer.slice(first.parse::<usize>().unwrap()..))
}

fn headers_without_body(headers: Reply) -> Reply {
    headers.map(|_| BodyExt::boxed(StreamBody::new(stream::pending::<Result<Frame<Bytes>, Infallible>>())))
}

/// The headers of a layer and its first half. `rest` follows when the `pause` is closed.
fn send_with_pause(layer: &Bytes, pause: Arc<Semaphore>, rest: Bytes) -> Reply {
    let rest = stream::once(async move {
        _ = pause.acquire().await;
        rest
    });
    let frames = stream::iter([layer.slice(..HALF)]).chain(rest).map(|bytes| Ok::<_, Infallible>(Frame::data(bytes)));
    reply(200, &[("content-length", &LAYER_BYTES.to_string())], "").map(|_| BodyExt::boxed(StreamBody::new(frames)))
}

/// A download whose first bytes have arrived. It is not resumed if it breaks off.
struct Begun {
    transfer: Transfer,
    received: Vec<u8>,
    expected: Bytes,
}

impl Begun {
    async fn open(address: &str, repository: &str, expected: Bytes) -> Self {
        let (repository, digest) = (repository.parse().unwrap(), digest_of(&expected).parse().unwrap());
        let mut transfer = registry(&[address.to_owned()]).open_blob(&repository, &digest).await.unwrap();
        let received = transfer.chunk().await.unwrap().unwrap().to_vec();
        Self { transfer, received, expected }
    }

    async fn finish(mut self) {
        while let Some(bytes) = self.transfer.chunk().await.unwrap() {
            self.received.extend_from_slice(&bytes);
        }
        assert!(self.received == self.expected, "the layer has other bytes");
    }
}

/// Three members, and an upstream that sends only half of each layer until `pause` is closed.
async fn three_members(pause: Arc<Semaphore>) -> (Mock, Cluster) {
    let layers: HashMap<_, _> = (0..LAYERS).map(layer).map(|layer| (digest_of(&layer), layer)).collect();
    let upstream = Mock::start(move |asked| {
        let answer = match layers.get(asked.uri().path().rsplit('/').next().unwrap()) {
            None => reply(404, &[], ""),
            Some(layer) if pause.is_closed() => send(&asked, layer),
            Some(layer) => send_with_pause(layer, pause.clone(), layer.slice(HALF..)),
        };
        async move { answer }
    });
    let upstream = upstream.await.unwrap();
    let section = format!("proxy: {{remoteurl: '{}'}}\n", upstream.url);
    (upstream, Cluster::builder().nodes(3).sections(&section).start().await.unwrap())
}

/// Begins to pull each layer through each member except `hung`.
async fn begin_pulls(cluster: &Cluster, hung: usize) -> Vec<Begun> {
    let mut addresses = cluster.addresses();
    addresses.remove(hung);
    let mut pulls = Vec::new();
    for address in &addresses {
        pulls.extend((0..LAYERS).map(|number| Begun::open(address, "org/app", layer(number))));
    }
    join_all(pulls).await
}

#[tokio::test]
async fn no_pull_fails_that_begins_just_after_a_member_has_hung() {
    let pause = Arc::new(Semaphore::new(0));
    pause.close();
    let (_upstream, mut cluster) = three_members(pause).await;
    let follower = (cluster.leader().await + 1) % 3;

    cluster.nodes[follower].process().signal(Signal::STOP);
    let stopped = Instant::now();
    join_all(begin_pulls(&cluster, follower).await.into_iter().map(Begun::finish)).await;
    assert!(stopped.elapsed() < in_time(Duration::from_secs(10)), "{:?}", stopped.elapsed());
}

#[tokio::test]
async fn no_pull_fails_if_the_leader_hangs_in_the_middle_of_its_transfers() {
    let pause = Arc::new(Semaphore::new(0));
    let (upstream, mut cluster) = three_members(pause.clone()).await;
    let leader = cluster.leader().await;
    let pulls = begin_pulls(&cluster, leader).await;
    upstream.seen();

    cluster.nodes[leader].process().signal(Signal::STOP);
    let stopped = Instant::now();
    pause.close();
    join_all(pulls.into_iter().map(Begun::finish)).await;

    // A member that is live but sends nothing is left after a minute.
    let limit = in_time(Duration::from_secs(10)).min(Duration::from_secs(50));
    assert!(stopped.elapsed() < limit, "{:?}", stopped.elapsed());
    assert!(!upstream.seen().is_empty(), "no transfer was taken over");
}

#[tokio::test]
#[ignore = "needs root, containerd"]
async fn containerd_turns_to_its_next_mirror_if_the_upstream_sends_headers_and_no_body() {
    let dir = TempDir::new().unwrap();
    let layout = Layout::image(&dir.path().join("image"), 177, &[50_000, 20_000]).unwrap();
    let origin = Cluster::builder().nodes(1).start().await.unwrap();
    for (digest, _) in &layout.blobs {
        origin.client().push_blob("org/app", digest, full(layout.read(digest).unwrap())).await.unwrap();
    }
    origin.client().put_manifest("org/app", "v1", &layout.read(&layout.digest).unwrap()).await.unwrap();

    let second = origin.nodes[0].http.clone();
    let behind = second.clone();
    let upstream = Mock::start(move |asked| {
        let is_head = asked.method() == Method::HEAD;
        let answer = forward(behind.clone(), asked);
        async move { if is_head { answer.await } else { headers_without_body(answer.await) } }
    });
    let upstream = upstream.await.unwrap();
    let section = format!("proxy: {{upstreams: [{{name: registry.invalid, remoteurl: '{}'}}]}}\n", upstream.url);
    let cache = Cluster::builder().nodes(3).sections(&section).start().await.unwrap();

    let hosts = dir.path().join("hosts");
    let mirror = |address: &str| format!("[host.\"http://{address}\"]\n  capabilities = [\"pull\", \"resolve\"]\n");
    let file = format!("server = \"http://{second}\"\n{}{}", mirror(&cache.nodes[0].http), mirror(&second));
    fs::create_dir_all(hosts.join("registry.invalid")).unwrap();
    fs::write(hosts.join("registry.invalid/hosts.toml"), file).unwrap();
    let daemon = Containerd::start().await.unwrap();

    let began = Instant::now();
    let hosts = hosts.display().to_string();
    daemon.ctr(&["content", "fetch", "--hosts-dir", &hosts, "registry.invalid/org/app:v1"]).await.unwrap();
    assert!(began.elapsed() < in_time(Duration::from_secs(30)), "{:?}", began.elapsed());

    let content = daemon.ctr(&["content", "ls", "-q"]).await.unwrap();
    let seen = upstream.seen();
    for digest in layout.blobs.iter().map(|(digest, _)| digest).chain([&layout.digest]) {
        assert!(content.contains(digest), "{digest} was not fetched: {content}");
        let is_fetch = |asked: &Asked| asked.method() == Method::GET && asked.uri().path().ends_with(digest);
        assert!(seen.iter().any(is_fetch), "the cache has not tried to fetch {digest}");
    }
    daemon.stop().await.unwrap();
}

async fn get(cache: &Cluster, path: &str) -> Response {
    cache.client().send(Method::GET, path).await.unwrap()
}

fn assert_error(response: &Response, status: u16, message: &str) {
    let body = String::from_utf8_lossy(&response.body);
    assert!(response.status == status && body.contains(message), "{} {body}", response.status);
}

async fn open_uploads(cache: &Cluster) -> u64 {
    let status: Value = serde_json::from_str(&cache.nodes[0].ask(&["gc", "status", "--json"]).await).unwrap();
    let sessions = status["queues"].as_array().unwrap().iter().find(|queue| queue["name"] == "sessions");
    sessions.unwrap()["waiting"].as_u64().unwrap()
}

#[tokio::test]
async fn a_failed_fetch_leaves_no_upload_and_a_stall_is_reported() {
    let pause = Arc::new(Semaphore::new(0));
    let paused = pause.clone();
    let upstream = Mock::start(move |asked| {
        let answer = match asked.uri().path().contains("/damaged/") {
            true => send_with_pause(&layer(1), paused.clone(), layer(2).slice(HALF..)),
            false => headers_without_body(reply(200, &[("content-length", &LAYER_BYTES.to_string())], "")),
        };
        async move { answer }
    });
    let upstream = upstream.await.unwrap();
    let section = format!("proxy: {{upstreams: [{{name: up.test, remoteurl: '{}'}}]}}\n", upstream.url);
    let cache = Cluster::builder().nodes(1).sections(&section).start().await.unwrap();

    let damaged = Begun::open(&cache.nodes[0].http, "up.test/damaged", layer(1)).await;
    wait_for("the upload", LIMIT, || async { (open_uploads(&cache).await == 1).then_some(()) }).await;
    pause.close();
    assert!(damaged.transfer.read(LAYER_BYTES).await.is_err(), "the client got all bytes");
    wait_for("the end of the upload", LIMIT, || async { (open_uploads(&cache).await == 0).then_some(()) }).await;

    let stalled = get(&cache, &format!("/v2/up.test/stalled/blobs/{}", digest_of(&layer(1)))).await;
    assert_error(&stalled, 502, "up.test sends headers, but no content");
    assert_eq!(open_uploads(&cache).await, 0);
    let status = cache.nodes[0].ask(&["proxy", "status"]).await;
    assert!(status.contains("sends headers, but no content"), "{status}");
}

fn basic(user: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:secret")))
}

fn challenge() -> Reply {
    reply(401, &[("www-authenticate", r#"Basic realm="up""#)], "")
}

/// Checks that there were requests since the last call, and that none had other credentials.
fn assert_only_login(server: &Mock, login: &str) {
    let seen = server.seen();
    assert!(!seen.is_empty(), "{} was not asked", server.url);
    assert!(seen.iter().all(|asked| ["", login].contains(&header(asked, "authorization"))), "{seen:?}");
}

#[tokio::test]
async fn alternatives_stand_in_for_a_failing_upstream_with_their_own_credentials_and_cas() {
    // The name of the repository decides how the primary behaves.
    let pause = Arc::new(Semaphore::new(0));
    let paused = pause.clone();
    let primary = Mock::start(move |asked| {
        let answer = match asked.uri().path().split('/').nth(2).unwrap() {
            _ if header(&asked, "authorization") != basic("ann") => challenge(),
            "healthy" => send(&asked, &layer(1)),
            "absent" => reply(404, &[], ""),
            "limited" => reply(429, &[("retry-after", "600")], ""),
            "stalled" => headers_without_body(reply(200, &[("content-length", &LAYER_BYTES.to_string())], "")),
            "broken" if !paused.is_closed() => send_with_pause(&layer(1), paused.clone(), Bytes::new()),
            _ => reply(503, &[], ""),
        };
        async move { answer }
    });
    let primary = primary.await.unwrap();
    let closed = Mock::start(async |_| challenge()).await.unwrap();
    let dir = TempDir::new().unwrap();
    let ca = dir.path().join("ca.crt");
    let mirror = Mock::self_signed(&ca, async |asked: Asked| match asked.uri().path().contains("/blobs/") {
        _ if header(&asked, "authorization") != basic("bob") => challenge(),
        true => send(&asked, &layer(1)),
        false => reply(404, &[], ""),
    });
    let mirror = mirror.await.unwrap();

    // Each case has its own upstream, so that it inherits no pause.
    let mut upstreams = Vec::new();
    for case in ["healthy", "absent", "down", "limited", "stalled", "broken"] {
        let ca = if case == "down" { fs::read_to_string(&ca).unwrap() } else { ca.display().to_string() };
        let alternatives = json!([
            {"remoteurl": closed.url},
            {"remoteurl": mirror.url, "username": "bob", "password": "secret", "ca": ca},
        ]);
        upstreams.push(json!({
            "name": format!("{case}.test"), "remoteurl": primary.url, "username": "ann", "password": "secret",
            "alternatives": alternatives,
        }));
    }
    upstreams.push(json!({"name": "untrusted.test", "remoteurl": mirror.url}));
    let section = format!("proxy: {}\n", json!({"upstreams": upstreams}));
    let cache = Cluster::builder().nodes(1).sections(&section).start().await.unwrap();
    let digest = digest_of(&layer(1));
    let pull = async |case: &str| {
        let repository = format!("{case}.test/{case}").parse().unwrap();
        download(&registry(&cache.addresses()), &repository, &digest.parse().unwrap()).await.unwrap();
    };

    // An upstream that answers has the last word.
    pull("healthy").await;
    let absent = get(&cache, &format!("/v2/absent.test/absent/blobs/{digest}")).await;
    assert_error(&absent, 404, "absent.test does not have it");
    assert!(closed.seen().is_empty() && mirror.seen().is_empty());

    for case in ["down", "limited", "stalled"] {
        pull(case).await;
        assert_only_login(&closed, "");
        assert_only_login(&mirror, &basic("bob"));
    }
    // This upstream has just been slow, but what it refuses stays refused.
    let uncached = format!("/v2/stalled.test/absent/blobs/{}", digest_of(&layer(2)));
    assert_eq!(cache.client().send(Method::HEAD, &uncached).await.unwrap().status, 404);
    assert_only_login(&primary, &basic("ann"));

    let broken = Begun::open(&cache.nodes[0].http, "broken.test/broken", layer(1)).await;
    pause.close();
    broken.finish().await;
    assert_only_login(&mirror, &basic("bob"));

    // Only the upstream can say that something does not exist, and a CA counts only where it is named.
    assert_error(&get(&cache, "/v2/down.test/other/tags/list").await, 503, "down.test responds with errors");
    assert_error(&get(&cache, "/v2/untrusted.test/app/tags/list").await, 502, "certificate that is not trusted");
    let status = cache.nodes[0].ask(&["proxy", "status"]).await;
    assert!(status.contains(&format!("alternative {}: reachable", mirror.url)), "{status}");
}
