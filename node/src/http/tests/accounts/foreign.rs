//! Credentials that were meant for a proxy or for Docker Hub. `tests/it/deploy/steps.rs` has real proxies and clients.

use super::*;

const OPEN: &str = "rules: [{repositories: '**', users: $all, rights: [push, delete]}]";
const PUBLIC: &str =
    "rules: [{repositories: 'hub/**', users: $all, rights: pull}, {repositories: '**', users: ann, rights: push}]";

async fn without_users() -> Stage {
    let cluster = Cluster::accessed(1, Access::open()).await;
    cluster.metadata.apply(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level: FEATURE_LEVEL })).unwrap();
    cluster
        .access
        .add_issuer(Arc::new(Issuer::new(cluster.metadata.clone(), TokenSettings::new("c", "flotilla"))), false);
    Stage { cluster, signer: Signer::rsa("one") }
}

#[tokio::test]
async fn an_open_registry_takes_the_passwords_of_a_proxy_until_a_plan_says_otherwise() {
    let stage = without_users().await;
    let management = stage.cluster.access.management().unwrap();
    let of_proxy = basic("ann", "checked by the proxy");

    assert_eq!(management.plan(OPEN).await.unwrap().warnings, [""; 0]);
    stage.apply(OPEN).await;
    stage.cluster.get("/v2/").await.expect(200);
    stage.get(&of_proxy, "/v2/").await.expect(200);

    let secret = stage.robot("scanner", &["**:scan"]).await;
    stage.cluster.get("/v2/").await.expect(401);
    stage.get(&of_proxy, "/v2/").await.expect(200);
    stage.pull(&of_proxy, "app").await.expect(404);
    for wrong in [basic("scanner", "mistyped"), basic("mistyped", &secret)] {
        stage.get(&wrong, "/v2/").await.expect(401);
    }

    let without_deletes = OPEN.replace(", delete", "");
    assert!(management.plan(&without_deletes).await.unwrap().warnings[0].contains("a proxy passes on are rejected"));
    stage.apply(&without_deletes).await;
    stage.get(&of_proxy, "/v2/").await.expect(401);
}

#[tokio::test]
async fn a_node_that_has_lost_its_users_stays_closed() {
    let stage = without_users().await;
    stage.apply(PUBLIC).await;
    for path in ["/v2/", "/v2/app/tags/list", "/api/v1/cluster"] {
        stage.cluster.get(path).await.expect(401);
        stage.get(&basic("ann", "anything"), path).await.expect(401);
    }
}

#[tokio::test]
async fn challenges_name_the_path_below_v2() {
    let stage = Stage::new(&["ann"]).await;
    stage.apply(PUBLIC).await;
    assert!(stage.cluster.get("/v2/").await.field("www-authenticate").contains("/v2/token\""));
    for path in ["/auth/token", "/v2/token", "/token"] {
        stage.get(&basic("ann", "secret"), path).await.expect(200);
    }
}

#[tokio::test(start_paused = true)]
async fn a_foreign_login_pulls_public_images_and_guesses_are_still_delayed() {
    let stage = Stage::new(&["ann"]).await;
    stage.apply(PUBLIC).await;
    let subject = async |password: &str| {
        let answer =
            stage.get(&basic("ann", password), "/v2/token?scope=repository:hub/os:pull").await.expect(200).json();
        stage.cluster.access.issuer().unwrap().verify(answer["token"].as_str().unwrap()).await.unwrap().subject
    };
    assert_eq!(subject("secret").await.as_deref(), Some("ann"));

    let began = tokio::time::Instant::now();
    for _ in 0..20 {
        assert_eq!(subject("of the hub").await, None);
    }
    assert!(began.elapsed() < Duration::from_secs(1));
    for guess in 0..20 {
        assert_eq!(subject(&guess.to_string()).await, None);
    }
    assert!(began.elapsed() > Duration::from_secs(20));

    for query in ["", "scope=repository:hub/os:pull,push", "scope=repository:hub/os:pull+repository:app:pull"] {
        stage.get(&basic("ann", "of the hub"), &format!("/v2/token?{query}")).await.expect(401);
    }
}
