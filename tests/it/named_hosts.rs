//! A command of `flotillactl` that names a host acts on that registry, or refuses.

use crate::access::apply;
use flotilla_tests::{
    authority::Authority,
    cluster::{Cluster, Node},
    mock::{Mock, header, reply},
    ports,
    relay::Relay,
    wait::PATIENCE,
};

async fn is_refused(node: &Node, line: &str, reason: &str) {
    let ended = node.operate(&Vec::from_iter(line.split(' ')), PATIENCE).await.unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(if line.starts_with("access") { 2 } else { 1 }), "{line}: {said}");
    assert!(ended.stdout.is_empty() && said.contains(reason) && said.contains("nothing was done"), "{line}: {said}");
}

#[tokio::test]
async fn only_the_nodes_and_balancers_of_this_cluster_may_be_named() {
    let other = Cluster::builder().nodes(1).start().await.unwrap();
    let foreign = &other.nodes[0].http;
    // As in a copy of the other cluster's configuration.
    let own = Cluster::builder().http_section(&format!("  host: http://{foreign}\n")).start().await.unwrap();
    let node = &own.nodes[0];
    let path = "/v2/team/app/manifests/v1";
    for client in [own.client(), other.client()] {
        client.push_image("team/app", "v1", "one").await.unwrap();
    }
    let stranger = Mock::start(|_| async { reply(401, &[("www-authenticate", "Basic realm=a")], "") }).await.unwrap();
    for (host, reason) in [
        (foreign, "belongs to another cluster"),
        (&stranger.address, "is another registry"),
        (&ports::address(), "cannot be reached"),
    ] {
        for line in [
            "repository delete NAME --yes",
            "delete NAME:v1",
            "rm --image docker://NAME:v1",
            "undelete NAME:v1",
            "rollback NAME:v1",
            "history NAME:v1",
            "inspect NAME:v1",
            "why NAME:v1",
            "trust why NAME:v1",
            "tags NAME",
            "trash NAME",
            "access check ann NAME pull",
        ] {
            is_refused(node, &line.replace("NAME", &format!("{host}/team/app")), reason).await;
        }
    }
    assert!(stranger.seen().iter().all(|asked| header(asked, "authorization").is_empty()));
    other.client().get(path).await.unwrap();
    assert!(!own.client().get(path).await.unwrap().headers.contains_key("flotilla-cluster"));

    let balancer = Relay::start(&own.nodes[2].http).await.unwrap();
    for host in [&node.http, &own.nodes[1].http, &balancer.listen] {
        node.ask(&["delete", &format!("{host}/team/app:v1")]).await;
        node.ask(&["undelete", &format!("{host}/team/app:v1")]).await;
    }
}

#[tokio::test]
async fn a_private_ca_a_login_and_an_unreachable_public_address_are_no_obstacles() {
    let authority = Authority::new().unwrap();
    let public = ports::address();
    let http = format!("  host: https://{public}\n{}", authority.section());
    let cluster = Cluster::builder().nodes(1).http_section(&http).start().await.unwrap();
    let node = &cluster.nodes[0];
    apply(node, "rules: [{repositories: '**', users: ann, rights: [pull]}]").await;
    let balancer = Relay::start(&node.http).await.unwrap();
    for host in [&node.http, &balancer.listen, &public] {
        node.ask(&["access", "check", "ann", &format!("{host}/team/app"), "pull"]).await;
    }
}
