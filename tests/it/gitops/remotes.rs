//! Upstreams and replication rules in the replicated state.

use super::*;

async fn until_served(node: &Node, path: &str) {
    wait_for(path, LIMIT, || async { (get(node, &user("ann"), path).await.status == 200).then_some(()) }).await;
}

#[tokio::test]
async fn all_nodes_use_an_upstream_and_a_rule_without_a_restart_and_after_one() {
    let (other, mut site) = tokio::join!(Site::with_team(1), Site::with_team(3));
    for tag in ["v1", "v2"] {
        other.push(&user("ann"), "pay/api", tag).await;
    }
    let url = format!("http://{}", other.node().http);
    site.write("policy.yml", POLICY.replace("'base/**'", "'**'"));
    site.write("upstreams.yml", format!("- {{name: other.test, remoteurl: '{url}', username: bob}}"));
    site.write("replication.yml", format!("- {{name: west, to: '{url}', repositories: ['pay/**'], username: ann}}"));
    fs::write(site.path("secrets.yml"), "upstreams/other.test/password: secret\nreplication/west/password: secret")
        .unwrap();
    site.apply("--secrets ./secrets.yml").await;

    for node in &site.cluster.nodes {
        until_served(node, "/v2/other.test/pay/api/manifests/v1").await;
    }
    site.push(&user("ann"), "pay/web", "v1").await;
    until_served(other.node(), "/v2/pay/web/manifests/v1").await;

    site.cluster.nodes[0].kill();
    site.cluster.restart(0).await.unwrap();
    site.cluster.wait_ready().await;
    assert_eq!(site.pull(&user("ann"), "other.test/pay/api", "v2").await, 200);

    site.ask("admin", "DeleteRemote", json!({"kind": "upstream", "name": "other.test"})).await;
    wait_for("the removal", LIMIT, || async {
        (site.call("admin", "GetProxy", json!({})).await.0 == 405).then_some(())
    })
    .await;
    assert!(!site.ask("auditor", "ListRemotes", json!({})).await.to_string().contains("secret"));
}

#[tokio::test]
async fn the_api_reaches_no_file_no_stored_password_and_no_name_that_is_taken() {
    let site = Site::empty(1, "proxy: {upstreams: [{name: file.test, remoteurl: 'http://127.0.0.1:1'}]}\n").await;
    site.write("policy.yml", POLICY);
    site.write("teams/pay.yml", PAY);
    site.apply("").await;
    site.push(&user("ann"), "pay/api", "v1").await;
    let set = async |name: &str, more: Value, password: Option<&str>| {
        let mut settings = json!({"name": name, "remoteurl": "http://127.0.0.1:1"});
        settings.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        site.call("admin", "SetRemote", json!({"kind": "upstream", "settings": settings, "password": password})).await
    };
    assert_eq!(set("a.test", json!({"username": "bot"}), Some("secret")).await.0, 200);
    assert_eq!(set("a.test", json!({"username": "bot"}), None).await.0, 200);
    // An alternative does not get the password, so it need not be given again.
    let authority = flotilla_tests::authority::Authority::new().unwrap();
    let ca = fs::read_to_string(authority.file("ca.crt")).unwrap();
    let alternative = |key: &str, value: &str| json!([{"remoteurl": "http://127.0.0.1:2", key: value}]);
    assert_eq!(set("a.test", json!({"username": "bot", "alternatives": alternative("ca", &ca)}), None).await.0, 200);

    for (name, more, status, expected) in [
        ("a.test", json!({"username": "bot", "remoteurl": "http://127.0.0.1:2"}), 400, "needs a password"),
        ("a.test", json!({"username": "bot", "trustedhosts": ["b.test"]}), 400, "needs a password"),
        ("b.test", json!({"username": "bot", "passwordfile": "users"}), 400, "only the configuration file"),
        ("a.test", json!({"username": "bot", "ca": ca}), 400, "needs a password"),
        ("b.test", json!({"ca": "ca.crt"}), 400, "only the configuration file"),
        ("b.test", json!({"ca": "-----BEGIN CERTIFICATE-----"}), 400, "no valid certificate"),
        ("b.test", json!({"alternatives": alternative("ca", "ca.crt")}), 400, "only the configuration file"),
        ("b.test", json!({"alternatives": alternative("username", "bot")}), 400, "only the configuration file"),
        ("b.test", json!({"alternatives": alternative("password", "secret")}), 400, "only the configuration file"),
        ("b.test", json!({"exec": {"command": "true"}}), 400, "only the configuration file"),
        ("file.test", json!({}), 409, "the configuration file has an upstream with this name"),
        ("pay", json!({}), 409, "pay/api"),
    ] {
        let (found, answer) = set(name, more, None).await;
        assert!(found == status && answer.to_string().contains(expected), "{name}: {found} {answer}");
    }
}

#[tokio::test]
async fn a_restore_has_no_passwords_and_revives_no_deleted_rule() {
    let mut site = Site::with_team(1).await;
    site.write("upstreams.yml", "- {name: other.test, remoteurl: 'http://127.0.0.1:1', username: bob}");
    site.write("replication.yml", "- {name: west, to: 'http://127.0.0.1:1', repositories: ['pay/**']}");
    fs::write(site.path("secrets.yml"), "upstreams/other.test/password: hush").unwrap();
    site.apply("--secrets ./secrets.yml").await;
    let before = site.node().status().await.unwrap().applied_index.to_string();
    site.ask("admin", "DeleteRemote", json!({"kind": "replication", "name": "west"})).await;

    site.cluster.nodes[0].stop().await.unwrap();
    site.cluster.wipe(0).unwrap();
    let (code, printed) = site.node().command("restore", &["--at", &before]).await;
    assert_eq!(code, 0, "{printed}");
    site.cluster.restart(0).await.unwrap();
    site.cluster.wait_ready().await;

    let remotes = site.ask("admin", "ListRemotes", json!({})).await.to_string();
    assert!(remotes.contains("other.test") && !remotes.contains("west"), "{remotes}");
    assert!(site.ok("config plan ./registry").await.contains("upstreams/other.test/password"));
}
