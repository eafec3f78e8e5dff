//! Copies with the logins and the habits of hosted registries.

use super::*;
use flotilla_tests::mock::{header, reply};

#[tokio::test]
async fn a_store_without_an_entry_gives_an_identity_token_for_one_host_and_nothing_for_another() {
    let cluster = alone().await;
    let node = &cluster.nodes[0];
    node.client().push_image("app", "v1", "one").await.unwrap();
    let azure = foreign(node, |asked| {
        let challenge = format!(r#"Bearer realm="http://{}/oauth2/token""#, header(asked, "host"));
        if String::from_utf8_lossy(asked.body()).contains("grant_type=refresh_token&refresh_token=identity") {
            return Some(reply(200, &[], r#"{"access_token": "access"}"#));
        }
        (header(asked, "authorization") != "Bearer access").then(|| reply(401, &[("www-authenticate", &challenge)], ""))
    })
    .await;

    let host = azure.url.trim_start_matches("http://");
    let place = shell(host, &node.http);
    let helper = format!(
        "#!/bin/sh\n[ $(cat) = {host} ] || {{ echo credentials not found in native keychain; exit 1; }}\necho '{}'",
        json!({"Username": "<token>", "Secret": "identity"})
    );
    let config = json!({"credsStore": "mock", "auths": {&node.http: {}}});
    std::fs::write(place.dir.path().join("docker-credential-mock"), helper).unwrap();
    std::fs::write(place.dir.path().join("config.json"), config.to_string()).unwrap();

    let script = "chmod +x docker-credential-mock; export DOCKER_CONFIG=$PWD PATH=$PWD:$PATH
        flotillactl copy registry.example.com/app:v1 registry.internal/copy:v1";
    place.sh(script).await.unwrap();
    assert_eq!(names(&node.client(), "copy").await, ["v1"]);
}

#[tokio::test]
async fn a_login_in_plain_fields_wins_over_an_old_one_under_a_url() {
    let cluster = alone().await;
    let node = &cluster.nodes[0];
    node.client().push_image("app", "v1", "one").await.unwrap();
    let guarded = foreign(node, |asked| {
        let is_ann = header(asked, "authorization") == "Basic YW5uOnNlY3JldA==";
        (!is_ann).then(|| reply(401, &[("www-authenticate", r#"Basic realm="tests""#)], ""))
    })
    .await;

    // With this name, the URL also comes first in the alphabet.
    let host = guarded.url.replace("http://127.0.0.1", "localhost");
    let place = shell(&host, &node.http);
    let login = |password| json!({"username": "ann", "password": password});
    let config = json!({"auths": {format!("https://{host}"): login("old"), &host: login("secret")}});
    std::fs::write(place.dir.path().join("config.json"), config.to_string()).unwrap();

    place
        .sh("export DOCKER_CONFIG=$PWD; flotillactl copy registry.example.com/app:v1 registry.internal/copy:v1")
        .await
        .unwrap();
    assert_eq!(names(&node.client(), "copy").await, ["v1"]);
}

#[tokio::test]
async fn a_repeated_promotion_counts_for_retention() {
    let cluster = alone().await;
    let node = &cluster.nodes[0];
    let place = shell(&node.http, &node.http);
    for tag in ["v1", "v2", "v1", "v3"] {
        node.client().push_image("dev", tag, tag).await.unwrap();
        for target in ["prod/plain", "prod/careful --if-absent"] {
            place
                .sh(&format!("flotillactl copy registry.example.com/dev:{tag} registry.internal/{target}"))
                .await
                .unwrap();
        }
    }

    keep(node, json!({"retention": [{"repositories": ["prod/*"], "tags": ["*"], "last": 2}]})).await;
    until_names(&node.client(), "prod/plain", &["v1", "v3"]).await;
    until_names(&node.client(), "prod/careful", &["v1", "v3"]).await;
}

#[tokio::test]
async fn a_later_signature_arrives_from_a_registry_that_lists_referrers_only_for_its_images() {
    let source = alone().await;
    let image = source.client().push_image("app", "v1", "one").await.unwrap();
    let known = image.clone();
    let quay = foreign(&source.nodes[0], move |asked| {
        let path = asked.uri().path();
        (path.contains("/referrers/") && !path.ends_with(&known)).then(|| reply(400, &[], "{}"))
    })
    .await;
    let mirror =
        with_rules(1, json!([{"name": "vendor", "from": quay.url, "repositories": ["app"]}])).start().await.unwrap();
    until_names(&mirror.client(), "app", &["v1"]).await;
    until_idle(&mirror.nodes[0]).await;

    let body = source.client().get("/v2/app/manifests/v1").await.unwrap().body;
    let mut signature: Value = serde_json::from_slice(&body).unwrap();
    signature["subject"] = json!({"mediaType": signature["mediaType"], "digest": image, "size": body.len()});
    let signature = signature.to_string();
    let digest = flotilla_tests::http::digest_of(signature.as_bytes());
    source.client().put_manifest("app", &digest, signature.as_bytes()).await.unwrap();

    compared(&mirror.nodes[0]).await;
    assert_eq!(pull(&mirror.client(), "app", &digest).await, 200);
}
