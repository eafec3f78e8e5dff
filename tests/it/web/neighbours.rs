//! An owner stays within the operator's limits, and neither slows down nor sees other teams.

use super::*;
use flotilla_tests::mock::{Mock, reply};
use futures_util::{StreamExt as _, stream::FuturesUnordered};

/// One node, on which bob owns `payments`.
async fn site_with_owners(origins: &[&str]) -> Site {
    let site = Site::of(1).await;
    site.name_owners(origins).await;
    site
}

#[tokio::test]
async fn the_mistakes_of_a_document_do_not_repeat_all_its_keys() {
    let site = site_with_owners(&[]).await;
    let keys = Value::from_iter((0..100).map(|number| (format!("{number:k>300}"), "x")));
    let trust = json!([{"repositories": "payments/api", "signedby": vec!["s".repeat(300); 100]}]);

    let plan = site.own("PlanNamespace", json!({"text": json!({"keys": keys, "trust": trust}).to_string()})).await;
    let mistakes = plan["mistakes"].as_array().unwrap();
    assert!(!mistakes.is_empty());
    assert!(mistakes.iter().all(|mistake| mistake["fix"].as_str().unwrap().len() < 600));
}

#[tokio::test]
async fn a_document_with_odd_characters_can_be_read_back() {
    let site = site_with_owners(&[]).await;
    let text = r#"exceptions: [{repositories: 'payments/**', finding: CVE-2099-0001, until: 2099-01-01, reason: "a\u0092\u007f\uffffb"}]"#;
    site.own("ApplyNamespace", json!({"text": text, "replaces": 0})).await;

    let settings = site.own("GetNamespace", json!({})).await;
    assert_eq!(settings["document"]["exceptions"][0]["reason"], "a\u{92}\u{7f}\u{ffff}b");
}

#[tokio::test]
async fn tests_of_a_silent_webhook_leave_room_for_other_owners() {
    let silent = Mock::start(|_| std::future::pending()).await.unwrap();
    let site = site_with_owners(&[&silent.url]).await;
    site.own("AddWebhook", json!({"name": "ci", "url": silent.url})).await;

    let test = |_| site.operate("bob", "TestWebhook", json!({"namespace": "payments", "name": "ci"}));
    let mut tests: FuturesUnordered<_> = (0..80).map(test).collect();
    tests.next().await.unwrap().expect(429).unwrap();

    site.operate("ann", "GetNamespace", json!({"namespace": "web"})).await.expect(200).unwrap();
}

#[tokio::test]
async fn an_undo_needs_room_for_what_it_restores() {
    let site = site_with_owners(&[]).await;
    let retention = "retention: [{repositories: 'payments/**', tags: '*', last: 1}]";
    let plan = site.own("PlanNamespace", json!({"text": retention})).await;
    site.own("ApplyNamespace", json!({"text": retention, "replaces": 0, "removes": plan["removals"]["number"]})).await;
    let subject = site.image("payments/api", "v1", "amd64", 30_000).await;
    let sbom = site.blob("payments/api", "text/spdx", vec![3; 10_000]).await;
    site.manifest("payments/api", "", json!({"config": sbom, "layers": [], "subject": subject})).await;
    site.image("payments/api", "v2", "amd64", 40_001).await;
    let used = wait_for("the removal", LIMIT, || async {
        site.own("GetNamespace", json!({})).await["used"].as_u64().filter(|used| *used < 70_000)
    })
    .await;

    // The SBOM needs room, too. The layer that both images share needs none.
    for (replaces, room, status) in [(1, 39_999, 413), (2, 40_001, 200)] {
        let text = format!("quotas: [{{namespace: payments, bytes: {}}}]", used + room);
        site.own("ApplyNamespace", json!({"text": text, "replaces": replaces})).await;
        site.operate("bob", "UndoRun", json!({"run": 1})).await.expect(status).unwrap();
    }
}

#[tokio::test]
async fn concurrent_undeletes_do_not_get_the_same_room() {
    let site = site_with_owners(&[]).await;
    let names = Vec::from_iter((0..8).map(|number| format!("payments/app{number}")));
    let mut size = 0;
    for name in &names {
        site.image(name, "v1", "amd64", 30_000).await;
        size = site.own("GetNamespace", json!({})).await["used"].as_u64().unwrap();
        site.cluster.nodes[0].ask(&["repository", "delete", name]).await;
    }
    let room_for_one = format!("quotas: [{{namespace: payments, bytes: {}}}]", size * 3 / 2);
    site.own("ApplyNamespace", json!({"text": room_for_one, "replaces": 0})).await;

    let undelete = |name| site.operate("bob", "UndeleteRepository", json!({"name": name}));
    let answers = futures_util::future::join_all(names.iter().map(undelete)).await;
    let mut statuses = Vec::from_iter(answers.iter().map(|answer| answer.status.as_u16()));
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 413, 413, 413, 413, 413, 413, 413]);
}

#[tokio::test]
async fn answers_about_access_show_an_owner_no_names_of_other_teams() {
    let site = Site::of(1).await;
    let node = &site.cluster.nodes[0];
    let policy = json!({"rules": [
        {"repositories": ["payments/**", "merger/**"], "users": "ann", "rights": "own"},
        {"repositories": "payments/**", "users": "bob", "rights": "own"},
    ]});
    crate::access::apply(node, policy.to_string()).await;
    for allow in ["merger/**:push", "payments/**:push"] {
        parse(site.operate("ann", "CreateRobot", json!({"name": "ci", "allow": [allow]})).await);
    }

    let check = |user: &str| {
        ("CheckAccess", json!({"repository": "payments/api", "user": user, "action": "pull", "groups": []}))
    };
    for (operation, request) in [("ListAccess", json!({"repository": "payments/api"})), check("ann"), check("ci")] {
        let answer = parse(site.operate("bob", operation, request).await).to_string();
        assert!(answer.contains("payments/**") && !answer.contains("merger"), "{answer}");
    }
    assert!(node.ask(&["access", "who", "payments/api", "--json"]).await.contains("merger/**"));
}

#[tokio::test]
async fn a_blocked_chart_shows_no_values() {
    let site = site_with_owners(&[]).await;
    site.image("payments/api", "v1", "amd64", 1).await;
    let path = site.write_markdown().await;
    let digest = path.split_once('@').unwrap().1;
    let chart = || site.operate("bob", "GetChart", json!({"image": "payments/chart:1.0.0"}));
    chart().await.expect(200).unwrap();

    let text = json!({"blocked": [{"digest": digest, "reason": "a leaked key"}]}).to_string();
    site.own("ApplyNamespace", json!({"text": text, "replaces": 0})).await;
    let refusal = chart().await.expect(403).unwrap();
    assert!(String::from_utf8_lossy(&refusal.body).contains("a leaked key"));
}

#[tokio::test]
async fn a_webhook_waits_as_long_as_its_receiver_asks() {
    let chat = Mock::start(|_| async { reply(429, &[("retry-after", "4")], "") }).await.unwrap();
    let site = site_with_owners(&[&chat.url]).await;
    site.own("AddWebhook", json!({"name": "chat", "url": chat.url, "events": ["push"]})).await;

    let began = std::time::Instant::now();
    site.image("payments/api", "v1", "amd64", 1).await;
    for attempt in ["the first attempt", "the second attempt"] {
        wait_for(attempt, LIMIT, || async { chat.seen().pop() }).await;
    }
    assert!(began.elapsed() >= Duration::from_secs(4));
}

#[tokio::test]
async fn a_block_names_the_webhooks_and_documents_that_stay() {
    let chat = Mock::start(|_| async { reply(200, &[], "") }).await.unwrap();
    let site = site_with_owners(&[&chat.url]).await;
    site.own("AddWebhook", json!({"name": "chat", "url": chat.url})).await;
    let text = "rules: [{repositories: 'payments/**', users: kim, rights: push}]";
    site.own("ApplyNamespace", json!({"text": text, "replaces": 0})).await;

    for (user, expected) in [("bob", [true, false]), ("kim", [false, true]), ("eve", [false, false])] {
        let page = site.cluster.nodes[0].ask(&["account", "block", user]).await;
        let found = ["webhook confirm payments chat", "namespace get payments"].map(|command| page.contains(command));
        assert_eq!(found, expected, "{page}");
    }
}
