//! Namespaces that were created, transferred, deleted and suspended, and a robot imported from Harbor.

use super::*;
use ring::pbkdf2;
use std::num::NonZeroU32;

const POLICY: &str = r#"admins: [root]
contact: registry-team@example.test
quotas: [{namespace: "*", bytes: 50GiB}]
retention: [{repositories: ["team/**"], tags: ["*"], lastimages: 5, lastpulled: 3, wholeimages: true}]
rules:
  - {repositories: ["team/**"], users: [$all], rights: [push]}
"#;
/// Only the first version of the policy has this rule, so the second one suspends `lab`.
const LAB_OWNER: &str = "  - {repositories: ['lab/**'], users: [eve], rights: [own]}\n";
const LAB_DOCUMENT: &str = "rules: [{repositories: ['lab/**'], users: [bob], rights: [push]}]";

const ROBOT: &str = "robot$pay+deploy";
const ROBOT_SECRET: &str = "Secret0fTheGoldenRobot";

pub(super) async fn fill(registry: &Registry) {
    registry.run(&format!("policy apply {}", policy::write(registry, &format!("{POLICY}{LAB_OWNER}")))).await;
    registry.run(&format!("namespace apply lab {}", policy::write(registry, LAB_DOCUMENT))).await;
    registry.begin_upload(&users::user("bob"), "lab/api").await.expect(202).unwrap();
    registry.run(&format!("policy apply {}", policy::write(registry, POLICY))).await;

    registry.run("namespace create pay --owner ann --quota 500GiB").await;
    registry.run("namespace create shop --owner ann").await;
    registry.run("namespace transfer shop --owner bob --yes").await;
    registry.run("namespace create gone --owner bob").await;
    registry.run("namespace delete gone --yes").await;

    import_robot(registry).await;
}

/// Imports the robot with the hash that Harbor's database would have.
async fn import_robot(registry: &Registry) {
    let salt = "0123456789abcdefghijklmnopqrstuv";
    let iterations = NonZeroU32::new(4096).unwrap();
    let mut hash = [0; 16];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt.as_bytes(), ROBOT_SECRET.as_bytes(), &mut hash);

    let robot = json!({"name": ROBOT, "allow": ["pay/**:push"], "hash": hex::encode(hash), "salt": salt});
    call_as_admin(registry, "ImportRobot", robot).await;
}

pub(super) async fn check(registry: &Registry) {
    registry.assert_pushes_only_to_pay(&users::user("ann")).await;
    registry.assert_pushes_only_to_pay(&basic(ROBOT, ROBOT_SECRET)).await;
    registry.begin_upload(&basic(ROBOT, "wrong"), "pay/api").await.expect(401).unwrap();

    let bob = users::user("bob");
    registry.begin_upload(&bob, "shop/api").await.expect(202).unwrap();
    for repository in ["gone/api", "lab/api"] {
        let denial = text_of(registry.begin_upload(&bob, repository).await, 401);
        assert!(denial.contains("registry-team@example.test"), "{denial}");
    }
}
