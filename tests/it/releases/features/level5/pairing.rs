//! A rule with `failover` and `access` that has copied the images, a deletion and the rights to the standby.

use super::*;

pub(super) const STANDBY_HOST: &str = "west.test";
const SECRET_FILE: &str = "west-secret";

/// The section `replication` of the home.
pub(super) fn settings(home: &Registry) -> Value {
    json!({"rules": [{
        "name": "west", "to": format!("http://{STANDBY_HOST}"), "repositories": ["prod/**"], "failover": true, "access": true,
        "username": "from-east", "passwordfile": home.cluster.dir().join(SECRET_FILE),
    }]})
}

/// Creates the robot of the rule at the standby, and gives its secret to the home.
pub(super) async fn create_account(sites: &Sites) {
    let standby = &sites.standby;
    standby.run(&format!("policy apply {}", policy::write(standby, POLICY))).await;
    let robot = standby.ask("robot create from-east --allow prod/**:pull,push,delete,scan --life never").await;
    fs::write(sites.home.cluster.dir().join(SECRET_FILE), robot["secret"].as_str().unwrap()).unwrap();
}

async fn until_status(registry: &Registry, authorization: &str, path: &str, status: u16) {
    wait_for(&format!("status {status} for {path}"), LIMIT, || async {
        registry.send(Method::GET, path, &[("authorization", authorization)], "").await.expect(status).ok()
    })
    .await;
}

pub(super) async fn fill(sites: &Sites, team_robot: &str) {
    let deleted = "/v2/prod/app/manifests/deleted";
    sites.home.push("prod/app", "deleted", "deleted").await;
    until_status(&sites.standby, team_robot, deleted, 200).await;
    sites.home.run("delete prod/app:deleted").await;
    until_status(&sites.standby, team_robot, deleted, 404).await;

    // The block is the last change of the rights.
    until_status(&sites.standby, &teams::user("eve"), "/v2/", 401).await;
    until_up_to_date(&sites.home).await;
}

async fn until_up_to_date(home: &Registry) {
    wait_for("the rule", LIMIT, || async {
        let status = home.node().operate(&["replication", "status"], LIMIT).await.ok()?;
        String::from_utf8_lossy(&status.stdout).contains("up to date").then_some(())
    })
    .await;
}

async fn assert_is_standby(registry: &Registry) {
    let refusal = registry.node().client().push_image("prod/app", "refused", "refused").await.unwrap_err();
    assert!(refusal.to_string().contains("this site is the standby for prod/app"), "{refusal}");
}

pub(super) async fn check_standby(standby: &Registry, team_robot: &str) {
    assert_is_standby(standby).await;
    assert_eq!(standby.tags("prod/app").await, json!(["running"]));
    teams::check_rights(standby, team_robot).await;
}

/// A revocation reaches the standby, whose pairing has needed no command.
pub(super) async fn check_block(sites: &Sites) {
    sites.home.run("account block bob").await;
    until_status(&sites.standby, &teams::user("bob"), "/v2/", 401).await;
    assert_eq!(sites.standby.ask("replication status").await["sites"][0]["problem"], Value::Null);
}

/// Moves the home as planned. The rule then copies in the other direction.
pub(super) async fn check_takeover(sites: &Sites) {
    until_up_to_date(&sites.home).await;
    sites.standby.run("replication takeover west").await;
    assert_is_standby(&sites.home).await;

    sites.standby.push("prod/app", "later", "later").await;
    until_status(&sites.home, &teams::user("root"), "/v2/prod/app/manifests/later", 200).await;
    assert_eq!(sites.home.tags("prod/app").await, json!(["later", "running"]));
}
