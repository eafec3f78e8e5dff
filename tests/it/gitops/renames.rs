//! `flotillactl repository rename` and `namespace rename`.

use super::*;

/// Pulls with a token that was asked for by this name, as docker does.
async fn pull_with_token(node: &Node, name: &str, repository: &str, rest: &str) -> u16 {
    let path = format!("/auth/token?scope=repository:{repository}:pull");
    let answer: Value = serde_json::from_slice(&get(node, &user(name), &path).await.body).unwrap();
    let bearer = format!("Bearer {}", answer["token"].as_str().unwrap());
    get(node, &bearer, &format!("/v2/{repository}/{rest}")).await.status.as_u16()
}

#[tokio::test]
async fn a_repository_keeps_its_past_and_its_old_name_follows_the_new_permissions() {
    let site = Site::with_team(3).await;
    site.write("teams/shop.yml", "owners: [carol]");
    site.apply("").await;
    let digest = site.push(&user("ann"), "pay/api", "v1").await;
    site.push(&user("ann"), "pay/api", "old").await;
    site.ok("delete pay/api:old").await;
    let pushed = site.ask("admin", "Inspect", json!({"image": "pay/api:v1"})).await["pushed"].clone();

    site.fails("repository rename pay/api shop/api", "add --yes").await;
    site.ok("repository rename pay/api shop/api --yes").await;
    assert_eq!(site.ask("carol", "Inspect", json!({"image": "shop/api:v1"})).await["pushed"], pushed);
    site.ok("undelete shop/api:old").await;
    assert_eq!(site.ask("admin", "GetNamespace", json!({"namespace": "pay"})).await["used"], 0);

    let config = digest_of(json!({"tag": "v1"}).to_string().as_bytes());
    for node in &site.cluster.nodes {
        for rest in ["manifests/v1", &format!("manifests/{digest}"), &format!("blobs/{config}"), "tags/list"] {
            assert_eq!(pull_with_token(node, "carol", "pay/api", rest).await, 200, "{rest}");
            assert_eq!(pull_with_token(node, "bob", "pay/api", rest).await, 401, "{rest}");
        }
    }
    let stranger = get(site.node(), &user("auditor"), "/v2/pay/api/manifests/v1").await;
    assert!(stranger.status == 401 && !format!("{stranger:?}").contains("shop"));
    let push = site.send(&user("ann"), Method::POST, "/v2/pay/api/blobs/uploads/", "text/plain", String::new()).await;
    assert!(String::from_utf8_lossy(&push.expect(403).unwrap().body).contains("renamed to shop/api"));

    // The way back frees the old name at once.
    site.ok("repository rename shop/api pay/api --forward 0 --yes").await;
    site.push(&user("ann"), "pay/api", "v2").await;
    assert_eq!(site.pull(&user("carol"), "shop/api", "v1").await, 404);
    site.ok("verify").await;
    site.cluster.wait_equal_hash().await;
}

#[tokio::test]
async fn a_namespace_moves_with_its_team() {
    let site = Site::with_team(1).await;
    let more = "immutable: [{repositories: ['pay/**'], tags: ['v*']}]\nrobots: {ci: {allow: ['pay/**:pull,push']}}\n";
    site.write("teams/pay.yml", format!("{PAY}{more}"));
    site.write("robots.yml", "mirror: {allow: ['pay/**:pull']}");
    site.apply("").await;
    site.ok("webhook add pay chat https://hooks.example.com/chat --event finding").await;
    site.push(&user("ann"), "pay/api", "v1").await;
    site.push(&user("ann"), "pay/gone", "latest").await;
    site.ok("repository delete pay/gone --yes").await;
    let settings_of = async |namespace: &str| {
        let text = site.ok(&format!("namespace get {namespace}")).await;
        Vec::from_iter(text.lines().filter(|line| !line.starts_with("version:"))).join("\n")
    };
    let settings = settings_of("pay").await;

    site.ok("namespace create shop --owner carol").await;
    site.fails("namespace rename pay shop --yes", "is in use").await;
    site.ok("namespace rename pay cash --yes").await;

    assert_eq!(settings_of("cash").await, settings.replace("pay", "cash"));
    site.fails("namespace show pay", "there is no namespace").await;
    assert!(site.ok("webhook list cash").await.contains("chat"));
    assert!(site.ok("namespace activity cash").await.contains("pay/api:v1"));
    site.ask("ann", "UndeleteRepository", json!({"name": "cash/gone"})).await;
    for login in [user("bob"), site.robot("pay/ci"), site.robot("mirror")] {
        for repository in ["pay/api", "cash/api"] {
            assert_eq!(site.pull(&login, repository, "v1").await, 200, "{repository}");
        }
    }
    site.push(&site.robot("pay/ci"), "cash/api", "v2").await;
    site.ok("verify").await;

    // The directory still has the file of the old name.
    site.fails("config plan ./registry", "teams/pay.yml:1: the namespace pay was renamed to cash").await;
}

#[tokio::test]
async fn a_confirmed_plan_is_refused_once_it_has_changed() {
    let site = Site::with_team(1).await;
    site.push(&user("ann"), "pay/api", "v1").await;
    let previewed = async |operation: &str, mut request: Value| {
        request["dry_run"] = true.into();
        request["plan"] = site.ask("admin", operation, request.clone()).await["plan"].clone();
        request["dry_run"] = false.into();
        request
    };
    let deletion = ("DeleteNamespace", json!({"namespace": "pay"}));
    let transfer = ("TransferNamespace", json!({"namespace": "pay", "owners": ["carol"]}));
    let handover = ("TransferNamespace", json!({"namespace": "pay", "owners": ["carol"], "keep_team": true}));
    let namespace_rename = ("RenameNamespace", json!({"from": "pay", "to": "cash"}));
    let repository_rename = ("RenameRepository", json!({"from": "pay/api", "to": "pay/web"}));
    fs::write(site.path("names.yml"), POLICY.replace("base/**", "pay/api")).unwrap();

    for (command, affected) in [
        ("robot create pay/ci --allow pay/**:pull", vec![&deletion, &transfer, &handover, &namespace_rename]),
        ("webhook add pay chat https://hooks.example.com/chat --event finding", vec![&deletion, &transfer, &handover]),
        ("repository rename pay/api pay/app --forward 0 --yes", vec![&deletion, &namespace_rename]),
        ("repository rename pay/app pay/api --forward 0 --yes", vec![]),
        ("policy apply ./names.yml", vec![&repository_rename]),
    ] {
        let mut confirmations = Vec::new();
        for (operation, request) in affected {
            confirmations.push((*operation, previewed(operation, request.clone()).await));
        }
        site.ok(command).await;
        for (operation, confirmation) in confirmations {
            let (status, answer) = site.call("admin", operation, confirmation).await;
            assert_eq!(status, 412, "{operation} after {command}: {answer}");
        }
    }

    let kept = site.ok("namespace transfer pay --owner carol --keep-team --dry-run").await;
    assert!(kept.contains("rotate them: pay/ci") && kept.contains("chat (https://hooks.example.com"), "{kept}");

    let (operation, request) = deletion;
    let deleted = site.ask("admin", operation, previewed(operation, request).await).await;
    assert_eq!(deleted["changes"][0], "- namespace pay");
}

#[tokio::test]
async fn a_rename_that_would_expose_tags_to_deletion_is_refused() {
    let site = Site::with_team(1).await;
    let rules = "immutable: [{repositories: ['pay/api'], tags: [v1]}]\nretention: [{repositories: ['tmp/**'], tags: ['*'], last: 1}]\n";
    site.write("policy.yml", format!("{POLICY}{rules}"));
    site.apply("").await;
    for (repository, tag) in [("pay/api", "v1"), ("pay/web", "v1"), ("pay/web", "v2")] {
        site.push(&user("ann"), repository, tag).await;
    }

    site.fails("repository rename pay/api pay/gateway --yes", "pay/gateway:v1 would not be").await;
    site.fails("repository rename pay/web tmp/web --yes", "retention would remove").await;
    site.fails("repository rename pay/web pay/api --yes", "already").await;

    let digest = site.push(&user("ann"), "pay/bad", "v1").await;
    let trust = "trust: [{repositories: [pay/web], severity: high}]";
    site.write("teams/pay.yml", format!("{PAY}blocked: [{{digest: '{digest}', reason: malware}}]\n{trust}"));
    site.apply("").await;
    site.fails("repository rename pay/bad shop/bad --yes", "is blocked, but would not be").await;
    site.fails("repository rename pay/web pay/site --yes", "a trust rule for pay/web").await;
    site.write("teams/pay.yml", PAY);
    site.apply("").await;
    assert_eq!(site.pull(&user("ann"), "pay/web", "v1").await, 200);
}

#[tokio::test]
async fn a_forward_never_ends_at_a_free_name() {
    let site = Site::with_team(1).await;
    site.push(&user("ann"), "pay/first", "v1").await;
    site.ok("repository rename pay/first pay/second --yes").await;
    site.ok("repository rename pay/second pay/third --forward 0 --yes").await;

    assert_eq!(site.pull(&user("bob"), "pay/first", "v1").await, 200);
    let push =
        site.send(&user("ann"), Method::POST, "/v2/pay/second/blobs/uploads/", "text/plain", String::new()).await;
    assert_eq!(push.status, 403);
}

#[tokio::test]
async fn a_repository_does_not_leave_the_rule_that_replicates_it() {
    let site = Site::with_team(1).await;
    site.write("replication.yml", "- {name: west, to: 'http://127.0.0.1:1', repositories: ['pay/**'], deletes: true}");
    site.apply("").await;
    site.push(&user("ann"), "pay/api", "v1").await;

    site.fails("repository rename pay/api shop/api --yes", "the replication rule west copies pay/api").await;
    site.fails("namespace rename pay shop --yes", "the replication rule west copies pay/api").await;
    site.ok("repository rename pay/api pay/gateway --yes").await;
}
