//! `flotillactl doctor` against real servers that are set up in the usual wrong ways.

use flotilla_tests::{
    authority::Authority,
    cluster::{Cluster, operator},
    minio::Minio,
    nginx::Nginx,
    ports,
    process::output,
    relay::Relay,
    wait::PATIENCE,
};
use serde_json::Value;
use std::process::Command;

/// Returns all steps, and checks that the exit code agrees with them.
async fn doctor(url: &str, login: Option<(&str, &str)>) -> Vec<Value> {
    let no_logins = tempfile::tempdir().unwrap();
    let mut command = Command::new(operator());
    command.args(["doctor", url, "--json", "--scratch", "team/scratch", "--upload-size", "4"]);
    command.envs(["HOME", "DOCKER_CONFIG", "XDG_RUNTIME_DIR"].map(|name| (name, no_logins.path())));
    if let Some((name, password)) = login {
        command.env("FLOTILLA_USERNAME", name).env("FLOTILLA_PASSWORD", password);
    }

    let ended = output(&mut command, PATIENCE).await.unwrap();
    let report: Value = serde_json::from_slice(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"));
    let steps = report["steps"].as_array().unwrap().clone();
    assert_eq!(ended.status.success(), steps.iter().all(|step| step["result"] != "failed"), "{report:#}");
    steps
}

#[track_caller]
fn assert_fails(steps: &[Value], name: &str, cause: &str) {
    let failed = Vec::from_iter(steps.iter().filter(|step| step["result"] == "failed"));
    let is_expected = |step: &Value| step["name"] == name && step["cause"].as_str().unwrap().contains(cause);
    assert!(matches!(failed[..], [step] if is_expected(step)), "{steps:#?}");
}

#[tokio::test]
#[ignore = "needs root, nginx"]
async fn it_names_an_unknown_ca_and_the_body_size_limit_of_nginx() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    cluster.client().push_image("team/app", "v1", "v1").await.unwrap();
    let port = ports::free();
    let authority = Authority::new().unwrap();
    let host = format!("127.0.0.1:{port}");
    assert_fails(&doctor(&format!("https://{host}"), None).await, "connect", "nothing listens");
    assert_fails(&doctor(&format!("https://{}", cluster.nodes[0].http), None).await, "connect", "plain HTTP");

    // By default, nginx accepts bodies of 1 MiB.
    let directives = format!(
        "ssl_certificate {}; ssl_certificate_key {}; location / {{ proxy_pass http://{}; proxy_set_header Host $http_host; \
         proxy_set_header X-Forwarded-Proto https; }}",
        authority.file("tls.crt"),
        authority.file("tls.key"),
        cluster.nodes[0].http
    );
    let _nginx = Nginx::start(port, &directives).await.unwrap();
    assert_fails(&doctor(&host, None).await, "connect", "unknown CA");

    let _trusted = authority.trusted_for(&host).unwrap();
    assert_fails(&doctor(&host, None).await, "upload", "body size limit");

    for (method, step) in [("PUT", "upload"), ("HEAD", "manifest")] {
        let port = ports::free();
        let directives = format!(
            "client_max_body_size 0; location / {{ if ($request_method = {method}) {{ return 405; }} proxy_pass http://{}; \
             proxy_set_header Host $http_host; }}",
            cluster.nodes[0].http
        );
        let _nginx = Nginx::start(port, &directives).await.unwrap();
        assert_fails(&doctor(&format!("http://127.0.0.1:{port}"), None).await, step, "a proxy or a firewall rejects");
    }

    // Unlike `$request_uri`, `$uri` has no query.
    let port = ports::free();
    let directives = format!(
        "client_max_body_size 0; location / {{ proxy_pass http://{}$uri; proxy_set_header Host $http_host; }}",
        cluster.nodes[0].http
    );
    let _nginx = Nginx::start(port, &directives).await.unwrap();
    assert_fails(&doctor(&format!("http://127.0.0.1:{port}"), None).await, "upload", "removes the query");
}

#[tokio::test]
#[ignore = "needs minio"]
async fn it_names_a_bucket_that_the_client_cannot_reach() {
    let minio = Minio::start().await.unwrap();
    let route = Relay::start(&minio.address()).await.unwrap();
    let storage = Minio::storage(&minio.address());
    let mut cluster = Cluster::builder().nodes(1).storage(storage).redirects().prepare().unwrap();
    let public_endpoint = format!("http://{}", route.listen);
    cluster.nodes[0].environment.push(("REGISTRY_STORAGE_S3_REDIRECTENDPOINT".to_owned(), public_endpoint));
    cluster.restart(0).await.unwrap();
    crate::storage::push(&cluster.client(), "team/app", "v1", &[8_000_000]).await;

    let steps = doctor(&cluster.nodes[0].http, None).await;
    let download = steps.iter().find(|step| step["name"] == "download").unwrap();
    assert!(download["detail"].as_str().unwrap().contains("from the bucket"), "{steps:#?}");
    assert_eq!(steps.last().unwrap()["result"], "ok");

    let cause = format!("the bucket at {}", route.listen);
    drop(route);
    assert_fails(&doctor(&cluster.nodes[0].http, None).await, "download", &cause);
}

#[tokio::test]
async fn it_names_a_wrong_token_realm_and_a_wrong_password() {
    let sections = [crate::access::users::ENABLED, crate::access::users::FULL_ACCESS].concat();
    let mut cluster = Cluster::builder().nodes(1).sections(&sections).start().await.unwrap();
    let url = cluster.nodes[0].http.clone();
    let created: Value =
        serde_json::from_str(&cluster.nodes[0].ask(&["user", "add", "ann", "--permanent", "--json"]).await).unwrap();
    let ann = Some(("ann", created["password"].as_str().unwrap()));

    let steps = doctor(&url, ann).await;
    let results = Vec::from_iter(steps.iter().map(|step| step["result"].as_str().unwrap()));
    assert_eq!(results, ["ok", "ok", "ok", "ok", "skipped", "ok"], "{steps:#?}");
    assert_fails(&doctor(&url, Some(("ann", "wrong"))).await, "login", "password is wrong");

    cluster.nodes[0].kill();
    cluster.nodes[0].environment.push(("REGISTRY_HTTP_HOST".to_owned(), format!("http://{}", ports::address())));
    cluster.restart(0).await.unwrap();
    assert_fails(&doctor(&url, ann).await, "token realm", "the token realm is wrong");
}
