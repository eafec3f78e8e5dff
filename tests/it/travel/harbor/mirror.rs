//! A rule with `from`, `untagged` and `deletes` keeps both sides equal, and deletes nothing in doubt.

use super::*;
use parking_lot::Mutex;
use std::sync::Arc;

/// A fault of the proxy in front of Harbor.
type Fault = fn(&Asked) -> Option<Reply>;

fn delete_at_harbor(source: &Source, repository: &str, reference: &str) -> String {
    source.harbor.edit(|state| {
        let repository = state.repository_mut(repository).unwrap();
        let digest = repository.artifact(reference).unwrap()["digest"].clone();
        repository.artifacts.retain(|artifact| artifact["digest"] != digest);
        digest.as_str().unwrap().to_owned()
    })
}

fn untagged_image(source: &Source, repository: &str) -> String {
    let mut artifacts = source.state.repository(repository).unwrap().artifacts.iter();
    artifacts.find(|artifact| artifact["tags"].is_null()).unwrap()["digest"].as_str().unwrap().to_owned()
}

/// The digests of the platforms and signatures of an image.
fn parts_at_harbor(source: &Source, repository: &str, tag: &str) -> Vec<String> {
    let image = source.state.repository(repository).unwrap().artifact(tag).unwrap();
    let digests = |list: &str, field: &'static str| {
        image[list].as_array().into_iter().flatten().map(move |part| part[field].as_str().unwrap().to_owned())
    };
    digests("references", "child_digest").chain(digests("accessories", "digest")).collect()
}

async fn pull_all(client: &Client, repository: &str, digests: &[String]) -> Vec<u16> {
    let mut statuses = Vec::new();
    for digest in digests {
        statuses.push(pull(client, repository, digest).await);
    }
    statuses
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn the_parts_of_a_deleted_image_go_to_the_trash_with_it_and_return_with_it() {
    const MULTI: &str = "pay/tools/multi";
    const SIGNED: &str = "pay/api";

    let source = Source::recorded().await;
    let platforms = parts_at_harbor(&source, MULTI, "v1");
    let signatures = parts_at_harbor(&source, SIGNED, "latest");
    let rule = json!([{
        "name": "harbor", "from": source.harbor.url, "username": READER, "password": READER_SECRET,
        "repositories": ["pay/**"], "untagged": true, "deletes": true,
    }]);
    let cluster = with_rules(1, rule).start().await.unwrap();
    let node = &cluster.nodes[0];
    let client = &node.client();
    compared(node).await;
    let parts = async || [pull_all(client, MULTI, &platforms).await, pull_all(client, SIGNED, &signatures).await];
    assert_eq!(parts().await, [[200; 2]; 2]);

    // Harbor deletes an image with its parts. If those counted like the three tags, the deletion limit would be exceeded.
    for (repository, tag, digests) in [(MULTI, "v1", &platforms), (SIGNED, "latest", &signatures)] {
        delete_at_harbor(&source, repository, tag);
        for digest in digests {
            delete_at_harbor(&source, repository, digest);
        }
    }
    compared(node).await;
    assert_eq!(parts().await, [[404; 2]; 2]);

    node.ask(&["undelete", &format!("{MULTI}:v1")]).await;
    node.ask(&["undelete", &format!("{SIGNED}:latest")]).await;
    assert_eq!(pull_all(client, MULTI, &platforms).await, [200; 2]);
    assert_eq!(pull(client, SIGNED, &signatures[0]).await, 200, "the signature that has a subject");

    // A comparison finds the parts that an interrupted deletion has left, except one that a client has tagged.
    let index = source.state.repository(MULTI).unwrap().artifact("v1").unwrap()["digest"].as_str().unwrap();
    let kept = client.get(&format!("/v2/{MULTI}/manifests/{}", platforms[0])).await.unwrap();
    let headers = [("content-type", kept.header("content-type"))];
    let path = format!("/v2/{MULTI}/manifests/ours");
    client.send_body(Method::PUT, &path, &headers, full(kept.body.clone())).await.unwrap().expect(201).unwrap();
    node.ask(&["delete", &format!("{MULTI}@{index}")]).await;
    compared(node).await;
    assert_eq!(pull_all(client, MULTI, &platforms).await, [200, 404]);
}

#[tokio::test]
async fn a_removed_rule_is_no_problem_and_continues_if_it_returns() {
    let broken = Mock::start(|_| async { reply(500, &[], "") }).await.unwrap();
    let rule = json!([{"name": "harbor", "from": broken.url, "repositories": ["app"]}]);
    let cluster = with_rules(1, rule).start().await.unwrap();
    let node = &cluster.nodes[0];
    until_rule(node, "a failure", |rule| rule["problem"].is_string()).await;
    node.ask(&["replication", "pause", "harbor"]).await;

    let with_rule = fs::read_to_string(&node.config).unwrap();
    let without_rule = with_rule.lines().filter(|line| !line.starts_with("replication:"));
    fs::write(&node.config, Vec::from_iter(without_rule).join("\n")).unwrap();
    until_printed(node, "replication status", "no replication rule runs here").await;
    node.ask(&["replication", "status"]).await;
    node.wait_healthy().await;

    fs::write(&node.config, with_rule).unwrap();
    assert_eq!(until_rule(node, "the rule to return", |_| true).await["paused"], true);
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_mirror_follows_deletions_through_the_trash_and_within_the_limit() {
    let source = Source::recorded().await;
    let fault: Arc<Mutex<Fault>> = Arc::new(Mutex::new(|_| None));
    let proxy = {
        let fault = fault.clone();
        let harbor = source.harbor.address.clone();
        Mock::start(move |asked| {
            let own = fault.lock()(&asked);
            let forwarded = forward(harbor.clone(), asked);
            async { if let Some(reply) = own { reply } else { forwarded.await } }
        })
    };
    let proxy = proxy.await.unwrap();
    let rule = json!([{
        "name": "harbor", "from": proxy.url, "username": READER, "password": READER_SECRET, "repositories": ["**"],
        "untagged": true, "deletes": true,
    }]);

    // Some tools tag an image with its own digest, which looks like a fallback tag of the referrers API.
    let digest_tag = source.harbor.edit(|state| {
        let artifacts = &mut state.repository_mut("ci/app").unwrap().artifacts;
        let image = artifacts.iter_mut().find(|image| image["tags"][0]["name"] == "build-4").unwrap();
        let mut tag = image["tags"][0].clone();
        tag["name"] = image["digest"].as_str().unwrap().replace(':', "-").into();
        image["tags"].as_array_mut().unwrap().push(tag.clone());
        tag["name"].as_str().unwrap().to_owned()
    });
    let store = Client::new([&source.store.listen]);
    let image = store.send_body(Method::GET, "/v2/ci/app/manifests/build-4", &[ACCEPT], empty()).await.unwrap();
    let headers = [("content-type", image.header("content-type"))];
    let path = format!("/v2/ci/app/manifests/{digest_tag}");
    store.send_body(Method::PUT, &path, &headers, full(image.body.clone())).await.unwrap().expect(201).unwrap();

    let cluster = with_rules(1, rule).start().await.unwrap();
    let node = &cluster.nodes[0];
    let client = &node.client();
    compared(node).await;

    // Harbor's catalog omits this repository, because it has no tags.
    let pinned = untagged_image(&source, "pay/pinned");
    assert_eq!(pull(client, "pay/pinned", &pinned).await, 200);
    client.push_image("ci/app", "ours", "pushed here").await.unwrap();
    let all = names(client, "ci/app").await;
    assert!(all.contains(&digest_tag), "{all:?}");

    let short_list: Fault =
        |asked| asked.uri().path().ends_with("/tags/list").then(|| reply(200, &[], r#"{"tags":[]}"#));
    *fault.lock() = short_list;
    compared(node).await;
    assert_eq!(names(client, "ci/app").await, all);

    let truncated: Fault =
        |asked| asked.uri().path().ends_with("/ci/repositories").then(|| reply(200, &[("x-total-count", "2")], "[]"));
    *fault.lock() = truncated;
    node.ask(&["replication", "run"]).await;
    until_rule(node, "the truncated list to be reported", |rule| rule.to_string().contains("X-Total-Count")).await;
    assert_eq!(names(client, "ci/app").await, all);
    *fault.lock() = |_| None;
    compared(node).await;

    let lost_route: Fault =
        |asked| asked.uri().path().starts_with("/v2/ci/").then(|| reply(404, &[], "default backend"));
    *fault.lock() = lost_route;
    node.ask(&["replication", "run"]).await;
    until_rule(node, "both repositories to fail", |rule| rule["failing"] == 2).await;
    assert_eq!(names(client, "ci/app").await, all);
    *fault.lock() = |_| None;

    let build = delete_at_harbor(&source, "ci/app", "build-4");
    let deployed = delete_at_harbor(&source, "pay/api", &untagged_image(&source, "pay/api"));
    source
        .harbor
        .edit(|state| state.project_mut("pay").unwrap().repositories.retain(|it| it.name != "pay/tools/multi"));
    compared(node).await;
    assert_eq!(names(client, "ci/app").await, ["build-1", "build-2", "build-3", "ours"]);
    assert_eq!(names(client, "pay/tools/multi").await, [""; 0]);
    assert_eq!([pull(client, "ci/app", &build).await, pull(client, "pay/api", &deployed).await], [404; 2]);
    assert_has(&node.ask(&["trash", "ci/app"]).await, &["build-4", &build[7..19]]);

    // Somebody empties Harbor. Four deletions are done, and five need no confirmation.
    source.harbor.edit(|state| state.projects.iter_mut().for_each(|project| project.repositories.clear()));
    node.ask(&["replication", "run"]).await;
    let stopped = until_rule(node, "all deletions to wait", |rule| {
        // A signature tag waits with its image, but does not count.
        let stopped = rule["stopped_deletes"].as_u64().unwrap();
        stopped >= 15 && rule["waiting"] == stopped + 1
    });
    stopped.await;

    node.ask(&["replication", "run", "harbor", "--delete"]).await;
    until_names(client, "ci/app", &["ours"]).await;
    until_idle(node).await;
    assert_eq!(pull(client, "pay/pinned", &pinned).await, 404);
}
