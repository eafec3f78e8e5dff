//! Tests of the client with a registry that demands tokens, redirects, breaks off and splits its lists.

use crate::{
    Error, Registry,
    http::{Body, Settings},
    registry::{Blob, Credentials, digest_of},
};
use bytes::Bytes;
use flotilla_proto::oci::RepositoryName;
use futures_util::{StreamExt as _, future::join_all, stream};
use http::{HeaderName, Request, Response, StatusCode, header};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{
    convert::Infallible,
    fs, io,
    os::unix::fs::PermissionsExt as _,
    sync::{
        Arc,
        atomic::{AtomicU16, AtomicU32, Ordering},
    },
    time::Duration,
};
use tokio::{net::TcpListener, task::JoinSet};

/// A server that answers with a function, and records all requests as `METHOD target authorization`.
struct Server {
    url: String,
    seen: Arc<Mutex<Vec<String>>>,
    _tasks: JoinSet<()>,
}

impl Server {
    async fn start(answer: impl Fn(&Request<Incoming>) -> Response<Body> + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let (answer, seen, mut tasks) = (Arc::new(answer), Arc::new(Mutex::new(Vec::new())), JoinSet::new());
        let noted = seen.clone();
        tasks.spawn(async move {
            let mut open = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (answer, noted) = (answer.clone(), noted.clone());
                let service = service_fn(move |request: Request<Incoming>| {
                    let authorization = text(&request, header::AUTHORIZATION);
                    let line = format!("{} {} {authorization}", request.method(), request.uri());
                    noted.lock().push(line);
                    let response = answer(&request);
                    async move { Ok::<_, Infallible>(response) }
                });
                open.spawn(async move {
                    let _ended = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        Self { url, seen, _tasks: tasks }
    }

    fn seen(&self) -> Vec<String> {
        std::mem::take(&mut self.seen.lock())
    }
}

fn text(request: &Request<Incoming>, name: HeaderName) -> &str {
    request.headers().get(name).map_or("none", |value| value.to_str().expect("text"))
}

fn respond(status: u16, headers: &[(HeaderName, &str)], body: impl Into<Body>) -> Response<Body> {
    let mut response = Response::builder().status(status);
    for (name, value) in headers {
        response = response.header(name, *value);
    }
    response.body(body.into()).expect("a response")
}

fn json(text: &str) -> Response<Body> {
    respond(200, &[(header::CONTENT_TYPE, "application/json")], Bytes::from(text.to_owned()))
}

fn repository() -> RepositoryName {
    "a/b".parse().expect("a name")
}

#[tokio::test]
async fn one_token_serves_all_requests_until_it_is_refused() {
    // Number of the valid token, and the status for all others.
    let valid = Arc::new((AtomicU32::new(0), AtomicU16::new(401)));
    let state = valid.clone();
    let server = Server::start(move |request| {
        let (number, status) = (state.0.load(Ordering::Relaxed), state.1.load(Ordering::Relaxed));
        if request.uri().path() == "/token" {
            return json(&format!(r#"{{"access_token":"t{number}","expires_in":300}}"#));
        }
        if text(request, header::AUTHORIZATION) == format!("Bearer t{number}") {
            return json(r#"{"tags":["v1"]}"#);
        }
        let host = text(request, header::HOST);
        let challenge = format!(r#"Bearer realm="http://{host}/token",service="here",scope="repository:a/b:pull""#);
        let challenge = (status == 401).then_some((header::WWW_AUTHENTICATE, challenge.as_str()));
        respond(status, challenge.as_slice(), ())
    })
    .await;
    let credentials = Credentials::Password { username: "ann".into(), password: "secret".into() };
    let registry = Registry::with(&server.url, credentials, Settings::default()).expect("an address");
    let token = "GET /token?service=here&scope=repository:a/b:pull Basic YW5uOnNlY3JldA==";
    let fetched = || server.seen().iter().filter(|line| *line == token).count();
    for (number, status) in [(0, 401), (1, 401), (2, 400)] {
        valid.0.store(number, Ordering::Relaxed);
        valid.1.store(status, Ordering::Relaxed);
        let here = repository();
        for tags in join_all((0..20).map(|_| registry.tags(&here))).await {
            assert_eq!(tags.expect("a list"), ["v1"], "token {number}");
        }
        assert_eq!(fetched(), 1, "token {number}");
    }
}

#[tokio::test]
async fn a_refused_login_keeps_the_headers_of_the_token_server() {
    let server = Server::start(|request| match request.uri().path() {
        "/token" => respond(429, &[(header::RETRY_AFTER, "7"), (HeaderName::from_static("x-limit"), "1")], ()),
        _ => {
            let challenge = format!(r#"Bearer realm="http://{}/token""#, text(request, header::HOST));
            respond(401, &[(header::WWW_AUTHENTICATE, challenge.as_str())], ())
        }
    })
    .await;
    let error = Registry::new(&server.url).expect("an address").tags(&repository()).await.expect_err("refused");
    assert!(matches!(error, Error::Login { .. }) && error.status().is_none(), "{error:?}");
    let refusal = error.refusal().expect("a response");
    assert_eq!(refusal.status, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(refusal.headers["x-limit"], "1");
    assert_eq!(refusal.retry_after.map(|wait| wait.as_secs()), Some(7));
}

#[tokio::test]
async fn without_a_token_for_the_repository_the_challenge_is_the_response() {
    for status in [400, 401, 403, 404] {
        let server = Server::start(move |request| match request.uri().path() {
            "/token" => respond(status, &[], ()),
            _ => {
                let challenge = format!(r#"Bearer realm="http://{}/token""#, text(request, header::HOST));
                respond(401, &[(header::WWW_AUTHENTICATE, challenge.as_str())], ())
            }
        })
        .await;
        let error = Registry::new(&server.url).expect("an address").tags(&repository()).await.expect_err("refused");
        assert_eq!(error.status(), Some(StatusCode::UNAUTHORIZED), "{error:?}");
    }
}

#[tokio::test]
async fn the_target_of_a_redirect_gets_no_credentials() {
    let target = Server::start(|request| {
        let challenge = format!("Bearer realm=\"http://{}/token\", Basic", text(request, header::HOST));
        respond(401, &[(header::WWW_AUTHENTICATE, challenge.as_str())], ())
    })
    .await;
    let location = format!("{}/bytes", target.url);
    let server = Server::start(move |request| match text(request, header::AUTHORIZATION) {
        "none" => respond(401, &[(header::WWW_AUTHENTICATE, "Basic")], ()),
        _ => respond(307, &[(header::LOCATION, location.as_str())], ()),
    })
    .await;
    let credentials = Credentials::Password { username: "ann".into(), password: "secret".into() };
    let registry = Registry::with(&server.url, credentials, Settings::default()).expect("an address");
    let error = registry.get_blob(&repository(), &digest_of(b"x"), None).await.expect_err("refused");
    assert_eq!(error.status(), Some(StatusCode::UNAUTHORIZED));
    assert_eq!(server.seen().len(), 2);
    assert_eq!(target.seen(), ["GET /bytes none"]);
}

/// End of a body that ends the connection. The bytes before it are sent while this waits.
async fn broken() -> io::Result<Bytes> {
    tokio::task::yield_now().await;
    Err(io::ErrorKind::BrokenPipe.into())
}

/// All bytes of a download.
async fn rest(mut blob: Blob) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some(next) = blob.chunk().await.expect("bytes") {
        bytes.extend_from_slice(&next);
    }
    bytes
}

/// A registry with one blob that sends at most `most` bytes, then ends the connection. Ignores `Range` if `ranges` is false.
async fn breaking(content: Bytes, most: usize, ranges: bool) -> Server {
    Server::start(move |request| {
        let range = text(request, header::RANGE).strip_prefix("bytes=").filter(|_| ranges);
        let (from, to) = range.and_then(|range| range.split_once('-')).unwrap_or_default();
        let from: usize = from.parse().unwrap_or_default();
        let to = to.parse().map_or(content.len(), |last: usize| content.len().min(last + 1));
        let part = content.slice(from..to);
        let sent = part.slice(..part.len().min(most));
        let is_cut = sent.len() < part.len();
        let end = stream::iter(is_cut.then(broken)).then(|end| end);
        let body = Body::stream(stream::iter([Ok(sent)]).chain(end), Some(part.len() as u64));
        match range {
            Some(_) => {
                let range = format!("bytes {from}-{}/{}", to - 1, content.len());
                respond(206, &[(header::CONTENT_RANGE, range.as_str())], body)
            }
            None => respond(200, &[], body),
        }
    })
    .await
}

#[tokio::test]
async fn a_download_continues_where_it_broke_off() {
    let content: Bytes = (0..1000u32).flat_map(u32::to_le_bytes).collect();
    let server = breaking(content.clone(), 1500, true).await;
    let (registry, digest) = (Registry::new(&server.url).expect("an address"), digest_of(&content));
    let mut sink = Vec::new();
    assert_eq!(registry.pull_blob(&repository(), &digest, &mut sink).await.expect("pulled"), 4000);
    assert_eq!((sink, server.seen().len()), (content.to_vec(), 3));
    let part = registry.get_blob(&repository(), &digest, Some(1000..3500)).await.expect("a part");
    assert_eq!(part.size, Some(4000));
    assert_eq!(rest(part).await, content[1000..3500]);
}

#[tokio::test]
async fn a_limit_ends_a_download_that_broke_off() {
    let server = Server::start(|request| match text(request, header::RANGE) {
        "none" => {
            let start = stream::iter([Ok(Bytes::from_static(b"ab"))]);
            respond(200, &[], Body::stream(start.chain(stream::once(broken())), Some(4)))
        }
        _ => respond(429, &[], ()),
    })
    .await;
    let registry = Registry::new(&server.url).expect("an address");
    let error = registry.pull_blob(&repository(), &digest_of(b"abcd"), &mut Vec::new()).await.expect_err("refused");
    assert!(error.limit().is_some(), "{error:?}");
    assert_eq!(server.seen().len(), 2);
}

#[tokio::test]
async fn a_credential_helper_runs_again_when_its_password_is_refused_or_has_ended() {
    // Its password is the number of its runs. The first one, `a:1`, expires after one request.
    let program = std::env::temp_dir().join(format!("flotilla-counting-helper-{}", std::process::id()));
    let script =
        "#!/bin/sh\necho >>\"$0.runs\"\nprintf '{\"Username\":\"a\",\"Secret\":\"%s\"}' $(wc -l <\"$0.runs\")\n";
    fs::write(&program, script).expect("written");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("executable");
    let uses = AtomicU32::new(0);
    let server = Server::start(move |request| match text(request, header::AUTHORIZATION) {
        "Basic YTox" if uses.fetch_add(1, Ordering::Relaxed) == 0 => json("{}"),
        "none" | "Basic YTox" => respond(401, &[(header::WWW_AUTHENTICATE, "Basic")], ()),
        _ => json("{}"),
    })
    .await;
    let runs = program.with_extension("runs");
    for (lifetime, expected) in [(None, 2), (Some(Duration::ZERO), 2 + 3)] {
        let credentials = Credentials::Helper { command: program.display().to_string(), lifetime };
        let registry = Registry::with(&server.url, credentials, Settings::default()).expect("an address");
        for _ in 0..3 {
            registry.tags(&repository()).await.expect("a list");
        }
        assert_eq!(fs::read(&runs).expect("it has run").len(), expected, "{lifetime:?}");
    }
    for file in [program, runs] {
        fs::remove_file(file).expect("removed");
    }
}

#[tokio::test]
async fn a_registry_without_ranges_sends_the_start_again() {
    let content = Bytes::from(vec![7; 4000]);
    let server = breaking(content.clone(), 4000, false).await;
    let registry = Registry::new(&server.url).expect("an address");
    let part = registry.get_blob(&repository(), &digest_of(&content), Some(3000..9000)).await.expect("a part");
    assert_eq!(rest(part).await, content[3000..]);
}

#[tokio::test]
async fn the_last_bytes_of_wrong_content_are_not_returned() {
    let server = breaking(Bytes::from_static(b"wrong"), 5, true).await;
    let registry = Registry::new(&server.url).expect("an address");
    let mut blob = registry.get_blob(&repository(), &digest_of(b"right"), None).await.expect("a response");
    assert!(matches!(blob.chunk().await, Err(Error::DigestMismatch { .. })));
}

#[tokio::test]
async fn lists_have_all_pages_and_referrers_may_be_under_a_tag() {
    let subject = digest_of(b"image");
    let path = format!("/v2/a/b/manifests/sha256-{}", subject.hex());
    let index = format!(r#"{{"manifests":[{{"mediaType":"m","digest":"{subject}","size":5}},{{"digest":"md5:0"}}]}}"#);
    let server = Server::start(move |request| match (request.uri().path(), request.uri().query()) {
        ("/v2/a/b/tags/list", None) => {
            let link = r#"<http://elsewhere.test/v2/a/b/tags/list?last=a>; rel="next""#;
            respond(200, &[(header::LINK, link)], Bytes::from_static(br#"{"tags":["a"]}"#))
        }
        ("/v2/a/b/tags/list", Some("last=a")) => json(r#"{"tags":["b"]}"#),
        (other, _) if other == path => json(&index),
        _ => respond(404, &[], ()),
    })
    .await;
    let registry = Registry::new(&server.url).expect("an address");
    assert_eq!(registry.tags(&repository()).await.expect("tags"), ["a", "b"]);
    let referrers = registry.referrers(&repository(), &subject).await.expect("referrers");
    assert_eq!(referrers.iter().map(|one| (one.digest, one.size)).collect::<Vec<_>>(), [(subject, 5)]);
    assert!(registry.referrers(&repository(), &digest_of(b"other")).await.expect("referrers").is_empty());
}

#[tokio::test]
async fn a_registry_behind_a_redirect_gets_an_anonymous_token() {
    let target = Server::start(|request| match (request.uri().path(), text(request, header::AUTHORIZATION)) {
        ("/token", _) => json(r#"{"token":"public"}"#),
        (_, "Bearer public") => json(r#"{"tags":["v1"]}"#),
        _ => {
            let challenge = format!(r#"Bearer realm="http://{}/token""#, text(request, header::HOST));
            respond(401, &[(header::WWW_AUTHENTICATE, challenge.as_str())], ())
        }
    })
    .await;
    let location = format!("{}/v2/org/b/tags/list", target.url);
    let front = Server::start(move |_| respond(307, &[(header::LOCATION, location.as_str())], ())).await;
    let credentials = Credentials::Password { username: "ann".into(), password: "secret".into() };
    let registry = Registry::with(&front.url, credentials, Settings::default()).expect("an address");

    for _ in 0..2 {
        assert_eq!(registry.tags(&repository()).await.expect("a list"), ["v1"]);
    }
    let token_requests = Vec::from_iter(target.seen().into_iter().filter(|line| line.contains("/token")));
    assert_eq!(token_requests, ["GET /token?scope=repository:org/b:pull none"]);
}

#[tokio::test]
async fn a_chunk_may_be_answered_with_201() {
    let server = Server::start(|_| respond(201, &[(header::LOCATION, "/v2/a/b/blobs/uploads/next")], ())).await;
    let mut upload = crate::registry::Upload { location: "/v2/a/b/blobs/uploads/first".to_owned() };
    let registry = Registry::new(&server.url).expect("an address");
    registry.patch_upload(&mut upload, Some("0-0"), Bytes::from("x").into()).await.expect("accepted");
    assert_eq!(upload.location, "/v2/a/b/blobs/uploads/next");
}
