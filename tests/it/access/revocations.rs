//! A revocation is final. `disaster::revocations` and `disaster::random` add failures.

use super::{users::add_user, *};
use flotilla_tests::mock::Asked;
use std::fs;

const TEAM: &str = "admins: [root]
rules: [{repositories: 'pay/**', users: [ann, bob], rights: own}]
owners: {public: true}
";

async fn start() -> Cluster {
    let cluster = Cluster::builder().nodes(1).sections(users::ENABLED).start().await.unwrap();
    apply(&cluster.nodes[0], TEAM).await;
    cluster
}

async fn operate(node: &Node, authorization: &str, operation: &str, request: Value) -> Value {
    let fields = [("content-type", "application/json"), ("authorization", authorization)];
    let (client, path) = (node.client(), format!("/api/v1/operations/{operation}"));
    let answer = client.send_body(Method::POST, &path, &fields, full(request.to_string().into())).await;
    serde_json::from_slice(&answer.unwrap().expect(200).unwrap().body).unwrap()
}

async fn failure(node: &Node, arguments: &[&str]) -> String {
    let ended = node.operate(arguments, LIMIT).await.unwrap();
    assert!(!ended.status.success(), "{ended:?}");
    String::from_utf8(ended.stderr).unwrap()
}

async fn may_push(node: &Node, authorization: &str) -> bool {
    let (client, fields) = (node.client(), [("authorization", authorization)]);
    client.send_body(Method::POST, "/v2/pay/api/blobs/uploads/", &fields, empty()).await.unwrap().status == 202
}

fn login_of(credentials: &Value) -> String {
    basic(credentials["name"].as_str().unwrap(), credentials["secret"].as_str().unwrap())
}

async fn robot_of(node: &Node, user: &str) -> String {
    login_of(&operate(node, user, "CreateRobot", json!({"name": "ci", "allow": ["pay/**:pull,push"]})).await)
}

async fn apply_namespace(node: &Node, text: &str) {
    let file = node.config.with_extension("namespace");
    fs::write(&file, text).unwrap();
    node.ask(&["namespace", "apply", "pay", &file.display().to_string()]).await;
}

async fn restore(cluster: &mut Cluster, arguments: &[&str]) -> String {
    cluster.nodes[0].stop().await.unwrap();
    let (code, output) = cluster.nodes[0].command("restore", &[&["--set-aside", "--force"], arguments].concat()).await;
    assert_eq!(code, 0, "{output}");
    cluster.restart(0).await.unwrap();
    output
}

#[tokio::test]
async fn a_restore_allows_only_what_both_times_allow() {
    let mut cluster = start().await;
    let node = &cluster.nodes[0];
    let (ann, bob, member) = (add_user(node, "ann").await, add_user(node, "bob").await, add_user(node, "dora").await);
    let (deleted, rotated) = (robot(node, "deleted").await, robot(node, "rotated").await);
    let (edited, untouched) = (robot(node, "edited").await, robot(node, "untouched").await);
    let rules =
        "{repositories: 'pay/**', users: dora, rights: push}, {repositories: 'pay/**', users: $all, rights: pull}";
    apply_namespace(node, &format!("rules: [{rules}]")).await;
    let too_early = ask_json(node, &["status"]).await["applied_index"].to_string();
    let later = robot(node, "later").await;
    let status = ask_json(node, &["status"]).await;
    let original = status["cluster_id"].as_str().unwrap();
    let before = status["applied_index"].to_string();

    node.ask(&["robot", "delete", "deleted"]).await;
    node.ask(&["robot", "rotate", "rotated", "--overlap", "0"]).await;
    node.ask(&["robot", "edit", "edited", "--allow", "pay/**:pull"]).await;
    apply_namespace(node, "rules: []").await;
    let digest = format!("sha256:{}", "1".repeat(64));
    let policy = TEAM.replace("[ann, bob]", "[ann, eve]").replace("[root]", "[eve]");
    apply(node, format!("{policy}blocked: [{{digest: '{digest}', reason: malware}}]")).await;
    let intruder = add_user(node, "eve").await;

    restore(&mut cluster, &["--at", &too_early]).await;
    let output = restore(&mut cluster, &["--cluster", original, "--at", &before]).await;
    let node = &cluster.nodes[0];
    for withheld in ["robot deleted", "robot rotated", "robot edited", "namespace pay", "bob", "account eve"] {
        assert!(output.contains(withheld), "{withheld}: {output}");
    }
    assert!(!output.contains("untouched"), "{output}");
    for caller in [&bob, &member, &deleted, &rotated, &intruder, &String::new()] {
        assert!(!may_pull(node, caller).await, "{caller}: {output}");
    }
    assert!(may_pull(node, &edited).await && !may_push(node, &edited).await);
    assert!(may_push(node, &ann).await && may_push(node, &untouched).await && may_push(node, &later).await);
    let policy = node.ask(&["policy", "get"]).await;
    assert!(policy.contains(&digest) && !policy.contains("root"), "{policy}");

    // At the restored time, eve could pull like everybody, and do no more.
    let policy: Value = serde_yaml_ng::from_str(&policy).unwrap();
    let names_eve = |value: &Value| value.to_string().contains("eve");
    let mut rules_of_eve = policy["rules"].as_array().unwrap().iter().filter(|rule| names_eve(rule));
    assert!(!names_eve(&policy["admins"]) && rules_of_eve.all(|rule| rule["rights"] == json!(["pull"])), "{policy}");

    // The revocations were the mistake.
    restore(&mut cluster, &["--cluster", original, "--at", &before, "--undo-revocations"]).await;
    for caller in [&bob, &member, &deleted, &rotated, &edited] {
        assert!(may_push(&cluster.nodes[0], caller).await, "{caller}");
    }
}

#[tokio::test]
async fn the_secrets_of_a_person_who_has_left_only_pull_until_a_stated_time() {
    let cluster = start().await;
    let node = &cluster.nodes[0];
    let (ann, bob) = (add_user(node, "ann").await, add_user(node, "bob").await);
    let of_bob = robot_of(node, &bob).await;

    node.ask(&["account", "block", "bob"]).await;
    assert!(may_pull(node, &of_bob).await && !may_push(node, &of_bob).await);
    wait_for("the countdown", LIMIT, || async {
        let status = node.operate(&["status"], LIMIT).await.unwrap().stdout;
        String::from_utf8(status).unwrap().contains("still works for pulls, and is revoked in").then_some(())
    })
    .await;

    node.ask(&["account", "unblock", "bob"]).await;
    assert!(may_push(node, &of_bob).await);

    node.ask(&["user", "remove", "bob"]).await;
    let of_ann = login_of(&operate(node, &ann, "RotateRobot", json!({"name": "ci"})).await);
    assert!(may_push(node, &of_ann).await && may_pull(node, &of_bob).await && !may_push(node, &of_bob).await);
}

#[tokio::test]
async fn an_admins_robot_loses_its_role_with_the_admin() {
    let cluster = start().await;
    let node = &cluster.nodes[0];
    apply(node, TEAM.replace("[root]", "[root, 'robot:ci']")).await;
    let robot = robot_of(node, &add_user(node, "root").await).await;
    operate(node, &robot, "GetPolicy", json!({})).await;

    node.ask(&["user", "disable", "root"]).await;
    let (client, fields) = (node.client(), [("content-type", "application/json"), ("authorization", robot.as_str())]);
    let answer = client.send_body(Method::POST, "/api/v1/operations/GetPolicy", &fields, full("{}".into())).await;
    answer.unwrap().expect(403).unwrap();
}

#[tokio::test]
async fn a_webhook_of_a_person_who_has_left_waits_for_another_owner() {
    let paths = Arc::new(Mutex::new(Vec::new()));
    let received = paths.clone();
    let receive = move |asked: Asked| {
        received.lock().push(asked.uri().path().to_owned());
        async { reply(200, &[], "") }
    };
    let receiver = Mock::start(receive).await.unwrap();
    let count = |path: &str| paths.lock().iter().filter(|received| *received == path).count();

    let cluster = start().await;
    let node = &cluster.nodes[0];
    apply(node, TEAM.replace("public: true", &format!("webhooks: ['{}']", receiver.url))).await;
    let (ann, bob) = (add_user(node, "ann").await, add_user(node, "bob").await);
    for (name, user) in [("ann", &ann), ("bob", &bob)] {
        let webhook =
            json!({"namespace": "pay", "name": name, "url": format!("{}/{name}", receiver.url), "events": ["push"]});
        operate(node, user, "AddWebhook", webhook).await;
    }

    node.ask(&["account", "block", "bob"]).await;
    let index = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": []});
    let (client, fields) =
        (node.client(), [("authorization", ann.as_str()), ("content-type", index["mediaType"].as_str().unwrap())]);
    for (pushes, tag) in [(1, "v1"), (2, "v2")] {
        let path = format!("/v2/pay/secret/manifests/{tag}");
        client
            .send_body(Method::PUT, &path, &fields, full(index.to_string().into()))
            .await
            .unwrap()
            .expect(201)
            .unwrap();
        wait_for("the other webhook", LIMIT, || async { (count("/ann") == pushes).then_some(()) }).await;
    }
    assert_eq!(count("/bob"), 0);
    assert_eq!(ask_json(node, &["webhook", "list", "pay"]).await[1]["paused"], true);

    operate(node, &ann, "ConfirmWebhook", json!({"namespace": "pay", "name": "bob"})).await;
    wait_for("the events of the pause", LIMIT, || async { (count("/bob") == 2).then_some(()) }).await;
}

#[tokio::test]
async fn unblocking_revives_no_token() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("users");
    fs::write(&file, format!("bob:{}\n", bcrypt::hash("secret", 4).unwrap())).unwrap();
    let sections = format!("auth: {}\n{}", json!({"htpasswd": {"path": file}}), users::FULL_ACCESS);
    let cluster = Cluster::builder().nodes(1).sections(&sections).start().await.unwrap();
    let node = &cluster.nodes[0];
    let token = async || format!("Bearer {}", login(node, &basic("bob", "secret")).await["token"].as_str().unwrap());

    let revoked = token().await;
    assert!(may_pull(node, &revoked).await);
    node.ask(&["account", "block", "bob"]).await;
    node.ask(&["account", "unblock", "bob"]).await;
    assert!(!may_pull(node, &revoked).await && may_pull(node, &token().await).await);
}

#[tokio::test]
async fn a_name_is_not_reused_while_anything_is_granted_to_it() {
    let cluster = start().await;
    let node = &cluster.nodes[0];
    add_user(node, "dora").await;
    apply(node, TEAM.replace("[root]", "['@ops']") + "groups: {ops: [dora]}\nignorepulls: [dora]").await;
    apply_namespace(node, "rules: [{repositories: 'pay/**', users: dora, rights: pull}]").await;

    let removed = node.ask(&["user", "remove", "dora"]).await;
    let refusal = failure(node, &["account", "release", "dora"]).await;
    for place in ["`admins`", "`ignorepulls`", "the group ops", "permissions in pay"] {
        assert!(removed.contains(place) && refusal.contains(place), "{place}: {removed}{refusal}");
    }
    failure(node, &["user", "add", "dora", "--force"]).await;

    apply(node, TEAM).await;
    apply_namespace(node, "rules: []").await;
    node.ask(&["account", "release", "dora"]).await;
    assert!(!may_pull(node, &add_user(node, "dora").await).await);
}

#[tokio::test]
async fn a_blocked_image_shows_only_its_verdict() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let node = &cluster.nodes[0];
    let digest = node.client().push_image("pay/api", "v1", "a leaked key").await.unwrap();
    let manifest: Value = serde_json::from_slice(&get(node, "", "/v2/pay/api/manifests/v1").await.body).unwrap();
    let config = &manifest["config"]["digest"].as_str().unwrap()[7..];
    let views = async || {
        let mut views = vec![node.ask(&["inspect", "pay/api:v1", "--json"]).await];
        for path in ["/api/v1/images/pay/api:v1", "/ui/pay/api:v1"] {
            views.push(String::from_utf8_lossy(&get(node, "", path).await.expect(200).unwrap().body).into_owned());
        }
        views
    };
    assert!(views().await.iter().all(|view| view.contains(config)));

    let rules = "rules: [{repositories: '**', users: $all, rights: pull}]";
    apply(node, format!("{rules}\nblocked: [{{digest: '{digest}', reason: under review}}]")).await;
    for view in views().await {
        assert!(view.contains("under review") && !view.contains(config), "{view}");
    }
}

#[tokio::test]
async fn a_held_standby_applies_removals_and_no_additions() {
    let policy = |users: &str| {
        format!("admins: ['robot:east']\nrules: [{{repositories: 'pay/**', users: {users}, rights: pull}}]")
    };
    let west = Cluster::builder().nodes(1).sections(users::ENABLED).start().await.unwrap();
    let standby = &west.nodes[0];
    apply(standby, policy("[ann, bob]")).await;
    let account = ask_json(standby, &["robot", "create", "east", "--allow", "**:pull,push,delete,scan"]).await;
    let rule = json!({"name": "west", "to": format!("http://{}", standby.http), "repositories": ["**"], "failover": true,
        "access": true, "username": "east", "password": account["secret"]});
    let sections = format!("{}replication: {}\n", users::ENABLED, json!({"rules": [rule]}));
    let east = Cluster::builder().nodes(1).sections(&sections).start().await.unwrap();
    let home = &east.nodes[0];
    let until_pulls = async |caller: &str, is_allowed: bool| {
        wait_for("the standby", LIMIT, || async { (may_pull(standby, caller).await == is_allowed).then_some(()) }).await
    };
    let until_held = async |count: u64| {
        wait_for("the rule", LIMIT, || async {
            let printed = home.operate(&["replication", "status", "--json"], LIMIT).await.unwrap().stdout;
            let rule = serde_json::from_slice::<Value>(&printed).unwrap()["rules"][0].take();
            (rule["held"] == count && rule["waiting"] == count).then_some(())
        })
        .await
    };

    apply(home, policy("[ann, bob]")).await;
    let (ann, bob, dora) = (add_user(home, "ann").await, add_user(home, "bob").await, add_user(home, "dora").await);
    let (deleted, rotated) = (robot(home, "deleted").await, robot(home, "rotated").await);
    until_pulls(&rotated, true).await;
    until_held(0).await;
    let local = robot(standby, "local").await;
    until_held(1).await;

    let added = robot(home, "added").await;
    home.ask(&["robot", "delete", "deleted"]).await;
    home.ask(&["robot", "rotate", "rotated", "--overlap", "0"]).await;
    apply(home, policy("[ann, dora]")).await;
    for caller in [&deleted, &rotated, &bob] {
        until_pulls(caller, false).await;
    }
    assert!(may_pull(standby, &ann).await && may_pull(standby, &local).await);
    assert!(!may_pull(standby, &dora).await && !may_pull(standby, &added).await);
}
