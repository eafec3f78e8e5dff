//! Upstreams, replication rules and endpoints change while the nodes run.

use flotilla_tests::{
    cluster::{Cluster, Node},
    mock::{Mock, forward, header, reply},
    receiver::{Reaction, Receiver},
    wait::PATIENCE,
    wait_for,
};
use http::Method;
use std::{collections::BTreeSet, fs};

/// Replaces the sections that this test has added to the file of a node.
fn configure(node: &Node, sections: &str) {
    let text = fs::read_to_string(&node.config).unwrap();
    fs::write(&node.config, format!("{}# added\n{sections}", text.split("# added").next().unwrap())).unwrap();
}

async fn until_status_has(node: &Node, text: &str) {
    wait_for(text, PATIENCE, || async { node.ask(&["status"]).await.contains(text).then_some(()) }).await;
}

async fn until_served(node: &Node, repository: &str) {
    wait_for(repository, PATIENCE, || async {
        node.client().get(&format!("/v2/{repository}/manifests/v1")).await.ok()
    })
    .await;
}

#[tokio::test]
async fn an_upstream_and_a_rule_come_get_a_new_password_and_go() {
    let other = Cluster::builder().nodes(1).start().await.unwrap();
    other.client().push_image("base", "v1", "base").await.unwrap();
    let address = other.nodes[0].http.clone();
    let guard = Mock::start(move |asked| {
        let address = address.clone();
        async move {
            match header(&asked, "authorization") {
                // ann:new
                "Basic YW5uOm5ldw==" => forward(address, asked).await,
                _ => reply(401, &[("www-authenticate", "Basic realm=\"tests\"")], ""),
            }
        }
    });
    let guard = guard.await.unwrap();
    let cluster = Cluster::builder().start().await.unwrap();
    let (first, password) = (&cluster.nodes[0], cluster.dir().join("password"));
    let login = format!("'{}', username: ann, passwordfile: {}", guard.url, password.display());
    let sections = format!(
        "proxy: {{upstreams: [{{name: hub.test, remoteurl: {login}}}]}}\n\
         replication: {{rules: [{{name: west, repositories: ['prod/**'], to: {login}}}]}}\n"
    );
    configure(first, &sections);
    until_status_has(first, "cannot read").await;
    fs::write(&password, "old").unwrap();
    until_status_has(&cluster.nodes[1], "proxy.upstreams").await;
    assert!(first.client().push_image("hub.test/own", "v1", "own").await.is_err());
    assert!(first.client().get("/v2/hub.test/base/manifests/v1").await.is_err());
    cluster.nodes.iter().for_each(|node| configure(node, &sections));
    cluster.client().push_image("prod/app", "v1", "app").await.unwrap();
    until_status_has(first, "replication west").await;

    configure(first, &sections.replace("proxy", "proxi"));
    until_status_has(first, "proxi").await;
    fs::write(&password, "new\n").unwrap();
    for node in &cluster.nodes {
        until_served(node, "hub.test/base").await;
    }
    until_served(&other.nodes[0], "prod/app").await;
    assert!(first.metric("registry_proxy_requests_total").await > 0.0);
    configure(first, &sections);
    first.wait_healthy().await;
    assert_eq!(first.ask(&["workers"]).await.matches("proxy_conflicts").count(), 1);

    fs::write(&password, "").unwrap();
    until_status_has(first, "is empty").await;
    configure(first, "");
    wait_for("a push", PATIENCE, || async { first.client().push_image("hub.test/own", "v1", "own").await.ok() }).await;
}

#[tokio::test]
async fn an_endpoint_with_a_new_address_gets_all_that_was_queued() {
    let (wrong, right) =
        (Receiver::start(|| Reaction::Refuse).await.unwrap(), Receiver::start(|| Reaction::Accept).await.unwrap());
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let (node, client) = (&cluster.nodes[0], cluster.client());
    configure(node, &wrong.section(""));
    node.wait_log("reloaded the sections events and notifications").await;
    let mut expected = BTreeSet::new();
    while right.deliveries().is_empty() {
        let tag = format!("v{}", expected.len());
        client.push_image("app", &tag, &tag).await.unwrap();
        client.send(Method::GET, &format!("/v2/app/manifests/{tag}")).await.unwrap();
        if expected.is_empty() {
            configure(node, &right.section(""));
        }
        expected.extend([format!("push {tag}"), format!("pull {tag}")]);
    }
    wait_for("all events", PATIENCE, || async {
        let got =
            right.deliveries().iter().map(|it| format!("{} {}", it.text("/action"), it.text("/target/tag"))).collect();
        expected.is_subset(&got).then_some(())
    })
    .await;
    node.wait_healthy().await;
}

#[tokio::test]
async fn an_upstream_does_not_take_the_names_of_pushed_repositories() {
    let other = Cluster::builder().nodes(1).start().await.unwrap();
    other.client().push_image("base", "v1", "base").await.unwrap();
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let node = &cluster.nodes[0];
    node.client().push_image("team/app", "v1", "one").await.unwrap();

    let url = format!("http://{}", other.nodes[0].http.trim_start_matches("http://"));
    configure(node, &format!("proxy: {{remoteurl: '{url}'}}\n"));
    until_status_has(node, "make them read-only (team/app)").await;
    node.client().push_image("team/app", "v2", "two").await.unwrap();

    configure(node, &format!("proxy: {{remoteurl: '{url}', local: ['team/**']}}\n"));
    until_served(node, "base").await;
    node.client().push_image("team/app", "v3", "three").await.unwrap();
}
