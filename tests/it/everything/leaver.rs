//! The promise that a blocked person stays out, while the robot of their team works on within its rights.

use super::{Story, guards::UNSIGNED, policy::APP, registry::LEAVER, site::PASSWORD};
use http::Method;
use serde_json::{Value, json};

impl Story {
    pub async fn offboard_leaver(&mut self) {
        let robot = json!({"name": "ci", "allow": ["prod/**:pull"]}).to_string();
        let credentials = format!("{LEAVER}:{PASSWORD}");
        self.site
            .send(&credentials, Method::POST, "/api/v1/robots", "application/json", &robot)
            .await
            .expect(200)
            .unwrap();
        self.site.operate(&format!("account block {LEAVER} --secrets")).await.unwrap();
        let rotated: Value =
            serde_json::from_str(&self.site.operate("robot rotate prod/ci --json").await.unwrap()).unwrap();
        self.team_robot = format!("prod/ci:{}", rotated["secret"].as_str().unwrap());
    }

    pub async fn check_leaver(&mut self) {
        let tags = format!("/v2/{UNSIGNED}/tags/list");
        for (credentials, path, status) in [
            (format!("{LEAVER}:{PASSWORD}"), &tags, 401),
            (self.team_robot.clone(), &tags, 200),
            (self.team_robot.clone(), &format!("/v2/{APP}/tags/list"), 401),
            // The trust rule exempts `robot:ci`, which is another robot.
            (self.team_robot.clone(), &format!("/v2/{UNSIGNED}/manifests/v1"), 403),
        ] {
            if let Err(error) = self.site.send(&credentials, Method::GET, path, "text/plain", "").await.expect(status) {
                self.violation("the leaver or their robot has other rights than before", format!("{path}: {error}"));
            }
        }
    }
}
