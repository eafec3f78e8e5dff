//! An image that is reported as running, one with the whole report of its scan, and a repository in the trash.

use super::*;

/// More findings than the summary of a scan has.
const FINDINGS: usize = 120;

/// Returns the report of the scan.
pub(super) async fn fill(home: &Registry) -> Value {
    home.push("prod/app", "running", "running").await;
    let reporter = robots::credentials(home, "robot create reporter --allow prod/**:report").await;
    let running = json!({"images": ["prod/app:running"]});
    assert_eq!(json_of(home.post(&reporter, "/api/v1/running/production", &running).await)["protected"], 1);

    let scanner = robots::credentials(home, "robot create scanner --allow prod/**:scan").await;
    let finding = |number: usize| json!({"id": format!("CVE-2099-{number:04}"), "package": "openssl", "installed": "3.0.11", "severity": "high"});
    let result = json!({"findings": Vec::from_iter((0..FINDINGS).map(finding))});
    assert_eq!(json_of(scans::push_scanned(home, &scanner, "prod/scanned", &result).await)["recorded"], true);

    home.push("prod/trashed", "v1", "trashed").await;
    home.run("repository delete prod/trashed --yes").await;

    json_of(home.get(&report_path(home).await).await)
}

pub(super) async fn report_path(home: &Registry) -> String {
    let image = home.ask("inspect prod/scanned:v1").await;
    format!("/api/v1/reports/prod/scanned@{}", image["digest"].as_str().unwrap())
}

pub(super) async fn check(home: &Registry, released_report: &Value) {
    let why = home.ask("why prod/app:running").await.to_string();
    assert!(why.contains("production"), "{why}");

    let report = json_of(home.get(&report_path(home).await).await);
    assert_eq!(report["findings"].as_array().unwrap().len(), FINDINGS);
    reports::assert_includes(&report, released_report, "report: ");

    home.run("repository undelete prod/trashed").await;
    assert_eq!(home.pull("prod/trashed", "v1").await, "trashed");
}
