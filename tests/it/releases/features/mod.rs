//! The golden data of the features from level 4 on. Each feature has a module: its `fill` runs with the programs of a release, and
//! its `check` with those of this version.
//!
//! The data does not expire, because the life of secrets, logins and the trash is counted only while the cluster has a leader.

mod adoption;
mod archive;
pub(super) mod interfaces;
pub(super) mod level5;
pub(super) mod level6;
pub(super) mod level7;
mod logins;
mod policy;
mod provider;
mod registry;
mod replication;
mod reports;
mod retention;
mod robots;
pub(super) mod rolling;
mod scans;
mod site;

use super::{LIMIT, RELEASES, Release, golden, load_files, store_files};
use flotilla_proto::metadata::FEATURE_LEVEL;
use flotilla_tests::{cluster::server, wait_for};
use http::Method;
use registry::{Registry, basic, json_of, text_of};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use site::Site;
use std::{fs, path::Path};

/// The first feature level with these features.
pub(super) const LEVEL: u32 = 4;
/// Name of the golden file.
pub(super) const FILE: &str = "features.tar.gz";
/// Name of the file in it with the [`Facts`].
const FACTS: &str = "facts.json";

/// Secrets and answers that the release has given to its clients.
#[derive(Serialize, Deserialize)]
struct Facts {
    /// A log index at which the first version of the policy was in force.
    first_policy_index: u64,
    /// A log index after the last change, and before the last snapshot.
    filled_index: u64,
    robots: robots::Secrets,
    logins: logins::Secrets,
    reports: reports::Reports,
}

/// Ways in which this version gets the state of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Opening {
    DataDirectory,
    /// The data directory, followed by `flotillactl cluster upgrade`.
    Upgrade,
    /// `flotilla restore`, which replays the commands of the release.
    ArchivedLog,
    /// `flotilla restore`, which reads the records of the release.
    ArchivedSnapshot,
}

/// Starts a new site, and uses each feature.
async fn fill(site: &mut Site) -> Facts {
    adoption::write_old_tree(site);
    site.start().await;
    // No moment before the first snapshot can be restored.
    archive::wait_for_snapshot_after(site, 0).await;
    policy::apply_first(site).await;
    let first_policy_index = archive::applied_index(site).await;
    adoption::fill(site).await;
    retention::fill(site).await;
    policy::apply_second(site).await;
    let robots = robots::fill(site).await;
    let logins = logins::fill(site).await;
    scans::fill(site, &robots.scanner).await;
    replication::fill(site).await;
    retention::wait_for_workers(site).await;
    let filled_index = archive::applied_index(site).await;
    Facts { first_policy_index, filled_index, robots, logins, reports: reports::collect(site).await }
}

/// Writes the golden file of a release, whose server is `program`.
pub(super) async fn pack(release: Release, program: &Path) {
    let mut site = Site::prepare(program).await;
    let facts = fill(&mut site).await;
    archive::add_snapshot_after(&site, facts.filled_index).await;
    site.stop().await;
    fs::write(site.cluster.dir().join(FACTS), serde_json::to_string_pretty(&facts).unwrap()).unwrap();
    store_files(&site.cluster, &golden(release, FILE));
}

async fn unpack(release: Release) -> (Site, Facts) {
    let site = Site::prepare(&server()).await;
    load_files(&site.cluster, &golden(release, FILE));
    let facts = serde_json::from_slice(&fs::read(site.cluster.dir().join(FACTS)).unwrap()).unwrap();
    (site, facts)
}

fn releases() -> impl Iterator<Item = Release> {
    RELEASES.into_iter().filter(|release| release.feature_level >= LEVEL)
}

async fn check(release: Release, opening: Opening) {
    println!("{release}: {opening:?}");
    let (mut site, facts) = unpack(release).await;
    match opening {
        Opening::DataDirectory | Opening::Upgrade => {}
        Opening::ArchivedLog => site.restore(&["--at", &facts.filled_index.to_string()]).await,
        Opening::ArchivedSnapshot => site.restore(&[]).await,
    }
    site.start().await;
    if opening == Opening::Upgrade {
        site.until("cluster upgrade", |upgrade| upgrade["level"] == FEATURE_LEVEL).await;
    }
    check_features(&site, &facts, opening).await;
}

async fn check_features(site: &Site, facts: &Facts, opening: Opening) {
    reports::check(site, &facts.reports).await;
    robots::check(site, &facts.robots).await;
    logins::check(site, &facts.logins, opening).await;
    scans::check(site).await;
    retention::check(site).await;
    replication::check(site, opening).await;
    adoption::check(site).await;
    policy::check(site).await;
    assert_eq!(site.ask("verify --hash").await["differences_all"], 0);
    assert!(!site.node().data.join("damaged").exists());
}

async fn check_first_policy(release: Release) {
    let (mut site, facts) = unpack(release).await;
    site.restore(&["--at", &facts.first_policy_index.to_string()]).await;
    site.start().await;
    policy::check_first(&site).await;
}

// Each way has its own test, so that they wait side by side: a restore first makes sure that the store's owner is silent.

#[tokio::test]
async fn the_features_of_each_release_open_from_the_data_directory() {
    for release in releases() {
        check(release, Opening::DataDirectory).await;
    }
}

#[tokio::test]
async fn the_features_of_each_release_survive_the_cluster_upgrade() {
    for release in releases() {
        check(release, Opening::Upgrade).await;
    }
}

#[tokio::test]
async fn the_features_of_each_release_are_restored_from_the_archived_log() {
    for release in releases() {
        check(release, Opening::ArchivedLog).await;
    }
}

#[tokio::test]
async fn the_features_of_each_release_are_restored_from_the_archived_snapshot() {
    for release in releases() {
        check(release, Opening::ArchivedSnapshot).await;
    }
}

#[tokio::test]
async fn an_earlier_policy_of_each_release_is_restored() {
    for release in releases() {
        check_first_policy(release).await;
    }
}
