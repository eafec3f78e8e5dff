//! The forms of webhooks, the policy, the cache, replication and garbage collection.

use super::{registry::HOOKS, *};
use crate::access::apply;
use flotilla_tests::mock::header;

const WEBHOOKS: &str = "-/namespaces/hooks/webhooks";

async fn webhook(registry: &Registry, name: &str) -> Option<Value> {
    named(&registry.ask("ListWebhooks", json!({"namespace": HOOKS})).await, name).cloned()
}

/// The path and the `Authorization` header of the only delivery since the last call. The API shows neither.
fn only_delivery(registry: &Registry) -> [String; 2] {
    let [request] = <[_; 1]>::try_from(registry.receiver.seen()).expect("one delivery");
    [request.uri().path(), header(&request, "authorization")].map(str::to_owned)
}

pub(super) async fn add_test_and_delete_a_webhook(ui: &Ui<'_>, registry: &Registry) {
    ui.open(WEBHOOKS).await;
    let target = ui.form("Add").set("name", "flux").set("url", &format!("{}/flux", registry.receiver.url));
    target.set("authorization", "Bearer a+b").set("format", "harbor").set("event", "delete").submit().await;
    let added = webhook(registry, "flux").await.unwrap();
    assert_eq!((&added["harbor_format"], &added["events"]), (&json!("default"), &json!(["push"])));

    ui.form("Test: flux").submit().await;
    assert_eq!(only_delivery(registry), ["/flux", "Bearer a+b"]);

    ui.form("Delete: Delete the webhook flux").confirm("Delete").await;
    assert_eq!(webhook(registry, "flux").await, None);
}

pub(super) async fn edit_a_webhook(ui: &Ui<'_>, registry: &Registry) {
    let (url, page) = (&registry.receiver.url, format!("{WEBHOOKS}?edit=keel"));
    let deliver = async || {
        registry.ask("TestWebhook", json!({"namespace": HOOKS, "name": "keel"})).await;
        only_delivery(registry)
    };
    registry.ask("AddWebhook", json!({"namespace": HOOKS, "name": "keel", "url": url, "events": ["push"]})).await;
    ui.open(&page).await;
    registry.ask("EditWebhook", json!({"namespace": HOOKS, "name": "keel", "events": ["quota"]})).await;
    let target = ui.form("Save").set("url", &format!("{url}/keel"));
    target.set("format", "cloudevents").set("event", "delete").submit_stale("quota").await;

    // The refusal has kept the draft.
    ui.form("Save").set("authorization", "hush").submit().await;
    let edited = webhook(registry, "keel").await.unwrap();
    assert_eq!((&edited["harbor_format"], &edited["events"]), (&json!("cloudevents"), &json!(["delete", "push"])));
    assert_eq!(deliver().await, ["/keel", "hush"]);

    ui.open(&page).await;
    ui.form("Save").tick("remove_authorization").set("format", "chat").submit().await;
    assert_eq!(webhook(registry, "keel").await.unwrap()["chat"], true);
    assert_eq!(deliver().await, ["/keel", ""]);
}

pub(super) async fn confirm_the_webhook_of_a_blocked_user(ui: &Ui<'_>, registry: &Registry) {
    let request = json!({"namespace": HOOKS, "name": "orphan", "url": registry.receiver.url, "events": ["push"]});
    parse(registry.site.operate("bob", "AddWebhook", request).await);
    registry.ask("BlockAccount", json!({"account": "bob"})).await;
    assert_eq!(webhook(registry, "orphan").await.unwrap()["paused"], true);

    ui.open(WEBHOOKS).await;
    ui.form("Confirm: orphan").submit().await;
    assert_eq!(webhook(registry, "orphan").await.unwrap()["paused"], false);
    registry.ask("UnblockAccount", json!({"account": "bob"})).await;
}

pub(super) async fn policy(ui: &Ui<'_>, registry: &Registry) {
    const RULE: &str = "  - {repositories: [\"charts/**\"], users: [\"eve\"], rights: [push]}\n";
    let active = async || text(&registry.ask("GetPolicy", json!({})).await["text"]).to_owned();
    let original = active().await;
    apply(registry.node(), original.replace("rules:\n", &format!("rules:\n{RULE}"))).await;
    ui.open("-/admin/policy").await;
    ui.form("Preview changes").set("text", &format!("{}auditors: [kim]\n", active().await)).ask().await;

    // A colleague revokes the rule that the draft still has.
    apply(registry.node(), active().await.replace(RULE, "")).await;
    ui.form("Apply").submit_stale("else has replaced version").await;

    ui.form("Preview changes").ask().await;
    ui.form("Back").ask().await;
    ui.form("Preview changes").confirm("Apply").await;
    let applied = active().await;
    assert!(applied.contains("auditors") && applied.contains("kim") && !applied.contains("eve"), "{applied}");
}

pub(super) async fn cache(ui: &Ui<'_>, registry: &Registry) {
    for name in ["library/kept", "library/purged"] {
        let digest = registry.remote.client().push_image(name, "v1", name).await.unwrap();
        assert_eq!(registry.digest(&format!("hub.test/{name}"), "v1").await, Some(digest));
    }
    let cached = async || column(&registry.site.api("repositories/hub.test").await["repositories"], "name");
    assert_eq!(cached().await.as_array().unwrap().len(), 2);

    ui.open("-/admin/cache").await;
    ui.form("Purge").set("name", "hub.test/library/purged").confirm("Purge").await;
    assert_eq!(cached().await, json!(["hub.test/library/kept"]));
}

pub(super) async fn replication(ui: &Ui<'_>, registry: &Registry) {
    ui.open("-/admin/replication").await;
    for (button, is_paused) in [("Pause", true), ("Resume", false)] {
        ui.form(button).submit().await;
        assert_eq!(registry.ask("GetReplication", json!({})).await["rules"][0]["paused"], is_paused);
    }

    ui.form("Sync now").submit().await;
    let line = registry.audited_changes().await.pop().unwrap();
    assert_eq!([&line["event"], &line["rule"], &line["mode"]], ["replicate", "west", "run"]);
}

pub(super) async fn garbage_collection(ui: &Ui<'_>, registry: &Registry) {
    let status = async || registry.ask("GetCollection", json!({})).await;
    ui.open("-/admin/collection").await;
    ui.form("Pause").set("reason", "moving the bucket").submit().await;
    let paused = status().await;
    assert_eq!([&paused["mode"], &paused["reason"]], ["paused", "moving the bucket"]);

    ui.form("Resume").ask().await;
    registry.ask("SetCollection", json!({"mode": "on"})).await;
    registry.ask("SetCollection", json!({"mode": "paused", "reason": "restoring a backup"})).await;
    ui.form("Resume").submit_stale("restoring a backup").await;
    ui.form("Resume").confirm("Resume").await;
    assert_eq!(status().await["mode"], "on");
}
