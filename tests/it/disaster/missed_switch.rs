//! A cluster is recovered from a node that was off during a switch of the stores: "A missed switch" in `docs/disaster-recovery.md`.

use super::{overlaps::Site, *};
use crate::accidents::archived;
use flotilla_tests::relay::Line;

/// The node that misses the switch.
const SURVIVOR: usize = 2;

/// Only the earlier cluster has the tag `switched`, and only the recovered one has `recovered`. Both stores answer again.
async fn site_with_two_histories() -> Site {
    let mut site = Site::start(3, "").await;
    let Site { cluster, first, second } = &mut site;

    cluster.nodes[SURVIVOR].stop().await.unwrap();
    first.way.set(Line::Cut);
    says(&cluster.nodes[0], "store switch --accept-loss", "is the first store now").await;
    cluster.wait_ready().await;
    push(&cluster.nodes[0].client(), "switched", 1_002).await;
    archived(&cluster.nodes[0]).await;

    cluster.nodes[..SURVIVOR].iter_mut().for_each(Node::kill);
    second.way.set(Line::Cut);
    first.way.set(Line::FAST);

    let (code, page) = cluster.nodes[SURVIVOR].command("recover", &["--accept-loss", "--force"]).await;
    assert!(code == 0 && page.contains("Warning: the second store"), "{page}");
    cluster.restart(SURVIVOR).await.unwrap();
    let survivor = &cluster.nodes[SURVIVOR];
    push(&survivor.client(), "recovered", 1_003).await;

    second.way.set(Line::FAST);
    let status = says(survivor, "status", "has missed that switch").await;
    assert!(status.contains("To give them up, run `flotillactl store take`"), "{status}");
    let upload = survivor.client().send(http::Method::POST, "/v2/team/app/blobs/uploads/").await.unwrap();
    assert_eq!(upload.status, 503);
    site
}

/// Fails unless the node takes a push, and then serves exactly these tags beside the new one.
async fn assert_works_with_tags(node: &Node, tags: [&str; 2]) {
    push(&node.client(), "after", 1_004).await;

    let list = node.client().get("/v2/team/app/tags/list").await.unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&list.body).unwrap()["tags"], json!(["after", tags[0], tags[1]]));
    for tag in tags {
        check_tag("team/app", tag, std::slice::from_ref(&node.http)).await.unwrap();
    }
}

#[tokio::test]
async fn store_take_keeps_the_recovered_cluster() {
    let site = site_with_two_histories().await;
    let survivor = &site.cluster.nodes[SURVIVOR];

    survivor.ask(&["store", "take"]).await;
    survivor.ask(&["store", "status", "--wait"]).await;
    assert_works_with_tags(survivor, ["recovered", "v1"]).await;
}

#[tokio::test]
async fn a_restore_keeps_the_earlier_cluster() {
    let mut site = site_with_two_histories().await;
    let survivor = &mut site.cluster.nodes[SURVIVOR];

    survivor.stop().await.unwrap();
    set_stores(survivor, &site.second.driver_with_root("/second"), None);
    let (code, page) = survivor.command("restore", &["--set-aside"]).await;
    assert_eq!(code, 0, "{page}");

    site.cluster.restart(SURVIVOR).await.unwrap();
    assert_works_with_tags(&site.cluster.nodes[SURVIVOR], ["switched", "v1"]).await;
}
