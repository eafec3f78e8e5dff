//! The forms of repositories, images and tags.

use super::{registry::APP, *};
use flotilla_client::words::short;
use futures_util::future::join_all;

pub(super) async fn delete_and_restore_tags(ui: &Ui<'_>, registry: &Registry) {
    let present =
        async || join_all(["a", "b", "c"].map(|tag| async move { registry.digest(APP, tag).await.is_some() })).await;
    for (tag, size) in [("a", 10), ("b", 11), ("c", 12)] {
        registry.push(APP, tag, size).await;
    }
    ui.open(APP).await;
    ui.form("Delete selected").set("reference", "a").ask().await;
    let moved = registry.push(APP, "a", 13).await;
    ui.form("Delete").set("what", "tag").submit_stale("points to another image").await;

    ui.open(APP).await;
    ui.form("Delete selected").set("reference", "a").set("reference", "b").set("reference", "c").ask().await;
    ui.form("Delete").set("what", "tag").submit().await;
    assert_eq!(present().await, [false, false, false]);
    assert_eq!(registry.digest(APP, &moved).await.as_ref(), Some(&moved));

    ui.form("Restore b").submit().await;
    assert_eq!(present().await, [false, true, false]);

    ui.open(&format!("-/deleted/{APP}")).await;
    ui.form("Restore selected").set("reference", "a").set("reference", "c").submit().await;
    assert_eq!(present().await, [true, true, true]);
    assert_eq!(registry.digest(APP, "a").await, Some(moved));
}

pub(super) async fn delete_and_restore_an_image(ui: &Ui<'_>, registry: &Registry) {
    let ask = async || {
        ui.open(&format!("{APP}:x")).await;
        ui.form("Delete").ask().await
    };
    let delete_image = || ui.form("Delete").set("what", "image");

    // The tag moves to another image.
    registry.push(APP, "x", 20).await;
    ask().await;
    let digest = registry.push(APP, "x", 21).await;
    delete_image().submit_stale("tags were added or moved").await;

    // The image gets a tag that the dialog has not listed.
    ask().await;
    registry.push(APP, "added", 21).await;
    delete_image().submit_stale("added").await;

    assert!(ask().await.contains("added"));
    delete_image().submit().await;
    for reference in ["x", "added", &digest] {
        assert_eq!(registry.digest(APP, reference).await, None, "{reference}");
    }

    ui.open(&format!("{APP}:x")).await;
    ui.form("Restore").submit().await;
    assert_eq!(registry.digest(APP, "x").await, Some(digest));
}

pub(super) async fn delete_and_restore_a_repository(ui: &Ui<'_>, registry: &Registry) {
    const NAME: &str = "payments/old";
    let ask = async || {
        ui.open(&format!("-/about/{NAME}")).await;
        ui.follow("Delete repository").await;
        ui.form("Delete").set("name", NAME)
    };
    registry.push(NAME, "v1", 1).await;
    let deletion = ask().await;
    let pushed = registry.push(NAME, "v2", 2).await;
    deletion.submit_stale("2 tags").await;

    ask().await.submit().await;
    assert_eq!(registry.digest(NAME, "v2").await, None);

    ui.open(NAME).await;
    ui.form("Restore").submit().await;
    assert_eq!(registry.digest(NAME, "v2").await, Some(pushed));
}

pub(super) async fn promote(ui: &Ui<'_>, registry: &Registry) {
    const PROD: &str = "release/prod";
    let digest = registry.push(APP, "candidate", 30).await;
    let promote = async |repository: &str, tag: &str| {
        ui.open(&format!("{APP}:candidate")).await;
        ui.follow("Tag or promote").await;
        ui.form("Tag image").set("repository", repository).set("tag", tag)
    };
    promote(PROD, "v1").await.submit().await;
    assert_eq!(registry.digest(PROD, "v1").await.as_ref(), Some(&digest));

    // The form shows the image that has the tag, and replaces no other one.
    let shown = registry.push(PROD, "v2", 31).await;
    promote(PROD, "v2").await.submit_stale(short(&shown)).await;
    let moved = registry.push(PROD, "v2", 32).await;
    ui.form("Tag image").tick("replace").submit_stale(short(&moved)).await;
    ui.form("Tag image").submit().await;
    assert_eq!(registry.digest(PROD, "v2").await.as_ref(), Some(&digest));

    registry
        .change_settings("release", "trust", json!([{"repositories": "release/scanned", "severity": "high"}]))
        .await;
    promote("release/scanned", "v1").await.confirm("Tag image anyway").await;
    assert_eq!(registry.site.api("images/release/scanned:v1").await["digest"], digest);
}

pub(super) async fn roll_back(ui: &Ui<'_>, registry: &Registry) {
    let ask = async || {
        ui.open(&format!("{APP}:stable")).await;
        ui.follow("Roll back").await;
    };
    registry.push(APP, "stable", 40).await;
    let previous = registry.push(APP, "stable", 41).await;
    ask().await;
    registry.push(APP, "stable", 42).await;
    ui.form("Roll back").submit_stale("changed by somebody else").await;

    ask().await;
    ui.form("Roll back").submit().await;
    assert_eq!(registry.digest(APP, "stable").await, Some(previous));
}

pub(super) async fn describe(ui: &Ui<'_>, registry: &Registry) {
    const TEXT: &str = "# Orders & refunds\n\n100% + <b>ü</b>";
    ui.open(&format!("-/about/{APP}")).await;
    ui.browser.press("summary", "Edit description").await;
    registry.ask("SetDescription", json!({"repository": APP, "text": "Written by ann", "replaces": 0})).await;
    ui.form("Save").set("text", TEXT).submit_stale("Written by ann").await;

    // The refusal has kept the draft.
    ui.form("Save").submit().await;
    assert_eq!(registry.ask("GetDescription", json!({"repository": APP})).await["text"], TEXT);
}
