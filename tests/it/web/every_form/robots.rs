//! The forms of robot accounts.

use super::*;
use flotilla_proto::time;

const PAGE: &str = "-/robots";

async fn robot(registry: &Registry, name: &str) -> Option<Value> {
    named(&registry.ask("ListRobots", json!({})).await["robots"], name).cloned()
}

/// Creates a robot, and returns its secret.
async fn create(registry: &Registry, name: &str) -> String {
    let created = registry.ask("CreateRobot", json!({"name": name, "allow": ["payments/app:pull"]})).await;
    text(&created["secret"]).to_owned()
}

pub(super) async fn create_and_delete(ui: &Ui<'_>, registry: &Registry) {
    ui.open(PAGE).await;
    let patterns = ui.form("Create").set("name", "ci").set("repositories", "payments/**").set("pulls", "platform/**");
    let secret = patterns.set("right", "push").set("right", "delete").set("life", "12h").submit_for_secret().await;
    assert!(registry.accepts("ci", &secret).await);

    let created = robot(registry, "ci").await.unwrap();
    assert_eq!(created["allow"], json!(["payments/**:pull,push,delete", "platform/**:pull"]));
    let [from, until] = ["created", "expires"].map(|key| time::parse(text(&created[key])).unwrap());
    assert_eq!(((until - from) as f64 / 3_600_000.0).round(), 12.0, "hours until the secret expires");

    ui.open(PAGE).await;
    ui.form("Delete: ci").confirm("Delete").await;
    assert_eq!(robot(registry, "ci").await, None);
}

pub(super) async fn edit(ui: &Ui<'_>, registry: &Registry) {
    create(registry, "edited").await;
    ui.open(&format!("{PAGE}/edit?name=edited")).await;
    registry.ask("EditRobot", json!({"name": "edited", "allow": ["charts/api:pull"]})).await;
    ui.form("Save").set("allow", "payments/api:pull,push\nplatform/**:pull").submit_stale("charts/api").await;

    // The refusal has kept the draft.
    ui.form("Save").submit().await;
    assert_eq!(
        robot(registry, "edited").await.unwrap()["allow"],
        json!(["payments/api:pull,push", "platform/**:pull"])
    );
}

pub(super) async fn rotate(ui: &Ui<'_>, registry: &Registry) {
    const NAME: &str = "deploy";
    let ask = async |overlap: &str| {
        ui.open(PAGE).await;
        ui.form("Rotate secret: deploy").ask().await;
        ui.form("Rotate secret").set("overlap", overlap)
    };
    create(registry, NAME).await;
    let rotation = ask("1d").await;
    let rotated = registry.ask("RotateRobot", json!({"name": NAME})).await;
    rotation.submit_stale("rotated").await;

    let in_use = text(&rotated["secret"]);
    let second = ask("1d").await.submit_for_secret().await;
    assert!(registry.accepts(NAME, in_use).await && registry.accepts(NAME, &second).await);

    let lost = second;
    let second = ask("keep-previous").await.submit_for_secret().await;
    assert!(registry.accepts(NAME, in_use).await && registry.accepts(NAME, &second).await);
    assert!(!registry.accepts(NAME, &lost).await);

    let third = ask("0").await.submit_for_secret().await;
    assert!(!registry.accepts(NAME, &second).await && registry.accepts(NAME, &third).await);
}
