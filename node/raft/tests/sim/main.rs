//! Simulations of whole clusters. One thread runs all nodes, in simulated time, on a simulated network (`turmoil`) and on disks
//! that lose unsynced writes. A seed determines all faults and all other random choices, so every run can be repeated: see
//! `tests/README.md`.
//!
//! `cluster` runs a simulation: it starts the nodes (`node`) and causes the faults. `client` changes and reads the metadata, and
//! `history` checks the answers. A failed check panics, and this ends the process of the simulation (`process`).

#![expect(clippy::unwrap_used, reason = "a simulation that cannot go on panics, and so do its helpers")]

mod bug;
mod client;
mod cluster;
mod disk;
mod history;
mod network;
mod node;
mod process;
mod world;

use bug::Bug;
use process::{COMMAND, Simulator, number};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Number of simulations, unless `FLOTILLA_SIM_SEEDS` is set.
const SEEDS: u64 = 60;
/// Largest number of simulations until a planted bug is found.
const SEARCH_MAX: u64 = 300;

#[test]
#[ignore = "needs libfaketime"]
fn no_acknowledged_change_is_lost_whatever_fails() {
    if process::is_simulation() {
        return cluster::simulate();
    }
    let simulator = Simulator::find();
    if let Some(seed) = number("FLOTILLA_SIM_SEED") {
        let run = simulator.run(seed, None);
        println!("{}", run.output);
        return assert!(run.failure.is_none(), "seed {seed} failed: see above");
    }
    let skipped = number("FLOTILLA_SIM_SKIP").unwrap_or(0);
    let failures =
        simulator.run_all(skipped + 1..=skipped + number("FLOTILLA_SIM_SEEDS").unwrap_or(SEEDS), None, usize::MAX);
    for (seed, failure) in &failures {
        println!("{failure}\nrepeat it: FLOTILLA_SIM_SEED={seed} {COMMAND}");
    }
    assert!(failures.is_empty(), "simulations failed with these seeds: {:?}", failures.keys());
}

#[test]
#[ignore = "needs libfaketime"]
fn a_seed_always_gives_the_same_run() {
    let simulator = Simulator::find();
    for seed in 1..=3 {
        let [first, second] = [(); 2].map(|()| simulator.run(seed, None).output);
        let difference = first.lines().zip(second.lines()).find(|(first, second)| first != second);
        assert!(difference.is_none() && first.len() == second.len(), "seed {seed} gave two runs: {difference:#?}");
    }
}

#[test]
#[ignore = "needs libfaketime"]
fn planted_bugs_are_found() {
    let simulator = Simulator::find();
    for bug in Bug::ALL {
        let found = simulator.run_all(1..=SEARCH_MAX, Some(bug), 1);
        let Some((seed, failure)) = found.first_key_value() else { panic!("{SEARCH_MAX} seeds do not find {bug:?}") };
        println!("{bug:?} is found by seed {seed}: {failure:.300}");
        assert_eq!(simulator.run(*seed, None).failure, None, "seed {seed} also fails without the bug");
    }
}
