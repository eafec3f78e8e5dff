//! The times that the manual promises after the loss of a store.

use super::{
    history::{Accident, History, Image, Loss, Share, Store, Topology},
    oracle,
    site::{Site, status_of},
};
use flotilla_tests::wait_in_time;
use std::time::Duration;

/// Time within which `docs/second-store.md` promises that the status shows a fault of a store.
const NOTICED_WITHIN: Duration = Duration::from_secs(60);

async fn site_after(accidents: &[Accident]) -> Site {
    let topology = Topology {
        nodes: 3,
        has_second_store: true,
        has_sync_backup: false,
        has_short_delays: false,
        prefers_disks: false,
    };
    let mut site = Site::start(&History { topology, steps: Vec::new() }).await;
    site.push(Image { tag: 1, repository: 1, layer: 1 }).await.unwrap();

    for accident in accidents {
        site.suffer(*accident).await;
    }
    site
}

/// The two clusters run concurrently, because both mostly wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_second_store_serves_within_30_seconds_and_its_loss_is_reported_within_60() {
    let pulls_resume = async {
        let room_goes_dark =
            [Accident::LoseMachines(Share::TwoOfThree), Accident::LoseStore(Store::First, Loss::Hangs)];
        oracle::check_pulls_resume(&mut site_after(&room_goes_dark).await).await.unwrap();
    };
    let loss_is_reported = async {
        let site = site_after(&[Accident::LoseStore(Store::Second, Loss::Refuses)]).await;
        let has_problem = || async { status_of(&site.cluster.nodes[0]).await.ok()?.problems.pop() };
        wait_in_time("a reported problem", NOTICED_WITHIN, has_problem).await;
    };
    tokio::join!(Box::pin(pulls_resume), Box::pin(loss_is_reported));
}
