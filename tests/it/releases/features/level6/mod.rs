//! Golden data for the features of level 6: merged blobs, copied timestamps, imported robots and managed namespaces. Each `fill`
//! runs with the binaries of a release, and each `check` with those of this version.

mod bucket;
mod images;
pub(in crate::releases) mod interfaces;
mod teams;

use super::{level5::teams as users, *};
use bucket::Bucket;
use flotilla_tests::cluster::Cluster;
use std::collections::BTreeMap;

/// The first feature level with these features.
pub(in crate::releases) const LEVEL: u32 = 6;
/// Name of the golden file.
pub(in crate::releases) const FILE: &str = "bucket.tar.gz";

/// Commands whose output this version must reproduce.
const COMMANDS: [&str; 7] = [
    "policy get",
    "robot list",
    "namespace list",
    "namespace show pay",
    "namespace show shop",
    "inspect team/app:copied",
    "inspect team/app:undated",
];

/// What the release reported about its data.
#[derive(Serialize, Deserialize)]
struct Facts {
    outputs: BTreeMap<String, Value>,
    policy_history: Value,
}

/// A single node on a bucket, because blobs in a directory are never merged.
struct BucketSite {
    registry: Registry,
    bucket: Bucket,
}

impl BucketSite {
    async fn prepare(program: &Path) -> Self {
        let bucket = Bucket::start().await;
        let mut cluster = Cluster::builder().nodes(1).storage(bucket.storage()).redirects().prepare().unwrap();
        cluster.nodes[0].program = program.to_owned();

        let registry = Registry { cluster };
        registry.configure("auth", &users::settings(&registry));
        Self { registry, bucket }
    }

    async fn unpack(release: Release) -> (Self, Facts) {
        let mut site = Self::prepare(&server()).await;
        let cluster = &mut site.registry.cluster;
        load_files(cluster, &golden(release, FILE));
        site.bucket.load(cluster.dir());

        // With merging disabled, only the release's own merge can lead to a redirect.
        cluster.nodes[0].environment.push(("REGISTRY_STORAGE_REDIRECT_MERGERATE".to_owned(), "off".to_owned()));

        let facts = serde_json::from_slice(&fs::read(cluster.dir().join(FACTS)).unwrap()).unwrap();
        (site, facts)
    }

    /// Starts the node for the first time, and uses each feature.
    async fn fill(&mut self) -> Facts {
        users::write_passwords(&self.registry);
        self.registry.start().await;
        teams::fill(&self.registry).await;
        images::fill(&self.registry).await;

        let mut outputs = BTreeMap::new();
        for command in COMMANDS {
            outputs.insert(command.to_owned(), self.registry.ask(command).await);
        }
        Facts { outputs, policy_history: call_as_admin(&self.registry, "GetPolicyHistory", json!({})).await }
    }

    async fn check(&self, facts: &Facts) {
        let registry = &self.registry;
        for (command, released) in &facts.outputs {
            let mut present = registry.ask(command).await;
            if command.starts_with("namespace show") {
                // The text now repeats the owners and the quota, which are also compared as fields.
                let lines = present["text"].as_str().unwrap().split_inclusive('\n');
                let others: String =
                    lines.filter(|line| !line.starts_with("owners:") && !line.starts_with("quota:")).collect();
                present["text"] = others.into();
            }
            reports::assert_includes(&present, released, &format!("{command}: "));
        }
        let policy_history = call_as_admin(registry, "GetPolicyHistory", json!({})).await;
        reports::assert_includes(&policy_history, &facts.policy_history, "policy history: ");

        teams::check(registry).await;
        images::check(registry, &self.bucket).await;
        assert_eq!(registry.ask("verify --hash").await["differences_all"], 0);
    }
}

async fn call_as_admin(registry: &Registry, operation: &str, request: Value) -> Value {
    json_of(registry.post(&users::user("root"), &format!("/api/v1/operations/{operation}"), &request).await)
}

/// Writes the golden file of a release, whose server is `program`.
pub(in crate::releases) async fn pack(release: Release, program: &Path) {
    let mut site = BucketSite::prepare(program).await;
    let facts = site.fill().await;
    site.registry.stop().await;

    let cluster = &site.registry.cluster;
    site.bucket.save(cluster.dir());
    fs::write(cluster.dir().join(FACTS), serde_json::to_string_pretty(&facts).unwrap()).unwrap();
    store_files(cluster, &golden(release, FILE));
}

fn releases() -> impl Iterator<Item = Release> {
    RELEASES.into_iter().filter(|release| release.feature_level >= LEVEL)
}

#[tokio::test]
async fn merged_blobs_imported_robots_and_namespaces_of_each_release_open() {
    for release in releases() {
        let (mut site, facts) = BucketSite::unpack(release).await;
        site.registry.start().await;
        site.check(&facts).await;
    }
}

#[tokio::test]
async fn merged_blobs_imported_robots_and_namespaces_of_each_release_are_restored() {
    for release in releases() {
        let (mut site, facts) = BucketSite::unpack(release).await;
        site.registry.restore(&[]).await;
        site.registry.start().await;
        site.check(&facts).await;
    }
}
