//! `rollout-sim`, which runs the nodes' decisions for groups that are too large for one machine.

use flotilla_tests::{process::run, programs};
use std::{process::Command, time::Duration};

async fn simulate(arguments: &str) -> String {
    let mut command = Command::new(programs::built("rollout-sim"));
    run(command.args(arguments.split(' ')), Duration::from_secs(300)).await.unwrap()
}

#[tokio::test]
async fn a_thousand_machines_need_a_small_multiple_of_the_time_of_one() {
    let table = simulate("--mebibytes 256").await;
    let rows: Vec<&str> = table.lines().skip(2).collect();
    assert_eq!(rows.len(), 4, "{table}");

    for row in rows {
        let figures: Vec<f64> = row.split('|').filter_map(|cell| cell.trim().parse().ok()).collect();
        let [_machines, alone, _median, last, copies] = figures[..] else { panic!("{table}") };
        assert!((alone..2.5 * alone).contains(&last) && (1.0..1.5).contains(&copies), "{table}");
    }
}

#[tokio::test]
async fn only_the_seed_changes_the_result() {
    let with_seed = async |seed: u32| simulate(&format!("--machines 100 --mebibytes 32 --seed {seed}")).await;
    let first = with_seed(1).await;
    assert_eq!(with_seed(1).await, first);
    assert_ne!(with_seed(2).await, first);
}
