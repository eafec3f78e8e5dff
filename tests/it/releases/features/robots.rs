//! Robots: one with two valid secrets, one that never expires, and a deleted one.

use super::*;

/// Values of the header `Authorization`.
#[derive(Serialize, Deserialize)]
pub(super) struct Secrets {
    before_rotation: String,
    pub(super) after_rotation: String,
    deleted: String,
    pub(super) scanner: String,
}

/// Runs a command that prints a secret, and returns the value of the header `Authorization`.
pub(super) async fn credentials(site: &Registry, command: &str) -> String {
    let robot = site.ask(command).await;
    basic(robot["name"].as_str().unwrap(), robot["secret"].as_str().unwrap())
}

pub(super) async fn fill(site: &Site) -> Secrets {
    let secrets = Secrets {
        before_rotation: credentials(site, "robot create builder --allow pay/**:pull,push").await,
        after_rotation: credentials(site, "robot rotate builder").await,
        deleted: credentials(site, "robot create deleted --allow pay/**:pull,push").await,
        scanner: credentials(site, "robot create scanner --allow prod/**:scan --life never").await,
    };
    site.run("robot delete deleted").await;
    check(site, &secrets).await;
    site.until("robot list", |list| {
        list["robots"].as_array().unwrap().iter().all(|robot| robot["last_used"].is_string())
    })
    .await;
    secrets
}

pub(super) async fn check(site: &Site, secrets: &Secrets) {
    site.assert_pushes_only_to_pay(&secrets.before_rotation).await;
    site.assert_pushes_only_to_pay(&secrets.after_rotation).await;
    site.begin_upload(&secrets.deleted, "pay/api").await.expect(401).unwrap();
    site.post(&secrets.scanner, "/api/v1/scans", &json!({"database": scans::DATABASE})).await.expect(200).unwrap();
}
