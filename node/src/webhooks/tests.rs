use super::*;
use bytes::Bytes;
use flotilla_base::{config::from_yaml, workers::Worker};
use flotilla_metadata::{Command, RequestInfo, local::LocalStore};
use flotilla_proto::oci::{Digest, Reference, RepositoryName};
use http::{HeaderMap, Response, header};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{collections::VecDeque, convert::Infallible, future::pending, net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// A request to a receiver.
struct Seen {
    line: String,
    headers: HeaderMap,
    body: Value,
    at: Instant,
}

/// A server that records requests. Each response has the next status in `answers`, and then 200.
struct Receiver {
    address: SocketAddr,
    seen: Arc<Mutex<Vec<Seen>>>,
    answers: Arc<Mutex<VecDeque<(u16, String)>>>,
    _tasks: JoinSet<()>,
}

impl Receiver {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (seen, answers) = (Arc::<Mutex<Vec<Seen>>>::default(), Arc::<Mutex<VecDeque<(u16, String)>>>::default());
        let (noted, next, mut tasks) = (seen.clone(), answers.clone(), JoinSet::new());
        tasks.spawn(async move {
            let mut open = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (noted, next) = (noted.clone(), next.clone());
                let service = service_fn(move |request| answer(noted.clone(), next.clone(), request));
                open.spawn(async move {
                    let _ended = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        Self { address, seen, answers, _tasks: tasks }
    }

    fn url(&self) -> String {
        format!("http://{}/hook", self.address)
    }

    fn will_answer(&self, status: u16, location: &str) {
        self.answers.lock().push_back((status, location.to_owned()));
    }

    fn take(&self) -> Vec<Seen> {
        std::mem::take(&mut self.seen.lock())
    }
}

async fn answer(
    noted: Arc<Mutex<Vec<Seen>>>,
    next: Arc<Mutex<VecDeque<(u16, String)>>>,
    request: http::Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let (line, headers) = (format!("{} {}", head.method, head.uri), head.headers);
    let body = serde_json::from_slice(&body).unwrap_or_default();
    noted.lock().push(Seen { line, headers, body, at: Instant::now() });
    let (status, location) = next.lock().pop_front().unwrap_or((200, String::new()));
    let response = Response::builder().status(status);
    let response = if location.is_empty() { response } else { response.header(header::LOCATION, location) };
    Ok(response.body(Full::default()).unwrap())
}

/// A node with one endpoint, `hook`.
struct Scene {
    metadata: Arc<LocalStore>,
    webhooks: Webhooks,
    metrics: Registry,
}

impl Scene {
    /// `more` has further keys of the endpoint.
    fn open(url: &str, more: &str, directory: &Path) -> Self {
        let text = format!("storage: filesystem\nnotifications: {{endpoints: [{{name: hook, url: '{url}'{more}}}]}}");
        let config = from_yaml(&text, []).unwrap().config.notifications;
        let metadata = Arc::new(LocalStore::new());
        let settings = Some(wire::EventSettings { on: true, keep_ms: 3_600_000, bytes_max: 1 << 20 });
        let endpoints = vec!["hook".to_owned()];
        metadata.apply(Command::ConfigureEvents(wire::ConfigureEvents { settings, endpoints })).unwrap();
        let setup = Setup {
            metadata: metadata.clone(),
            leads: Arc::new(|| true),
            source: Arc::new(|id| Source { addr: "10.0.0.1:5001".to_owned(), id: id.to_string() }),
            include_references: true,
        };
        let mut metrics = Registry::default();
        let webhooks = Webhooks::open(&config, directory, 1 << 20, setup, &mut metrics, None).unwrap().unwrap();
        Self { metadata, webhooks, metrics }
    }

    /// True if this line is one of the metrics.
    fn shows(&self, line: &str) -> bool {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.metrics).unwrap();
        text.lines().any(|shown| shown == line)
    }

    fn deliveries(&self) -> Deliveries {
        Deliveries {
            registry_url: Default::default(),
            setup: self.webhooks.setup.clone(),
            endpoint: self.webhooks.endpoints[0].clone(),
        }
    }

    /// Delivers all events about changes, and returns their number.
    async fn deliver(&self) -> u64 {
        let pass = async { self.deliveries().pass(&CancellationToken::new()).await.unwrap().done };
        timeout(Duration::from_secs(30), pass).await.expect("delivered in time")
    }

    async fn push(&self, repository: &str, tag: &str) {
        let body = r#"{"config":{"mediaType":"c","size":2,"digest":"sha256:1","platform":{}},"layers":null}"#;
        let command = wire::PutManifest {
            repository: repository.to_owned(),
            digest: digest().to_bytes().into(),
            media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
            body: Bytes::from_static(body.as_bytes()),
            tags: vec![tag.to_owned()],
            new_repository_id: vec![repository.as_bytes()[0]; 16].into(),
            ..wire::PutManifest::default()
        };
        let deadline = Instant::now() + Duration::from_secs(1);
        self.metadata.propose_for(Some(request()), Command::PutManifest(command), deadline).await.unwrap();
    }
}

fn digest() -> Digest {
    format!("sha256:{}", "ab".repeat(32)).parse().unwrap()
}

fn request() -> RequestInfo {
    RequestInfo {
        actor: Some(wire::Actor { kind: wire::ActorKind::User.into(), name: "ann".to_owned() }),
        id: "1f".to_owned(),
        address: "192.0.2.7".to_owned(),
        method: "PUT".to_owned(),
        host: "r.example".to_owned(),
        url: "https://r.example".to_owned(),
        user_agent: "docker/20.10".to_owned(),
        node: 3,
    }
}

/// The only event of a request.
fn event(seen: &Seen) -> &Value {
    let events = seen.body["events"].as_array().unwrap();
    assert_eq!(events.len(), 1);
    &events[0]
}

#[tokio::test]
async fn an_event_has_the_fields_of_registry_2() {
    let (receiver, dir) = (Receiver::start().await, tempfile::tempdir().unwrap());
    let scene = Scene::open(&receiver.url(), ", headers: {X-A: [b], Host: [c]}", dir.path());
    scene.push("a/b", "v1").await;
    assert_eq!((scene.deliver().await, scene.deliver().await), (1, 0));
    let all = receiver.take();
    let [seen] = all.as_slice() else { panic!("not one request") };
    let event = event(seen);
    let size = event["target"]["size"].clone();
    let expected = json!({
        "id": event["id"],
        "timestamp": event["timestamp"],
        "action": "push",
        "target": {
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "size": size,
            "digest": digest().to_string(),
            "length": size,
            "repository": "a/b",
            "url": format!("https://r.example/v2/a/b/manifests/{}", digest()),
            "tag": "v1",
            "references": [{"mediaType": "c", "size": 2, "digest": "sha256:1"}],
        },
        "request": {
            "id": "1f",
            "addr": "192.0.2.7",
            "host": "r.example",
            "method": "PUT",
            "useragent": "docker/20.10",
        },
        "actor": {"name": "ann"},
        "source": {"addr": "10.0.0.1:5001", "instanceID": "3"},
    });
    assert_eq!(event, &expected);
    assert_eq!(event["id"].as_str().unwrap().len(), 36);
    assert!(size.as_u64().unwrap() > 0);
    let header = |name: &str| seen.headers[name].to_str().unwrap();
    assert_eq!((header("host"), header("x-a")), (receiver.address.to_string().as_str(), "b"));
    assert_eq!(header("content-type"), "application/vnd.docker.distribution.events.v1+json");
}

#[tokio::test]
async fn refused_events_are_repeated_before_the_next_ones_of_the_repository() {
    let (receiver, dir) = (Receiver::start().await, tempfile::tempdir().unwrap());
    let scene = Scene::open(&receiver.url(), "", dir.path());
    for status in [500, 404, 503] {
        receiver.will_answer(status, "");
    }
    for tag in ["1", "2", "3"] {
        scene.push("a", tag).await;
        scene.push("b", tag).await;
    }
    assert_eq!(scene.deliver().await, 6);
    let seen = receiver.take();
    assert_eq!(seen.len(), 9);
    for repository in ["a", "b"] {
        let mut targets: Vec<_> = seen.iter().map(|seen| &event(seen)["target"]).collect();
        targets.retain(|target| target["repository"] == repository);
        let mut tags: Vec<_> = targets.iter().map(|target| target["tag"].as_str().unwrap()).collect();
        tags.dedup();
        assert_eq!(tags, ["1", "2", "3"]);
    }
    let ids: std::collections::BTreeSet<_> = seen.iter().map(|seen| event(seen)["id"].to_string()).collect();
    assert_eq!(ids.len(), 6, "a repeated event has the same ID");
}

#[tokio::test]
async fn an_endpoint_that_fails_gets_one_request_at_a_time() {
    let (receiver, dir) = (Receiver::start().await, tempfile::tempdir().unwrap());
    let scene = Scene::open(&receiver.url(), ", threshold: 2, backoff: 200ms, concurrency: 8", dir.path());
    for _ in 0..12 {
        receiver.will_answer(500, "");
    }
    for repository in ["a", "b", "c", "d", "e", "f"] {
        scene.push(repository, "1").await;
    }
    assert_eq!(scene.deliver().await, 6);
    let seen = receiver.take();
    // The first six requests may begin before the first response.
    for pair in seen[6..=12].windows(2) {
        assert!(pair[1].at - pair[0].at >= Duration::from_millis(150));
    }
}

#[tokio::test]
async fn redirects_are_followed_but_other_servers_get_no_secrets() {
    let (receiver, other, dir) = (Receiver::start().await, Receiver::start().await, tempfile::tempdir().unwrap());
    let scene = Scene::open(&receiver.url(), ", headers: {Authorization: hush}", dir.path());
    receiver.will_answer(308, "/next");
    receiver.will_answer(307, &other.url());
    scene.push("a", "1").await;
    assert_eq!(scene.deliver().await, 1);
    let (all, others) = (receiver.take(), other.take());
    let [first, second] = all.as_slice() else { panic!("not two requests") };
    assert_eq!((first.line.as_str(), second.line.as_str()), ("POST /hook", "POST /next"));
    assert_eq!(second.headers["authorization"], "hush");
    let [third] = others.as_slice() else { panic!("not one request") };
    assert_eq!((third.line.as_str(), &third.body), ("POST /hook", &first.body));
    assert!(!third.headers.contains_key("authorization") && third.headers.contains_key("content-type"));
    // As with registry:2, other redirects lose the event, and the last response counts.
    receiver.will_answer(302, "/login");
    scene.push("a", "2").await;
    assert_eq!(scene.deliver().await, 1);
    assert_eq!(receiver.take()[1].line, "GET /login");
}

#[tokio::test]
async fn events_that_were_deleted_too_early_are_counted() {
    let (receiver, dir) = (Receiver::start().await, tempfile::tempdir().unwrap());
    let scene = Scene::open(&receiver.url(), "", dir.path());
    scene.push("a", "1").await;
    scene.metadata.advance(Duration::from_secs(2 * 3_600)).unwrap();
    scene.push("a", "2").await;
    assert_eq!(scene.deliver().await, 1);
    assert_eq!(event(&receiver.take()[0])["target"]["tag"], "2");
    assert_eq!(scene.webhooks.endpoints[0].metrics.dropped("hook").get(), 1);
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn lost_events_are_counted_while_the_receiver_is_down() {
    const EVENTS: u64 = 400;
    const REMEMBERED: u64 = 256;
    let dir = tempfile::tempdir().unwrap();
    let scene = Scene::open("http://127.0.0.1:1/", ", backoff: 1ms", dir.path());
    for tag in 0..EVENTS {
        scene.push("a", &tag.to_string()).await;
    }
    let lost = async {
        let read = format!("registry_notifications_events_total{{type=\"Events\",endpoint=\"hook\"}} {REMEMBERED}");
        until(|| scene.shows(&read)).await;
        scene.metadata.advance(Duration::from_secs(2 * 3_600)).unwrap();
    };
    // The remembered events expire too, so the pass ends.
    tokio::join!(scene.deliver(), lost);
    assert_eq!(scene.webhooks.endpoints[0].metrics.dropped("hook").get(), EVENTS);
}

#[tokio::test]
async fn an_event_is_accepted_although_the_body_of_the_response_never_ends() {
    let (listener, dir) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), tempfile::tempdir().unwrap());
    let scene = Scene::open(&format!("http://{}/", listener.local_addr().unwrap()), ", timeout: 500ms", dir.path());
    scene.push("a", "1").await;
    let receiver = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n").await.unwrap();
        pending::<u64>().await
    };
    let done = tokio::select! {
        done = scene.deliver() => done,
        never = receiver => never,
    };
    assert_eq!(done, 1);
}

/// Sends the queued events about pulls, and returns their number.
async fn send_pulls(pulls: &Pulls) -> u64 {
    pulls.flush(Duration::from_secs(10)).await;
    let mut sender = pulls.workers().next().unwrap();
    sender.pass(&CancellationToken::new()).await.unwrap().done
}

#[tokio::test]
async fn pulls_are_reported_once_also_after_a_restart() {
    let (receiver, dir) = (Receiver::start().await, tempfile::tempdir().unwrap());
    let name: RepositoryName = "a".parse().unwrap();
    let reference: Reference = "v1".parse().unwrap();
    let manifest = Pulled { repository: &name, digest: digest(), size: 7, manifest: Some(("m", &reference)) };
    let blob = Pulled { repository: &name, digest: digest(), size: 9, manifest: None };
    let open = |more: &str| Scene::open(&receiver.url(), more, dir.path()).webhooks.pulls();
    let pulls = open("").unwrap();
    pulls.add(&manifest, &Requester::default());
    assert_eq!(send_pulls(&pulls).await, 1);
    pulls.add(&blob, &Requester { url: ["https", "r.example", ""], ..Requester::default() });
    pulls.flush(Duration::from_secs(10)).await;
    drop(pulls);
    let pulls = open(", ignoredmediatypes: [m]").unwrap();
    pulls.add(&manifest, &Requester::default());
    assert_eq!((send_pulls(&pulls).await, send_pulls(&pulls).await), (1, 0));
    let seen = receiver.take();
    let facts: Vec<_> = seen.iter().map(|seen| (event(seen)["action"].clone(), &event(seen)["target"])).collect();
    let (action, target) = &facts[0];
    assert_eq!((action, &target["tag"], &target["mediaType"]), (&json!("pull"), &json!("v1"), &json!("m")));
    let url = format!("https://r.example/v2/a/blobs/{}", digest());
    assert_eq!((&facts[1].1["length"], &facts[1].1["url"]), (&json!(9), &json!(url)));
    assert!(open(", ignore: {actions: [pull]}").is_none());
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "the queue is deleted");
}

#[tokio::test]
async fn the_push_of_a_manifest_that_is_deleted_by_now_has_its_references() {
    let (receiver, dir) = (Receiver::start().await, tempfile::tempdir().unwrap());
    let scene = Scene::open(&receiver.url(), "", dir.path());
    scene.push("a", "v1").await;
    let delete = wire::DeleteManifest {
        repository: "a".to_owned(),
        digest: digest().to_bytes().into(),
        tags_max: 10,
        guard: None,
    };
    scene.metadata.apply(Command::DeleteManifest(delete)).unwrap();
    assert_eq!(scene.deliver().await, 3);
    assert_eq!(event(&receiver.take()[0])["target"]["references"][0]["digest"], "sha256:1");
}
