//! Every combination of lost nodes, failed stores and earlier events, checked against the promises of the manual:
//!
//! 1. Pulls by tag work if a node and a whole store are left, also after that node restarts.
//! 2. The cluster is only `healthy` if the drills of both stores pass.
//! 3. If a whole store is left, `docs/disaster-recovery.md` leads back to pushes, with every image older than the reported lag.
//! 4. If nothing is left, `restore` ends with an error.
//!
//! `FLOTILLA_TABLE_ROWS` is the size of the sample, and `FLOTILLA_TABLE_SEED` chooses it. `FLOTILLA_TABLE_ONLY` runs the rows
//! with these numbers instead, like `7,130`.

mod runbook;
mod site;

use crate::churn::number;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use site::Site;
use std::{panic::AssertUnwindSafe, time::Instant};

const NODES: usize = 3;
/// Number of rows that run at the same time. They mostly wait.
const AT_ONCE: usize = 8;

#[derive(Clone, Copy, Debug)]
struct Row {
    history: History,
    /// The leader is the first to go. A lost node has also lost its disk.
    lost_nodes: usize,
    primary: Condition,
    secondary: Condition,
}

#[derive(Clone, Copy, Debug)]
enum History {
    Fresh,
    Switched,
    Restored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Sound,
    Refusing,
    Hanging,
    Emptied,
}

fn all_rows() -> Vec<Row> {
    const CONDITIONS: [Condition; 4] = [Condition::Sound, Condition::Refusing, Condition::Hanging, Condition::Emptied];
    let mut rows = Vec::new();
    for history in [History::Fresh, History::Switched, History::Restored] {
        for lost_nodes in 0..=NODES {
            for primary in CONDITIONS {
                rows.extend(CONDITIONS.map(|secondary| Row { history, lost_nodes, primary, secondary }));
            }
        }
    }
    rows
}

impl Row {
    fn has_whole_store(self) -> bool {
        self.primary == Condition::Sound || self.secondary == Condition::Sound
    }

    async fn check(self) {
        let mut site = Site::with_history(self.history).await;
        site.fail(self).await;

        if self.lost_nodes < NODES {
            if self.has_whole_store() {
                site.wait_for_pulls().await;
            }
            site.wait_for_honest_status().await;
        }
        if !self.has_whole_store() {
            if self.lost_nodes == NODES {
                let (code, page) = site.survivor().command("restore", &[]).await;
                assert_ne!(code, 0, "{page}");
            }
            return;
        }

        if self.lost_nodes < NODES {
            site.survivor_mut().start().unwrap();
            site.wait_for_pulls().await;
        }

        runbook::bring_back_pushes(&mut site, self).await;
        site.push("after").await;
        site.pull_all().await.unwrap();

        runbook::replace_what_was_lost(&mut site, self).await;
        site.wait_until_healthy().await;
        site.drill_both_stores().await.unwrap();
    }
}

/// The numbers of the rows to run. Those with a whole store have more promises, so a sample begins with them.
fn sample(rows: &[Row]) -> Vec<usize> {
    if let Ok(numbers) = std::env::var("FLOTILLA_TABLE_ONLY") {
        return numbers.split(',').map(|number| number.parse().unwrap()).collect();
    }

    let mut numbers = Vec::from_iter(0..rows.len());
    numbers.shuffle(&mut StdRng::seed_from_u64(number("FLOTILLA_TABLE_SEED").unwrap_or(1)));
    numbers.sort_by_key(|number| !rows[*number].has_whole_store());
    numbers.truncate(number("FLOTILLA_TABLE_ROWS").unwrap_or(3) as usize);
    numbers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_promises_hold_in_each_row() {
    let rows = all_rows();
    let rows = &rows;
    let check = |number: usize| async move {
        let began = Instant::now();
        let has_passed = AssertUnwindSafe(Box::pin(rows[number].check())).catch_unwind().await.is_ok();
        let result = if has_passed { "passed" } else { "FAILED" };
        println!("row {number} {result} after {} s: {:?}", began.elapsed().as_secs(), rows[number]);
        (!has_passed).then_some(number)
    };

    let results: Vec<Option<usize>> = stream::iter(sample(rows)).map(check).buffer_unordered(AT_ONCE).collect().await;
    let failed = Vec::from_iter(results.into_iter().flatten());
    assert!(failed.is_empty(), "these rows failed: {failed:?}");
}

/// The outage for which people have a second store, so it is not left to the sample.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_room_with_two_nodes_and_the_first_store_goes_dark_after_a_switch() {
    Row { history: History::Switched, lost_nodes: 2, primary: Condition::Hanging, secondary: Condition::Sound }
        .check()
        .await;
}

mod deadlines {
    use super::*;

    /// The two clusters run concurrently, because both mostly wait.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_second_store_serves_within_30_seconds_and_its_loss_is_reported_within_60() {
        let healthy =
            Row { history: History::Fresh, lost_nodes: 0, primary: Condition::Sound, secondary: Condition::Sound };

        let pulls_resume = async {
            let mut site = Site::with_history(healthy.history).await;
            site.fail(Row { lost_nodes: 2, primary: Condition::Hanging, ..healthy }).await;
            site.wait_for_pulls().await;
        };
        let loss_is_reported = async {
            let mut site = Site::with_history(healthy.history).await;
            site.fail(Row { secondary: Condition::Refusing, ..healthy }).await;
            site.wait_until_unhealthy().await;
        };
        tokio::join!(Box::pin(pulls_resume), Box::pin(loss_is_reported));
    }
}
