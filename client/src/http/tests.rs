//! Tests of the client with small local servers.

use super::*;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{convert::Infallible, net::SocketAddr};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, UnixListener},
    task::JoinSet,
};

/// Requests as `METHOD target authorization`.
type Seen = Arc<Mutex<Vec<String>>>;

/// A server that redirects `/to/URL` to the URL, and records all requests.
struct Server {
    address: SocketAddr,
    seen: Seen,
    connections: Arc<Mutex<usize>>,
    _tasks: JoinSet<()>,
}

async fn answer(seen: Seen, request: ::http::Request<Incoming>) -> Result<::http::Response<Body>, Infallible> {
    let authorization =
        request.headers().get(header::AUTHORIZATION).map_or("none", |value| value.to_str().expect("text"));
    let mut line = format!("{} {} {authorization}", request.method(), request.uri());
    if let Some(proxy) = request.headers().get(header::PROXY_AUTHORIZATION) {
        line += &format!(", proxy: {}", proxy.to_str().expect("text"));
    }
    seen.lock().push(line);
    let mut response = ::http::Response::new(Body::from(Bytes::from_static(b"hello")));
    if let Some(target) = request.uri().path().strip_prefix("/to/") {
        *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
        response.headers_mut().insert(header::LOCATION, target.parse().expect("a header"));
    }
    Ok(response)
}

impl Server {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let (seen, connections) = (Seen::default(), Arc::new(Mutex::new(0)));
        let (noted, counted, mut tasks) = (seen.clone(), connections.clone(), JoinSet::new());
        tasks.spawn(async move {
            let mut open = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                *counted.lock() += 1;
                let noted = noted.clone();
                let service = service_fn(move |request| answer(noted.clone(), request));
                open.spawn(async move {
                    let _ended = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        Self { address, seen, connections, _tasks: tasks }
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    fn seen(&self) -> Vec<String> {
        std::mem::take(&mut self.seen.lock())
    }
}

fn get(url: &str) -> Request<Body> {
    Request::get(url).header(header::AUTHORIZATION, "secret").body(Body::empty()).expect("a request")
}

#[tokio::test]
async fn connections_are_used_again_and_bodies_are_bounded() {
    let server = Server::start().await;
    let client = Client::new(Settings::default()).expect("a client");
    for _ in 0..50 {
        let answer = client.send(get(&server.url("/"))).await.expect("answered").read(5).await.expect("read");
        assert_eq!(answer.body, "hello");
    }
    assert_eq!(*server.connections.lock(), 1);
    let long = client.send(get(&server.url("/"))).await.expect("answered").read(4).await;
    assert!(matches!(long, Err(Error::TooLong { max: 4 })));
}

#[tokio::test]
async fn redirects_carry_credentials_to_the_same_server_only() {
    let (here, there) = (Server::start().await, Server::start().await);
    let client = Client::new(Settings { redirects_max: 2, ..Settings::default() }).expect("a client");
    client.send(get(&here.url("/to//x"))).await.expect("answered");
    assert_eq!(here.seen(), ["GET /to//x secret", "GET /x secret"]);
    client.send(get(&here.url(&format!("/to/{}", there.url("/x"))))).await.expect("answered");
    assert_eq!(there.seen(), ["GET /x none"]);
    // After a redirect to another server and back, the credentials are no longer sent.
    here.seen();
    let back = here.url(&format!("/to/{}", there.url(&format!("/to/{}", here.url("/x")))));
    client.send(get(&back)).await.expect("answered");
    assert_eq!(here.seen()[1..], ["GET /x none"]);
    let endless = client.send(get(&here.url("/to//to//to//to//x"))).await.expect("answered");
    assert_eq!(endless.status, StatusCode::TEMPORARY_REDIRECT);
}

#[tokio::test]
async fn a_proxy_gets_whole_urls_and_its_own_credentials() {
    let (proxy, direct) = (Server::start().await, Server::start().await);
    let url = format!("http://user:password@{}", proxy.address);
    let proxies = Some(Proxies::new(&url, "", "direct.test"));
    let client = Client::new(Settings { proxies, ..Settings::default() }).expect("a client");
    client.send(get("http://registry.test/x")).await.expect("answered");
    assert_eq!(proxy.seen(), ["GET http://registry.test/x secret, proxy: Basic dXNlcjpwYXNzd29yZA=="]);
    client.send(get(&direct.url("/x"))).await.expect("answered");
    assert_eq!(direct.seen(), ["GET /x secret"]);
    assert!(client.send(get("http://direct.test/x")).await.is_err());
    assert_eq!(proxy.seen(), [] as [&str; 0]);
}

#[tokio::test]
async fn https_goes_through_a_tunnel() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://user:password@{}", listener.local_addr().expect("bound"));
    let settings = Settings { proxies: Some(Proxies::new("", &url, "")), ..Settings::default() };
    let client = Client::new(settings).expect("a client");
    let tunnel = async {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let mut request = vec![0; 1024];
        let length = stream.read(&mut request).await.expect("a request");
        request.truncate(length);
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("written");
        (String::from_utf8(request).expect("text"), stream.read_u8().await.expect("a byte"))
    };
    let ((request, first), answer) = tokio::join!(tunnel, client.send(get("https://registry.test/x")));
    assert!(request.starts_with("CONNECT registry.test:443 HTTP/1.1\r\n"), "{request}");
    assert!(request.to_lowercase().contains("proxy-authorization: basic "), "{request}");
    assert!(!request.contains("secret"), "{request}");
    assert_eq!(first, 0x16, "a TLS handshake");
    assert!(answer.is_err());
}

#[tokio::test]
async fn a_silent_server_is_given_up() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("bound"));
    let settings = Settings { answer_timeout: Some(Duration::from_millis(50)), ..Settings::default() };
    let error = Client::new(settings).expect("a client").send(get(&url)).await.expect_err("silence");
    assert_eq!(error.io().map(io::Error::kind), Some(io::ErrorKind::TimedOut), "{error:?}");
}

#[tokio::test]
async fn a_unix_socket_takes_all_requests() {
    let dir = std::env::temp_dir().join(format!("flotilla-http-{}", std::process::id()));
    let listener = UnixListener::bind(&dir).expect("a socket");
    let serve = async {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let mut request = [0; 1024];
        let length = stream.read(&mut request).await.expect("a request");
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.expect("written");
        String::from_utf8_lossy(&request[..length]).into_owned()
    };
    let client = Client::new(Settings { socket: Some(dir.clone()), ..Settings::default() }).expect("a client");
    let (request, reply) = tokio::join!(serve, client.send(get("http://localhost/x")));
    assert!(request.starts_with("GET /x HTTP/1.1\r\n"), "{request}");
    assert_eq!(reply.expect("answered").read(9).await.expect("read").body, "ok");
    std::fs::remove_file(dir).expect("removed");
}

#[test]
fn bad_certificates_are_refused() {
    let settings = Settings { authorities: Some(b"no certificate".to_vec()), ..Settings::default() };
    assert!(matches!(Client::new(settings), Err(Error::Certificate(_))));
}

#[test]
fn redirects_lead_to_urls_and_paths() {
    let base: Uri = "http://a:1/x?y".parse().expect("a URL");
    for (location, expected) in [
        ("https://b/z", Some("https://b/z")),
        ("/z?q", Some("http://a:1/z?q")),
        ("//b/z", Some("http://b/z")),
        ("z", Some("http://a:1/z")),
        ("../files/z", Some("http://a:1/files/z")),
        ("?next", Some("http://a:1/x?next")),
        ("HTTP://b/a b/ä?c d", Some("http://b/a%20b/%C3%A4?c%20d")),
        ("https://b/./z?a='b'", Some("https://b/./z?a='b'")),
        ("ftp://b", None),
    ] {
        let found = resolve(&base, location).map(|uri| uri.to_string());
        assert_eq!(found.as_deref(), expected, "{location}");
    }
}
