//! Tests with a complete node in this process.

use super::run;
use crate::{config, lifecycle::Lifecycle};
use std::{collections::BTreeMap, net::SocketAddr, path::Path, time::Duration};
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

/// Name and type of every metric in the tables of `docs/metrics.md`.
fn documented() -> BTreeMap<String, String> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/metrics.md");
    let page = std::fs::read_to_string(page).unwrap();
    let mut metrics = BTreeMap::new();
    for line in page.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let (name, kind) = (cells[1].trim_matches('`'), cells[2]);
        assert!(metrics.insert(name.to_owned(), kind.to_owned()).is_none(), "{name} is documented twice");
    }
    metrics
}

async fn metrics_of_stateless_node(dir: &Path) -> String {
    let ops = free_address();
    let text = serde_json::json!({
        "http": {"addr": "127.0.0.1:0", "debug": {"addr": ops.to_string()}, "draintimeout": "1ms"},
        "stateless": {"members": format!("http://{}", free_address()), "directory": dir.join("cache")},
    });
    let lifecycle = Lifecycle::new();
    let node = run(config::from_yaml(&text.to_string(), []).unwrap().config, lifecycle.clone());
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
async fn docs_list_every_metric_of_a_started_node() {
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
    let node = run(config, lifecycle.clone());
    let look = async {
        shows(ops, "/readyz", "ready\n").await;
        let (_, metrics) = get(ops, "/metrics").await.unwrap();
        lifecycle.leave();
        metrics
    };
    let (ended, metrics) = tokio::join!(node, look);
    ended.unwrap();
    let metrics = metrics + &metrics_of_stateless_node(dir.path()).await;
    let types = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let exported: BTreeMap<String, String> = types.map(|(name, kind)| (name.to_owned(), kind.to_owned())).collect();
    let documented = documented();
    let missing: Vec<_> = exported.iter().filter(|(name, kind)| documented.get(*name) != Some(kind)).collect();
    let gone: Vec<_> = documented.keys().filter(|name| !exported.contains_key(*name)).collect();
    assert!(missing.is_empty() && gone.is_empty(), "docs/metrics.md lacks {missing:#?} and has {gone:#?}");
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
    let node = run(config, lifecycle.clone());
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
