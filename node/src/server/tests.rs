//! Tests with a complete node in this process.

mod metrics_page;

use super::run;
use flotilla_base::{config, lifecycle::Lifecycle};
use std::{net::SocketAddr, path::Path, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep},
};

fn free_address() -> SocketAddr {
    crate::ports::address().parse().unwrap()
}

/// Status and body of a page.
async fn get(address: SocketAddr, path: &str) -> std::io::Result<(String, String)> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: ops\r\nconnection: close\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    Ok((head.split(' ').nth(1).unwrap_or_default().to_owned(), body.to_owned()))
}

/// Waits until the body of a page contains `text`.
async fn shows(address: SocketAddr, path: &str, text: &str) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !get(address, path).await.is_ok_and(|(_, body)| body.contains(text)) {
        assert!(Instant::now() < deadline, "{path} does not show {text}");
        sleep(Duration::from_millis(20)).await;
    }
}

async fn metrics_of_stateless_node(dir: &Path) -> String {
    let ops = free_address();
    let text = serde_json::json!({
        "http": {"addr": "127.0.0.1:0", "debug": {"addr": ops.to_string()}, "draintimeout": "1ms"},
        "stateless": {"members": format!("http://{}", free_address()), "directory": dir.join("cache")},
    });
    let lifecycle = Lifecycle::new();
    let node = run(config::from_yaml(&text.to_string(), []).unwrap().config, None, lifecycle.clone());
    let look = async {
        shows(ops, "/readyz", "no member is ready").await;
        let (_, metrics) = get(ops, "/metrics").await.unwrap();
        lifecycle.leave();
        metrics
    };
    let (ended, metrics) = tokio::join!(node, look);
    ended.unwrap();
    metrics
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metrics_page_is_up_to_date() {
    let dir = tempfile::tempdir().unwrap();
    let ops = free_address();
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let signed = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let certificate = file("tls.crt", &signed.cert.pem());
    let key = file("tls.key", &signed.signing_key.serialize_pem());
    // Enables every feature that has its own metrics.
    let text = serde_json::json!({
        "storage": {"filesystem": {"rootdirectory": dir.path().join("store")}},
        "http": {
            "addr": "127.0.0.1:0",
            "debug": {"addr": ops.to_string()},
            "tls": {"certificate": certificate, "key": key},
        },
        "cluster": {
            "datadir": dir.path().join("data"),
            "addr": free_address().to_string(),
            "tls": {"certificate": certificate, "key": key, "ca": certificate},
        },
        "audit": {"enabled": true, "path": dir.path().join("audit.log")},
        "proxy": {"remoteurl": "http://registry.example.com"},
        "notifications": {"endpoints": [{"name": "hook", "url": "http://127.0.0.1:1/"}]},
    });
    let config = config::from_yaml(&text.to_string(), []).unwrap().config;
    let lifecycle = Lifecycle::new();
    let node = run(config, None, lifecycle.clone());
    let look = async {
        shows(ops, "/readyz", "ready\n").await;
        let (_, metrics) = get(ops, "/metrics").await.unwrap();
        lifecycle.leave();
        metrics
    };
    let (ended, metrics) = tokio::join!(node, look);
    ended.unwrap();
    let metrics = metrics + &metrics_of_stateless_node(dir.path()).await;

    let page = metrics_page::generate(&metrics);
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/metrics.md");
    if std::env::var_os("FLOTILLA_WRITE_DOCS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let is_up_to_date = std::fs::read_to_string(&path).is_ok_and(|written| written == page);
    assert!(is_up_to_date, "docs/metrics.md is out of date: run this test with FLOTILLA_WRITE_DOCS=1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ops_address_answers_while_requests_drain() {
    let dir = tempfile::tempdir().unwrap();
    let (public, ops) = (free_address(), free_address());
    let text = serde_json::json!({
        "storage": {"filesystem": {"rootdirectory": dir.path().join("store")}},
        "http": {"addr": public.to_string(), "debug": {"addr": ops.to_string()}},
    });
    let config = config::from_yaml(&text.to_string(), []).unwrap().config;
    let lifecycle = Lifecycle::new();
    let node = run(config, None, lifecycle.clone());
    let look = async {
        shows(ops, "/readyz", "ready\n").await;
        let mut upload = TcpStream::connect(public).await.unwrap();
        let digest = format!("sha256:{}", "0".repeat(64));
        let head =
            format!("POST /v2/a/blobs/uploads/?digest={digest} HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\na");
        upload.write_all(head.as_bytes()).await.unwrap();
        shows(ops, "/metrics", "flotilla_http_in_flight_requests 1\n").await;
        lifecycle.leave();
        let deadline = Instant::now() + Duration::from_secs(60);
        while TcpStream::connect(public).await.is_ok() {
            assert!(Instant::now() < deadline, "the public address goes on");
            sleep(Duration::from_millis(20)).await;
        }
        let pages = [get(ops, "/livez").await.unwrap(), get(ops, "/readyz").await.unwrap()];
        drop(upload);
        pages.map(|(status, _)| status)
    };
    let (ended, pages) = tokio::join!(node, look);
    ended.unwrap();
    assert_eq!(pages, ["200", "503"]);
}
