//! A scanner that reports a finding for each image, while the images are deleted and collected.

use super::{
    operator::{Asked, ask},
    worker::World,
};
use crate::http::{Client, full};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::Method;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

const LIMIT: Duration = Duration::from_secs(10);
const DATABASE: &str = "2025-01-01";
/// The pace of its requests; it does not wait for a condition.
const REST: Duration = Duration::from_millis(200);

/// The blob that all its results share.
pub(super) const STORED_REPORT: &str = r#"[{"id":"CVE-2099-0001","package":"openssl","installed":"3","severity":"high","fixed":null,"title":null,"link":null}]"#;

/// Works until the end.
pub(super) async fn work(world: Arc<World>) {
    let Some(authorization) = robot(&world).await else { return };
    let mut client = Client::new([world.address.clone()]);
    client.limit = LIMIT;
    let post = async |path: String, body: Value| {
        let fields = [("authorization", authorization.as_str()), ("content-type", "application/json")];
        let answer = client.send_body(Method::POST, &path, &fields, full(body.to_string().into())).await.ok()?;
        serde_json::from_slice::<Value>(&answer.body).ok()
    };
    while !world.is_over() {
        sleep(REST).await;
        let due = post("/api/v1/scans".to_owned(), json!({"database": DATABASE})).await.unwrap_or_default();
        let Some(image) = due["image"].as_str() else { continue };
        let finding = json!({"id": "CVE-2099-0001", "package": "openssl", "installed": "3", "severity": "high"});
        let report = json!({"digest": image.rsplit('@').next(), "database": DATABASE, "findings": [finding]});
        if post(format!("/api/v1/scans/{image}"), report).await.is_some_and(|answer| answer["recorded"] == true) {
            world.report.count("scans recorded");
        }
    }
}

/// Creates a robot, as soon as there is a policy, and returns its credentials.
async fn robot(world: &World) -> Option<String> {
    for (number, node) in world.data.iter().cycle().enumerate().take_while(|_| !world.is_over()) {
        sleep(5 * REST).await;
        let name = format!("scanner-{number}");
        if let Asked::Done(output) = ask(node, &["robot", "create", &name, "--allow", "**:scan", "--json"], LIMIT).await
        {
            let created: Value = serde_json::from_slice(&output.stdout).ok()?;
            return Some(format!("Basic {}", STANDARD.encode(format!("{name}:{}", created["secret"].as_str()?))));
        }
    }
    None
}
