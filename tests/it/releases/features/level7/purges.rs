//! An image that was purged by name, one that went with the whole trash, and one that stays.

use super::*;
use flotilla_tests::bucket::Store;

const REPOSITORY: &str = "team/app";

#[derive(Serialize, Deserialize)]
pub(super) struct Purged {
    /// A log index at which all images were there.
    pub(super) index_before: u64,
    /// The digests of the purged images.
    manifests: Vec<String>,
    /// The digests of their configs.
    blobs: Vec<String>,
}

/// The number of objects of blobs. The store of a single node also contains its data directory.
async fn object_count(registry: &Registry) -> usize {
    let objects = Store::Directory(registry.cluster.dir().join("store")).objects().await.unwrap();
    objects.keys().filter(|key| !key.starts_with("flotilla")).count()
}

pub(super) async fn fill(registry: &Registry) -> Purged {
    registry.push(REPOSITORY, "kept", "kept").await;
    let kept_objects = object_count(registry).await;

    let mut manifests = Vec::new();
    let mut blobs = Vec::new();
    for tag in ["leaked", "deleted"] {
        manifests.push(registry.push(REPOSITORY, tag, tag).await);
        let manifest = json_of(registry.get(&format!("/v2/{REPOSITORY}/manifests/{tag}")).await);
        blobs.push(manifest["config"]["digest"].as_str().unwrap().to_owned());
    }
    let index_before = archive::applied_index(registry).await;

    registry.run(&format!("delete --purge --yes {REPOSITORY}:leaked")).await;
    registry.run(&format!("delete {REPOSITORY}@{}", manifests[1])).await;
    registry.run("gc purge --yes").await;
    wait_for("the deletion of the purged objects", LIMIT, || async {
        (object_count(registry).await == kept_objects).then_some(())
    })
    .await;
    Purged { index_before, manifests, blobs }
}

pub(super) async fn check(registry: &Registry, purged: &Purged) {
    assert_eq!(registry.tags(REPOSITORY).await, json!(["kept"]));
    assert_eq!(registry.pull(REPOSITORY, "kept").await, "kept");
    for (kind, digests) in [("manifests", &purged.manifests), ("blobs", &purged.blobs)] {
        for digest in digests {
            registry.get(&format!("/v2/{REPOSITORY}/{kind}/{digest}")).await.expect(404).unwrap();
        }
    }

    // The purged content can be pushed again.
    assert_eq!(registry.push(REPOSITORY, "again", "leaked").await, purged.manifests[0]);
    assert_eq!(registry.pull(REPOSITORY, "again").await, "leaked");
}
