//! The shipped files for HAProxy and nginx repeat a token request that a node does not answer.

use flotilla_tests::{cluster::Cluster, haproxy::Haproxy, nginx::Nginx, ports, wait::PATIENCE};
use rustix::process::Signal;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    task::JoinSet,
    time::{Duration, sleep, timeout},
};

/// The node's answer to a password in a form. containerd then asks with `GET`; after a 502, it gives up.
const ANSWER: &str = "HTTP/1.1 405 Method Not Allowed";

#[tokio::test]
#[ignore = "needs haproxy, nginx"]
async fn token_requests_are_repeated_on_another_node() {
    let mut cluster = Cluster::builder().start().await.unwrap();
    crate::access::apply(&cluster.nodes[0], "rules: [{repositories: '**', users: $all, rights: [pull]}]").await;
    cluster.wait_equal_hash().await;
    let haproxy = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
    let port = ports::free();
    let _nginx = Nginx::start_shipped(port, &cluster.addresses()).await.unwrap();
    let follower = (cluster.leader().await + 1) % 3;

    cluster.nodes[follower].process().signal(Signal::STOP);
    // For each path, one request for each node.
    let paths = [["/v2/token"; 3], ["/auth/token"; 3]].concat();
    let at_nginx: JoinSet<_> = paths.iter().map(|path| ask_for_token(format!("127.0.0.1:{port}"), path)).collect();
    let at_haproxy: JoinSet<_> = paths.iter().map(|path| ask_for_token(haproxy.listen.clone(), path)).collect();
    assert_eq!(at_haproxy.join_all().await, [ANSWER; 6]);
    // nginx has no health checks, and would wait for two minutes.
    cluster.nodes[follower].kill();
    assert_eq!(at_nginx.join_all().await, [ANSWER; 6]);
}

/// Returns the status line. The body arrives later than the header, as it can on a real network.
async fn ask_for_token(balancer: String, path: &'static str) -> String {
    let form = "grant_type=password&username=ann&password=secret";
    let header = format!("POST {path} HTTP/1.1\r\nHost: {balancer}\r\nContent-Length: {}\r\n\r\n", form.len());
    let mut stream = TcpStream::connect(balancer).await.unwrap();
    stream.write_all(header.as_bytes()).await.unwrap();
    sleep(Duration::from_millis(100)).await;
    stream.write_all(form.as_bytes()).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    timeout(PATIENCE, lines.next_line()).await.unwrap().unwrap().unwrap()
}
