//! `rollout-sim`, which runs the nodes' decisions for groups that are too large for one machine.

use flotilla_tests::{process::run, programs};
use std::{process::Command, time::Duration};

async fn simulate(arguments: &str) -> String {
    let mut command = Command::new(programs::built("rollout-sim"));
    run(command.args(arguments.split(' ')), Duration::from_secs(300)).await.unwrap()
}

/// The figures of one scenario.
struct Row {
    /// The time of the last machine, as a multiple of the time that the slowest link needs for the image.
    slowdown: f64,
    copies: f64,
}

fn rows_of(table: &str) -> Vec<Row> {
    let parse = |line: &str| {
        let figures: Vec<f64> = line.split('|').filter_map(|cell| cell.trim().parse().ok()).collect();
        let [_machines, alone, _median, last, copies] = figures[..] else { panic!("{table}") };
        Row { slowdown: last / alone, copies }
    };
    table.lines().skip(2).map(parse).collect()
}

#[tokio::test]
async fn a_thousand_machines_need_a_small_multiple_of_the_time_of_one() {
    let table = simulate("--mebibytes 256").await;
    let [_benchmark, equal, uneven, failing] = &rows_of(&table)[..] else { panic!("{table}") };

    assert!((1.0..1.95).contains(&equal.slowdown) && (1.0..1.1).contains(&equal.copies), "{table}");
    assert!((1.0..1.3).contains(&uneven.slowdown) && (1.0..1.1).contains(&uneven.copies), "{table}");
    assert!((1.0..2.05).contains(&failing.slowdown), "{table}");

    // With failures, the copies vary widely between seeds.
    let mut copies = failing.copies;
    for seed in [2, 3] {
        copies += rows_of(&simulate(&format!("--mebibytes 256 --only fail --seed {seed}")).await)[0].copies;
    }
    assert!((1.0..1.5).contains(&(copies / 3.0)), "{copies} in three rollouts");
}

#[tokio::test]
async fn the_24_machines_of_the_benchmark_need_less_than_twice_the_time_of_one_on_average() {
    let mut slowdowns = Vec::new();
    for seed in 1..=10 {
        let table = simulate(&format!("--only rollout.sh --seed {seed}")).await;
        let benchmark = &rows_of(&table)[0];
        assert!((1.0..1.1).contains(&benchmark.copies), "{table}");
        slowdowns.push(benchmark.slowdown);
    }

    let mean = slowdowns.iter().sum::<f64>() / slowdowns.len() as f64;
    assert!((1.0..1.95).contains(&mean), "{slowdowns:?}");
}

#[tokio::test]
async fn only_the_seed_changes_the_result() {
    let with_seed = async |seed: u32| simulate(&format!("--machines 100 --mebibytes 32 --seed {seed}")).await;
    let first = with_seed(1).await;
    assert_eq!(with_seed(1).await, first);
    assert_ne!(with_seed(2).await, first);
}
