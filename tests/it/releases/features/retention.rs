//! A run of retention that can be undone, the history of a tag, a recorded pull, and the usage of a namespace.

use super::*;

const BUILDS: [&str; 4] = ["build-1", "build-2", "build-3", "build-4"];

/// Pushes the images that the second version of the policy applies to.
pub(super) async fn fill(site: &Site) {
    for tag in BUILDS {
        site.push("ci/app", tag, tag).await;
    }
    site.push("kept/full", "first", "larger than the quota").await;
    site.push("kept/app", "latest", "earlier").await;
    site.push("kept/app", "latest", "later").await;
    site.pull("kept/app", "latest").await;
}

/// Waits until the node has recorded the run and the pull.
pub(super) async fn wait_for_workers(site: &Site) {
    site.until("retention status", |status| status["runs"][0]["tags"] == 2).await;
    site.until("usage kept", |usage| usage["total"]["pulled"].is_string() && usage["counting"] == false).await;
}

pub(super) async fn check(site: &Site) {
    assert_eq!(site.tags("ci/app").await, json!(BUILDS[2..]));
    // A restore pauses garbage collection, and retention with it.
    site.run("gc resume").await;
    site.run("retention undo 1").await;
    for tag in BUILDS {
        assert_eq!(site.pull("ci/app", tag).await, tag);
    }
    // The rule goes on, and spares the tags that were brought back.
    site.push("ci/app", "build-5", "build-5").await;
    let expected = json!(["build-1", "build-2", "build-4", "build-5"]);
    wait_for("the removal of build-3", LIMIT, || async { (site.tags("ci/app").await == expected).then_some(()) }).await;

    site.run("rollback kept/app:latest").await;
    assert_eq!(site.pull("kept/app", "latest").await, "earlier");
}
