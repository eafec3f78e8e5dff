//! Revocations reach a standby that gets its access from the home.

use super::*;
use crate::access::{
    get,
    people::directory,
    users::{ENABLED, add_user},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_tests::{
    directory::{BASE, Directory, user_entry},
    http::Response,
};
use tempfile::TempDir;

const HOME_URL: &str = "https://east.example.com";

/// A home and its standby, as in `docs/second-site.md`. `auth` is that section of both.
async fn two_sites(auth: &str, rules: Value) -> (Cluster, Cluster) {
    let policy = json!({"admins": ["robot:east"], "rules": rules});
    let west = Cluster::builder().nodes(1).sections(auth).start().await.unwrap();
    keep(&west.nodes[0], policy.clone()).await;

    let password = robot(&west.nodes[0], "east", "**:pull,push,delete,scan").await;
    let rule =
        to(&west.nodes[0].http, json!({"failover": true, "access": true, "username": "east", "password": password}));
    let east = Cluster::builder()
        .nodes(1)
        .http_section(&format!("  host: {HOME_URL}\n"))
        .sections(&format!("{auth}replication: {{rules: {rule}}}\n"));
    let east = east.start().await.unwrap();
    keep(&east.nodes[0], policy).await;
    (east, west)
}

fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

async fn post(site: &Cluster, authorization: &str, path: &str, body: &Value) -> Response {
    let fields = [("authorization", authorization), ("content-type", "application/json")];
    site.client().send_body(Method::POST, path, &fields, full(body.to_string().into())).await.unwrap()
}

async fn until_login_gets(site: &Cluster, authorization: &str, status: u16) {
    wait_for(&format!("status {status}"), LIMIT, || async {
        get(&site.nodes[0], authorization, "/v2/").await.expect(status).ok()
    })
    .await;
}

#[tokio::test]
async fn a_standby_sends_users_to_the_home_and_gets_blocks_while_an_operator_holds_the_copy() {
    let dir = TempDir::new().unwrap();
    let rules = json!([{"repositories": ["pay/**"], "users": ["ann", "cat"], "rights": ["own"]}]);
    let (east, west) = two_sites(&users(dir.path(), &["ann", "cat"]), rules).await;
    let ann = basic("ann", "secret");
    let created = post(&east, &ann, "/api/v1/robots", &json!({"name": "ci", "allow": ["pay/**:pull"]})).await;
    let created: Value = serde_json::from_slice(&created.expect(200).unwrap().body).unwrap();
    let team_robot = basic("pay/ci", created["secret"].as_str().unwrap());
    until_login_gets(&west, &team_robot, 200).await;

    let new_robot = json!({"name": "new", "allow": ["pay/**:pull"]});
    let document =
        json!({"namespace": "pay", "text": "immutable: [{repositories: ['pay/**'], tags: ['v*']}]", "replaces": 0});
    let changes = [
        (&team_robot, "/api/v1/robots/rotate", json!({"name": "ci"})),
        (&ann, "/api/v1/robots", new_robot.clone()),
        (&ann, "/api/v1/robots/rotate", json!({"name": "ci"})),
        (&ann, "/api/v1/operations/DeleteRobot", json!({"name": "ci"})),
        (&ann, "/api/v1/operations/ApplyNamespace", document),
    ];
    for (authorization, path, body) in &changes {
        let answer = post(&west, authorization, path, body).await;
        let text = String::from_utf8_lossy(&answer.body);
        assert!(
            answer.status.is_client_error() && text.contains(&format!("change them at {HOME_URL}")),
            "{path}: {text}"
        );
    }

    robot(&west.nodes[0], "stray", "pay/**:pull").await;
    until_rule(&east.nodes[0], "a held copy", |rule| rule["held"] == 1).await;
    until_login_gets(&west, &basic("cat", "secret"), 200).await;
    east.nodes[0].ask(&["account", "block", "cat"]).await;
    until_login_gets(&west, &basic("cat", "secret"), 401).await;
    assert!(west.nodes[0].ask(&["robot", "list"]).await.contains("stray"));

    // After a move, the other site refuses them.
    west.nodes[0].ask(&["robot", "delete", "stray"]).await;
    compared(&east.nodes[0]).await;
    west.nodes[0].ask(&["replication", "takeover", "west"]).await;
    post(&west, &ann, "/api/v1/robots", &new_robot).await.expect(200).unwrap();
    let refusal = post(&east, &ann, "/api/v1/robots", &new_robot).await.expect(403).unwrap();
    assert!(String::from_utf8_lossy(&refusal.body).contains(&west.nodes[0].http), "{refusal:?}");
}

#[tokio::test]
async fn a_standby_follows_the_local_users_of_its_home() {
    let rules = json!([{"repositories": ["**"], "users": ["$authenticated"], "rights": ["pull"]}]);
    let (east, west) = two_sites(ENABLED, rules).await;
    let ann = add_user(&east.nodes[0], "ann").await;
    let bob = add_user(&east.nodes[0], "bob").await;
    until_login_gets(&west, &bob, 200).await;

    let reset = east.nodes[0].ask(&["user", "reset", "ann", "--permanent", "--json"]).await;
    let password = serde_json::from_str::<Value>(&reset).unwrap()["password"].as_str().unwrap().to_owned();
    until_login_gets(&west, &basic("ann", &password), 200).await;
    until_login_gets(&west, &ann, 401).await;

    let change = json!({"name": "ann", "password": password, "new_password": "at the standby"});
    let refusal = post(&west, &ann, "/api/v1/password", &change).await.expect(403).unwrap();
    assert!(String::from_utf8_lossy(&refusal.body).contains(HOME_URL), "{refusal:?}");

    // A removal does not wait for a copy that is held.
    add_user(&west.nodes[0], "stray").await;
    until_rule(&east.nodes[0], "a held copy", |rule| rule["held"] == 1).await;
    east.nodes[0].ask(&["user", "remove", "bob"]).await;
    until_login_gets(&west, &bob, 401).await;
}

#[tokio::test]
async fn a_standby_follows_the_life_of_a_namespace() {
    let dir = TempDir::new().unwrap();
    let rules = json!([{"repositories": ["pay/**"], "users": ["ann"], "rights": ["own"]}]);
    let (east, west) = two_sites(&users(dir.path(), &["ann", "cat"]), rules).await;
    let [ann, cat] = ["ann", "cat"].map(|user| basic(user, "secret"));
    let text = "rules: [{repositories: 'pay/**', users: cat, rights: pull}]";
    let document = json!({"namespace": "pay", "text": text, "replaces": 0});
    post(&east, &ann, "/api/v1/operations/ApplyNamespace", &document).await.expect(200).unwrap();
    until_login_gets(&west, &cat, 200).await;

    keep(&east.nodes[0], json!({"admins": ["robot:east"], "rules": []})).await;
    until_login_gets(&west, &cat, 401).await;

    east.nodes[0].ask(&["namespace", "transfer", "pay", "--owner", "ann", "--keep-team", "--yes"]).await;
    until_login_gets(&west, &cat, 200).await;
    assert!(printed(&west.nodes[0], "namespace delete pay --yes").await.contains(HOME_URL));

    east.nodes[0].ask(&["namespace", "delete", "pay", "--yes"]).await;
    until_login_gets(&west, &ann, 401).await;
    compared(&east.nodes[0]).await;
}

#[tokio::test]
async fn the_next_owner_finds_no_image_of_a_deleted_namespace_at_the_standby() {
    let dir = TempDir::new().unwrap();
    let rules = json!([{"repositories": ["**"], "users": ["$all"], "rights": ["push"]}]);
    let (east, mut west) = two_sites(&users(dir.path(), &["cat"]), rules).await;
    for number in 0..20 {
        east.client().push_image(&format!("pay/r{number}"), "old", "of the former team").await.unwrap();
    }
    compared(&east.nodes[0]).await;

    west.nodes[0].kill();
    for command in ["namespace delete pay --yes", "namespace create pay --owner cat", "repository undelete pay/r1"] {
        east.nodes[0].ask(&Vec::from_iter(command.split(' '))).await;
    }
    east.client().push_image("pay/r0", "new", "of the next team").await.unwrap();
    west.restart(0).await.unwrap();

    until_printed(&west.nodes[0], "namespace show pay", "owners: cat").await;
    for number in 2..20 {
        assert_eq!(pull(&west.client(), &format!("pay/r{number}"), "old").await, 404);
    }
    let trash = post(&west, &basic("cat", "secret"), "/api/v1/operations/ListDeletedRepositories", &json!({})).await;
    assert_eq!(trash.expect(200).unwrap().body, "[]");

    until_names(&west.client(), "pay/r0", &["new"]).await;
    until_names(&west.client(), "pay/r1", &["old"]).await;

    // The standby has followed the deletion by itself, so nothing is left to confirm at the home.
    assert_eq!(until_idle(&east.nodes[0]).await["held"], 0);
}

#[tokio::test]
async fn an_undeleted_namespace_returns_to_the_standby() {
    let dir = TempDir::new().unwrap();
    let rules = json!([{"repositories": ["**"], "users": ["$all"], "rights": ["push"]}]);
    let (east, west) = two_sites(&users(dir.path(), &["cat"]), rules).await;
    let home = &east.nodes[0];
    home.ask(&["namespace", "create", "pay", "--owner", "cat"]).await;

    // Enough tags to exceed the deletion limit.
    let releases = ["v1", "v2", "v3", "v4", "v5", "v6", "v7", "v8"];
    for tag in releases {
        east.client().push_image("pay/app", tag, tag).await.unwrap();
    }
    compared(home).await;

    // A stray robot holds the copy of the documents, so the limit stops the deletions before the standby follows the namespace.
    robot(&west.nodes[0], "stray", "other/**:pull").await;
    until_rule(home, "a held copy", |rule| rule["held"] == 1).await;
    home.ask(&["namespace", "delete", "pay", "--yes"]).await;
    until_rule(home, "stopped deletions", |rule| rule["stopped_deletes"] == releases.len()).await;
    home.ask(&["replication", "run", "west", "--overwrite"]).await;
    until_names(&west.client(), "pay/app", &[]).await;

    home.ask(&["namespace", "create", "pay", "--owner", "cat"]).await;
    home.ask(&["repository", "undelete", "pay/app"]).await;
    until_names(&west.client(), "pay/app", &releases).await;
    assert_eq!(until_idle(home).await["problem"], Value::Null);
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn the_name_of_a_leaver_stays_bound_at_the_standby_until_the_home_releases_it() {
    let ldap = Directory::open_ldap().await.unwrap();
    let auth = format!("auth: {}\n", json!({"ldap": directory::open_ldap(&ldap, json!({}))}));
    let rules = json!([{"repositories": ["pay/**"], "users": ["ldap:ann", "ldap:bob", "ldap:u4"], "rights": ["own"]}]);
    let (east, west) = two_sites(&auth, rules.clone()).await;
    for user in ["ann", "bob", "u4"] {
        until_login_gets(&east, &directory::own(user), 200).await;
    }

    // Both leave, and newcomers get their names. The operator blocks only one of them.
    east.nodes[0].ask(&["account", "block", "ldap:bob"]).await;
    for user in ["bob", "u4"] {
        ldap.change(&format!("dn: uid={user},ou=people,{BASE}\nchangetype: delete\n\n{}", user_entry(user)))
            .await
            .unwrap();
    }
    compared(&east.nodes[0]).await;
    for user in ["bob", "u4"] {
        let refusal = get(&west.nodes[0], &directory::own(user), "/v2/").await.expect(401).unwrap();
        assert!(String::from_utf8_lossy(&refusal.body).contains("belongs to another account"), "{refusal:?}");
    }
    // The person whom a copied name belongs to gets in.
    get(&west.nodes[0], &directory::own("ann"), "/v2/").await.expect(200).unwrap();

    let without_bob = json!([{"repositories": ["pay/**"], "users": ["ldap:ann", "ldap:u4"], "rights": ["own"]}]);
    keep(&east.nodes[0], json!({"admins": ["robot:east"], "rules": without_bob})).await;
    east.nodes[0].ask(&["account", "release", "ldap:bob"]).await;
    keep(&east.nodes[0], json!({"admins": ["robot:east"], "rules": rules})).await;
    until_login_gets(&west, &directory::own("bob"), 200).await;
    assert_eq!(compared(&east.nodes[0]).await["held"], 0);
}
