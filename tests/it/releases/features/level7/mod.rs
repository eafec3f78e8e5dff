//! Golden data for the features of level 7: local users, edited robots and purges. Each `fill` runs with the binaries of a release,
//! and each `check` with those of this version.

pub(in crate::releases) mod interfaces;
mod purges;
mod robots;
mod users;

use super::*;
use crate::releases::prepare;
use flotilla_tests::cluster::Cluster;
use std::collections::BTreeMap;

/// The first feature level with these features.
pub(in crate::releases) const LEVEL: u32 = 7;
/// Name of the golden file.
pub(in crate::releases) const FILE: &str = "users.tar.gz";

const POLICY: &str = r#"rules:
  - {repositories: ["team/**"], users: [$all], rights: [push, delete]}
  - {repositories: ["pay/**"], users: [ann], rights: [own]}
  - {repositories: ["pay/**"], users: [bob, carl, dora, eve, imported], rights: [push]}
"#;

/// Commands whose output this version must reproduce.
const COMMANDS: [&str; 4] = ["user list", "robot list", "namespace activity pay", "trash team/app"];

/// Secrets and answers that the release has given to its clients.
#[derive(Serialize, Deserialize)]
struct Facts {
    users: users::Secrets,
    robots: robots::Secrets,
    purges: purges::Purged,
    outputs: BTreeMap<String, Value>,
}

/// Configures a single node whose server is `program`.
fn configured(program: &Path) -> Registry {
    let mut cluster = prepare(Cluster::builder(), 1);
    cluster.nodes[0].program = program.to_owned();
    let registry = Registry { cluster };
    registry.configure("auth", &json!({"local": {"enabled": true}}));
    registry
}

/// Starts the node for the first time, and uses each feature.
async fn fill(registry: &mut Registry) -> Facts {
    registry.start().await;
    // No moment before the first snapshot can be restored.
    archive::wait_for_snapshot_after(registry, 0).await;
    registry.run(&format!("policy apply {}", policy::write(registry, POLICY))).await;
    let users = users::fill(registry).await;
    let robots = robots::fill(registry).await;
    let purges = purges::fill(registry).await;

    let mut outputs = BTreeMap::new();
    for command in COMMANDS {
        outputs.insert(command.to_owned(), registry.ask(command).await);
    }
    Facts { users, robots, purges, outputs }
}

async fn check(registry: &Registry, facts: &Facts) {
    for (command, released) in &facts.outputs {
        reports::assert_includes(&registry.ask(command).await, released, &format!("{command}: "));
    }
    users::check(registry, &facts.users).await;
    robots::check(registry, &facts.robots).await;
    purges::check(registry, &facts.purges).await;
    assert_eq!(registry.ask("verify --hash").await["differences_all"], 0);
}

/// Writes the golden file of a release, whose server is `program`.
pub(in crate::releases) async fn pack(release: Release, program: &Path) {
    let mut registry = configured(program);
    let facts = fill(&mut registry).await;
    registry.stop().await;

    fs::write(registry.cluster.dir().join(FACTS), serde_json::to_string_pretty(&facts).unwrap()).unwrap();
    store_files(&registry.cluster, &golden(release, FILE));
}

fn unpack(release: Release) -> (Registry, Facts) {
    let registry = configured(&server());
    load_files(&registry.cluster, &golden(release, FILE));
    let facts = serde_json::from_slice(&fs::read(registry.cluster.dir().join(FACTS)).unwrap()).unwrap();
    (registry, facts)
}

fn releases() -> impl Iterator<Item = Release> {
    RELEASES.into_iter().filter(|release| release.feature_level >= LEVEL)
}

#[tokio::test]
async fn local_users_edited_robots_and_purges_of_each_release_open() {
    for release in releases() {
        let (mut registry, facts) = unpack(release);
        registry.start().await;
        check(&registry, &facts).await;
    }
}

#[tokio::test]
async fn local_users_edited_robots_and_purges_of_each_release_are_restored() {
    for release in releases() {
        let (mut registry, facts) = unpack(release);
        registry.restore(&[]).await;
        registry.start().await;
        check(&registry, &facts).await;
    }
}

#[tokio::test]
async fn a_restore_to_an_earlier_time_repeats_the_purges_of_each_release() {
    for release in releases() {
        let (mut registry, facts) = unpack(release);
        registry.restore(&["--at", &facts.purges.index_before.to_string()]).await;
        registry.start().await;
        check(&registry, &facts).await;
    }
}
