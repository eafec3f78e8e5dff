//! The steps of `docs/disaster-recovery.md`, for an operator who knows what is lost.

use super::{Condition, NODES, Row, site::Site};
use crate::disaster::{says, set_stores};

/// The failed stores stay as they are meanwhile.
pub(super) async fn bring_back_pushes(site: &mut Site, row: Row) {
    let has_disk = row.lost_nodes < NODES;
    let has_majority = row.lost_nodes <= NODES / 2;

    if row.primary != Condition::Sound && has_disk {
        // It is refused until all nodes have noticed the loss.
        says(site.survivor(), "store switch --accept-loss", "is the first store now").await;
    }

    if is_restored_in_place(row) {
        set_stores(site.survivor(), &site.secondary.driver, None);
        // The test knows that the old nodes are gone, and saves the minute in which the command would make sure.
        run_and_start(site, "restore", &["--force"]).await;
    } else if !has_disk {
        run_and_start(site, "restore", &[]).await;
    } else if !has_majority {
        run_and_start(site, "recover", &["--accept-loss"]).await;
    }
    site.cluster.wait_ready().await;
}

/// The failed stores answer again, and the lost nodes start with empty disks.
pub(super) async fn replace_what_was_lost(site: &mut Site, row: Row) {
    site.primary.set(Condition::Sound);
    site.secondary.set(Condition::Sound);
    if is_restored_in_place(row) {
        site.survivor_mut().stop().await.unwrap();
        site.cluster.nodes.iter().for_each(|node| set_stores(node, &site.secondary.driver, Some(&site.primary.driver)));
    }

    site.start_stopped_nodes().await;
    site.survivor().ask(&["verify", "--hash"]).await;
    site.survivor().ask(&["gc", "resume"]).await;
}

fn is_restored_in_place(row: Row) -> bool {
    row.lost_nodes == NODES && row.primary != Condition::Sound
}

async fn run_and_start(site: &mut Site, command: &str, arguments: &[&str]) {
    let node = site.survivor_mut();
    node.stop().await.unwrap();
    let (code, page) = node.command(command, arguments).await;
    assert_eq!(code, 0, "{command}: {page}");
    node.start().unwrap();
}
