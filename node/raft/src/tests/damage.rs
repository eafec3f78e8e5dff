//! Disks with wrong content: older copies, truncated files, flipped bits.

use super::cluster::{Cluster, config_of, cut, holds, soon, start, until, write};
use crate::{
    Options,
    offline::{self, Damage},
};
use flotilla_metadata::MetadataStore as _;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::Instant;

/// Copies a data directory. A running node renames files in it: if one has gone since it was listed, the copy begins anew.
pub(super) fn copy(from: &Path, to: &Path) {
    while let Err(error) = copy_listed(from, to) {
        assert!(error.kind() == io::ErrorKind::NotFound && from.exists(), "{}: {error}", from.display());
        fs::remove_dir_all(to).unwrap();
    }
}

fn copy_listed(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for item in fs::read_dir(from)? {
        let item = item?;
        let to = to.join(item.file_name());
        match item.file_type()?.is_dir() {
            true => copy_listed(&item.path(), &to)?,
            false => _ = fs::copy(item.path(), to)?,
        }
    }
    Ok(())
}

pub(super) fn replace(dir: &Path, by: &Path) {
    fs::remove_dir_all(dir).unwrap();
    copy(by, dir);
}

/// Asserts that all nodes have all writes up to `last`, and the same state.
async fn assert_whole(cluster: &Cluster, last: u64) {
    for node in cluster.running() {
        cluster.store(node).barrier(soon()).await.unwrap();
        let lost: Vec<_> = (0..=last).filter(|id| !holds(cluster.store(node), *id)).collect();
        assert!(lost.is_empty(), "node {node} lost {lost:?}");
    }
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_disks_that_went_back_in_time_lose_nothing_that_the_third_has() {
    for third_runs_on in [true, false] {
        let mut cluster = Cluster::started(3).await;
        let images = tempfile::tempdir().unwrap();
        let leader = cluster.leader().await;
        // The leader is one of the two. It would lead the same term again and create entries with the same log ids.
        let (back, kept) = ([leader, (leader + 1) % 3], (leader + 2) % 3);
        for id in 0..10 {
            write(cluster.store(0), id).await;
        }
        for node in back {
            copy(&cluster.data_dir(node), &images.path().join(node.to_string()));
        }
        for id in 10..20 {
            write(cluster.store(0), id).await;
        }
        cluster.store(kept).barrier(soon()).await.unwrap();
        if !third_runs_on {
            cluster.kill(kept).await;
        }
        for node in back {
            cluster.kill(node).await;
            replace(&cluster.data_dir(node), &images.path().join(node.to_string()));
        }
        for node in 0..3 {
            if cluster.stores[node].is_none() {
                cluster.start(node).await;
            }
        }
        write(cluster.store(leader), 20).await;
        assert_whole(&cluster, 20).await;
        until("a majority is known to agree", || cluster.store(kept).is_agreed().then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_another_history_than_the_majority_stops_and_joins_anew() {
    let mut cluster = Cluster::started(3).await;
    write(cluster.store(0), 0).await;
    until("all agree", || (0..3).all(|node| cluster.store(node).is_agreed()).then_some(())).await;
    let odd = (cluster.leader().await + 1) % 3;
    let old = cluster.store(odd).status();
    cluster.stop(odd).await;
    {
        // Simulate a node that has applied a different entry. Only its history shows it.
        let cluster_id = old.cluster_id.clone().unwrap();
        let dir = cluster.data_dir(odd).join("state");
        let database = crate::storage::state_machine::files::open(&dir, &cluster_id, 1 << 20).unwrap();
        let before = crate::storage::tables::Position::load(&database.begin_read().unwrap()).unwrap();
        let mut after = before.clone();
        after.history.add(before.applied.unwrap(), [7; 32]);
        let txn = database.begin_write().unwrap();
        after.save(&txn, &before).unwrap();
        txn.commit().unwrap();
    }
    cluster.start(odd).await;
    let reason = tokio::time::timeout_at(soon(), cluster.store(odd).failed()).await.unwrap();
    assert!(reason.reason.contains("a different history"), "{reason}");
    cluster.kill(odd).await;
    assert!(offline::repair(&cluster.config(odd), false).await.unwrap().state.is_some());
    // The others go on until they have no mark in common with it.
    let other = cluster.store((odd + 1) % 3).clone();
    let (ticks, mono) = (cluster.options.tick * 12, || other.view().unwrap().mono().unwrap());
    let later = mono() + u64::try_from(ticks.as_millis()).unwrap();
    until("twelve ticks", || (mono() > later).then_some(())).await;
    cluster.start(odd).await;
    write(cluster.store(odd), 1).await;
    assert_whole(&cluster, 1).await;
    assert_ne!(cluster.store(odd).status().disk_id, old.disk_id);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_node_goes_on_after_a_repair_that_names_the_loss() {
    let dir = tempfile::tempdir().unwrap();
    let config = config_of(dir.path().to_owned(), None);
    let store = start(&config, Options::default()).await;
    for id in 0..10 {
        write(&store, id).await;
    }
    cut(&store).await;
    drop(store);
    assert_eq!(offline::repair(&config, false).await.unwrap(), Damage { log: None, state: None, kept: None });
    let (log, length) = damage_log(dir.path());
    let store = start(&config, Options::default()).await;
    let failure = store.failed().await;
    assert!(failure.lasts && failure.reason.contains("is damaged at byte"), "{failure}");
    store.end_runtime().await;
    drop(store);
    let loss = offline::repair(&config, false).await.unwrap().log.unwrap();
    assert!(loss.path == log && loss.at + loss.bytes == length, "{loss:?}");
    let (before, repaired) = (std::fs::read(&log).unwrap(), offline::repair(&config, true).await.unwrap());
    assert_eq!(repaired.log, Some(loss));
    assert!(std::fs::read(repaired.kept.unwrap().join(log.file_name().unwrap())).unwrap() == before, "it is kept");
    // The state already contained the entries in the damaged part.
    let store = start(&config, Options::default()).await;
    write(&store, 10).await;
    assert!((0..=10).all(|id| holds(&store, id)));
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_majority_keeps_its_data_while_the_last_node_still_names_a_leader() {
    for third_restarts in [false, true] {
        let mut cluster = Cluster::started(3).await;
        let well = cluster.leader().await;
        let victims = [(well + 1) % 3, (well + 2) % 3];
        for id in 0..10 {
            write(cluster.store(well), id).await;
        }
        for node in victims {
            cluster.kill(node).await;
            damage_log(&cluster.data_dir(node));
        }
        if third_restarts {
            cluster.kill(well).await;
            cluster.start(well).await;
        }
        for node in victims {
            cluster.start(node).await;
        }
        let long = cluster.options.leader_memory() * 2;
        until("the leader is forgotten", || {
            (long..Duration::MAX).contains(&cluster.store(well).leaderless()).then_some(())
        })
        .await;
        assert!(victims.iter().all(|node| !cluster.data_dir(*node).join("damaged").exists()));
        repair_with_help(&mut cluster, victims[0], well).await;
        write(cluster.store(well), 10).await;
        assert_whole(&cluster, 10).await;
    }
}

/// Flips a bit in the middle of the log. Returns the file and its length.
fn damage_log(dir: &Path) -> (PathBuf, u64) {
    let log = files(dir, "log").pop().unwrap();
    let mut bytes = fs::read(&log).unwrap();
    let length = bytes.len();
    bytes[length / 2] ^= 1;
    fs::write(&log, bytes).unwrap();
    (log, length as u64)
}

/// Kinds of damage to a file.
#[derive(Clone, Copy, Debug)]
enum Harm {
    Flip,
    Cut,
    Old,
}

const HARMS: [Harm; 3] = [Harm::Flip, Harm::Cut, Harm::Old];
/// A damaged `identity.json` is restored from its copy.
const PARTS: [&str; 3] = ["log", "state", "identity.json"];

/// Files of a part of the data directory, the newest last.
fn files(dir: &Path, part: &str) -> Vec<PathBuf> {
    let path = dir.join(part);
    if path.is_file() {
        return vec![path];
    }
    let mut files: Vec<_> = fs::read_dir(path).unwrap().map(|item| item.unwrap().path()).collect();
    files.retain(|path| path.metadata().unwrap().len() > 0);
    files.sort();
    files
}

/// Damages a part of a data directory at a random place. `old` is an older copy of the directory. Returns a description.
fn harm(dir: &Path, old: &Path, part: &str, harm: Harm, random: &mut StdRng) -> String {
    let files = files(dir, part);
    let path = &files[random.random_range(0..files.len())];
    let mut bytes = fs::read(path).unwrap();
    let at = random.random_range(0..bytes.len());
    match harm {
        Harm::Flip => {
            bytes[at] ^= 1 << random.random_range(0..8);
            fs::write(path, bytes).unwrap();
        }
        Harm::Cut => fs::write(path, &bytes[..at]).unwrap(),
        Harm::Old if path.parent() == Some(dir) => _ = fs::copy(old.join(part), path).unwrap(),
        Harm::Old => replace(&dir.join(part), &old.join(part)),
    }
    format!("{harm:?} {} at {at}", path.strip_prefix(dir).unwrap().display())
}

/// Number of cases (`FLOTILLA_DAMAGE_CASES`) and their random numbers. The seed is printed; `FLOTILLA_DAMAGE_SEED` repeats a run.
fn cases(default: u64) -> (u64, StdRng) {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seed = number("FLOTILLA_DAMAGE_SEED").unwrap_or_else(rand::random);
    eprintln!("FLOTILLA_DAMAGE_SEED={seed}");
    (number("FLOTILLA_DAMAGE_CASES").unwrap_or(default), StdRng::seed_from_u64(seed))
}

#[tokio::test(flavor = "multi_thread")]
async fn one_damaged_disk_of_three_is_repaired_from_the_others() {
    let (cases, mut random) = cases(12);
    let mut cluster = Cluster::started(3).await;
    let mut last = 0;
    for case in 0..cases {
        let node = random.random_range(0..3);
        let (dir, old) = (cluster.data_dir(node), tempfile::tempdir().unwrap());
        write(cluster.store(0), last).await;
        copy(&dir, old.path());
        for _ in 0..5 {
            last += 1;
            write(cluster.store(1), last).await;
        }
        cluster.kill(node).await;
        let (part, kind) = (PARTS[case as usize % 3], HARMS[case as usize / 3 % 3]);
        let what = harm(&dir, old.path(), part, kind, &mut random);
        eprintln!("case {case}: node {node}, {what}");
        cluster.start(node).await;
        write(cluster.store(node), last + 1).await;
        last += 1;
        assert_whole(&cluster, last).await;
        last += 1;
        write(cluster.store(0), last).await;
        until("three voters", || {
            let nodes = cluster.store(0).status().nodes;
            (nodes.len() == 3 && nodes.iter().all(|node| node.voter)).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_damaged_disks_of_three_are_repaired_or_name_the_way_on() {
    let (cases, mut random) = cases(9);
    for case in 0..cases {
        let mut cluster = Cluster::started(3).await;
        let well = random.random_range(0..3);
        let victims = [(well + 1) % 3, (well + 2) % 3];
        let old = tempfile::tempdir().unwrap();
        write(cluster.store(0), 0).await;
        for node in victims {
            copy(&cluster.data_dir(node), &old.path().join(node.to_string()));
        }
        for id in 1..6 {
            write(cluster.store(1), id).await;
        }
        // Otherwise only the two damaged nodes may have the last write.
        cluster.store(well).barrier(soon()).await.unwrap();
        for (node, kind) in victims.into_iter().zip([case as usize, case as usize / 3]) {
            cluster.kill(node).await;
            let (part, kind) = (PARTS[random.random_range(0..3)], HARMS[kind % 3]);
            let what = harm(&cluster.data_dir(node), &old.path().join(node.to_string()), part, kind, &mut random);
            eprintln!("case {case}: node {node}, {what}");
        }
        for node in victims {
            cluster.start(node).await;
        }
        // Either enough data is intact to elect a leader, or both nodes report their damage.
        let deadline = soon();
        let is_served = loop {
            assert!(Instant::now() < deadline, "case {case}: no leader, and no damage is reported");
            if cluster.store(well).barrier(Instant::now() + Duration::from_millis(200)).await.is_ok() {
                break true;
            }
            if victims.iter().all(|node| cluster.store(*node).damage().is_some()) {
                break false;
            }
        };
        if !is_served {
            repair_with_help(&mut cluster, victims[0], well).await;
        }
        write(cluster.store(well), 6).await;
        assert_whole(&cluster, 6).await;
    }
}

/// Follows `docs/damage.md` for a cluster without a majority. After that, the other damaged node joins as a new node by itself.
async fn repair_with_help(cluster: &mut Cluster, node: usize, well: usize) {
    let damage = cluster.store(node).damage().unwrap();
    assert!(damage.contains(cluster.data_dir(node).to_str().unwrap()), "{damage}");
    cluster.kill(node).await;
    let state = cluster.data_dir(node).join("state");
    if offline::repair(&cluster.config(node), true).await.unwrap().state.is_some() {
        cluster.stop(well).await;
        replace(&state, &cluster.data_dir(well).join("state"));
        let damage = offline::repair(&cluster.config(node), true).await.unwrap();
        assert_eq!(damage, Damage { log: None, state: None, kept: None });
        cluster.start(well).await;
    }
    eprintln!("node {node} was refused ({damage}) and repaired");
    cluster.start(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_sole_node_has_everything_or_says_what_is_wrong() {
    let (cases, mut random) = cases(12);
    for case in 0..cases {
        let (dir, old) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let config = config_of(dir.path().to_owned(), None);
        let store = start(&config, Options::default()).await;
        for id in 0..5 {
            write(&store, id).await;
        }
        copy(dir.path(), old.path());
        for id in 5..10 {
            write(&store, id).await;
        }
        cut(&store).await;
        drop(store);
        let (part, kind) = (PARTS[case as usize % 3], HARMS[case as usize / 3 % 3]);
        let what = harm(dir.path(), old.path(), part, kind, &mut random);
        let store = start(&config, Options::default()).await;
        let (failed, passed) = (store.failed(), store.barrier(soon()));
        tokio::select! {
            reason = failed => {
                eprintln!("case {case}: {what}: refused: {reason}");
                assert!(reason.lasts && reason.reason.contains(dir.path().to_str().unwrap()), "{reason}");
            }
            passed = passed => {
                passed.unwrap();
                let lost: Vec<_> = (0..10).filter(|id| !holds(&store, *id)).collect();
                eprintln!("case {case}: {what}: served");
                assert!(lost.is_empty(), "{what}: lost {lost:?} in silence");
            }
        }
        store.end_runtime().await;
    }
}
