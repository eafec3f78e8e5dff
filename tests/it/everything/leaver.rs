//! The promise that a removed user stays out, while the robot of their team works on within its rights.

use super::{
    Story, content::Piece, guards::UNSIGNED, owner::IMPORTED_ROBOT, policy::APP, registry::LEAVER, site::PASSWORD,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::Method;
use serde_json::{Value, json};

impl Story {
    pub async fn offboard_leaver(&mut self) {
        // From here on, all people of the story are local users.
        self.site.operate(&format!("user import {}", self.site.passwords.path().display())).await.unwrap();
        let robot = json!({"name": "ci", "allow": ["prod/**:pull"]}).to_string();
        let credentials = format!("{LEAVER}:{PASSWORD}");
        self.site
            .send(&credentials, Method::POST, "/api/v1/robots", "application/json", &robot)
            .await
            .expect(200)
            .unwrap();
        let authorization = format!("Basic {}", STANDARD.encode(&credentials));
        let as_ollama = [("authorization", authorization.as_str()), ("user-agent", "ollama/0.24.0")];
        let blob = format!("/v2/{UNSIGNED}/blobs/{}", Piece::config().digest);
        self.leavers_ticket =
            self.site.send_with(&as_ollama, Method::GET, &blob, "").await.header("location").to_owned();
        self.site.send_with(&[], Method::GET, &self.leavers_ticket, "").await.expect(200).unwrap();
        self.site.operate(&format!("user remove {LEAVER} --secrets")).await.unwrap();
        let rotated: Value =
            serde_json::from_str(&self.site.operate("robot rotate prod/ci --json").await.unwrap()).unwrap();
        self.team_robot = format!("prod/ci:{}", rotated["secret"].as_str().unwrap());
    }

    pub async fn check_leaver(&mut self) {
        if let Err(error) = self.site.send_with(&[], Method::GET, &self.leavers_ticket, "").await.expect(401) {
            self.violation("the ticket of the leaver still opens its blob", error.to_string());
        }
        let found = self.site.send(&self.team_robot, Method::GET, "/v1/search?q=/", "text/plain", "").await;
        let found: Value = serde_json::from_slice(&found.body).unwrap();
        let names: Vec<_> =
            found["results"].as_array().into_iter().flatten().filter_map(|it| it["name"].as_str()).collect();
        if !names.contains(&UNSIGNED) || names.contains(&APP) {
            self.violation("a search does not follow the rights of the team's robot", found.to_string());
        }
        let tags = format!("/v2/{UNSIGNED}/tags/list");
        for (credentials, path, status) in [
            (format!("{LEAVER}:{PASSWORD}"), &tags, 401),
            (self.team_robot.clone(), &tags, 200),
            (IMPORTED_ROBOT.to_owned(), &tags, 200),
            (IMPORTED_ROBOT.to_owned(), &format!("/v2/{APP}/tags/list"), 401),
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
