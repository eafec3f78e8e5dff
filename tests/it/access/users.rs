//! Local users on real nodes, and password files that differ. `travel::standby_access` has those of a standby, and `web::users` the
//! forms.

use super::*;
use flotilla_tests::stateless::Stateless;
use std::{fs, path::Path};

pub const ENABLED: &str = "auth: {local: {enabled: true}}\n";
/// Every user may do everything, and logs in with a token.
pub const FULL_ACCESS: &str =
    "access: {tokens: {enabled: true}, rules: [{repositories: '**', users: $authenticated, rights: [push, delete]}]}\n";

/// Creates a user whose password works at once, and returns their header `Authorization`.
pub async fn add_user(node: &Node, name: &str) -> String {
    basic(name, ask_json(node, &["user", "add", name, "--permanent"]).await["password"].as_str().unwrap())
}

async fn change_password(node: &Node, name: &str, current: &str, new: &str) -> Response {
    let body = json!({"name": name, "password": current, "new_password": new}).to_string();
    let fields = [("content-type", "application/json")];
    node.client().send_body(Method::POST, "/api/v1/password", &fields, full(body.into())).await.unwrap()
}

async fn token(node: &Node, authorization: &str) -> String {
    let answer = get(node, authorization, "/v2/token?scope=repository:team/app:pull").await.expect(200).unwrap();
    format!("Bearer {}", serde_json::from_slice::<Value>(&answer.body).unwrap()["token"].as_str().unwrap())
}

async fn until_all_answer(nodes: &[Node], authorization: &str, status: u16) {
    for node in nodes {
        wait_for(&format!("status {status}"), LIMIT, || async {
            get(node, authorization, "/v2/").await.expect(status).ok()
        })
        .await;
    }
}

async fn refusal(node: &Node, command: &str) -> String {
    let ended = node.operate(&Vec::from_iter(command.split(' ')), LIMIT).await.unwrap();
    assert!(!ended.status.success(), "{ended:?}");
    String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap()
}

fn line(name: &str) -> String {
    format!("{name}:{}\n", bcrypt::hash("from the file", 4).unwrap())
}

fn with_file(file: &Path) -> String {
    let auth = json!({"local": {"enabled": true}, "htpasswd": {"path": file}});
    format!("auth: {auth}\n{FULL_ACCESS}")
}

#[tokio::test]
async fn a_user_chooses_a_password_at_any_node_pulls_without_a_quorum_and_is_removed_everywhere() {
    let audit = TempDir::new().unwrap();
    let sections = format!("{ENABLED}{FULL_ACCESS}");
    let mut cluster = Cluster::builder().sections(&sections).prepare().unwrap();
    for (number, node) in cluster.nodes.iter_mut().enumerate() {
        let path = audit.path().join(number.to_string()).display().to_string();
        node.environment
            .extend([("REGISTRY_AUDIT_ENABLED".into(), "true".into()), ("REGISTRY_AUDIT_PATH".into(), path)]);
        node.start().unwrap();
    }
    cluster.wait_ready().await;
    let stateless = Stateless::start(&cluster.addresses(), 1).await.unwrap();
    let nodes = &cluster.nodes;
    get(&nodes[0], "", "/v2/").await.expect(401).unwrap();

    let initial = ask_json(&nodes[0], &["user", "add", "ann"]).await["password"].as_str().unwrap().to_owned();
    let refused = get(&nodes[1], &basic("ann", &initial), "/v2/").await.expect(401).unwrap();
    assert!(String::from_utf8_lossy(&refused.body).contains("this is an initial password"), "{refused:?}");
    let too_long = "x".repeat(73);
    for (current, new, status) in
        [("wrong", "long enough", 401), (&initial, "short", 400), (&initial, &too_long, 400), (&initial, &initial, 400)]
    {
        change_password(&nodes[2], "ann", current, new).await.expect(status).unwrap();
    }

    change_password(&nodes[2], "ann", &initial, "f\u{ee}rst: choice").await.expect(200).unwrap();
    let first = basic("ann", "f\u{ee}rst: choice");
    let first_token = token(&nodes[0], &first).await;
    get(&nodes[1], &first_token, "/v2/").await.expect(200).unwrap();

    change_password(&nodes[1], "ann", "f\u{ee}rst: choice", "second choice").await.expect(200).unwrap();
    let second = basic("ann", "second choice");
    let second_token = token(&nodes[2], &second).await;
    until_all_answer(nodes, &first, 401).await;
    until_all_answer(nodes, &first_token, 401).await;

    nodes[0].ask(&["user", "disable", "ann"]).await;
    until_all_answer(nodes, &second, 401).await;
    change_password(&nodes[1], "ann", "second choice", "third choice").await.expect(401).unwrap();
    nodes[0].ask(&["user", "enable", "ann"]).await;
    until_all_answer(&stateless.nodes, &second, 200).await;
    until_all_answer(nodes, &second_token, 401).await;
    let second_token = token(&nodes[0], &second).await;

    let bob = add_user(&nodes[0], "bob").await;
    let fields = [("authorization", bob.as_str()), ("content-type", "application/vnd.oci.image.index.v1+json")];
    let index = full(r#"{"schemaVersion": 2, "manifests": []}"#.into());
    nodes[0]
        .client()
        .send_body(Method::PUT, "/v2/team/app/manifests/v1", &fields, index)
        .await
        .unwrap()
        .expect(201)
        .unwrap();
    nodes[0].ask(&["user", "remove", "ann"]).await;
    for authorization in [&second, &second_token] {
        until_all_answer(nodes, authorization, 401).await;
        until_all_answer(&stateless.nodes, authorization, 401).await;
    }
    assert!(refusal(&nodes[0], "user add ann --force").await.contains("account release ann"));
    nodes[0].ask(&["account", "release", "ann"]).await;
    add_user(&nodes[0], "ann").await;
    until_all_answer(nodes, &second_token, 401).await;

    let logs = nodes.iter().map(Node::log_text);
    let written: String =
        logs.chain((0..3).map(|n| fs::read_to_string(audit.path().join(n.to_string())).unwrap())).collect();
    assert!(written.contains(r#""event":"password""#) && !written.contains(&initial) && !written.contains(" choice"));

    // The last node has not seen this password before.
    cluster.wait_equal_hash().await;
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    cluster.nodes[2].wait_log("readiness: Degraded").await;
    get(&cluster.nodes[2], &bob, "/v2/team/app/manifests/v1").await.expect(200).unwrap();
    get(&cluster.nodes[2], &second, "/v2/team/app/manifests/v1").await.expect(401).unwrap();
}

#[tokio::test]
async fn an_import_keeps_passwords_and_tokens_and_the_file_revives_nobody() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("users");
    let other = dir.path().join("other");
    let imported = [line("ann"), line("bob")].concat();
    fs::write(&file, imported.clone() + &line("rescue")).unwrap();
    let mut cluster = Cluster::builder().nodes(1).sections(&with_file(&file)).start().await.unwrap();
    let node = &cluster.nodes[0];
    let [ann, bob, rescue] = ["ann", "bob", "rescue"].map(|name| basic(name, "from the file"));
    let token = token(node, &ann).await;
    assert!(refusal(node, "user add ann").await.contains("the password file has a user ann"));
    assert!(refusal(node, "user add Ann").await.contains("only in letter case"));

    // As Notepad saves it, with a line in clear text, and with another person called `rescue`.
    fs::write(&other, format!("\u{feff}{imported}eve:hunter2\n{}", line("rescue")).replace('\n', "\r\n")).unwrap();
    let printed = refusal(node, &format!("user import {}", other.display())).await;
    for expected in ["imported 2 users", "line 3 has no bcrypt hash", "another hash for rescue"] {
        assert!(printed.contains(expected) && !printed.contains("hunter2"), "{printed}");
    }
    for authorization in [&ann, &token, &bob, &rescue] {
        get(node, authorization, "/v2/").await.expect(200).unwrap();
    }

    change_password(node, "ann", "from the file", "a new password").await.expect(200).unwrap();
    node.ask(&["user", "disable", "bob"]).await;
    node.ask(&["user", "remove", "bob"]).await;
    assert!(refusal(node, "user enable bob").await.contains("bob was removed"));
    assert!(refusal(node, &format!("user import {}", other.display())).await.contains("imported 0 users; 1 existed"));
    for (authorization, status) in [(&ann, 401), (&token, 401), (&bob, 401), (&rescue, 200)] {
        get(node, authorization, "/v2/").await.expect(status).unwrap();
    }

    cluster.nodes[0].environment.push(("REGISTRY_AUTH_LOCAL_ENABLED".to_owned(), "false".to_owned()));
    cluster.restart(0).await.unwrap();
    for (authorization, status) in [(&ann, 401), (&token, 401), (&bob, 401), (&rescue, 200)] {
        get(&cluster.nodes[0], authorization, "/v2/").await.expect(status).unwrap();
    }
}

/// Waits until the backup has all changes so far, and returns its last index.
async fn backed_up_index(node: &Node) -> u64 {
    let applied = node.status().await.unwrap().applied_index;
    // The last entry may be the passing of time, which is only backed up at once if a change follows it.
    add_user(node, &format!("after-{applied}")).await;
    wait_for("the backup", LIMIT, || async {
        let backup = ask_json(node, &["backup", "status"]).await;
        backup["spans"].as_array()?.last()?["to"]["index"].as_u64().filter(|end| *end >= applied)
    })
    .await
}

#[tokio::test]
async fn a_restore_to_an_earlier_time_revives_no_user_and_no_password() {
    let mut cluster = Cluster::builder().nodes(1).sections(&format!("{ENABLED}{FULL_ACCESS}")).start().await.unwrap();
    let node = &cluster.nodes[0];
    let old = add_user(node, "ann").await;
    let removed = add_user(node, "bob").await;
    add_user(node, "sam").await;
    let before = backed_up_index(node).await.to_string();

    for command in ["user remove bob", "user remove sam", "account release sam"] {
        node.ask(&Vec::from_iter(command.split(' '))).await;
    }
    let namesake = add_user(node, "sam").await;
    let new =
        basic("ann", ask_json(node, &["user", "reset", "ann", "--permanent"]).await["password"].as_str().unwrap());
    backed_up_index(node).await;

    cluster.nodes[0].stop().await.unwrap();
    let (code, page) = cluster.nodes[0].command("restore", &["--force", "--set-aside", "--at", &before]).await;
    assert_eq!(code, 0, "{page}");
    for blocked in
        ["ann: it is blocked, because the password was changed", "sam: it is blocked, because the name belonged"]
    {
        assert!(page.contains(blocked), "{page}");
    }
    cluster.restart(0).await.unwrap();

    // An intruder may have set the new password.
    get(&cluster.nodes[0], &new, "/v2/").await.expect(401).unwrap();
    cluster.nodes[0].ask(&["user", "enable", "ann"]).await;
    for (authorization, status) in [(&new, 200), (&old, 401), (&removed, 401), (&namesake, 401)] {
        get(&cluster.nodes[0], authorization, "/v2/").await.expect(status).unwrap();
    }
}

#[tokio::test]
async fn status_names_the_node_whose_password_file_differs_or_is_empty() {
    let dir = TempDir::new().unwrap();
    let ann = line("ann");
    let bob = line("bob");
    let file = |number: usize| dir.path().join(number.to_string());
    let mut cluster = Cluster::builder().prepare().unwrap();
    for (number, node) in cluster.nodes.iter_mut().enumerate() {
        fs::write(file(number), format!("{ann}{bob}")).unwrap();
        node.environment.push(("REGISTRY_AUTH_HTPASSWD_PATH".to_owned(), file(number).display().to_string()));
        node.start().unwrap();
    }
    cluster.wait_ready().await;

    let odd = format!("({}) differs from that of other nodes", cluster.nodes[2].cluster);
    for (content, expected) in [
        (ann.clone(), [true, false]),
        (format!("# the same users\r\n{bob}{ann}"), [false, false]),
        ("ann:clear text\n".to_owned(), [true, true]),
    ] {
        fs::write(file(2), content).unwrap();
        wait_for("the problems", LIMIT, || async {
            let status = String::from_utf8(cluster.nodes[0].operate(&["status"], LIMIT).await.ok()?.stdout).ok()?;
            ([status.contains(&odd), status.contains("has no usable entry")] == expected).then_some(())
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_admin_can_lock_users_out_while_the_disk_is_full() {
    let mut single = crate::storage::OnOneVolume::prepare(&format!("{ENABLED}{FULL_ACCESS}"));
    single.cluster.restart(0).await.unwrap();
    let nodes = &single.cluster.nodes;
    let node = &nodes[0];
    let ann = add_user(node, "ann").await;
    let bob = add_user(node, "bob").await;
    until_all_answer(nodes, &ann, 200).await;
    until_all_answer(nodes, &bob, 200).await;

    crate::faults::fill(&single.volume.path().join("other"));
    node.wait_log("is full").await;
    assert!(refusal(node, "robot create ci --allow team/**:pull").await.contains("full"));

    // The metadata backup is on the same volume.
    assert!(refusal(node, "account block ann").await.contains("has not reached the metadata backup"));
    until_all_answer(nodes, &ann, 401).await;
    node.ask(&["user", "reset", "bob"]).await;
    until_all_answer(nodes, &bob, 401).await;
}
