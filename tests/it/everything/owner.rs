//! The promise that the document of a namespace stays in force. It tries to loosen the policy, so all other promises test that it
//! cannot.

use super::{
    Story,
    content::Content,
    policy::{APP, SMALL},
    registry::{ADMIN, MEMBER},
    site::PASSWORD,
};
use flotilla_client::admin;
use flotilla_proto::admin::access::ImportRobot;
use http::Method;
use serde_json::{Value, json};

/// A repository about which only the document has rules.
pub const OWN: &str = "team/own";
/// Credentials of a robot from Harbor.
pub const IMPORTED_ROBOT: &str = "robot$prod+deploy:content";

pub fn team_document() -> Value {
    json!({
        "rules": [{"repositories": [OWN], "users": [MEMBER], "rights": ["pull"]}],
        "immutable": [{"repositories": [OWN], "tags": ["stable"]}],
        "retention": [{"repositories": [APP], "tags": ["*"], "pushed": "1s"}, {"repositories": [OWN], "exceptrepositories": [APP], "tags": ["[a-z]?*"], "lastimages": 50, "lastpulled": 1, "wholeimages": true}],
        "quotas": [{"namespace": SMALL, "bytes": "1GiB"}],
    })
}

impl Story {
    pub async fn apply_documents(&self) {
        self.site.push(OWN, Some("stable"), &Content::image(OWN)).await.unwrap();
        let prod = json!({"trust": [{"repositories": ["prod/**"], "severity": "critical", "unscanned": "allow", "mode": "warn"}]});
        for (namespace, document) in [("team", team_document()), ("prod", prod)] {
            let mut request = json!({"namespace": namespace, "text": document.to_string()});
            request["removes"] = self.operate_as_owner("PlanNamespace", &request).await["removals"]["number"].clone();
            request["replaces"] = 0.into();
            self.operate_as_owner("ApplyNamespace", &request).await;
        }

        for namespace in ["given", "taken", "ended"] {
            self.site.operate(&format!("namespace create {namespace} --owner {MEMBER} --quota 1GiB")).await.unwrap();
        }
        self.site.operate("namespace transfer taken --yes").await.unwrap();
        self.site.operate("namespace delete ended --yes").await.unwrap();
    }

    /// The hash is that of the secret in [`IMPORTED_ROBOT`].
    pub async fn import_robot(&self) {
        let hash = "83d3d6f3e7cacb040423adf7ced63d21";
        let robot = json!({"name": "robot$prod+deploy", "allow": ["prod/**:pull"], "hash": hash, "salt": "salt", "namespace": "prod"});
        let node = admin::Node::Socket(self.site.current_node().await.data.join(admin::SOCKET));
        assert!(node.ask(serde_json::from_value::<ImportRobot>(robot).unwrap()).await.unwrap());
    }

    async fn operate_as_owner(&self, operation: &str, request: &Value) -> Value {
        let (credentials, path) = (format!("{ADMIN}:{PASSWORD}"), format!("/api/v1/operations/{operation}"));
        let answer = self.site.send(&credentials, Method::POST, &path, "application/json", &request.to_string()).await;
        serde_json::from_slice(&answer.expect(200).unwrap().body).unwrap()
    }

    pub async fn check_documents(&mut self) {
        let moved = self.site.push(OWN, Some("stable"), &Content::image("another image")).await;
        self.expect_refusal(moved, "of the namespace team");
        for (repository, status) in [(OWN, 200), (APP, 401), ("given/app", 404), ("taken/app", 401), ("ended/app", 401)]
        {
            if let Err(error) =
                self.site.ask(MEMBER, Method::GET, &format!("/v2/{repository}/tags/list")).await.expect(status)
            {
                self.violation("a member has other rights than before", error);
            }
        }
    }
}
