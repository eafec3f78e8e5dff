//! A leak is purged everywhere. A byte search for its marker shows whether the command tells the truth.

use super::refusal;
use crate::{
    access::{apply, basic},
    runbooks::machines::Machines,
    storage::{OPEN, store_of},
};
use flotilla_tests::{
    cluster::{Cluster, Node, Storage},
    http::{Client, digest_of, full, manifest, path_of, with_digest},
    minio::Minio,
    process::run,
    stateless::Stateless,
    wait::PATIENCE,
    wait_for,
};
use http::Method;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs, path::Path, process::Command};

const IMMUTABLE: &str = "immutable: [{repositories: ['prod/**'], tags: ['*']}]";

/// An image whose layer and provenance contain a marker.
struct Leak {
    marker: String,
    image: String,
    layer: String,
}

impl Leak {
    /// Pushes and signs `team/app:leak`.
    async fn push(client: &Client) -> Self {
        let marker = format!("secret-{:032x}", rand::random::<u128>());
        let layer = padded(&marker);
        let image = push(client, "team/app", "leak", &layer).await;
        push(client, "team/app", &format!("{}.att", image.replace(':', "-")), &format!("built with {marker}")).await;
        push(client, "team/app", &format!("{}.sig", image.replace(':', "-")), "signature").await;
        Self { marker, image, layer: digest_of(layer.as_bytes()) }
    }

    fn content(&self) -> String {
        padded(&self.marker)
    }

    /// The files below `folder` that contain the marker.
    fn files_in(&self, folder: &Path) -> Vec<String> {
        let found = Command::new("grep").args(["-rlaFs", &self.marker]).arg(folder).output().unwrap();
        String::from_utf8(found.stdout).unwrap().lines().map(str::to_owned).collect()
    }

    fn is_in(&self, folder: &Path) -> bool {
        !self.files_in(folder).is_empty()
    }

    async fn wait_until(&self, is_in: bool, folder: &Path) {
        let what = format!("the marker to be in {}: {is_in}", folder.display());
        wait_for(&what, PATIENCE, || async { (self.is_in(folder) == is_in).then_some(()) }).await;
    }

    /// Pulls the layer through each node, until it is in the node's cache.
    async fn fill_caches(&self, nodes: impl IntoIterator<Item = &Node>) {
        for node in nodes {
            node.client().get(&format!("/v2/prod/app/blobs/{}", self.layer)).await.unwrap();
            self.wait_until(true, &node.data).await;
        }
    }
}

/// A layer that is too large for the cache in memory.
fn padded(text: &str) -> String {
    format!("{text}{}", " ".repeat(2_500_000))
}

/// Pushes an image with a configuration of its own and this layer, and returns its digest.
async fn push(client: &Client, repository: &str, tag: &str, layer: &str) -> String {
    client.push_blob(repository, &digest_of(layer.as_bytes()), full(layer.to_owned().into())).await.unwrap();
    push_manifest(client, repository, tag, layer).await
}

/// The same for a layer that the repository has.
async fn push_manifest(client: &Client, repository: &str, tag: &str, layer: &str) -> String {
    let config = json!({"label": digest_of(layer.as_bytes())}).to_string();
    client.push_blob(repository, &digest_of(config.as_bytes()), full(config.clone().into())).await.unwrap();
    let layers = [(digest_of(layer.as_bytes()), layer.len() as u64)];
    let body = manifest(&digest_of(config.as_bytes()), config.len() as u64, &layers);
    client.put_manifest(repository, tag, body.as_bytes()).await.unwrap();
    digest_of(body.as_bytes())
}

fn second_store(folder: &Path, more: &str) -> String {
    format!("backup: {{store: {{filesystem: {{rootdirectory: {}}}}}{more}}}\n", folder.display())
}

fn places(report: &Value) -> BTreeSet<&str> {
    report["remaining"].as_array().unwrap().iter().map(|it| it["place"].as_str().unwrap()).collect()
}

/// The exit code and the report of an operator's purge.
async fn purge_everywhere(node: &Node, what: &str) -> (i32, Value) {
    let arguments = ["delete", "--purge", "--everywhere", "--reason", "INC-42", "--yes", "--json", what];
    let ended = node.operate(&arguments, PATIENCE).await.unwrap();
    (ended.status.code().unwrap(), serde_json::from_slice(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}")))
}

#[tokio::test]
#[ignore = "needs minio"]
async fn after_the_runbook_no_disk_has_the_marker() {
    let (minio, second) = (Minio::start().await.unwrap(), tempfile::tempdir().unwrap());
    let cluster =
        Cluster::builder().storage(Minio::storage(&minio.address())).sections(&second_store(second.path(), ""));
    let mut machines = Machines::new(cluster.start().await.unwrap()).await;
    let members = &machines.cluster.nodes;
    let stateless = Stateless::start(&machines.cluster.addresses(), 2).await.unwrap();
    apply(&members[0], format!("{OPEN}\n{IMMUTABLE}")).await;
    let leak = Leak::push(&members[0].client()).await;
    members[0].ask(&["tag", "team/app:leak", "prod/app:v1"]).await;
    members[0].ask(&["store", "status", "--wait"]).await;

    // A client uploads the layer again, in a chunk that reaches the second store before the cluster knows its digest.
    let client = members[1].client();
    let upload = client.open_upload("team/copy").await.unwrap();
    let content = leak.content();
    let sent = client.send_body(Method::PATCH, &upload, &[], full(content.clone().into())).await.unwrap();
    wait_for("the duplicate", PATIENCE, || async { (leak.files_in(second.path()).len() == 3).then_some(()) }).await;
    let upload = with_digest(&path_of(sent.header("location")), &leak.layer);
    client.send(Method::PUT, &upload).await.unwrap().expect(201).unwrap();
    push_manifest(&client, "team/copy", "v1", &content).await;

    leak.fill_caches(members.iter().chain(&stateless.nodes)).await;
    members[0].ask(&["store", "status", "--wait"]).await;
    assert!(leak.is_in(minio.dir()) && leak.is_in(second.path()));

    machines.follow("leaked-secret").await;

    let caches = stateless.nodes.iter().map(|node| node.data.as_path());
    for folder in [minio.dir(), second.path(), machines.cluster.dir()].into_iter().chain(caches) {
        // MinIO moves deleted objects to a folder that it empties later.
        let mut files = leak.files_in(folder);
        files.retain(|file| !file.contains("/.minio.sys/tmp/"));
        assert_eq!(files, [""; 0]);
    }
    machines.cluster.client().get("/v2/prod/app/manifests/v1").await.expect_err("the promoted copy is purged");
    machines.check().await;
}

#[tokio::test]
#[ignore = "needs minio"]
async fn old_versions_and_nodes_that_are_down_are_named_and_the_nodes_catch_up() {
    let minio = Minio::start().await.unwrap();
    let port = minio.address().replace("127.0.0.1:", "");
    run(Command::new("sh").args([concat!(env!("CARGO_MANIFEST_DIR"), "/lib/store.sh"), "buckets", &port]), PATIENCE)
        .await
        .unwrap();
    let mut storage = Minio::storage(&minio.address());
    if let Storage::S3 { bucket, .. } = &mut storage {
        "versioned-1".clone_into(bucket);
    }
    let gc = "gc: {unsafedelays: true, grace: 1h, promise: 5s}\n";
    let mut cluster = Cluster::builder().storage(storage).sections(gc).start().await.unwrap();
    let mut stateless = Stateless::start(&cluster.addresses(), 1).await.unwrap();
    let leak = Leak::push(&cluster.nodes[0].client()).await;
    cluster.nodes[0].ask(&["tag", "team/app:leak", "prod/app:v1"]).await;
    let clean = push(&cluster.nodes[0].client(), "prod/app", "clean", &padded("kept")).await;
    leak.fill_caches(cluster.nodes.iter().chain(&stateless.nodes)).await;
    let name = cluster.nodes[2].ask(&["status", "--json"]).await;
    let name = serde_json::from_str::<Value>(&name).unwrap()["name"].as_str().unwrap().to_owned();

    stateless.nodes[0].kill();
    cluster.nodes[2].kill();
    cluster.leader().await;
    // The layers first wait for pushes that the silent member may have served.
    let report = wait_for("the layers to leave the first store", PATIENCE, || async {
        let (code, report) = purge_everywhere(&cluster.nodes[0], &leak.image).await;
        assert_eq!((code, &report["complete"]), (3, &json!(false)), "{report}");
        (!places(&report).contains("first_store")).then_some(report)
    })
    .await;
    assert_eq!(places(&report), ["blob_cache", "old_versions"].into(), "{report}");
    assert!(report["remaining"].to_string().contains(&format!("the member {name}")), "{report}");
    assert_eq!([0, 1, 2].map(|number| leak.is_in(&cluster.nodes[number].data)), [false, false, true]);

    let remaining = report["remaining"].as_array().unwrap();
    let keys =
        Vec::from_iter(remaining.iter().flat_map(|it| it["keys"].as_array().unwrap()).map(|key| key.as_str().unwrap()));
    let versions = leak.files_in(&minio.dir().join("data/versioned-1"));
    assert!(versions.len() >= 2, "{versions:?}");
    for file in versions {
        assert!(keys.iter().any(|key| file.contains(&format!("/versioned-1/{key}/"))), "{file} is not in {keys:?}");
    }

    cluster.restart(2).await.unwrap();
    stateless.start_all().await.unwrap();
    for node in [&cluster.nodes[2], &stateless.nodes[0]] {
        leak.wait_until(false, &node.data).await;
    }
    stateless.client().get(&format!("/v2/prod/app/manifests/{clean}")).await.unwrap();
}

/// One node with a second store and the admin ann. Clients need no login.
struct WithAdmin {
    cluster: Cluster,
    second: tempfile::TempDir,
    audit: tempfile::NamedTempFile,
    leak: Leak,
    _passwords: tempfile::NamedTempFile,
}

impl WithAdmin {
    async fn start(more_of_backup: &str) -> Self {
        let second = tempfile::tempdir().unwrap();
        let [audit, passwords] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        fs::write(&passwords, format!("ann:{}\n", bcrypt::hash("secret", 4).unwrap())).unwrap();
        let sections = format!(
            "{}auth: {{htpasswd: {{realm: tests, path: {}}}}}\naudit: {{enabled: true, path: {}}}\n",
            second_store(second.path(), more_of_backup),
            passwords.path().display(),
            audit.path().display()
        );
        let cluster = Cluster::builder().nodes(1).sections(&sections).start().await.unwrap();
        let node = &cluster.nodes[0];
        let rules = "rules: [{repositories: '*/**', users: $all, rights: [push, delete]}]";
        apply(node, format!("admins: [ann]\n{rules}\n{IMMUTABLE}")).await;
        let leak = Leak::push(&cluster.client()).await;
        node.ask(&["tag", "team/app:leak", "prod/app:v1"]).await;
        node.ask(&["store", "status", "--wait"]).await;
        Self { cluster, second, audit, leak, _passwords: passwords }
    }

    async fn ask(&self, operation: &str, request: Value) -> (u16, Value) {
        let headers = [("content-type", "application/json"), ("authorization", &basic("ann", "secret"))];
        let path = format!("/api/v1/operations/{operation}");
        let answer = self
            .cluster
            .client()
            .send_body(Method::POST, &path, &headers, full(request.to_string().into()))
            .await
            .unwrap();
        (answer.status.as_u16(), serde_json::from_slice(&answer.body).unwrap_or_default())
    }

    async fn purge(&self) -> Value {
        let request = json!({"image": self.leak.image, "everywhere": true, "reason": "INC-42"});
        let (status, report) = self.ask("PurgeImage", request).await;
        assert_eq!(status, 200, "{report}");
        report
    }

    async fn reports_purge(&self) -> bool {
        let status = self.cluster.nodes[0].ask(&["status", "--json"]).await;
        status.contains("that ann has purged") && status.contains("INC-42")
    }
}

#[tokio::test]
async fn an_admin_cannot_destroy_the_second_copy_at_once_and_a_restore_returns_it_on_request() {
    let mut site = WithAdmin::start("").await;
    let before = site.cluster.nodes[0].status().await.unwrap().applied_index.to_string();
    let image = site.leak.image.clone();
    assert_eq!(site.ask("PurgeImage", json!({"image": image, "everywhere": true})).await.0, 400);

    for _first_and_repeated in 0..2 {
        let report = site.purge().await;
        assert_eq!((places(&report), &report["complete"]), (["second_store"].into(), &json!(false)), "{report}");
        let keys = report["remaining"][0]["keys"].as_array().unwrap();
        let files = site.leak.files_in(site.second.path());
        assert!(
            files.len() == 2 && files.iter().all(|file| keys.iter().any(|key| file.ends_with(key.as_str().unwrap())))
        );
    }
    assert!(!site.leak.is_in(site.cluster.dir()));
    assert_ne!(site.ask("PurgeSecondStore", json!({})).await.0, 200);
    assert!(site.reports_purge().await);
    let audit = fs::read_to_string(&site.audit).unwrap();
    let line = audit
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap())
        .rfind(|line| line["object"] == "manifest");
    let fields = ["event", "user", "digest", "mode", "reason"].map(|field| line.as_ref().unwrap()[field].clone());
    assert_eq!(json!(fields), json!(["purge", "ann", image, "everywhere", "INC-42"]));

    let old_cluster = site.cluster.nodes[0].ask(&["status", "--json"]).await;
    let old_cluster = serde_json::from_str::<Value>(&old_cluster).unwrap()["cluster_id"].as_str().unwrap().to_owned();
    for (flags, status) in [(&["--undo-purges"][..], 200), (&[], 404)] {
        site.cluster.nodes[0].stop().await.unwrap();
        let restore = ["--force", "--set-aside", "--second", "--cluster", &old_cluster, "--at", &before];
        let (code, page) = site.cluster.nodes[0].command("restore", &[&restore, flags].concat()).await;
        assert_eq!(code, 0, "{page}");
        site.cluster.restart(0).await.unwrap();
        for path in [format!("manifests/{image}"), format!("blobs/{}", site.leak.layer)] {
            let answer = site.cluster.client().send(Method::GET, &format!("/v2/prod/app/{path}")).await.unwrap();
            assert_eq!(answer.status, status, "{path}: {page}");
        }
        assert!(!site.reports_purge().await);
    }
}

#[tokio::test]
async fn the_purge_of_an_admin_reaches_the_second_store_after_its_delay_and_a_crash() {
    // The ordinary expiry would come after the end of the test.
    let mut site = WithAdmin::start(", deletedelay: 200s").await;
    site.purge().await;
    site.cluster.nodes[0].kill();
    site.cluster.restart(0).await.unwrap();
    site.leak.wait_until(false, site.second.path()).await;
    wait_for("the end of the problem", PATIENCE, || async { (!site.reports_purge().await).then_some(()) }).await;
    assert_eq!(site.purge().await["complete"], true);
}

#[tokio::test]
async fn an_operator_completes_the_purge_of_an_admin() {
    let site = WithAdmin::start("").await;
    site.purge().await;
    assert!(site.cluster.nodes[0].ask(&["store", "purge", "--yes"]).await.contains("\nPurged."));
    assert!(!site.leak.is_in(site.second.path()) && !site.reports_purge().await);
}

#[tokio::test]
async fn a_leak_that_was_collected_before_is_purged_from_the_second_store() {
    let second = tempfile::tempdir().unwrap();
    let gc = "gc: {unsafedelays: true, grace: 3s, promise: 1s, deletedelay: 1s}\n";
    let cluster = Cluster::builder().nodes(1).sections(&(second_store(second.path(), "") + gc)).start().await.unwrap();
    let node = &cluster.nodes[0];
    node.ask(&["gc", "pause", "pushes"]).await;
    let leak = Leak::push(&cluster.client()).await;
    node.ask(&["store", "status", "--wait"]).await;
    push(&cluster.client(), "team/app", "leak", "the fix").await;
    node.ask(&["delete", &format!("team/app@{}", leak.image)]).await;
    node.ask(&["gc", "resume"]).await;
    wait_for("the collection of the leak", PATIENCE, || async {
        node.ask(&["gc", "run"]).await;
        (!leak.is_in(store_of(&cluster))).then_some(())
    })
    .await;
    assert!(leak.is_in(second.path()));

    let message = refusal(node, &["delete", "--purge", "--yes", "team/app:leak"]).await;
    assert!(message.contains(&leak.image) && message.contains("already collected"), "{message}");
    let (code, report) = purge_everywhere(node, &leak.image).await;
    assert_eq!((code, leak.is_in(second.path())), (0, false), "{report}");
    cluster.client().get("/v2/team/app/manifests/leak").await.unwrap();
}

#[tokio::test]
async fn a_shared_layer_is_named_and_can_be_purged_by_its_digest() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let (node, client) = (&cluster.nodes[0], cluster.client());
    let leak = Leak::push(&client).await;
    let base = crate::storage::push(&client, "team/base", "v1", &[1_000]).await;
    client
        .send(Method::POST, &format!("/v2/team/base/blobs/uploads/?mount={}&from=team/app", leak.layer))
        .await
        .unwrap();
    let length = leak.content().len() as u64;
    let earlier = manifest(&digest_of(b"{}"), 2, &[(leak.layer.clone(), length)]);
    client.put_manifest("team/base", "earlier", earlier.as_bytes()).await.unwrap();

    let printed = node.ask(&["delete", "--purge", "--yes", "team/app:leak"]).await;
    assert!(
        !printed.contains("Purged") && printed.contains(&format!("{} (2.5 MB): team/base:earlier", leak.layer)),
        "{printed}"
    );

    // The configuration stays with the other image, but it is not the leak.
    let (code, report) = purge_everywhere(node, &leak.layer).await;
    assert_eq!((code, leak.is_in(cluster.dir())), (0, false), "{report}");
    client.get(&format!("/v2/team/base/manifests/{base}")).await.unwrap();
}

#[tokio::test]
async fn nothing_is_purged_if_the_plan_has_changed() {
    let site = WithAdmin::start("").await;
    let preview = site.ask("PurgeImage", json!({"image": "team/app:leak", "dry_run": true})).await.1;
    site.cluster.nodes[0].ask(&["tag", "team/app:leak", "team/app:stable"]).await;

    let (status, answer) = site.ask("PurgeImage", json!({"image": preview["image"], "plan": preview["plan"]})).await;
    assert!(status == 412 && answer.to_string().contains("the plan has changed"), "{answer}");
    site.cluster.client().get("/v2/team/app/manifests/leak").await.unwrap();
}

#[tokio::test]
async fn an_intruder_cannot_start_the_delay_in_advance() {
    let site = WithAdmin::start(", deletedelay: 200s").await;
    let (node, client) = (&site.cluster.nodes[0], site.cluster.client());
    let first = site.purge().await;
    let due = flotilla_proto::time::parse(first["remaining"][0]["until"].as_str().unwrap()).unwrap();
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;

    // The image is back for most of the delay, and is then purged again.
    push(&client, "team/app", "again", &site.leak.content()).await;
    node.ask(&["store", "status", "--wait"]).await;
    wait_for("most of the delay", PATIENCE, || async { (now() + 3_000 >= due).then_some(()) }).await;
    let purged = now();
    assert_eq!(site.ask("PurgeImage", json!({"image": "team/app:again"})).await.0, 200);

    // On a slow machine, the schedule may have ended in between. The new copy then stays anyway.
    wait_for("the end of the schedule", PATIENCE, || async { (!site.reports_purge().await).then_some(()) }).await;
    assert!(site.leak.is_in(site.second.path()) || now() >= purged + 10_000);
}

#[tokio::test]
async fn the_tag_of_a_deleted_repository_is_found_and_makes_a_new_one_ambiguous() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let (node, client) = (&cluster.nodes[0], cluster.client());
    let leak = Leak::push(&client).await;
    node.ask(&["repository", "delete", "--yes", "team/app"]).await;
    let plan = node.ask(&["delete", "--purge", "--everywhere", "--dry-run", "team/app:leak"]).await;
    assert!(plan.contains(&format!("team/app@{} (in the trash", leak.image)), "{plan}");

    push(&client, "team/app", "leak", "the fix").await;
    assert!(refusal(node, &["delete", "--purge", "--yes", "team/app:leak"]).await.contains(&leak.image));
    assert_eq!((purge_everywhere(node, &leak.image).await.0, leak.is_in(cluster.dir())), (0, false));
}

#[tokio::test]
async fn a_replica_is_named_each_time_and_its_copying_does_not_delay_the_purge() {
    let replica = Cluster::builder().nodes(1).start().await.unwrap();
    let rule = json!({"name": "west", "to": format!("http://{}", replica.nodes[0].http), "repositories": ["**"]});
    let home = Cluster::builder().nodes(1).sections(&format!("replication: {}\n", json!({"rules": [rule]})));
    let home = home.start().await.unwrap();
    let leak = Leak::push(&home.client()).await;
    wait_for("the replica", PATIENCE, || async { replica.client().get("/v2/team/app/manifests/leak").await.ok() })
        .await;

    for what in [&leak.image, &leak.layer] {
        let (code, report) = purge_everywhere(&home.nodes[0], what).await;
        assert_eq!((code, places(&report)), (3, ["other_site"].into()), "{report}");
    }
}
