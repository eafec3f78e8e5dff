//! The habits of hosted registries, on mocks.

use super::*;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

#[tokio::test]
async fn a_copy_copes_with_the_habits_of_its_target() {
    const SIZE: usize = 1 << 20;
    let (source, target) = tokio::join!(alone(), alone());
    push_large(&source.client(), "app", "v1", 1, SIZE as u64).await;
    let copy = async |front: &Mock, name: &str| {
        shell(&source.nodes[0].http, &front.url)
            .sh(&format!("flotillactl copy registry.example.com/app:v1 registry.internal/{name}"))
            .await
    };

    // Quay creates a repository with the first token for a push.
    let exists = AtomicBool::new(false);
    let quay = foreign(&target.nodes[0], move |asked| {
        if asked.uri().path() == "/token" {
            exists.fetch_or(asked.uri().query()?.contains("push"), SeqCst);
            return Some(reply(200, &[], json!({"token": exists.load(SeqCst).to_string()}).to_string()));
        }
        let challenge = format!(r#"Bearer realm="http://{}/token""#, header(asked, "host"));
        (header(asked, "authorization") != "Bearer true").then(|| reply(401, &[("www-authenticate", &challenge)], ""))
    });
    copy(&quay.await, "quay").await.unwrap();

    // After a break: no chunks at all, none of this size, and only those of the stated length.
    for (name, status, least) in [("whole", 405, usize::MAX), ("range", 416, usize::MAX), ("stated", 400, SIZE)] {
        let has_broken = AtomicBool::new(false);
        let front = foreign(&target.nodes[0], move |asked| match asked.body().len() {
            SIZE if !has_broken.swap(true, SeqCst) => Some(reply(502, &[], "")),
            length => (asked.method() == Method::PATCH && length < least).then(|| reply(status, &[], "")),
        });
        copy(&front.await, name).await.unwrap();
        assert_eq!(pull(&target.client(), name, "v1").await, 200);
    }

    let immutable = json!({"errors": [{"code": "PRECONDITION", "message": "the tag is immutable"}]}).to_string();
    let harbor = foreign(&target.nodes[0], move |asked| {
        (asked.method() == Method::PUT && asked.uri().path().ends_with("/v1"))
            .then(|| reply(412, &[], immutable.clone()))
    });
    assert!(copy(&harbor.await, "harbor").await.unwrap_err().to_string().contains("the tag is immutable"));
}

#[tokio::test]
async fn a_side_question_that_fails_costs_no_image() {
    let source = alone().await;
    source.client().push_image("app", "v1", "v1").await.unwrap();
    let closed = format!("http://{}/referrers", ports::address());
    let dangling = json!({"manifests": [{"digest": digest_of(b"collected")}]}).to_string();
    let front = foreign(&source.nodes[0], move |asked| match asked.uri().path() {
        "/v2/_catalog" => Some(reply(403, &[], "")),
        path if path.contains("/referrers/") => Some(reply(303, &[("location", &closed)], "")),
        path => (path.contains("/sha256-") && !path.contains('.')).then(|| reply(200, &[], dangling.clone())),
    })
    .await;
    let mirror =
        with_rules(1, json!([{"name": "a", "from": front.url, "repositories": ["app", "x/*"]}])).start().await.unwrap();
    let rule = until_rule(&mirror.nodes[0], "one failure", |rule| rule["waiting"] == 1 && rule["failing"] == 1).await;
    assert_eq!(rule["items"][0]["name"], "the list of repositories");
    assert_eq!(pull(&mirror.client(), "app", "v1").await, 200);
    wait_for("the warning", LIMIT, || async { mirror.nodes[0].log_text().contains("but lacks it").then_some(()) })
        .await;
}

#[tokio::test]
async fn one_429_pauses_all_requests_to_its_host() {
    let source = alone().await;
    for number in 0..20 {
        source.client().push_image("app", &format!("v{number}"), "same").await.unwrap();
    }
    let is_counted = |asked: &Asked| asked.method() == Method::GET && asked.uri().path().contains("/manifests/");
    let front =
        foreign(&source.nodes[0], move |asked| is_counted(asked).then(|| reply(429, &[("retry-after", "3600")], "")))
            .await;
    let mirror =
        with_rules(1, json!([{"name": "a", "from": front.url, "repositories": ["app"]}])).start().await.unwrap();
    until_rule(&mirror.nodes[0], "an attempt for each tag", |rule| rule["failing"] == 20).await;
    assert_eq!(front.seen().into_iter().filter(is_counted).count(), 1);
}

#[tokio::test]
async fn a_small_image_overtakes_a_large_one_of_its_repository() {
    let west = alone().await;
    let east = with_rules(1, to(&west.nodes[0].http, json!({"rate": "64KiB"}))).start().await.unwrap();
    until_idle(&east.nodes[0]).await;
    push_large(&east.client(), "app", "large", 1, 16 << 20).await;
    east.client().push_image("app", "small", "small").await.unwrap();
    until_names(&west.client(), "app", &["small"]).await;
}
