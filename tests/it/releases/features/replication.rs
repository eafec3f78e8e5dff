//! A paused replication rule that has copied two tags. One copy and one deletion are pending.

use super::*;
use flotilla_tests::mock::{Asked, Reply, forward};

const REPOSITORY: &str = "shared/app";

/// The section `replication` of a node. The stored progress is valid only with these settings.
pub(super) fn settings() -> Value {
    json!({"rules": [{"name": "west", "to": "http://west.test", "repositories": ["shared/**"], "deletes": true}]})
}

/// Passes a request on to the target. Its tag `deleted` gets a time before the golden data, because a deletion spares newer tags.
pub(super) async fn forward_to_target(address: String, request: Asked) -> Reply {
    // As a target of the same release would answer.
    if request.uri().path().contains("/_flotilla/") {
        return flotilla_tests::mock::reply(404, &[], "");
    }
    let is_deleted_tag = request.uri().path().ends_with("/manifests/deleted");
    let mut reply = forward(address, request).await;
    if is_deleted_tag {
        reply.headers_mut().insert("flotilla-pushed", "2025-01-01T00:00:00Z".parse().unwrap());
    }
    reply
}

async fn until_waiting(site: &Site, tasks: u64) {
    site.until("replication status", |status| status["rules"][0]["waiting"] == tasks).await;
}

/// Pushes a tag, and waits until the target has it and no task is left.
async fn replicate(site: &Site, tag: &str) {
    site.push(REPOSITORY, tag, tag).await;
    let path = format!("/v2/{REPOSITORY}/manifests/{tag}");
    wait_for("the copy", LIMIT, || async { site.target.client().get(&path).await.ok() }).await;
    until_waiting(site, 0).await;
}

pub(super) async fn fill(site: &Site) {
    replicate(site, "copied").await;
    replicate(site, "deleted").await;
    site.run("replication pause west").await;
    site.push(REPOSITORY, "pending", "pending").await;
    site.run(&format!("delete {REPOSITORY}:deleted")).await;
    until_waiting(site, 2).await;
}

pub(super) async fn check(site: &Site, opening: Opening) {
    assert_eq!(site.ask("replication status").await["rules"][0]["paused"], true);
    // Only the stored task can remove this tag: a comparison never deletes.
    site.target.client().push_image(REPOSITORY, "deleted", "deleted").await.unwrap();
    site.run("replication resume west").await;
    replicate(site, "new").await;

    let expected = match opening {
        // This target lacks `copied`, so a rule that had lost its cursor would send it again.
        Opening::DataDirectory => json!(["new", "pending"]),
        // After a restore, and when the cluster reaches level 8, the rule compares both sides.
        Opening::Upgrade | Opening::ArchivedLog | Opening::ArchivedSnapshot => json!(["copied", "new", "pending"]),
    };
    let list = site.target.client().get(&format!("/v2/{REPOSITORY}/tags/list")).await.unwrap();
    assert_eq!(json_of(list)["tags"], expected);
}
