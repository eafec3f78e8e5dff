//! Results of scans: with findings, with an exception for them, without findings, and a failure.

use super::*;
use flotilla_tests::{http::Response, identity::with};

/// Time of the scanner's database.
pub(super) const DATABASE: &str = "2025-01-01T00:00:00Z";

/// Pushes an image, and posts the result of its scan.
pub(super) async fn push_scanned(site: &Registry, scanner: &str, repository: &str, result: &Value) -> Response {
    let digest = site.push(repository, "v1", repository).await;
    let report = with(json!({"digest": digest, "database": DATABASE}), result);
    site.post(scanner, &format!("/api/v1/scans/{repository}@{digest}"), &report).await
}

pub(super) async fn fill(site: &Site, scanner: &str) {
    let findings = json!({"findings": [
        {"id": "CVE-2099-0001", "package": "openssl", "installed": "3.0.11", "severity": "critical", "fixed": "3.0.99"},
        {"id": "CVE-2099-0002", "package": "zlib", "installed": "1.2.13", "severity": "low"},
    ]});
    for (repository, result) in [
        ("prod/blocked", &findings),
        ("prod/excepted", &findings),
        ("prod/clean", &json!({"findings": []})),
        ("prod/failed", &json!({"failure": "the layer is not a tar file"})),
    ] {
        assert_eq!(json_of(push_scanned(site, scanner, repository, result).await)["recorded"], true);
    }
}

pub(super) async fn check(site: &Site) {
    let refusal = text_of(site.get("/v2/prod/blocked/manifests/v1").await, 403);
    assert!(refusal.contains("CVE-2099-0001 (critical) in openssl 3.0.11, fixed in 3.0.99"), "{refusal}");
    // The trust rule would block these images if they had lost their results.
    for repository in ["prod/clean", "prod/excepted"] {
        assert_eq!(site.pull(repository, "v1").await, repository);
    }
}
