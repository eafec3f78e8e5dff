//! A large layer travels over several connections, and its bytes are still verified.

use super::*;
use bytes::Bytes;
use flotilla_tests::{
    cluster::Storage,
    http::{OCI_MANIFEST, exchange, with_digest},
    tmpfs::Tmpfs,
};
use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use parking_lot::Mutex;
use std::{
    ops::Range,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::watch,
};

const MIB: usize = 1 << 20;
const SIZE: usize = 96 * MIB + 7;

static LAYER: LazyLock<Bytes> = LazyLock::new(|| {
    let mut noise = Noise::new(1, SIZE as u64);
    std::iter::from_fn(|| noise.take()).collect::<Vec<_>>().concat().into()
});
static DIGEST: LazyLock<String> = LazyLock::new(|| digest_of(&LAYER));

/// The answers of a source for the layer. Unless it refuses ranges, a request for the whole layer stalls in the second part.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Habit {
    Honest,
    IgnoresRanges,
    RefusesSecondConnection,
    /// These concern the part that begins at 32 MiB.
    ChangesByte,
    SendsOtherPart,
    BreaksOff,
    /// Only ranges at an odd offset, which no download asks for, get their bytes.
    StallsDownload,
}

fn range_of(asked: &Asked) -> Option<Range<usize>> {
    let (first, last) = header(asked, "range").strip_prefix("bytes=")?.split_once('-')?;
    Some(first.parse().unwrap()..last.parse().map_or(SIZE, |last: usize| last + 1))
}

/// A response that announces `length` bytes, sends these, and then stalls or breaks off.
fn incomplete(mut response: Reply, length: usize, bytes: Bytes, stalls: bool) -> Reply {
    let end = if stalls { stream::pending().left_stream() } else { stream::empty().right_stream() };
    *response.body_mut() = BodyExt::boxed(StreamBody::new(stream::iter([Ok(Frame::data(bytes))]).chain(end)));
    response.headers_mut().insert("content-length", length.into());
    response
}

fn send_layer(asked: &Asked, habit: Habit) -> Reply {
    let whole = || reply(200, &[], LAYER.clone());
    let range = match (range_of(asked), habit) {
        _ if asked.method() == Method::HEAD => return reply(200, &[("content-length", &SIZE.to_string())], ""),
        (_, Habit::IgnoresRanges) | (None, Habit::RefusesSecondConnection) => return whole(),
        (Some(_), Habit::RefusesSecondConnection) => return reply(429, &[], ""),
        (None, _) => return incomplete(whole(), SIZE, LAYER.slice(..9 * MIB), true),
        (Some(range), _) => range,
    };

    let place = format!("bytes {}-{}/{SIZE}", range.start, range.end - 1);
    let part = |bytes: Bytes| reply(206, &[("content-range", &place)], bytes);
    let right = LAYER.slice(range.clone());
    match habit {
        Habit::StallsDownload if range.start % 2 == 0 => incomplete(part(right), range.len(), Bytes::new(), true),
        _ if range.start != 32 * MIB => part(right),
        Habit::ChangesByte => part([&[!right[0]], &right[1..]].concat().into()),
        Habit::SendsOtherPart => part(LAYER.slice(..range.len())),
        Habit::BreaksOff => incomplete(part(right.clone()), range.len(), right.slice(..MIB), false),
        _ => part(right),
    }
}

/// A registry in which each repository has the image `v1`. `layer` answers the requests for its layer.
async fn source(layer: impl Fn(&Asked) -> Reply + Send + Sync + 'static) -> Mock {
    let config = digest_of(b"{}");
    let image = manifest(&config, 2, &[(DIGEST.clone(), SIZE as u64)]);
    let digest = digest_of(image.as_bytes());
    let answer = move |asked: Asked| {
        let path = asked.uri().path();
        let response = match path.rsplit('/').next().unwrap() {
            last if last == config => reply(200, &[("content-length", "2")], "{}"),
            _ if path.contains("/blobs/") => layer(&asked),
            last if last == "v1" || last == digest && path.contains("/manifests/") => {
                reply(200, &[("content-type", OCI_MANIFEST), ("docker-content-digest", &digest)], image.clone())
            }
            "list" => reply(200, &[], r#"{"tags": ["v1"]}"#),
            "" => reply(200, &[], "{}"),
            _ => reply(404, &[], ""),
        };
        async { response }
    };
    Mock::start(answer).await.unwrap()
}

fn layer_path(repository: &str) -> String {
    format!("/v2/{repository}/blobs/{}", *DIGEST)
}

fn layer_requests(mock: &Mock) -> usize {
    mock.seen().iter().filter(|asked| asked.method() == Method::GET && asked.uri().path().ends_with(&*DIGEST)).count()
}

async fn has_layer(node: &Node, repository: &str) -> bool {
    let answer = node.client().send(Method::GET, &layer_path(repository)).await;
    let answer = answer.ok().filter(|answer| answer.status == 200);
    answer.inspect(|answer| assert!(answer.body == *LAYER, "wrong bytes in {repository}")).is_some()
}

fn cache_of(upstream: &Mock) -> Builder {
    Cluster::builder().nodes(1).sections(&format!("proxy: {{remoteurl: '{}'}}\n", upstream.url))
}

/// Each habit with the number of requests that the layer may take, or `None` if it must not arrive.
const HABITS: [(Habit, Option<Range<usize>>); 6] = [
    (Habit::ChangesByte, None),
    (Habit::SendsOtherPart, None),
    (Habit::Honest, Some(13..14)),
    (Habit::BreaksOff, Some(14..15)),
    (Habit::IgnoresRanges, Some(1..14)),
    (Habit::RefusesSecondConnection, Some(1..14)),
];

#[tokio::test]
async fn copy_reads_in_parts_and_stores_only_the_right_bytes() {
    let target = alone().await;
    let node = &target.nodes[0];
    for (number, (habit, requests)) in HABITS.into_iter().enumerate() {
        let from = source(move |asked| send_layer(asked, habit)).await;
        let command = format!("flotillactl copy {}/app:v1 http://{}/app{number}:v1", from.url, node.http);
        let copied = shell(&node.http, &node.http).sh(&command).await;

        assert_eq!(copied.is_ok(), requests.is_some(), "{habit:?}: {copied:?}");
        assert_eq!(has_layer(node, &format!("app{number}")).await, requests.is_some(), "{habit:?}");
        let seen = layer_requests(&from);
        assert!(requests.is_none_or(|expected| expected.contains(&seen)), "{habit:?}: {seen} requests");
    }
}

#[tokio::test]
async fn the_cache_reads_in_parts_and_stores_only_the_right_bytes() {
    for (habit, requests) in HABITS {
        let upstream = source(move |asked| send_layer(asked, habit)).await;
        let cache = cache_of(&upstream).start().await.unwrap();

        assert_eq!(has_layer(&cache.nodes[0], "app").await, requests.is_some(), "{habit:?}");
        let seen = layer_requests(&upstream);
        match requests {
            Some(expected) => assert!(expected.contains(&seen), "{habit:?}: {seen} requests"),
            None => assert!(!has_layer(&cache.nodes[0], "app").await, "{habit:?}"),
        }
    }
}

#[tokio::test]
async fn a_rule_reads_its_parts_from_where_the_source_redirects_to() {
    let storage = source(|asked| send_layer(asked, Habit::Honest)).await;
    let location = format!("{}{}", storage.url, layer_path("stored"));
    let registry = source(move |_| reply(307, &[("location", &location)], "")).await;
    let rules = json!([{"name": "models", "from": registry.url, "repositories": ["app"]}]);
    let cluster = with_rules(1, rules).start().await.unwrap();

    until_names(&cluster.client(), "app", &["v1"]).await;
    assert!(has_layer(&cluster.nodes[0], "app").await);
    assert_eq!([layer_requests(&registry), layer_requests(&storage)], [1, 13]);
}

/// Sends a `GET`, and returns its connection after these bytes of the body have arrived.
async fn begin_pull(node: &Node, path: &str, headers: &str, expected: &[u8]) -> TcpStream {
    let mut connection = TcpStream::connect(&node.http).await.unwrap();
    connection.write_all(format!("GET {path} HTTP/1.1\r\nhost: cache\r\n{headers}\r\n").as_bytes()).await.unwrap();
    let read = async {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(connection.read_u8().await.unwrap());
        }
        assert!(head.starts_with(b"HTTP/1.1 20"), "{}", String::from_utf8_lossy(&head));
        let mut body = vec![0; expected.len()];
        connection.read_exact(&mut body).await.unwrap();
        assert!(body == expected, "wrong bytes");
    };
    tokio::time::timeout(Duration::from_secs(25), read).await.expect("the bytes come before the download has them");
    connection
}

#[tokio::test]
async fn an_open_range_far_ahead_of_the_download_does_not_wait_for_it() {
    let upstream = source(|asked| send_layer(asked, Habit::StallsDownload)).await;
    let cache = cache_of(&upstream).start().await.unwrap();
    let start = 75 * MIB + 1;
    begin_pull(&cache.nodes[0], &layer_path("app"), &format!("range: bytes={start}-\r\n"), &LAYER[start..]).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_late_client_gets_the_start_of_a_layer_that_the_disk_has_no_room_for() {
    // The download never gets its last byte.
    let upstream = source(|asked| match range_of(asked) {
        Some(range) if range.end < SIZE => send_layer(asked, Habit::Honest),
        Some(rest) => incomplete(send_layer(asked, Habit::Honest), rest.len(), LAYER.slice(rest.start..SIZE - 1), true),
        None => incomplete(reply(200, &[], ""), SIZE, LAYER.slice(..SIZE - 1), true),
    })
    .await;
    let mut cache = cache_of(&upstream).prepare().unwrap();
    let spill = cache.nodes[0].data.join("spill");
    let _small_disk = Tmpfs::mount(&spill, 64).unwrap();
    cache.nodes[0].start().unwrap();
    cache.wait_ready().await;

    let _first = begin_pull(&cache.nodes[0], &layer_path("app"), "", &LAYER[..90 * MIB]).await;
    begin_pull(&cache.nodes[0], &layer_path("app"), "", &LAYER[..MIB]).await;
    cache.nodes[0].kill();
}

#[tokio::test]
async fn fifty_stalled_downloads_read_ahead_only_within_the_memory_limit() {
    let upstream = source(|asked| match range_of(asked) {
        Some(_) => send_layer(asked, Habit::Honest),
        None => incomplete(reply(200, &[], ""), SIZE, LAYER.slice(..1_000), true),
    })
    .await;
    let sections = format!("proxy: {{remoteurl: '{}'}}\nlimits: {{memory: 256MiB}}\n", upstream.url);
    let mut cache = Cluster::builder().nodes(1).sections(&sections).start().await.unwrap();

    let mut clients = Vec::new();
    for number in 0..50 {
        clients.push(begin_pull(&cache.nodes[0], &layer_path(&format!("app{number}")), "", &LAYER[..1_000]).await);
    }
    let parts = layer_requests(&upstream) - clients.len();
    assert!((1..=7).contains(&parts), "{parts} parts of 8 MiB, in a quarter of the memory");
    let peak = cache.nodes[0].process().peak_rss() >> 20;
    assert!(peak < 256, "{peak} MiB");
}

/// Replicates the layer to three nodes behind a balancer. `habit` may answer a chunk in their place.
async fn replicate_through<F>(habit: impl Fn(Asked) -> F + Send + Sync + 'static) -> Mock
where
    F: Future<Output = Option<Reply>> + Send + 'static,
{
    let target = Cluster::builder().start().await.unwrap();
    let (addresses, turn) = (target.addresses(), AtomicUsize::new(0));
    let balancer = Mock::start(move |asked: Asked| {
        let node = addresses[turn.fetch_add(1, Ordering::Relaxed) % addresses.len()].clone();
        let own = (asked.method() == Method::PATCH).then(|| habit(asked.clone()));
        async move {
            match futures_util::future::OptionFuture::from(own).await.flatten() {
                Some(reply) => reply,
                None => forward(node, asked).await,
            }
        }
    });
    let balancer = balancer.await.unwrap();
    let home = with_rules(1, to(&balancer.address, json!({}))).start().await.unwrap();

    assert_eq!(push_large(&home.client(), "app", "v1", 1, SIZE as u64).await, *DIGEST);
    until_names(&target.client(), "app", &["v1"]).await;
    assert!(has_layer(&target.nodes[0], "app").await);
    balancer
}

#[tokio::test]
async fn a_site_gets_chunks_at_once_through_a_balancer_and_keeps_them_after_a_break() {
    let starts = Arc::new(watch::Sender::new(Vec::<usize>::new()));
    let seen = starts.clone();
    replicate_through(move |asked| {
        let start: usize = header(&asked, "content-range").split('-').next().unwrap().parse().unwrap();
        let is_new = !seen.borrow().contains(&start);
        seen.send_modify(|starts| starts.push(start));
        let mut others = seen.subscribe();
        async move {
            // The first chunk arrives last.
            others.wait_for(|starts| start > 0 || starts.len() >= 7).await.unwrap();
            (start == 16 * MIB && is_new).then(|| reply(502, &[], ""))
        }
    })
    .await;
    assert_eq!(starts.borrow().iter().filter(|start| **start == 0).count(), 1, "{:?}", starts.borrow());
}

#[tokio::test]
async fn a_site_behind_a_proxy_that_refuses_chunks_gets_one_request() {
    let balancer = replicate_through(async |_| Some(reply(405, &[], ""))).await;
    assert!(balancer.seen().iter().any(|asked| asked.method() == Method::PUT && asked.body().len() == SIZE));
}

#[tokio::test]
async fn an_early_chunk_needs_its_header_and_counts_for_the_digest() {
    let cluster = alone().await;
    let client = cluster.client();
    let patch = async |location: &str, range: &str, bytes: &'static str, is_in_any_order: bool| {
        let mut headers = vec![("content-range", range)];
        headers.extend(is_in_any_order.then_some(("flotilla-any-order", "1")));
        client.send_body(Method::PATCH, location, &headers, full(bytes.into())).await.unwrap().status.as_u16()
    };

    for (second_half, status) in [("dex", 400), ("def", 201)] {
        let location = client.open_upload("app").await.unwrap();
        assert_eq!(patch(&location, "3-5", second_half, false).await, 416);
        let both = tokio::join!(patch(&location, "3-5", second_half, true), patch(&location, "0-2", "abc", true));
        assert_eq!(both, (202, 202));
        assert_eq!(patch(&location, "3-5", second_half, true).await, 416);
        let finished = client.send(Method::PUT, &with_digest(&location, &digest_of(b"abcdef"))).await.unwrap();
        assert_eq!(finished.status, status);
    }

    let location = client.open_upload("app").await.unwrap();
    let (waiting, _) = tokio::join!(patch(&location, "3-5", "def", true), client.send(Method::DELETE, &location));
    assert_eq!(waiting, 404);
}

/// A node with the default redirects. The mock holds each of its large requests to the bucket for a moment, and counts the most
/// that have run at once.
async fn on_far_bucket(garage: &flotilla_tests::garage::Garage, sections: &str) -> (Cluster, Mock, Arc<Mutex<Peaks>>) {
    let Storage::S3 { endpoint, bucket, access_key, secret_key } = Storage::garage(garage).await.unwrap() else {
        unreachable!()
    };
    let peaks = Arc::<Mutex<Peaks>>::default();
    let counted = peaks.clone();
    let link = Mock::start(move |mut asked: Asked| {
        let (endpoint, peaks) = (endpoint.clone(), counted.clone());
        let is_large = asked.body().len() > MIB || range_of(&asked).is_some_and(|range| range.len() > MIB);
        async move {
            if is_large {
                let method = asked.method().to_string();
                peaks.lock().change(&method, 1);
                tokio::time::sleep(Duration::from_secs(3)).await;
                peaks.lock().change(&method, -1);
            }
            *asked.uri_mut() = asked.uri().path_and_query().cloned().unwrap().into();
            let answer = exchange(&endpoint, asked.map(full)).await.unwrap();
            let mut response = reply(answer.status.as_u16(), &[], answer.body);
            *response.headers_mut() = answer.headers;
            response
        }
    });
    let link = link.await.unwrap();

    let storage = Storage::S3 { endpoint: link.address.clone(), bucket, access_key, secret_key };
    let mut cluster = Cluster::builder().nodes(1).storage(storage).sections(sections).prepare().unwrap();
    let config = std::fs::read_to_string(&cluster.nodes[0].config).unwrap();
    std::fs::write(&cluster.nodes[0].config, config.replace("  redirect:\n    disable: true\n", "")).unwrap();
    cluster.nodes[0].start().unwrap();
    cluster.wait_ready().await;
    (cluster, link, peaks)
}

/// For each method, the number of requests that run, and the most that have.
#[derive(Default)]
struct Peaks(BTreeMap<String, (i32, i32)>);

impl Peaks {
    fn change(&mut self, method: &str, by: i32) {
        let (running, peak) = self.0.entry(method.to_owned()).or_default();
        *running += by;
        *peak = (*running).max(*peak);
    }

    fn take(&mut self, method: &str) -> i32 {
        self.0.remove(method).unwrap_or_default().1
    }
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_push_a_second_store_and_verify_use_many_connections_to_a_far_bucket() {
    let garage = crate::garage().await;
    let second = tempfile::tempdir().unwrap();
    let sections = format!("backup: {{store: {{filesystem: {{rootdirectory: {}}}}}}}\n", second.path().display());
    let (cluster, _link, peaks) = on_far_bucket(&garage, &sections).await;
    let node = &cluster.nodes[0];

    push_large(&cluster.client(), "app", "v1", 2, 192 * MIB as u64).await;
    let most = peaks.lock().take("PUT");
    assert!(most >= 5, "the push has used {most} connections");

    for command in [&["store", "status", "--wait"][..], &["verify", "--hash"]] {
        node.ask(command).await;
        let most = peaks.lock().take("GET");
        assert!(most >= 6, "{command:?} has used {most} connections");
    }
}

#[tokio::test]
#[ignore = "needs garage"]
async fn by_default_a_node_sends_a_few_large_layers_and_all_closed_ranges() {
    let garage = crate::garage().await;
    let (mut cluster, _link, _) = on_far_bucket(&garage, "").await;
    let client = cluster.client();
    push_large(&client, "app", "v1", 1, SIZE as u64).await;
    let medium = format!("/v2/app/blobs/{}", push_large(&client, "app", "v2", 2, 4 * MIB as u64).await);
    let status = async |path: &str, range: &str| {
        let headers = Vec::from_iter((!range.is_empty()).then_some(("range", range)));
        client.send_body(Method::GET, path, &headers, empty()).await.unwrap().status.as_u16()
    };

    for (range, expected) in [("", 307), ("bytes=1-", 307), ("bytes=0-1", 206), ("bytes=0-999999", 206)] {
        assert_eq!(status(&medium, range).await, expected, "{range}");
    }

    let large = layer_path("app");
    let own_client = client.send_body(Method::GET, &large, &[("user-agent", "flotilla/1")], empty()).await.unwrap();
    assert_eq!(own_client.status, 307, "it reads the bucket over several connections itself");
    let mut running = Vec::new();
    for _ in 0..3 {
        running.push(begin_pull(&cluster.nodes[0], &large, "", &LAYER[..1_000]).await);
    }
    assert_eq!(status(&large, "").await, 307);
    drop(running);
    wait_for("a free turn", LIMIT, || async { has_layer(&cluster.nodes[0], "app").await.then_some(()) }).await;

    for (key, value, closed_range) in [("DISABLE", "false", 206), ("ABOVE", "256KiB", 307)] {
        cluster.nodes[0].environment.push((format!("REGISTRY_STORAGE_REDIRECT_{key}"), value.to_owned()));
        cluster.restart(0).await.unwrap();
        cluster.wait_ready().await;
        assert_eq!([status(&large, "").await, status(&medium, "bytes=0-999999").await], [307, closed_range], "{key}");
    }
}

#[tokio::test]
#[ignore = "needs garage"]
async fn tags_waits_for_the_platforms_and_says_which_it_could_not_read() {
    let garage = crate::garage().await;
    let mut storage = Storage::garage(&garage).await.unwrap();
    let Storage::S3 { endpoint, .. } = &mut storage else { unreachable!() };
    let link = Relay::start(endpoint).await.unwrap();
    endpoint.clone_from(&link.listen);
    let mut cluster = Cluster::builder().nodes(1).storage(storage).start().await.unwrap();

    let client = cluster.client();
    for name in ["far", "lost"] {
        let config = json!({"os": "linux", "architecture": "amd64", "author": name}).to_string();
        let digest = digest_of(config.as_bytes());
        client.push_blob(name, &digest, full(config.clone().into())).await.unwrap();
        client.put_manifest(name, "v1", manifest(&digest, config.len() as u64, &[]).as_bytes()).await.unwrap();
    }
    cluster.restart(0).await.unwrap();
    cluster.wait_ready().await;

    link.set(Line::Takes(Duration::from_millis(200)));
    let listed = printed(&cluster.nodes[0], "tags far").await;
    assert!(listed.contains("linux/amd64") && !listed.contains("warning"), "{listed}");

    link.set(Line::Silent);
    let listed = printed(&cluster.nodes[0], "tags lost --json").await;
    assert!(listed.contains(r#""platform_unknown":true"#) && listed.contains("of 1 image is unknown"), "{listed}");
}
