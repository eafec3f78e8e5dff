//! Logins and robots of a release through a rolling upgrade. `releases::history` runs this with the release's server.

use super::{provider::Provider, *};
use flotilla_tests::cluster::server;
use std::path::Path;

async fn assert_all_pull(cluster: &Cluster, callers: &[String]) {
    for node in &cluster.nodes {
        for (number, caller) in callers.iter().enumerate() {
            assert!(may_pull(node, caller).await, "caller {number}");
        }
    }
    cluster.wait_equal_hash().await;
}

pub async fn keep_credentials(old_server: &Path) {
    let directory = Directory::open_ldap().await.unwrap();
    let provider = Provider::start().await;
    provider.set("1", "eve", &["team-pay"]);
    provider.set("2", "eve", &["team-pay"]);
    let auth = with(provider.auth(json!({})), &json!({"ldap": open_ldap(&directory, json!({"interval": "2s"}))}));
    let mut cluster = Cluster::builder().sections(&format!("auth: {auth}\n")).prepare().unwrap();
    for node in &mut cluster.nodes {
        node.program = old_server.to_owned();
        node.start().unwrap();
    }
    cluster.wait_ready().await;
    apply(&cluster.nodes[0], book().block("policy")).await;

    let mut callers = vec![own("ann")];
    for number in 0..3 {
        // Only in the first round is this an old node.
        let node = &cluster.nodes[0];
        let name = format!("ci-{number}");
        callers.push(secret_in(create_robot(node, &own("ann"), &name).await, &name));
        callers.push(log_in(node, &own("ann")).await);
        callers.push(provider.log_in(node, "1").await.1);
        let token = get(node, &own("ann"), "/auth/token?scope=repository:pay/api:pull").await;
        callers.push(bearer(&serde_json::from_slice(&token.body).unwrap()));
        assert_all_pull(&cluster, &callers).await;
        cluster.nodes[number].stop().await.unwrap();
        cluster.nodes[number].program = server();
        cluster.restart(number).await.unwrap();
        cluster.wait_ready().await;
    }
    let node = &cluster.nodes[0];
    wait_for("the upgrade", LIMIT, || async {
        node.operate(&["cluster", "upgrade"], LIMIT).await.ok()?.status.success().then_some(())
    })
    .await;
    assert_all_pull(&cluster, &callers).await;

    wait_for("the id", LIMIT, || async {
        ask_json(node, &["account", "show", "ldap:ann"]).await["id"].as_str().map(drop)
    })
    .await;
    assert!(text(&provider.sign_in(node, "2").await).contains("belongs to another account"));
    callers.push(provider.log_in(node, "1").await.1);
    assert_all_pull(&cluster, &callers).await;

    node.ask(&["account", "block", "oidc:eve"]).await;
    node.ask(&["account", "block", "ldap:ann", "--secrets"]).await;
    for caller in &callers {
        assert!(!may_pull(node, caller).await);
    }
    node.ask(&["verify"]).await;
}
