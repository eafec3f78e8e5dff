//! Random histories of pushes, deletes, grants, revocations and accidents on real nodes and mock buckets, checked against these promises:
//!
//! 1. After detection has settled, `healthy` means that each acknowledged image can be pulled, and that the drill of each store
//!    passes.
//! 2. Following the advice of `status` leads back to `healthy`.
//! 3. What a surviving copy holds is served, or reported as lost.
//! 4. After a disaster, one node and one whole store still serve pulls.
//! 5. Once a revocation has succeeded, no node serves that caller again, unless all copies of the change are lost.
//!
//! The `operator` carries out the remedies in `status`. After damage to a single object, it also runs `verify --hash`.
//!
//! To add an accident, give it a variant in `history`, a rule in `model`, a weight in `generate`, and an effect in `accidents`.
//! `tests/README.md` describes the variables that choose seeds.

mod access;
mod accidents;
mod client;
mod deadlines;
mod generate;
mod history;
mod model;
mod operator;
mod oracle;
mod shrink;
mod site;

use super::LIMIT;
use crate::churn::number;
use client::Pushed;
use flotilla_tests::wait_for;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use history::{Accident, History, Loss, Step};
use oracle::{Promise, Violation};
use site::Site;
use std::{
    panic::AssertUnwindSafe,
    time::{Duration, Instant},
};

/// Number of histories that run at the same time. They mostly wait.
const AT_ONCE: usize = 8;
/// Time for which a restart waits for a node. During an accident, the node may never get ready.
const RESTART_LIMIT: Duration = Duration::from_secs(20);

/// The seeds that CI runs, each with the accidents for which it was chosen.
const FIXED_SEEDS: &[(u64, &[&str])] = &[
    (4, &["Second, NewestSnapshot, ReadFails", "Second, NewestLog, ReadFails"]),
    (17, &["LoseAllDisks", "RollBackStore(First)", "Outage(Second, Hangs)", "Restart"]),
    (18, &["Switch", "LoseMachines(All)", "LoseStore(First, Emptied)"]),
    (30, &["FailDisks(OneOfThree, SyncsFail)", "RollBackAllDisks"]),
    (35, &["has_second_store: true", "LoseAllDisks", "RollBackStore(First)"]),
    (40, &["has_second_store: true", "LoseMachines(All)", "LoseStore(First, Hangs)"]),
    (104, &["has_second_store: false", "DeleteAndCollect", "RollBackStore(First)"]),
    (105, &["Switch", "LoseMachines(OneOfThree)", "LoseStore(First, Hangs)"]),
    (123, &["has_second_store: true", "All, ReadFails"]),
    (176, &["has_second_store: true", "RollBackMachines"]),
    (178, &["has_second_store: true", "LoseMachines(TwoOfThree)", "LoseStore(First, Hangs)"]),
    (194, &["GarbleDisk", "Outage(First, Refuses)"]),
    // The failing disks leave a blob that no image references, and the store then loses it.
    (1077, &["has_second_store: false", "FailDisks(TwoOfThree, Full)", "LoseStore(First, Emptied)"]),
    // Only the second store has the revocation when the node restarts.
    (1100, &["Revoke(", "RollBackMachines", "Outage(Second, Refuses)", "Restart"]),
];

struct Failure {
    /// The history up to the step that failed.
    history: History,
    /// `None` if the test has panicked, and so has printed the reason.
    promise: Option<Promise>,
    evidence: String,
}

async fn run(history: &History) -> Result<(), Failure> {
    let mut steps_begun = 0;
    let play = async {
        let mut site = Site::start(history).await;
        for step in &history.steps {
            steps_begun += 1;
            if let Err(violation) = take_step(&mut site, *step).await {
                return Err(violation.with(&site.log_tails()));
            }
        }
        Ok(())
    };
    let outcome = AssertUnwindSafe(Box::pin(play)).catch_unwind().await;

    let history = History { topology: history.topology, steps: history.steps[..steps_begun].to_vec() };
    match outcome {
        Ok(Ok(())) => Ok(()),
        Ok(Err(Violation { promise, evidence })) => Err(Failure { history, promise: Some(promise), evidence }),
        Err(_) => Err(Failure { history, promise: None, evidence: String::new() }),
    }
}

async fn take_step(site: &mut Site, step: Step) -> Result<(), Violation> {
    match step {
        Step::Push(image) if site.accidents.is_empty() => _ = site.push(image).await.unwrap(),
        Step::Push(image) => {
            // During an accident, a push may fail.
            let has_uploaded = site.push(image).await.is_ok_and(|pushed| pushed == Pushed::AllBytes);
            if has_uploaded && !site.has_outage() {
                oracle::check_upload_is_served(site, image).await?;
            }
        }
        Step::PushWithinLag(image) => {
            site.wait_for_backups().await;
            site.push(image).await.unwrap();
            site.is_within_lag = true;
        }
        Step::Delete(image) => _ = site.delete(image).await,
        Step::DeleteAndCollect(image) => site.delete_and_collect(image).await,
        Step::Purge(image) => site.purge(image).await,
        Step::DeleteAndEmptyTrash(image) => {
            site.delete(image).await;
            site.node().ask(&["gc", "purge", "--yes"]).await;
        }
        Step::Grant(access) => site.grant(access).await,
        Step::Revoke(access) => site.revoke(access).await,
        Step::RevokeWithinLag(access) => {
            if !site.is_within_lag {
                site.wait_for_backups().await;
            }
            site.revoke(access).await;
            site.is_within_lag = true;
        }
        Step::RevokeAndRestore(access) => {
            site.revoke_and_restore(access).await;
            oracle::check_recovery(site).await?;
        }
        Step::Snapshot => site.take_snapshot().await,
        Step::Switch => site.switch().await,
        Step::Accident(accident) => {
            site.suffer(accident).await;
            if matches!(accident, Accident::Outage(..) | Accident::LoseStore(_, Loss::Refuses | Loss::Hangs)) {
                oracle::check_outage_is_reported(site).await?;
            }
        }
        Step::Restart => {
            site.start_stopped_nodes();
            let node = site.node();
            let is_ready = wait_for("a restart", LIMIT, || async { node.is_ready().await.then_some(()) });
            let _may_stay_unready = tokio::time::timeout(RESTART_LIMIT, is_ready).await;
        }
        Step::Recover => {
            oracle::check_pulls_survive_disaster(site).await?;
            site.end_outages();
            oracle::check_recovery(site).await?;
            site.accidents.clear();
            site.snapshot = None;
        }
    }
    Ok(())
}

fn seeds() -> Vec<u64> {
    if let Ok(seeds) = std::env::var("FLOTILLA_RANDOM_SEED") {
        return seeds.split(',').map(|seed| seed.parse().unwrap()).collect();
    }
    match number("FLOTILLA_RANDOM_SEEDS") {
        Some(count) => (1..=count).collect(),
        None => FIXED_SEEDS.iter().map(|(seed, _)| *seed).collect(),
    }
}

async fn check_seed(seed: u64) -> Option<(u64, Failure)> {
    let start = Instant::now();
    let outcome = run(&generate::history(seed)).await;
    let seconds = start.elapsed().as_secs();

    let Err(failure) = outcome else {
        println!("seed {seed} passed after {seconds} s");
        return None;
    };
    let reason = failure.promise.map_or("the test panicked".to_owned(), |promise| format!("{promise:?} is violated"));
    println!("seed {seed} FAILED after {seconds} s: {reason}\n{}{}", failure.history, failure.evidence);
    Some((seed, failure))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_promises_hold_in_each_history() {
    let results: Vec<_> = stream::iter(seeds()).map(check_seed).buffer_unordered(AT_ONCE).collect().await;
    let failures = Vec::from_iter(results.into_iter().flatten());
    let Some((seed, shortest)) = failures.iter().min_by_key(|(_, failure)| failure.history.steps.len()) else { return };

    // Each attempt that fails takes a minute or more, so only one history is shrunk, and only on request.
    let budget = number("FLOTILLA_RANDOM_SHRINK").filter(|_| shortest.promise.is_some()).unwrap_or(0);
    let fails = async |history: History| run(&history).await.is_err_and(|failure| failure.promise == shortest.promise);
    let shrunk = shrink::shrink(shortest.history.clone(), budget as usize, fails).await;

    let seeds = Vec::from_iter(failures.iter().map(|(seed, _)| seed));
    panic!(
        "these seeds failed: {seeds:?}\nseed {seed}, after up to {budget} attempts to shrink it:\n{shrunk}\
         to replay and shrink it: FLOTILLA_RANDOM_SEED={seed} FLOTILLA_RANDOM_SHRINK=60 tests/run.sh it disaster::random"
    );
}

#[test]
fn the_fixed_seeds_have_each_kind_of_purge_and_revocation() {
    let histories: String = FIXED_SEEDS.iter().map(|(seed, _)| generate::history(*seed).to_string()).collect();
    let steps = ["Purge(", "DeleteAndEmptyTrash(", "Revoke(", "RevokeWithinLag(", "RevokeAndRestore("];
    assert!(steps.iter().all(|step| histories.contains(step)), "{histories}");
}

/// A change of the generator or of `rand` gives each seed another history.
#[test]
fn the_fixed_seeds_have_the_accidents_for_which_they_were_chosen() {
    for (seed, accidents) in FIXED_SEEDS {
        let history = generate::history(*seed).to_string();
        assert!(accidents.iter().all(|accident| history.contains(accident)), "replace seed {seed}:\n{history}");
    }
}
