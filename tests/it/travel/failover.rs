//! Moves of the home, and the runbook in `docs/second-site.md`.

use super::*;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_proto::{
    oci::Digest,
    wire::{metadata::Replicated, site},
};
use flotilla_tests::{containerd::Containerd, images::Layout};
use prost::Message as _;

#[tokio::test]
async fn a_planned_move_loses_no_push_in_either_direction() {
    let west = alone().await;
    let east = with_rules(1, to(&west.nodes[0].http, json!({"failover": true}))).start().await.unwrap();
    until_idle(&east.nodes[0]).await;
    let mut accepted = Vec::new();
    for (home, standby) in [(&east, &west), (&west, &east)] {
        let refusal = standby.client().push_image("app", "early", "early").await.unwrap_err();
        assert!(format!("{refusal:#}").contains("this site is the standby"), "{refusal:#}");
        let cluster: Value =
            serde_json::from_slice(&standby.client().get("/api/v1/cluster").await.unwrap().body).unwrap();
        assert_eq!(cluster["sites"][0]["role"], "standby");
        let page = standby.client().get("/ui/-/cluster").await.unwrap().body;
        assert!(String::from_utf8_lossy(&page).contains("flotillactl replication takeover west"));
        let pushes = async {
            loop {
                let tag = format!("v{:05}", accepted.len());
                match home.client().push_image("app", &tag, &tag).await {
                    Ok(_) => accepted.push(tag),
                    Err(refusal) => return assert!(format!("{refusal:#}").contains("home"), "{refusal:#}"),
                }
            }
        };
        let takeover = async {
            let before = names(&home.client(), "app").await.len();
            wait_for("pushes", LIMIT, || async {
                (names(&home.client(), "app").await.len() > before + 3).then_some(())
            })
            .await;
            let ended = standby.nodes[0].operate(&["replication", "takeover", "west"], LIMIT).await.unwrap();
            assert!(ended.status.success(), "{ended:?}");
            names(&standby.client(), "app").await
        };
        let ((), at_the_move) = tokio::join!(pushes, takeover);
        assert_eq!(at_the_move, accepted);
        assert_eq!(until_idle(&east.nodes[0]).await["reported"], 0);
    }
}

#[tokio::test]
async fn a_tag_that_was_undeleted_stays_at_the_new_home() {
    let west = alone().await;
    let east = with_rules(1, to(&west.nodes[0].http, json!({"failover": true}))).start().await.unwrap();
    for site in [&east, &west] {
        keep(&site.nodes[0], json!({"retention": [{"repositories": ["app"], "tags": ["*"], "last": 1}]})).await;
    }
    for tag in ["v1", "v2"] {
        east.client().push_image("app", tag, tag).await.unwrap();
    }
    until_names(&east.client(), "app", &["v2"]).await;
    east.nodes[0].ask(&["undelete", "app:v1"]).await;
    compared(&east.nodes[0]).await;
    west.nodes[0].ask(&["replication", "takeover", "west", "--force"]).await;
    west.client().push_image("app", "v3", "v3").await.unwrap();
    for site in [&west, &east] {
        until_names(&site.client(), "app", &["v1", "v3"]).await;
    }
}

#[tokio::test]
async fn a_returning_home_keeps_its_last_revocations_until_an_operator_decides() {
    let policy = json!({"admins": ["robot:east"]});
    let west = alone().await;
    keep(&west.nodes[0], policy.clone()).await;
    let password = robot(&west.nodes[0], "east", "**:pull,push,delete,scan").await;
    let line = Relay::start(&west.nodes[0].http).await.unwrap();
    let rule = to(&line.listen, json!({"failover": true, "access": true, "username": "east", "password": password}));
    let mut east = with_rules(1, rule).start().await.unwrap();
    keep(&east.nodes[0], policy).await;
    robot(&east.nodes[0], "leaked", "**:pull").await;
    compared(&east.nodes[0]).await;
    let has_robot = async |site: &Cluster| site.nodes[0].ask(&["robot", "list"]).await.contains("leaked");
    assert!(has_robot(&west).await);

    line.set(Line::Cut);
    east.nodes[0].ask(&["robot", "delete", "leaked"]).await;
    west.nodes[0].ask(&["replication", "takeover", "west", "--force"]).await;
    line.set(Line::FAST);
    let rule = until_rule(&east.nodes[0], "a held copy", |rule| rule["held"] == 1).await;
    assert!(rule["problem"].to_string().contains("robot leaked only at the home"), "{rule}");
    assert!(!has_robot(&east).await);
    west.nodes[0].ask(&["robot", "delete", "leaked"]).await;
    compared(&east.nodes[0]).await;

    // A rule that has left the configuration is not up to date.
    east.nodes[0].kill();
    let config = std::fs::read_to_string(&east.nodes[0].config).unwrap();
    let others: Vec<&str> = config.lines().filter(|line| !line.starts_with("replication:")).collect();
    std::fs::write(&east.nodes[0].config, others.join("\n")).unwrap();
    east.restart(0).await.unwrap();
    let is_named = |rule: &Value| rule["problem"].to_string().contains("does not run");
    assert_ne!(until_rule(&east.nodes[0], "a problem", is_named).await["waiting"], 0);
}

#[tokio::test]
async fn a_home_that_returns_empty_does_not_become_the_home_again() {
    let (west, empty) = tokio::join!(alone(), alone());
    let mut east = with_rules(1, to(&west.nodes[0].http, json!({"failover": true}))).start().await.unwrap();
    east.client().push_image("app", "v1", "v1").await.unwrap();
    compared(&east.nodes[0]).await;
    west.nodes[0].ask(&["replication", "takeover", "west", "--force"]).await;
    until_rule(&east.nodes[0], "a standby", |rule| rule["direction"] == "from").await;

    east.nodes[0].kill();
    let config = std::fs::read_to_string(&east.nodes[0].config).unwrap();
    std::fs::write(&east.nodes[0].config, config.replace(&west.nodes[0].http, &empty.nodes[0].http)).unwrap();
    east.restart(0).await.unwrap();
    until_rule(&east.nodes[0], "a refusal", |rule| rule["problem"].to_string().contains("has lost its data")).await;
    east.nodes[0].ask(&["replication", "takeover", "west", "--force"]).await;
    until_names(&empty.client(), "app", &["v1"]).await;
}

#[tokio::test]
async fn only_the_account_of_a_rule_writes_in_its_name() {
    let west = alone().await;
    keep(&west.nodes[0], json!({})).await;
    let password = robot(&west.nodes[0], "east", "**:pull,push,delete,scan").await;
    let rule = to(&west.nodes[0].http, json!({"failover": true, "username": "east", "password": password}));
    let east = with_rules(1, rule).start().await.unwrap();
    let digest = east.client().push_image("app", "v1", "v1").await.unwrap();
    compared(&east.nodes[0]).await;
    let status: Value = serde_json::from_str(&west.nodes[0].ask(&["replication", "status", "--json"]).await).unwrap();
    let pairing = status["sites"][0]["id"].as_str().unwrap();

    // The policy lets everybody push and delete.
    let stranger = west.client();
    let image = stranger.get("/v2/app/manifests/v1").await.unwrap();
    let headers = [("content-type", image.header("content-type")), ("flotilla-site", &format!("{pairing} 0"))];
    let push = stranger.send_body(Method::PUT, "/v2/app/manifests/v2", &headers, full(image.body.clone())).await;
    push.unwrap().expect(403).unwrap();

    let removal = site::Request {
        kind: Some(site::request::Kind::Remove(site::Remove {
            repository: "app".to_owned(),
            reference: "v1".to_owned(),
            digest: digest.parse::<Digest>().unwrap().to_bytes().into(),
            withdrawal: true,
        })),
        site: "other".to_owned(),
        replicated: Some(Replicated { pairing: pairing.to_owned(), ..Default::default() }),
    };
    let body = full(removal.encode_to_vec().into());
    let login = format!("other:{}", robot(&west.nodes[0], "other", "**:pull,push,delete").await);
    let basic = format!("Basic {}", STANDARD.encode(login));
    let headers = [("authorization", basic.as_str()), ("flotilla-pushed", "?")];
    let answer = stranger.send_body(Method::POST, "/v2/_flotilla/site", &headers, body).await;
    answer.unwrap().expect(409).unwrap();
    assert_eq!(names(&stranger, "app").await, ["v1"]);
}

#[tokio::test]
#[ignore = "needs root, containerd"]
async fn the_runbook_for_a_lost_site_starts_a_pinned_deployment_with_the_old_pull_secret() {
    let book = book();
    let west = alone().await;
    let place = shell("", "");
    let at = async |node: &Node, script: &str| {
        place.set("FLOTILLA_DATA", &node.data.display().to_string());
        place.sh(script).await.unwrap()
    };
    std::fs::write(place.path("policy.yml"), book.block("site-policy")).unwrap();
    at(&west.nodes[0], book.block("site-account")).await;
    let line = Relay::start(&west.nodes[0].http).await.unwrap();
    let more = json!({"to": format!("http://{}", line.listen), "passwordfile": place.path("west-secret")});
    let mut east = with_rules(1, json!([with(book.yaml("site-rule")["replication"]["rules"][0].clone(), &more)]))
        .start()
        .await
        .unwrap();
    at(&east.nodes[0], "flotillactl policy apply policy.yml").await;
    let pull_secret = robot(&east.nodes[0], "kubernetes", "prod/**:pull").await;
    let login = STANDARD.encode(format!("ci:{}", robot(&east.nodes[0], "ci", "prod/**:pull,push").await));
    let [east_host, west_host] = [&east, &west].map(|site| site.nodes[0].http.clone());
    // As podman stores the login for a namespace.
    let logins = json!({"auths": {format!("{east_host}/prod"): {"auth": login}, &west_host: {"auth": login}}});
    std::fs::write(place.path("docker/config.json"), logins.to_string()).unwrap();
    place.sh(ROOT).await.unwrap();
    let deployed =
        Layout::of_tar(&place.dir.path().join("deployed"), &place.dir.path().join("root.tar")).unwrap().digest;
    let [next, stranded, fix] = [(1, "next"), (2, "stranded"), (3, "fix")]
        .map(|(seed, name)| Layout::image(&place.dir.path().join(name), seed, &[100]).unwrap().digest);
    let push = async |image: &str, host: &str, tag: &str| {
        place.sh(&format!("flotillactl import {image} {host}/prod/api:{tag}")).await.unwrap()
    };

    line.set(Line::Cut);
    for (image, tag) in [("deployed", "main"), ("next", "main"), ("next", "withdrawn")] {
        push(image, &east_host, tag).await;
    }
    line.set(Line::FAST);
    compared(&east.nodes[0]).await;
    line.set(Line::Cut);
    push("stranded", &east_host, "main").await;
    east.nodes[0].kill();

    at(&west.nodes[0], book.block("site-lost")).await;
    let containerd = Containerd::start().await.unwrap();
    place.set("CONTAINERD_ADDRESS", &containerd.socket());
    let deploy = |host: &str| {
        let image = format!("{host}/prod/api@{deployed}");
        let start = Containerd::start_command(&image, "failover");
        format!(
            "ctr image pull --plain-http --snapshotter=native --user kubernetes:{pull_secret} {image} >/dev/null\n{start}"
        )
    };
    assert_eq!(place.sh(&deploy(&west_host)).await.unwrap(), "started\n");
    push("fix", &west_host, "fix").await;
    at(&west.nodes[0], "flotillactl delete prod/api:withdrawn; flotillactl robot delete kubernetes").await;

    line.set(Line::FAST);
    east.restart(0).await.unwrap();
    let is_settled = |rule: &Value| rule["direction"] == "from" && rule["held"] == 1 && rule["waiting"] == 1;
    until_rule(&east.nodes[0], "a standby with a held tag", is_settled).await;
    // A held item makes the exit code 1.
    let listed = at(&east.nodes[0], &format!("! {}", book.block("site-returns").trim())).await;
    assert!(
        listed.contains("prod/api:main") && listed.contains(&format!("source {next}, target {stranded}")),
        "{listed}"
    );
    at(&east.nodes[0], book.block("site-overwrite")).await;
    until_idle(&east.nodes[0]).await;
    let listed = at(&east.nodes[0], book.block("site-returns")).await;
    assert!(listed.contains(&format!("prod/api@{stranded}: only the target has")), "{listed}");
    at(&east.nodes[0], book.block("site-move")).await;
    until_idle(&east.nodes[0]).await;
    for site in [&east, &west] {
        let tags = at(&site.nodes[0], "flotillactl tags prod/api --json").await;
        assert!(tags.contains(&next) && tags.contains(&fix) && !tags.contains("withdrawn"), "{tags}");
    }
    assert!(place.sh(&deploy(&east_host)).await.unwrap_err().to_string().contains("401"));
    push("fix", &east_host, "main").await;
    containerd.stop().await.unwrap();
}
