//! The storage breakdown, a volume that blobs fill, and warnings about patterns that match nothing.

use crate::access::apply;
use flotilla_tests::{
    cluster::{Cluster, Node, Storage},
    http::{Client, Noise, digest_of, full, path_of},
    tmpfs::Tmpfs,
    wait::PATIENCE,
    wait_for,
};
use http::Method;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

pub const OPEN: &str = "rules: [{repositories: '**', users: $all, rights: [push, delete]}]";
const CONFIG: &[u8] = b"{}";

/// A single node with its blobs and its metadata on one small volume, as in the container image.
pub struct OnOneVolume {
    pub cluster: Cluster,
    pub volume: Tmpfs,
    _mount_point: tempfile::TempDir,
}

impl OnOneVolume {
    /// The node is not started yet.
    pub fn prepare(sections: &str) -> Self {
        let mount_point = tempfile::tempdir().unwrap();
        let volume = Tmpfs::mount(mount_point.path(), 380).unwrap();
        let store = Storage::Directory(volume.path().join("store"));
        let cluster = Cluster::builder().nodes(1).storage(store).sections(sections).prepare().unwrap();

        fs::create_dir(volume.path().join("data")).unwrap();
        fs::remove_dir(&cluster.nodes[0].data).unwrap();
        std::os::unix::fs::symlink(volume.path().join("data"), &cluster.nodes[0].data).unwrap();
        Self { cluster, volume, _mount_point: mount_point }
    }
}

pub fn store_of(cluster: &Cluster) -> &Path {
    let Storage::Directory(store) = &cluster.storage else { panic!("the store is no directory") };
    store
}

/// Pushes an image with a layer of each size, and returns its digest. Layers of the same size are the same.
pub async fn push(client: &Client, repository: &str, tag: &str, sizes: &[u64]) -> String {
    let mut layers = Vec::new();
    let mut uploaded = BTreeSet::new();
    for size in sizes {
        let layer = Noise::new(*size, *size);
        let digest = layer.digest();

        // A second upload would look like another push in progress, for which a purge keeps the layer for a minute.
        if uploaded.insert(size) {
            client.push_blob(repository, &digest, layer.body()).await.unwrap();
        }
        layers.push(json!({"mediaType": "application/vnd.oci.image.layer.v1.tar", "digest": digest, "size": size}));
    }
    client.push_blob(repository, &digest_of(CONFIG), full(CONFIG.into())).await.unwrap();

    let config =
        json!({"mediaType": "application/vnd.oci.empty.v1+json", "digest": digest_of(CONFIG), "size": CONFIG.len()});
    let manifest =
        json!({"schemaVersion": 2, "artifactType": "text/plain", "config": config, "layers": layers}).to_string();
    client.put_manifest(repository, tag, manifest.as_bytes()).await.unwrap();
    digest_of(manifest.as_bytes())
}

/// Opens an upload, sends some bytes, and leaves it.
async fn abandon_upload(client: &Client, size: u64) {
    let upload = path_of(&client.open_upload("team/app").await.unwrap());
    client.send_body(Method::PATCH, &upload, &[], Noise::new(0, size).body()).await.unwrap().expect(202).unwrap();
}

async fn breakdown(node: &Node, arguments: &[&str]) -> Value {
    serde_json::from_str(&node.ask(&[&["storage", "--json"], arguments].concat()).await).unwrap()
}

fn bytes_of(storage: &Value, category: &str) -> u64 {
    let categories = storage["categories"].as_array().unwrap();
    categories.iter().find(|found| found["name"] == category).unwrap()["bytes"].as_u64().unwrap()
}

pub fn size_of_folder(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let size =
        |path: PathBuf| if path.is_dir() { size_of_folder(&path) } else { path.metadata().map_or(0, |it| it.len()) };
    entries.map(|entry| size(entry.path())).sum()
}

#[tokio::test]
async fn the_breakdown_says_what_holds_each_byte() {
    let upstream = Cluster::builder().nodes(1).start().await.unwrap();
    push(&upstream.client(), "app", "v1", &[7_000_000]).await;
    let proxy = format!("proxy: {{upstreams: [{{name: hub.test, remoteurl: 'http://{}'}}]}}\n", upstream.nodes[0].http);
    let cluster = Cluster::builder().nodes(1).sections(&proxy).start().await.unwrap();
    let node = &cluster.nodes[0];
    let client = cluster.client();
    apply(node, format!("{OPEN}\nretention: [{{repositories: '**', untagged: 14d}}]")).await;

    push(&client, "team/app", "latest", &[1, 200]).await;
    push(&client, "team/app", "latest", &[1, 30]).await;
    push(&client, "team/web", "latest", &[30]).await;
    push(&client, "other/app", "latest", &[1]).await;
    let deleted = push(&client, "team/app", "old", &[1, 4_000]).await;
    node.ask(&["delete", &format!("team/app@{deleted}")]).await;
    abandon_upload(&client, 50_000).await;
    let unlinked = crate::hot::push(&client, 1, 600_000).await;
    client.send(Method::DELETE, &unlinked).await.unwrap().expect(202).unwrap();
    client.get("/v2/hub.test/app/manifests/v1").await.unwrap();
    client.get(&format!("/v2/hub.test/app/blobs/{}", Noise::new(7_000_000, 7_000_000).digest())).await.unwrap();
    fs::create_dir(store_of(&cluster).join("<b>former")).unwrap();
    fs::write(store_of(&cluster).join("<b>former/object"), [0; 9_000]).unwrap();
    fs::create_dir(store_of(&cluster).join("flotilla")).unwrap();
    fs::write(store_of(&cluster).join("flotilla/identity.json"), [0; 8_000]).unwrap();

    // A client has the last byte of a cached layer before it is stored.
    let storage = wait_for("the cached layer", PATIENCE, || async {
        Some(breakdown(node, &["--compare"]).await).filter(|storage| bytes_of(storage, "cache") > 0)
    })
    .await;
    let sizes =
        ["tagged", "untagged", "trash", "uploads", "pending_deletion", "cache"].map(|it| bytes_of(&storage, it));
    let replaced_by_later_uploads = 4 * 2 + 3 + 30;
    assert_eq!(sizes, [2 + 1 + 30, 200, 4_000, 50_000, 600_000 + replaced_by_later_uploads, 7_000_000], "{storage:#}");
    assert_eq!(storage["categories"][1]["freed"], "Moved to the trash: after 14 days, by the policy.");
    let foreign = json!({"text": "<b>former/, a folder of another cluster or program", "objects": 1, "bytes": 9_000});
    assert_eq!(storage["comparison"]["remainders"][0], foreign);
    let data_directory = &storage["comparison"]["remainders"][1]["text"];
    assert_eq!(data_directory, "flotilla/, the data directory of a node: do not remove it");

    let holder = |name: &str, exclusive: u64, shared: u64| json!({"name": name, "exclusive_bytes": exclusive, "shared_bytes": shared});
    assert_eq!(
        storage["holders"],
        json!([holder("hub.test", 7_000_000, 0), holder("team", 4_230, 3), holder("other", 0, 3)])
    );
    assert_eq!(
        breakdown(node, &["team"]).await["holders"],
        json!([holder("team/app", 4_200, 33), holder("team/web", 0, 32)])
    );

    assert_eq!(node.metric(r#"flotilla_storage_bytes{category="trash"}"#).await, 4_000.0);
    let text = node.ask(&["storage"]).await;
    assert!(text.lines().any(|line| line.starts_with("Pull-through cache") && line.ends_with("7.0 MB")), "{text}");
    let page = client.get("/ui/-/cluster").await.unwrap();
    assert!(String::from_utf8_lossy(&page.body).contains("after 14 days, by the policy"), "{page:?}");
}

#[tokio::test]
async fn after_a_random_history_the_breakdown_adds_up_to_the_store_and_predicts_what_a_deletion_frees() {
    const REPOSITORIES: [&str; 4] = ["team/app", "team/web", "other/app", "alone"];
    let seed: u64 = rand::random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let node = &cluster.nodes[0];
    let client = cluster.client();

    let mut images: Vec<(&str, String)> = Vec::new();
    for _ in 0..80 {
        let repository = *REPOSITORIES.choose(&mut random).unwrap();
        let image = images.choose(&mut random).map(|(repository, digest)| format!("{repository}@{digest}"));
        // Some of these commands are refused, because an earlier one has done the same.
        match (random.random_range(0..10), image) {
            (0, _) => abandon_upload(&client, random.random_range(1..9_000)).await,
            (1 | 2, Some(image)) => drop(node.operate(&["delete", &image], PATIENCE).await.unwrap()),
            (3, Some(image)) => drop(node.operate(&["undelete", &image], PATIENCE).await.unwrap()),
            _ => {
                let sizes = [1, 2].map(|_| random.random_range(1..40) * 1_000);
                images.push((
                    repository,
                    push(&client, repository, ["a", "b"].choose(&mut random).unwrap(), &sizes).await,
                ));
            }
        }
    }

    // This starts the deletion of repeated uploads, which must end first. The archive also grows all the time.
    node.ask(&["gc", "run"]).await;
    let adds_up = async || {
        let storage = breakdown(node, &["--compare"]).await;
        let on_disk =
            size_of_folder(store_of(&cluster)) - store_of(&cluster).join("flotilla.json").metadata().ok()?.len();
        let remainders = storage["comparison"]["remainders"].as_array()?.len();
        (storage["bytes"] == on_disk && remainders == 1 && storage["comparison"]["missing_bytes"] == 0)
            .then_some(storage)
    };
    let before = wait_for("the sum of the breakdown", PATIENCE, adds_up).await;

    let team = before["holders"].as_array().unwrap().iter().find(|holder| holder["name"] == "team").unwrap();
    for repository in &REPOSITORIES[..2] {
        node.ask(&["repository", "delete", "--yes", "--purge", repository]).await;
    }
    let after = wait_for("the sum after the deletion", PATIENCE, adds_up).await;
    assert_eq!(bytes_of(&after, "pending_deletion") - bytes_of(&before, "pending_deletion"), team["exclusive_bytes"]);

    let preview: Value = serde_json::from_str(&node.ask(&["gc", "purge", "--dry-run", "--json"]).await).unwrap();
    let report: Value = serde_json::from_str(&node.ask(&["gc", "purge", "--yes", "--json"]).await).unwrap();
    assert_eq!(report["waiting_bytes"], 0, "no push is in progress");

    let blob_bytes = |storage: &Value| storage["bytes"].as_u64().unwrap() - bytes_of(storage, "backups");
    let expected = blob_bytes(&after) - preview["bytes"].as_u64().unwrap();
    let purged = wait_for("the predicted bytes", PATIENCE, || async {
        adds_up().await.filter(|storage| blob_bytes(storage) == expected)
    })
    .await;
    assert_eq!(bytes_of(&purged, "trash"), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_volume_that_pushes_have_filled_still_takes_deletes_and_frees_their_space() {
    let gc = "gc: {grace: 4s, promise: 1s, deletedelay: 1s, unsafedelays: true}\n";
    let mut single = OnOneVolume::prepare(gc);
    let cluster = &mut single.cluster;
    cluster.restart(0).await.unwrap();
    let node = &cluster.nodes[0];
    let client = cluster.client();

    let kept = push(&client, "team/app", "kept", &[1_000]).await;
    let old = push(&client, "team/app", "old", &[40_000_000]).await;
    let filler = |seed: u64| Noise::new(seed, 8 << 20);
    let mut seed = 0;
    while client.push_blob("team/filler", &filler(seed).digest(), filler(seed).body()).await.is_ok() {
        let manifest = flotilla_tests::http::manifest(&filler(seed).digest(), 8 << 20, &[]);
        client.put_manifest("team/filler", &seed.to_string(), manifest.as_ref()).await.unwrap();
        seed += 1;
    }

    let status: Value = serde_json::from_str(&node.ask(&["status", "--json"]).await).unwrap();
    assert!(status["problems"].as_array().unwrap().iter().any(|it| it["severity"] == "critical"), "{status:#}");
    client.get(&format!("/v2/team/app/manifests/{kept}")).await.unwrap();
    apply(node, OPEN).await;
    client.send(Method::DELETE, &format!("/v2/team/app/manifests/{old}")).await.unwrap().expect(202).unwrap();
    wait_for("room for a push", PATIENCE, || async {
        client.push_blob("team/app", &filler(seed).digest(), filler(seed).body()).await.ok()
    })
    .await;
}

#[tokio::test]
async fn patterns_that_match_nothing_get_a_warning_with_the_likely_glob() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let node = &cluster.nodes[0];
    for tag in ["v1.0.0", "latest"] {
        push(&cluster.client(), "team/sub/app", tag, &[1]).await;
    }

    let file = tempfile::NamedTempFile::new().unwrap();
    let rules = "
rules: [{repositories: ['**', team, 'team/*', 'future/**'], users: $all, rights: [push]}]
immutable: [{repositories: [team], tags: ['release-.*']}, {repositories: ['team/**'], tags: ['relase-*']}]
retention: [{repositories: ['team/**', typo], tags: ['*'], except: ['v.*', latest, stable], pushed: 30d}]";
    fs::write(&file, rules).unwrap();
    let plan: Value =
        serde_json::from_str(&node.ask(&["policy", "plan", "--json", file.path().to_str().unwrap()]).await).unwrap();
    let warnings = plan["warnings"].as_array().unwrap().iter().map(|warning| warning.as_str().unwrap());
    assert_eq!(
        warnings.filter(|warning| warning.contains("` matches no")).collect::<Vec<_>>(),
        [
            "immutable rule 1: `team` matches no existing repository; did you mean `team/**`?",
            "immutable rule 1: `release-.*` matches no existing tag; did you mean `release-*`?",
            "immutable rule 2: `relase-*` matches no existing tag",
            "retention rule 1: `typo` matches no existing repository",
            "retention rule 1: `v.*` matches no existing tag; did you mean `v*`?",
            "retention rule 1: `stable` matches no existing tag",
            "`team` matches no existing repository; did you mean `team/**`?",
            "`team/*` matches no existing repository; did you mean `team/**`?",
        ]
    );

    apply(node, OPEN).await;
    for (name, right, is_doubtful) in [("bare", "team:pull", true), ("whole", "team/**:pull", false)] {
        let created = node.operate(&["robot", "create", name, "--allow", right], PATIENCE).await.unwrap();
        assert!(created.status.success());
        assert_eq!(String::from_utf8_lossy(&created.stderr).contains("did you mean `team/**`?"), is_doubtful);
    }
}
