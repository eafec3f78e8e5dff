//! Robots whose permissions were edited: one of an operator, after a rotation, and one of a team.

use super::{super::robots::credentials, *};

/// Values of the header `Authorization`. All were issued before the edits.
#[derive(Serialize, Deserialize)]
pub(super) struct Secrets {
    before_rotation: String,
    after_rotation: String,
    of_team: String,
}

pub(super) async fn fill(registry: &Registry) -> Secrets {
    let before_rotation = credentials(registry, "robot create builder --allow shop/**:pull,push").await;
    let after_rotation = credentials(registry, "robot rotate builder").await;
    registry.run("robot edit builder --allow pay/**:pull,push").await;

    let request = json!({"name": "ci", "allow": ["pay/**:pull"]});
    let created = json_of(registry.post(&users::owner(), "/api/v1/robots", &request).await);
    registry.run("robot edit pay/ci --allow pay/**:pull,push").await;

    Secrets { before_rotation, after_rotation, of_team: basic("pay/ci", created["secret"].as_str().unwrap()) }
}

pub(super) async fn check(registry: &Registry, secrets: &Secrets) {
    for robot in [&secrets.before_rotation, &secrets.after_rotation, &secrets.of_team] {
        registry.assert_pushes_only_to_pay(robot).await;
    }
}
