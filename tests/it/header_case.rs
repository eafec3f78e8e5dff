//! Scripts written for registry:2 search the output of curl for case-sensitive header names.

use flotilla_tests::{
    cluster::Cluster, haproxy::Haproxy, http::OCI_MANIFEST, process::run, stateless::Stateless, wait::PATIENCE,
};
use std::process::Command;

async fn assert_has_header(address: &str, expected: &str) {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--head", "--noproxy", "*", "--header", &format!("Accept: {OCI_MANIFEST}")]);
    let head = run(curl.arg(format!("http://{address}/v2/app/manifests/v1")), PATIENCE).await.unwrap();
    assert!(head.lines().any(|line| line == expected), "expected {expected:?} in {head}");
}

#[tokio::test]
async fn members_and_stateless_nodes_capitalize_headers_unless_configured_otherwise() {
    let mut cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let digest = cluster.client().push_image("app", "v1", "first").await.unwrap();
    let mut stateless = Stateless::start(&cluster.addresses(), 1).await.unwrap();

    for node in [&mut stateless.nodes[0], &mut cluster.nodes[0]] {
        assert_has_header(&node.http, &format!("Docker-Content-Digest: {digest}")).await;

        node.kill();
        node.environment.push(("REGISTRY_HTTP_LOWERCASEHEADERS".to_owned(), "true".to_owned()));
        node.start().unwrap();
        flotilla_tests::wait_for("the restart", PATIENCE, || async { node.is_ready().await.then_some(()) }).await;
        assert_has_header(&node.http, &format!("docker-content-digest: {digest}")).await;
    }
}

#[tokio::test]
#[ignore = "needs haproxy"]
async fn the_shipped_haproxy_configuration_keeps_the_capitals() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let digest = cluster.client().push_image("app", "v1", "first").await.unwrap();
    let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
    assert_has_header(&balancer.listen, &format!("Docker-Content-Digest: {digest}")).await;
}
