//! The promise that a promoted image keeps its scan, with the whole report, after the scanned copy is gone.

use super::{Story, content::Content, registry::ADMIN, site::PASSWORD};
use http::Method;
use serde_json::json;

const STAGED: &str = "scans/staged";
pub const PROMOTED: &str = "scans/promoted";
const TAG: Option<&str> = Some("candidate");
const DATABASE: &str = "2025-01-01";
const JSON: &str = "application/json";

impl Story {
    pub async fn scan_and_promote(&self) {
        let image = Content::image(STAGED);
        let finding = |number| json!({"id": format!("CVE-2099-{number}"), "package": "zlib", "installed": "1", "severity": "high"});
        let report = json!({"digest": image.digest(), "database": DATABASE, "findings": Vec::from_iter((100..=200).map(finding))});
        let path = format!("/api/v1/scans/{STAGED}@{}", image.digest());
        self.site.push(STAGED, TAG, &image).await.unwrap();
        self.site
            .send(&format!("{ADMIN}:{PASSWORD}"), Method::POST, &path, JSON, &report.to_string())
            .await
            .expect(200)
            .unwrap();
        self.site.push(PROMOTED, TAG, &image).await.unwrap();
        self.site.operate(&format!("repository delete --yes --purge {STAGED}")).await.unwrap();
    }

    /// Asks for work as a scanner does. After a quarter of an hour without that, the status has a problem.
    pub async fn ask_as_scanner(&self) {
        let admin = format!("{ADMIN}:{PASSWORD}");
        let wanted = json!({"database": DATABASE}).to_string();
        self.site.send(&admin, Method::POST, "/api/v1/scans", JSON, &wanted).await.expect(200).unwrap();
    }

    pub async fn check_findings(&mut self) {
        let pulled = self.site.download(PROMOTED, TAG, &Content::image(STAGED)).await;
        self.expect_refusal(pulled, "CVE-2099-100");
        let found = self.site.operate("trust find 2099-200").await.unwrap();
        if !found.contains(PROMOTED) {
            self.violation("the last finding of a report is not found", found);
        }
    }
}
