//! Documents and webhooks of namespaces. `access::people::teams` has the stories with real clients.

use super::*;
use flotilla_tests::{
    mock::{Mock, header, reply},
    receiver::{Reaction, Receiver},
};

impl Site {
    /// Makes ann the owner of all namespaces, and bob that of `payments`. Their webhooks may reach these origins.
    pub async fn name_owners(&self, origins: &[&str]) {
        let policy = json!({
            "rules": [
                {"repositories": ["**"], "users": ["ann"], "rights": ["own"]},
                {"repositories": ["payments/**"], "users": ["bob"], "rights": ["own"]},
            ],
            "owners": {"public": true, "webhooks": origins},
        });
        crate::access::apply(&self.cluster.nodes[0], policy.to_string()).await;
    }

    pub async fn operate(&self, user: &str, operation: &str, request: Value) -> Response {
        self.send(
            user,
            Method::POST,
            &format!("/api/v1/operations/{operation}"),
            "application/json",
            request.to_string(),
        )
        .await
    }

    /// An operation of bob on `payments`.
    pub(super) async fn own(&self, operation: &str, mut request: Value) -> Value {
        request["namespace"] = "payments".into();
        parse(self.operate("bob", operation, request).await)
    }

    /// Sends a form from the registry's own page to a node.
    pub(super) async fn submit(&self, node: usize, cookie: &str, path: &str, form: &str) -> Response {
        let (client, path) = (self.cluster.nodes[node].client(), format!("/ui/-/{path}"));
        client.send_body(Method::POST, &path, &[OURS, ("cookie", cookie)], full(form.to_owned().into())).await.unwrap()
    }
}

#[tokio::test]
async fn of_two_owners_who_edit_at_once_one_is_told() {
    let site = Site::of(3).await;
    site.name_owners(&[]).await;
    let cookies = [site.sign_in("ann").await, site.sign_in("bob").await];
    let mut winners = Vec::new();
    for version in 0..10 {
        let add = async |owner: usize| {
            let repository = format!("payments/r{version}-{owner}");
            let form = format!("action=member&version={version}&users=kim&rights=reader&repositories={repository}");
            (site.submit(owner + 1, &cookies[owner], "namespaces/payments/members", &form).await, repository)
        };
        let mut answers = <[_; 2]>::from(tokio::join!(add(0), add(1)));
        answers.sort_by_key(|(answer, _)| answer.status);
        let [(won, winner), (lost, typed)] = answers;
        won.expect(303).unwrap();
        let page = String::from_utf8(lost.expect(412).unwrap().body.into()).unwrap();
        assert!(page.contains("else has changed") && page.contains(&typed), "{page}");
        winners.push([winner]);
    }
    let settings = site.own("GetNamespace", json!({})).await;
    assert_eq!(column(&settings["document"]["rules"], "repositories"), json!(winners));
    site.cluster.wait_equal_hash().await;
}

#[tokio::test]
async fn the_robot_of_a_member_has_only_their_rights_and_passes_on_by_a_rotation() {
    let site = Site::of(1).await;
    site.name_owners(&[]).await;
    let text = "rules: [{repositories: 'payments/**', users: [kim, ann], rights: [push, manage]}]";
    site.own("ApplyNamespace", json!({"text": text, "replaces": 0})).await;
    let create = |allow: Value| site.operate("kim", "CreateRobot", json!({"name": "ci", "allow": allow}));
    assert!(create(json!(["payments/**:push", "platform/**:pull"])).await.status.is_client_error());
    create(json!(["payments/**:push"])).await.expect(200).unwrap();
    let warnings = async || site.own("PlanNamespace", json!({"text": "rules: []"})).await["warnings"].to_string();
    assert!(warnings().await.contains("must rotate its secret"));
    parse(site.operate("bob", "RotateRobot", json!({"name": "ci"})).await);
    assert_eq!(warnings().await, "[]");
    site.operate("bob", "CreateRobot", json!({"name": "git", "allow": ["payments/**:own"]})).await.expect(403).unwrap();
}

#[tokio::test]
async fn a_webhook_gets_its_own_events_and_reaches_only_allowed_hosts() {
    let accept = |_| async { reply(200, &[], "") };
    let (allowed, forbidden) = (Mock::start(accept).await.unwrap(), Mock::start(accept).await.unwrap());
    let redirect =
        Mock::start(|asked| std::future::ready(reply(307, &[("location", asked.uri().query().unwrap())], "")))
            .await
            .unwrap();
    let (good, dead) =
        (Receiver::start(|| Reaction::Accept).await.unwrap(), Receiver::start(|| Reaction::Ignore).await.unwrap());
    let [good_url, dead_url] = [&good, &dead].map(|receiver| format!("http://{}", receiver.address));
    let site = Site::of(1).await;
    site.name_owners(&[]).await;
    let add = async |name: &str, url: &str, events: &[&str]| {
        let request =
            json!({"namespace": "payments", "name": name, "url": url, "authorization": "hush", "events": events});
        site.operate("bob", "AddWebhook", request).await.status
    };
    assert_eq!(add("good", &good_url, &[]).await, 400);
    site.name_owners(&[&good_url, &dead_url, &redirect.url, &allowed.url]).await;
    for (name, target, is_accepted) in [("in", &allowed, true), ("out", &forbidden, false)] {
        assert_eq!(add(name, &format!("{}/hush?{}/", redirect.url, target.url), &["delete"]).await, 200);
        assert_eq!(site.own("TestWebhook", json!({ "name": name })).await["accepted"], is_accepted);
    }
    assert_eq!([&redirect, &allowed].map(|mock| header(&mock.seen()[0], "authorization").to_owned()), ["hush", ""]);
    assert!(forbidden.seen().is_empty());

    let text = "quotas: [{namespace: payments, bytes: 100000}]\ntrust: [{repositories: 'payments/**', severity: high, unscanned: allow}]";
    site.own("ApplyNamespace", json!({"text": text, "replaces": 0})).await;
    assert_eq!(add("dead", &dead_url, &[]).await, 200);
    assert_eq!(add("good", &good_url, &["push", "quota", "finding", "blocked"]).await, 200);
    for name in ["payments", "payments2/api", "web/payments/api"] {
        site.image(name, "v1", "amd64", 1).await;
    }
    let image = site.image("payments/api", "v1", "amd64", 36_000).await;
    let node = &site.cluster.nodes[0];
    crate::access::apply(node, node.ask(&["policy", "get"]).await.replacen("own]", "own, scan]", 1)).await;
    let finding =
        json!({"id": "CVE-2099-0001", "package": "zlib", "installed": "1", "severity": "high", "fixed": null});
    let report = json!({"digest": image["digest"], "database": "2025-01-01", "findings": [finding]});
    let path = format!("/api/v1/scans/payments/api@{}", image["digest"].as_str().unwrap());
    parse(site.send("ann", Method::POST, &path, "application/json", report.to_string()).await);
    wait_for("four events", LIMIT, || async { (good.deliveries().len() >= 4).then_some(()) }).await;
    let events: Vec<_> = good
        .deliveries()
        .iter()
        .map(|it| format!("{} {}", it.text("/action"), it.text("/target/repository")))
        .collect();
    assert_eq!(events, ["push", "quota", "finding", "blocked"].map(|action| format!("{action} payments/api")));

    site.name_owners(&[]).await;
    assert_eq!(site.own("TestWebhook", json!({"name": "good"})).await["accepted"], false);
    let shown = [site.own("ListWebhooks", json!({})).await, site.own("GetActivity", json!({})).await];
    assert!(!format!("{shown:?}{}", node.log_text()).contains("hush"));
    assert_eq!(shown[0][0]["added_by"], "bob");
    node.wait_healthy().await;
}

#[tokio::test]
async fn a_restore_keeps_the_settings_but_not_the_secrets_of_webhooks() {
    let receiver = Mock::start(|_| async { reply(200, &[], "") }).await.unwrap();
    let mut site = Site::of(1).await;
    site.name_owners(&[&receiver.url]).await;
    site.image("payments/api", "v1", "amd64", 1).await;
    let text = "# ours\nrules: [{repositories: 'payments/**', users: kim, rights: pull}]";
    site.own("ApplyNamespace", json!({"text": text, "replaces": 0})).await;
    let webhook = json!({"name": "chat", "url": format!("{}/hush", receiver.url)});
    site.own("AddWebhook", webhook.clone()).await;
    let settings =
        async |site: &Site| [site.own("GetNamespace", json!({})).await, site.own("GetActivity", json!({})).await];
    let before = settings(&site).await;
    site.cluster.nodes[0].stop().await.unwrap();
    site.cluster.wipe(0).unwrap();
    let (code, printed) = site.cluster.nodes[0].command("restore", &[]).await;
    assert!(code == 0 && printed.contains("payments  chat"), "{printed}");
    let site = site.start().await;
    assert_eq!(settings(&site).await, before);
    site.send("kim", Method::GET, "/v2/payments/api/manifests/v1", "", "").await.expect(200).unwrap();
    assert!(site.own("ListWebhooks", json!({})).await[0]["problem"].as_str().unwrap().contains("restore"));
    site.own("AddWebhook", webhook).await;
    assert_eq!(site.own("TestWebhook", json!({"name": "chat"})).await["accepted"], true);
}
