//! Passes over trees in a directory. `tests/it/adoption.rs` has the real registry:2, buckets and clusters.

mod commit;

use super::{old_tree::OldTree, *};
use crate::{
    admin::testing::TestOperator,
    auth::{Access, Grant},
    integrity::verify::find_lost_blobs,
    registry::{Registry, Settings},
    storage::marker::Marker,
};
use flotilla_base::{lifecycle::Lifecycle, workers::Worker as _};
use flotilla_blobstore::{self as blobstore, BlobStore, fs::Filesystem};
use flotilla_client::progress::Progress;
use flotilla_metadata::{Command, MetadataStore as _, local::LocalStore, state::invariants};
use flotilla_proto::{
    admin::adoption::{Adoption, CommitAdoption},
    admin::{adoption::Report, retention::Rollback},
    metadata::FEATURE_LEVEL,
    oci::Digest,
    wire::metadata as wire,
};
use serde_json::json;
use std::{
    fs,
    os::unix::fs::symlink,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};
use tokio_util::sync::CancellationToken;
use wire::update_adoption::Step;

struct World {
    old: OldTree,
    store: Arc<dyn BlobStore>,
    metadata: Arc<LocalStore>,
    registry: Registry,
    operator: TestOperator,
    _dir: tempfile::TempDir,
}

impl World {
    async fn new() -> Self {
        Self::with(Settings::default()).await
    }

    async fn commit(&self, hash: Option<&str>, accept_loss: bool) -> anyhow::Result<Adoption> {
        Ok(self.operator.run(CommitAdoption { accept: hash.map(str::to_owned), accept_loss }).await?)
    }

    async fn with(of_registry: Settings) -> Self {
        let (dir, metadata) = (tempfile::tempdir().unwrap(), Arc::new(LocalStore::new()));
        let metrics = blobstore::Metrics::register(&mut Default::default(), "filesystem");
        let store = Arc::new(Filesystem::open(dir.path().to_owned(), Lifecycle::new(), metrics).await.unwrap());
        let settings = Some(wire::EventSettings { on: true, keep_ms: u64::MAX, bytes_max: u64::MAX });
        for command in [
            Command::CreateStore(wire::CreateStore {
                cluster_id: "c".into(),
                incarnation: "i".into(),
                token: "t".into(),
            }),
            Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level: FEATURE_LEVEL }),
            Command::ConfigureEvents(wire::ConfigureEvents { settings, endpoints: Vec::new() }),
            Command::UpdateAdoption(wire::UpdateAdoption { step: Some(Step::Begin(false)) }),
        ] {
            metadata.apply(command).unwrap();
        }
        Marker::from(metadata.view().unwrap().cluster().unwrap().store.unwrap()).write(&*store).await.unwrap();
        let registry = Registry::new(metadata.clone(), store.clone(), Lifecycle::new(), of_registry);
        Self {
            old: OldTree(dir.path().to_owned()),
            store,
            metadata,
            operator: TestOperator::new(registry.clone()),
            registry,
            _dir: dir,
        }
    }

    async fn pass(&self, deletes: bool) -> Report {
        self.operator.run_adoption(deletes).await.unwrap();
        let mut adopter = Adopter::new(self.registry.clone(), self.store.clone(), Arc::new(|| true));
        adopter.pass(&CancellationToken::new()).await.unwrap();
        assert_eq!(invariants::violations(&*self.metadata.snapshot()).unwrap(), [""; 0]);
        self.operator.adoption().await.unwrap().report
    }

    /// The digest that a pull gets.
    async fn pull(&self, repository: &str, reference: &str) -> Option<String> {
        let (grant, reference) = (Grant::of_operator(repository.parse().unwrap(), None), reference.parse().unwrap());
        Some(self.registry.manifest(&grant, &reference).await.ok()?.value.manifest.digest.to_string())
    }

    fn remove(&self, path: &str) {
        let path = self.old.path(path);
        fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).unwrap();
    }
}

fn index(child: &str) -> String {
    json!({"schemaVersion": 2, "manifests": [{"mediaType": "application/vnd.oci.image.manifest.v1+json", "digest": child, "size": 1}]})
        .to_string()
}

#[tokio::test]
async fn each_damage_is_reported_once_and_all_around_it_is_served() {
    let world = World::new().await;
    let (old, absent) = (&world.old, &format!("sha256:{}", "0".repeat(64)));
    let (data, revision, current) = (OldTree::data, OldTree::revision, OldTree::current);
    let replace = |path: &str, make: &dyn Fn(std::path::PathBuf) -> std::io::Result<()>| {
        world.remove(path);
        make(old.path(path)).unwrap();
    };
    let manifest = |name: &str, body: &str| old.tag(name, "v1", &old.manifest(name, body));
    // Each gets a repository with the digests of its image `v1` and of the layer of that.
    type Damage<'a> = &'a dyn Fn(&str, &str, &str);
    let damages: [(&str, bool, Damage<'_>); 28] = [
        ("its link is empty", true, &|name, _, _| old.write(&current(name, "v1"), "")),
        ("contains no digest", true, &|name, _, _| old.write(&current(name, "v1"), [0; 71])),
        ("contains no digest", true, &|name, image, _| old.write(&current(name, "v1"), &image[..40])),
        ("is not in the repository", true, &|name, _, _| old.write(&current(name, "v1"), absent)),
        ("is not in the repository", true, &|name, image, _| world.remove(&revision(name, image))),
        ("has no link to its target", true, &|name, _, _| world.remove(&current(name, "v1"))),
        ("not valid for a tag", true, &|name, image, _| old.tag(name, "-v1", image)),
        ("its link is empty", true, &|name, image, _| old.write(&revision(name, image), "")),
        ("names another manifest", true, &|name, image, _| old.write(&revision(name, image), absent)),
        ("not named like a digest", true, &|name, image, _| old.write(&revision(name, "sha256:xyz"), image)),
        ("file of the manifest is missing", true, &|_, image, _| world.remove(&data(image))),
        ("does not match its digest", true, &|_, image, _| old.write(&data(image), "{}")),
        ("does not match its digest", true, &|_, image, _| old.write(&data(image), "")),
        ("is missing", true, &|_, _, layer| world.remove(&data(layer))),
        ("is damaged, with 3 bytes", true, &|_, _, layer| old.write(&data(layer), "lay")),
        ("is damaged, with 0 bytes", true, &|_, _, layer| old.write(&data(layer), "")),
        ("cannot be read", true, &|_, _, layer| replace(&data(layer), &fs::create_dir)),
        ("no file named sha512", true, &|name, _, _| {
            let config = json!({"mediaType": "a/b", "digest": format!("sha512:{}", "0".repeat(128)), "size": 1});
            manifest(name, &json!({"schemaVersion": 2, "config": config, "layers": []}).to_string());
        }),
        ("schema 1", true, &|name, _, _| manifest(name, r#"{"schemaVersion":1,"fsLayers":[]}"#)),
        ("not valid JSON", true, &|name, _, _| manifest(name, "<html>")),
        ("is not supported", true, &|name, _, _| manifest(name, r#"{"schemaVersion":2,"mediaType":"text/plain"}"#)),
        ("larger than 4 MiB", true, &|name, _, _| manifest(name, &" ".repeat(5 << 20))),
        ("not valid for a repository", true, &|name, _, _| _ = old.image(&format!("{name}/UPPER"), "v1", "upper")),
        ("in a circle", true, &|name, _, _| symlink("..", old.path(&format!("repositories/{name}/loop"))).unwrap()),
        ("lacks its manifest", false, &|name, _, _| manifest(name, &index(absent))),
        ("link of this blob is empty", false, &|name, _, layer| {
            old.write(&format!("repositories/{name}/_layers/{}/link", layer.replace(':', "/")), "");
        }),
        ("does not use this file", false, &|name, _, _| old.write(&format!("repositories/{name}/.DS_Store"), "")),
        ("has no manifests", false, &|name, _, _| _ = old.blob(&format!("{name}/empty"), "garbage")),
    ];
    let name = |number: usize| format!("case{number:02}");
    let mut around = Vec::new();
    for (number, (.., damage)) in damages.iter().enumerate() {
        let (name, (image, layer)) = (name(number), old.image(&name(number), "v1", &name(number)));
        around.extend(["a", "z"].map(|tag| (name.clone(), tag, old.image(&name, tag, &format!("{name} {tag}")).0)));
        damage(&name, &image, &layer);
    }
    // These are no damage: an open upload, a line break, a wrong size in a manifest, the empty blob, a blob that was moved away.
    let (odd, layer) = old.image("odd", "v1", "odd");
    old.write("repositories/odd/_uploads/1/data", "half");
    old.write(&current("odd", "v1"), format!("{odd}\r\n"));
    let blob = |content: &str, size: u64| json!({"mediaType": "a/b", "digest": old.blob("odd", content), "size": size});
    let lying = old
        .manifest("odd", &json!({"schemaVersion": 2, "config": blob("", 0), "layers": [blob("abc", 9)]}).to_string());
    old.tag("odd", "lying", &lying);
    fs::rename(old.path(&data(&layer)), old.0.join("moved")).unwrap();
    symlink("../../../../../../../moved", old.path(&data(&layer))).unwrap();
    around.extend([("odd".to_owned(), "v1", odd), ("odd".to_owned(), "lying", lying)]);

    let rehearsed = rehearse(&*world.store, None, &Progress::default()).await.unwrap();
    let report = world.pass(true).await;
    assert_eq!(rehearsed.report.lines(), report.lines());
    assert_eq!(report.findings.len(), damages.len(), "{:#?}", report.lines());
    for (number, (problem, is_left, _)) in damages.iter().enumerate() {
        let found = report.findings.iter().find(|finding| finding.name.contains(&name(number))).unwrap();
        assert!(found.problem.contains(problem) && found.is_left == *is_left, "{number}: {found:?}");
    }
    assert!(report.lines().iter().any(|line| line.contains("(tags v1): it has schema 1")));
    for (name, tag, digest) in around {
        assert_eq!(world.pull(&name, tag).await, Some(digest));
    }
    let cluster = world.metadata.view().unwrap().cluster().unwrap();
    assert_eq!((rehearsed.blobs, cluster.events.unwrap().last), ((cluster.blobs, cluster.blob_bytes), 0));
    assert_eq!((rehearsed.report.tags, rehearsed.report.repositories), (report.tags, cluster.repositories));
    world.remove("");
    let (verified, _) = find_lost_blobs(world.metadata.clone(), world.store.clone(), true, &Progress::default()).await;
    assert!(verified.is_clean() && verified.blobs == cluster.blobs, "{verified:?}");
}

#[tokio::test]
async fn a_later_pass_takes_what_has_changed_there_and_leaves_what_has_changed_here() {
    let world = World::new().await;
    let old = &world.old;
    let tags = ["same", "moved", "deleted", "ours", "both", "removed-here", "v1"];
    let [same, _, deleted, ours, both, removed, fixed] = tags.map(|tag| old.image("app", tag, tag).0);
    let file = fs::File::open(old.path(&OldTree::current("app", "same"))).unwrap();
    file.set_modified(UNIX_EPOCH + Duration::from_secs(1_000)).unwrap();
    assert_eq!(world.pass(true).await.changed, 14);
    let view = world.metadata.view().unwrap();
    let id = view.repository(&"app".parse().unwrap()).unwrap().unwrap().id;
    assert_eq!(view.tag(id, &"same".parse().unwrap()).unwrap().unwrap().at_wall, 1_000_000);
    assert!(view.repository(&"app".parse().unwrap()).unwrap().unwrap().pushed_wall > 1_000_000);
    assert_eq!(world.pass(true).await.changed, 0);

    for (tag, from) in [("ours", ours), ("both", both)] {
        world
            .operator
            .run(Rollback { repository: "app".into(), tag: tag.into(), from, to: same.clone() })
            .await
            .unwrap();
    }
    world.operator.delete("app", &removed).await.unwrap();
    let access = Access::open().with_state(world.metadata.clone(), None);
    access
        .management()
        .unwrap()
        .apply(None, "rules: []\nimmutable: [{repositories: app, tags: 'v*'}]", 0, None)
        .await
        .unwrap();
    let [moved, new, ..] = ["moved", "new", "both", "v1"].map(|tag| old.image("app", tag, &format!("second {tag}")).0);
    world.remove(&OldTree::revision("app", &deleted));
    world.remove("repositories/app/_manifests/tags/deleted");
    let lines = world.pass(false).await.lines();
    assert!(
        world.pull("app", "deleted").await.is_some()
            && lines.iter().any(|line| line.contains("2 adopted tags and manifests are gone"))
    );
    assert!(world.commit(None, false).await.unwrap_err().to_string().contains("has adopted 6 changes"));
    let report = world.pass(true).await;
    let mut named: Vec<_> = report.findings.iter().map(|finding| finding.name.as_str()).collect();
    named.sort_unstable();
    let mut manifests = [format!("app@{deleted}"), format!("app@{removed}")];
    manifests.sort_unstable();
    assert_eq!(named[..5], ["app:both", "app:deleted", "app:ours", "app:removed-here", "app:v1"]);
    assert_eq!(named[5..], manifests);
    assert_eq!(report.conflicts, Some(2));
    for (reference, expected) in [
        ("moved", Some(&moved)),
        ("new", Some(&new)),
        ("ours", Some(&same)),
        ("both", Some(&same)),
        ("v1", Some(&fixed)),
        ("deleted", None),
        (&deleted, None),
        ("removed-here", None),
        (&removed, None),
    ] {
        assert_eq!(world.pull("app", reference).await.as_ref(), expected, "{reference}");
    }
    world.operator.undelete("app", "deleted").await.unwrap();

    // A new tag there needs its image, although that was deleted here.
    old.tag("app", "again", &removed);
    world.pass(true).await;
    assert_eq!(world.pull("app", "again").await, Some(removed));
    world.remove("");
    assert_eq!((world.pass(true).await.changed, world.pull("app", "same").await), (0, Some(same)));
    assert!(world.commit(None, false).await.unwrap().committed);
    assert!(world.operator.run_adoption(true).await.is_err());
    world.metadata.advance(Duration::from_secs(1)).unwrap();
    assert_eq!(world.metadata.view().unwrap().adopted_between("", None, 9).unwrap(), [""; 0]);
}

#[tokio::test]
async fn a_tree_that_is_being_removed_deletes_nothing() {
    let world = World::new().await;
    let (kept, _) = world.old.image("kept", "v1", "kept");
    (0..200).for_each(|n| world.old.tag("kept", &format!("build-{n}"), &kept));
    (0..60).for_each(|n| _ = world.old.image("large", &format!("v{n}"), &n.to_string()));
    world.pass(true).await;
    world.remove("repositories/large");
    let report = world.pass(true).await;
    assert_eq!(
        (report.changed, report.lines()),
        (0, vec!["note: repositories/: 120 adopted tags and manifests are gone there; they stay here".to_owned()])
    );
}

#[test]
fn only_the_blobs_of_the_old_tree_are_keys_of_objects() {
    let digest: Digest = format!("sha256:{}", "ab".repeat(32)).parse().unwrap();
    let key = blobstore::Key::old_blob(&digest);
    assert_eq!(key.as_str().parse(), Ok(key.clone()));
    for other in [
        key.as_str().replace("/ab/", "/cd/"),
        key.as_str().replace("data", "link"),
        key.as_str().replace("blobs", ".."),
    ] {
        assert!(other.parse::<blobstore::Key>().is_err(), "{other}");
    }
}
