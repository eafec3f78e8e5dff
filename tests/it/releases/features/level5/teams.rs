//! The namespace `pay` with a member, a robot, a webhook and a description. Its second owner is blocked.

use super::*;

const PASSWORD: &str = "secret";
const PASSWORD_FILE: &str = "htpasswd";
const WEBHOOK_HOST: &str = "hooks.test";
const DOCUMENT: &str = r#"rules: [{repositories: ["pay/**"], users: [bob], rights: [push]}]
immutable: [{repositories: ["pay/**"], tags: ["v*"]}]
"#;

/// The section `auth` of a node.
pub(in crate::releases::features) fn settings(registry: &Registry) -> Value {
    json!({"htpasswd": {"realm": "tests", "path": registry.cluster.dir().join(PASSWORD_FILE)}})
}

pub(in crate::releases::features) fn write_passwords(registry: &Registry) {
    let hash = bcrypt::hash(PASSWORD, 5).unwrap();
    let lines = ["root", "ann", "bob", "eve"].map(|user| format!("{user}:{hash}\n"));
    fs::write(registry.cluster.dir().join(PASSWORD_FILE), lines.concat()).unwrap();
}

/// The header `Authorization` of a user.
pub(in crate::releases::features) fn user(name: &str) -> String {
    basic(name, PASSWORD)
}

/// Returns the header `Authorization` of the team's robot.
pub(super) async fn fill(sites: &Sites) -> String {
    let home = &sites.home;
    home.run(&format!("namespace apply pay {}", policy::write(home, DOCUMENT))).await;
    home.run(&format!("webhook add pay deploy http://{WEBHOOK_HOST}/secret-path --event push")).await;
    promote(sites, "v1").await;
    home.run(&format!("repository describe pay/api {}", policy::write(home, "The API of *payments*.\n"))).await;

    let robot =
        json_of(home.post(&user("eve"), "/api/v1/robots", &json!({"name": "ci", "allow": ["pay/**:push"]})).await);
    home.run("account block eve --reason left").await;
    basic("pay/ci", robot["secret"].as_str().unwrap())
}

/// Adds a tag to `pay/api`, and waits until the webhook has got the event.
async fn promote(sites: &Sites, tag: &str) {
    sites.home.run(&format!("tag prod/app:running pay/api:{tag}")).await;

    let is_its_event = |request: &Asked| {
        let body: Value = serde_json::from_slice(request.body()).unwrap_or_default();
        request.uri().path() == "/secret-path" && body["events"][0]["target"]["tag"] == tag
    };
    wait_for("the event", LIMIT, || async { sites.proxy.seen().iter().any(is_its_event).then_some(()) }).await;
}

pub(super) async fn check_rights(registry: &Registry, team_robot: &str) {
    for member in [&user("ann"), &user("bob")] {
        registry.assert_pushes_only_to_pay(member).await;
    }
    registry.begin_upload(&user("eve"), "pay/api").await.expect(401).unwrap();

    for (path, status) in [("/v2/pay/api/manifests/none", 404), ("/v2/shop/api/manifests/none", 401)] {
        registry.send(Method::GET, path, &[("authorization", team_robot)], "").await.expect(status).unwrap();
    }
}

/// The blocked owner has received the robot's secret. A site that runs an earlier release still lets it push.
pub(super) async fn check_robot_cannot_push(registry: &Registry, team_robot: &str) {
    registry.begin_upload(team_robot, "pay/api").await.expect(401).unwrap();
}

pub(super) async fn check_webhook(sites: &Sites) {
    promote(sites, "v2").await;
}
