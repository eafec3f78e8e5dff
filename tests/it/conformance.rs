//! Checks the OCI distribution specification with our own suite: on one node, on three nodes, on three behind a load
//! balancer, and through stateless nodes. An older registry must fail, which shows that the suite detects errors.

use crate::stateless::Secured;
use flotilla_tests::{
    cluster::Cluster,
    conformance::{Suite, Version},
    haproxy::Haproxy,
    http::Client,
    ports,
    process::Process,
    program, wait_for,
};
use std::{process::Command, time::Duration};
use tempfile::TempDir;

const BOTH: [Version; 2] = [Version::V1_1, Version::Dev];

/// Minimum number of checks, so that none can disappear unnoticed.
fn checks_min(version: Version) -> usize {
    match version {
        Version::V1_1 => 963,
        Version::Dev => 1081,
    }
}

#[tokio::test]
async fn one_node_conforms() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    conforms("one node", &cluster.addresses(), &BOTH).await;
}

/// Each request goes to a different node than the one before.
#[tokio::test]
async fn three_nodes_behind_round_robin_conform() {
    let cluster = Cluster::builder().start().await.unwrap();
    conforms("three nodes", &cluster.addresses(), &[Version::V1_1]).await;
    conforms_with("chunks of the size that nodes ask for", &cluster.addresses(), &[Version::Dev], |suite| suite).await;
}

#[tokio::test]
async fn stateless_nodes_conform_with_tls_tokens_and_a_policy() {
    let site = Secured::start(1, 2).await;
    let log_in = |suite: Suite| suite.with_login(&site.login).with_small_chunks();
    conforms_with("stateless nodes", &site.stateless.addresses(), &[Version::Dev], log_in).await;
}

#[tokio::test]
#[ignore = "needs haproxy"]
async fn three_nodes_behind_haproxy_conform() {
    let cluster = Cluster::builder().start().await.unwrap();
    let balancer = Haproxy::start(&cluster.addresses()).await.unwrap();
    conforms("haproxy", std::slice::from_ref(&balancer.listen), &[Version::Dev]).await;
}

/// The suite must detect the missing features of an older registry, and accept the existing ones.
#[tokio::test]
#[ignore = "needs docker-registry"]
async fn the_suite_tells_what_dockers_registry_lacks() {
    let registry = program("docker-registry");
    let (dir, address) = (TempDir::new().unwrap(), ports::address());
    let config = dir.path().join("config.yml");
    let root = dir.path().join("store");
    let text = format!(
        "version: 0.1\nstorage:\n  filesystem:\n    rootdirectory: {}\n  delete:\n    enabled: true\nhttp:\n  addr: {address}\n",
        root.display()
    );
    std::fs::write(&config, text).unwrap();
    let mut command = Command::new(registry);
    command.arg("serve").arg(&config);
    let _process = Process::start("docker-registry", &mut command, &dir.path().join("log")).unwrap();
    let limit = Duration::from_secs(20);
    wait_for("docker-registry", limit, || async { Client::new([address.clone()]).get("/v2/").await.ok() }).await;
    let report = Suite::new([address.clone()], "conformance/first", "conformance/second", Version::Dev).run().await;
    println!("docker-registry: {} checks passed, {} failed", report.passed.len(), report.failed.len());
    let failed = |name: &str| report.failed.iter().any(|(failed, _)| failed == name);
    for name in [
        "base/an unknown repository has no referrers (sha256)",
        "blobs/sha256/chunks out of order/push",
        "blobs/sha512/POST and PUT/push",
        "artifacts with subject/list referrers",
        "several tags/sha256/10 tags in one push",
        "tags/no tags when n is 0",
    ] {
        assert!(failed(name), "{name} must fail, and did not");
    }
    for name in
        ["image/GET tag image", "blobs/sha256/mount/mount", "ranges/sha256/bytes=-500", "index/delete manifest 2"]
    {
        assert!(report.passed.iter().any(|passed| passed == name), "{name} must hold: {:?}", report.failed);
    }
}

/// Runs the suite for these versions; fails with a list of all failed checks.
async fn conforms(what: &str, addresses: &[String], versions: &[Version]) {
    conforms_with(what, addresses, versions, Suite::with_small_chunks).await;
}

async fn conforms_with(what: &str, addresses: &[String], versions: &[Version], change: impl Fn(Suite) -> Suite) {
    let mut failed = Vec::new();
    for &version in versions {
        let least = checks_min(version);
        let repository = |name: &str| format!("conformance/{name}/{version:?}").to_lowercase();
        let suite = Suite::new(addresses, &repository("first"), &repository("second"), version);
        let report = change(suite).run().await;
        println!("{what}, {version:?}: {} checks passed, {} failed", report.passed.len(), report.failed.len());
        assert!(report.count() >= least, "only {} checks ran, {least} are known", report.count());
        failed.extend(report.failed.into_iter().map(|(name, why)| format!("{version:?} {name}: {why}")));
    }
    assert!(failed.is_empty(), "{} checks failed:\n{}", failed.len(), failed.join("\n"));
}
