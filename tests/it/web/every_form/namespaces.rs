//! The forms that create, configure, transfer, rename and delete a namespace.

use super::*;

const PUBLIC_KEY: &str = "-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAECR02EUFsnAGh4Jo4LJx40kY6K8Ujxfs5FVcrB4cT7+v+tVppRI4w9rZQ/u2tmK16l0xFMMFoNcTDuM53Ecg91g==
-----END PUBLIC KEY-----";

/// Creates a namespace that bob owns.
async fn create(registry: &Registry, name: &str) {
    registry.ask("CreateNamespace", json!({"namespace": name, "owners": ["bob"]})).await;
}

/// One key in the settings of a namespace.
async fn setting(registry: &Registry, namespace: &str, key: &str) -> Value {
    registry.settings(namespace).await["document"][key].take()
}

/// Removes the only item of a section, on its open tab.
async fn remove_item(ui: &Ui<'_>, registry: &Registry, namespace: &str, key: &str, title: &str) {
    ui.form(&format!("Remove: {title}")).confirm("Apply").await;
    let left = setting(registry, namespace, key).await;
    assert!([Value::Null, json!([]), json!({})].contains(&left), "{key}: {left}");
}

pub(super) async fn create_and_set_quota(ui: &Ui<'_>, registry: &Registry) {
    ui.open("-/namespaces").await;
    ui.form("Create").set("namespace", "shop").set("owners", "bob\nkim").set("quota", "5GiB").submit().await;
    assert_eq!(setting(registry, "shop", "owners").await, json!(["bob", "kim"]));
    assert_eq!(setting(registry, "shop", "quota").await, "5GiB");

    ui.open("-/admin/ownership?namespace=shop").await;
    ui.form("Set quota").set("quota", "7GiB").submit().await;
    assert_eq!(setting(registry, "shop", "quota").await, "7GiB");
}

pub(super) async fn members(ui: &Ui<'_>, registry: &Registry) {
    let rule = |rights: Value| json!([{"users": ["kim"], "rights": rights, "repositories": ["team/app"]}]);
    create(registry, "team").await;
    ui.open("-/namespaces/team/members").await;
    ui.form("Save").set("users", "kim").set("rights", "developer").set("repositories", "app").submit().await;
    assert_eq!(setting(registry, "team", "rules").await, rule(json!(["pull", "push"])));

    ui.follow("Edit").await;
    ui.form("Save").set("rights", "maintainer").confirm("Apply").await;
    assert_eq!(setting(registry, "team", "rules").await, rule(json!(["pull", "push", "delete", "manage"])));

    ui.form("Remove: Remove kim").ask().await;
    registry.change_settings("team", "contact", json!("ann")).await;
    ui.form("Remove").submit_stale("else has changed").await;
    ui.form("Remove: Remove kim").confirm("Remove").await;
    assert_eq!(setting(registry, "team", "rules").await, json!([]));
}

pub(super) async fn contact(ui: &Ui<'_>, registry: &Registry) {
    create(registry, "support").await;
    ui.open("-/namespaces/support/members").await;
    ui.form("Update contact").set("contact", "#help & more").submit().await;
    assert_eq!(setting(registry, "support", "contact").await, "#help & more");
}

pub(super) async fn visibility(ui: &Ui<'_>, registry: &Registry) {
    create(registry, "open").await;
    ui.open("-/namespaces/open/visibility").await;
    ui.form("Preview").set("repositories", "base").set("users", "$all").confirm("Apply").await;
    let rule = json!({"repositories": ["open/base"], "users": ["$all"], "rights": ["pull"]});
    assert_eq!(setting(registry, "open", "rules").await, json!([rule]));

    remove_item(ui, registry, "open", "rules", "open/base").await;
}

pub(super) async fn retention(ui: &Ui<'_>, registry: &Registry) {
    create(registry, "builds").await;
    ui.open("-/namespaces/builds/retention").await;
    let patterns = ui.form("Preview").set("repositories", "ci-*").set("exceptrepositories", "ci-base");
    let tags = patterns.set("tags", "pr-*").set("except", "pr-1").set("wholeimages", "true");
    let numbers = tags.set("lastimages", "3").set("lastpulled", "5");
    numbers.set("pushed", "6d").set("pulled", "8d").set("untagged", "9d").confirm("Apply").await;

    let rule = json!({
        "repositories": ["builds/ci-*"], "exceptrepositories": ["builds/ci-base"],
        "tags": ["pr-*"], "except": ["pr-1"], "wholeimages": true,
        "lastimages": 3, "lastpulled": 5,
        "pushed": "6d", "pulled": "8d", "untagged": "9d",
    });
    assert_eq!(setting(registry, "builds", "retention").await, json!([rule]));

    // These two fields exclude each other.
    ui.follow("Edit").await;
    ui.form("Preview").set("wholeimages", "").set("last", "4").confirm("Apply").await;
    let edited = setting(registry, "builds", "retention").await;
    assert_eq!((&edited[0]["wholeimages"], &edited[0]["last"]), (&Value::Null, &json!(4)));
    remove_item(ui, registry, "builds", "retention", "builds/ci-*").await;
}

pub(super) async fn undo_retention(ui: &Ui<'_>, registry: &Registry) {
    const NAME: &str = "nightly/app";
    let oldest = registry.push(NAME, "v1", 1).await;
    registry.push(NAME, "v2", 2).await;
    ui.open("-/namespaces/nightly/retention").await;
    assert!(ui.form("Preview").set("tags", "v*").set("last", "1").ask().await.contains("nightly/app:v1"));

    // Now the rule would also delete v2, which the preview has not listed.
    registry.push(NAME, "v3", 3).await;
    ui.form("Apply").submit_stale("would delete 2 now").await;

    // Retention works in the background, so it must have ended before the next form compares states.
    registry.change_settings("nightly", "retention", json!([{"repositories": NAME, "tags": "v*", "last": 1}])).await;
    wait_for("retention", LIMIT, || async {
        (registry.ask("GetRetention", json!({})).await["runs"][0]["tags"] == 2).then_some(())
    })
    .await;
    assert_eq!(registry.digest(NAME, "v1").await, None);

    ui.open("-/namespaces/nightly/retention").await;
    ui.form("Undo").submit().await;
    assert_eq!(registry.digest(NAME, "v1").await, Some(oldest));
}

pub(super) async fn immutable_tags(ui: &Ui<'_>, registry: &Registry) {
    create(registry, "stable").await;
    ui.open("-/namespaces/stable/immutable").await;
    let patterns = ui.form("Preview").set("repositories", "app-*").set("exceptrepositories", "app-cache");
    patterns.set("tags", "v*").set("except", "*-rc").ask().await;
    registry.change_settings("stable", "contact", json!("ann")).await;
    ui.form("Apply").submit_stale("else has changed").await;

    // The refusal has kept the draft, and the next attempt keeps the other change.
    ui.form("Preview").confirm("Apply").await;
    let rule = json!({
        "repositories": ["stable/app-*"], "exceptrepositories": ["stable/app-cache"], "tags": ["v*"], "except": ["*-rc"],
    });
    assert_eq!(setting(registry, "stable", "immutable").await, json!([rule]));
    assert_eq!(setting(registry, "stable", "contact").await, "ann");
    remove_item(ui, registry, "stable", "immutable", "stable/app-*").await;
}

pub(super) async fn trust(ui: &Ui<'_>, registry: &Registry) {
    create(registry, "secure").await;
    ui.open("-/namespaces/secure/trust").await;
    ui.form("Preview").within("#key").set("name", "release").set("pem", PUBLIC_KEY).confirm("Apply").await;
    assert_eq!(text(&setting(registry, "secure", "keys").await["release"]).trim(), PUBLIC_KEY);

    let scope = ui.form("Preview").within("#trust").set("repositories", "prod").set("exempt", "kim");
    let scans = scope.set("severity", "medium").set("fixable", "true").set("unscanned", "allow");
    scans.set("signedby", "release").set("mode", "warn").confirm("Apply").await;
    let rule = json!({
        "repositories": ["secure/prod"], "exempt": ["kim"],
        "severity": "medium", "fixable": true, "unscanned": "allow",
        "signedby": ["release"], "mode": "warn",
    });
    assert_eq!(setting(registry, "secure", "trust").await, json!([rule]));

    let finding = ui.form("Preview").within("#exception").set("repositories", "old").set("finding", "CVE-2099-0001");
    finding.set("until", "2099-03-04").set("reason", "not reachable").confirm("Apply").await;
    let exception = json!({
        "repositories": ["secure/old"], "finding": "CVE-2099-0001", "until": "2099-03-04T00:00:00.000Z",
        "reason": "not reachable",
    });
    assert_eq!(setting(registry, "secure", "exceptions").await, json!([exception]));

    for (key, title) in [("exceptions", "secure/old"), ("trust", "secure/prod"), ("keys", "release")] {
        remove_item(ui, registry, "secure", key, title).await;
    }
}

pub(super) async fn transfer(ui: &Ui<'_>, registry: &Registry) {
    let members = json!([{"repositories": ["sold/**"], "users": ["eve"], "rights": ["pull"]}]);
    create(registry, "sold").await;
    registry.change_settings("sold", "rules", members.clone()).await;
    ui.open("-/admin/ownership?namespace=sold").await;
    ui.form("Preview transfer").set("owners", "kim").tick("keep_team").confirm("Apply").await;
    assert_eq!(setting(registry, "sold", "owners").await, json!(["kim"]));
    assert_eq!(setting(registry, "sold", "rules").await, members);

    // Without the check box, the members and webhooks are deleted, but only those that the preview has listed.
    ui.open("-/admin/ownership?namespace=sold").await;
    ui.form("Preview transfer").set("owners", "bob").ask().await;
    registry
        .ask(
            "AddWebhook",
            json!({"namespace": "sold", "name": "unlisted", "url": registry.receiver.url, "events": ["push"]}),
        )
        .await;
    ui.form("Apply").submit_stale("unlisted").await;
    ui.form("Apply").submit().await;
    assert_eq!(setting(registry, "sold", "owners").await, json!(["bob"]));
    assert_eq!(setting(registry, "sold", "rules").await, json!([]));
    assert_eq!(registry.ask("ListWebhooks", json!({"namespace": "sold"})).await, json!([]));
}

pub(super) async fn rename(ui: &Ui<'_>, registry: &Registry) {
    create(registry, "before").await;
    let digest = registry.push("before/app", "v1", 1).await;
    ui.open("-/namespaces/before/rename").await;
    ui.form("Preview").set("to", "after").set("forward", "0").ask().await;
    registry.push("before/unlisted", "v1", 1).await;
    ui.form("Rename").submit_stale("unlisted").await;

    // By default, the old name would still work.
    ui.form("Rename").submit().await;
    assert_eq!(registry.digest("after/app", "v1").await, Some(digest));
    assert_eq!(registry.digest("before/app", "v1").await, None);
}

pub(super) async fn delete(ui: &Ui<'_>, registry: &Registry) {
    // A running image prevents the deletion unless the check box arrives.
    create(registry, "closed").await;
    registry.push("closed/app", "v1", 1).await;
    let report = json!({"images": ["closed/app:v1"]}).to_string();
    let accepted = registry.site.send("ann", Method::POST, "/api/v1/running/prod", "application/json", report).await;
    assert_eq!(parse(accepted)["protected"], 1);

    ui.open("-/admin/ownership?namespace=closed").await;
    ui.form("Preview deletion").tick("force").ask().await;
    registry.push("closed/unlisted", "v1", 1).await;
    ui.form("Apply").submit_stale("closed/unlisted").await;
    ui.form("Apply").submit().await;
    for repository in ["closed/app", "closed/unlisted"] {
        assert_eq!(registry.digest(repository, "v1").await, None);
    }
}
