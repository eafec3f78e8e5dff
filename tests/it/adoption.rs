//! The data of Debian's registry:2 is taken over where it lies.

mod guard;

use flotilla_tests::{
    bucket::Store,
    cluster::{Cluster, Node, Storage},
    dockerd::{Dockerd, clis},
    garage::Garage,
    http::{Client, digest_of, empty, full},
    images::Layout,
    old_tree::OldTree,
    preload::Preload,
    process::run,
    upstream::Debian,
    wait_for,
};
use http::Method;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    process::Command,
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(120);
const SECTIONS: &str = "adopt: {enabled: true}
gc: {unsafedelays: true, grace: 4s, promise: 2s, deletedelay: 2s, sweepdelay: 10s}
events: {enabled: true}\n";
const ACCEPT: &str = "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json";

/// The status, type and content of everything that the lists and these manifests lead to, by path.
async fn answers(address: &str, untagged: &[String]) -> BTreeMap<String, String> {
    let (client, mut all) = (Client::new([address]), BTreeMap::new());
    let mut paths = [&["/v2/_catalog".to_owned()], untagged].concat();
    while let Some(path) = paths.pop() {
        let answer = client.send_body(Method::GET, &path, &[("accept", ACCEPT)], empty()).await.unwrap();
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let texts = |list: &Value| {
            BTreeSet::from_iter(
                list.as_array()
                    .into_iter()
                    .flatten()
                    .map(|item| item.get("digest").unwrap_or(item).as_str().unwrap().to_owned()),
            )
        };
        let described = match path.rsplit_once("/manifests/") {
            _ if answer.status != 200 => answer.status.to_string(),
            _ if path.contains("/blobs/") => digest_of(&answer.body),
            Some((repository, _)) => {
                let own = answer.header("docker-content-digest").to_owned();
                let blobs =
                    texts(&body["layers"]).into_iter().chain(body["config"]["digest"].as_str().map(str::to_owned));
                paths.extend(blobs.map(|blob| format!("{repository}/blobs/{blob}")));
                let next = texts(&body["manifests"]).into_iter().chain((!path.ends_with(&own)).then_some(own));
                paths.extend(next.map(|digest| format!("{repository}/manifests/{digest}")));
                format!("{} {}", answer.header("content-type"), digest_of(&answer.body))
            }
            None => {
                let (mut repositories, tags) = (texts(&body["repositories"]), texts(&body["tags"]));
                // registry:2 lists the guard against its collector.
                repositories.remove("0-flotilla-guard");
                paths.extend(repositories.iter().map(|name| format!("/v2/{name}/tags/list")));
                paths.extend(tags.iter().map(|tag| path.replace("tags/list", &format!("manifests/{tag}"))));
                format!("{repositories:?} {tags:?}")
            }
        };
        all.insert(path, described);
    }
    all
}

/// Fills a registry:2 that is killed at the end. Returns the paths of its manifests without tags, and the ten layers of `team/big`.
async fn fill(old: Debian, engine: &Dockerd, dir: &Path) -> (Vec<String>, Layout) {
    let (big, multi) = (
        Layout::image(&dir.join("big"), 1, &[20_000; 10]).unwrap(),
        Layout::two_platforms(&dir.join("multi"), 2).unwrap(),
    );
    for (layout, image) in [(&big, "team/big:v1"), (&multi, "team:v1"), (&multi, "team/multi:v1")] {
        let mut copy = Command::new("skopeo");
        copy.args([
            "--insecure-policy",
            "copy",
            "--all",
            "--preserve-digests",
            "--dest-tls-verify=false",
            &layout.source(),
        ]);
        run(copy.arg(format!("docker://{}/{image}", old.listen)), LIMIT).await.unwrap();
    }
    let (tar, image, cli) = (
        multi.archive(&dir.join("root.tar")).await.unwrap(),
        format!("{}/docker:v1", old.listen),
        clis().pop().unwrap().0,
    );
    engine.docker(&cli, &["import", &tar.display().to_string(), &image]).await.unwrap();
    engine.docker(&cli, &["push", "-q", &image]).await.unwrap();
    let (client, mut untagged) = (Client::new([old.listen.clone()]), Vec::new());
    let signature = format!("{}.sig", multi.digest.replace(':', "-"));
    for (tag, label) in [("collected", "1"), ("deleted", "2"), ("latest", "3"), ("latest", "4"), (&signature, "5")] {
        let path = format!("/v2/team/multi/manifests/{}", client.push_image("team/multi", tag, label).await.unwrap());
        if ["collected", "deleted"].contains(&tag) {
            client.send(Method::DELETE, &path).await.unwrap().expect(202).unwrap();
        }
        if tag == "collected" {
            old.collect(&[]).await.unwrap();
        }
        untagged.push(path);
    }
    let upload = client.open_upload("team/big").await.unwrap();
    client.send_body(Method::PATCH, &upload, &[], full(vec![7; 6 << 20].into())).await.unwrap().expect(202).unwrap();
    (untagged, big)
}

async fn ask_json(node: &Node, arguments: &[&str]) -> Value {
    serde_json::from_str(&node.ask(&[arguments, &["--json"]].concat()).await).unwrap()
}

async fn old_tree(store: &Store) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for key in store.objects().await.unwrap().into_keys().filter(|key| key.starts_with("docker/")) {
        files.insert(key.clone(), digest_of(&store.read(&key).await.unwrap()));
    }
    files
}

/// The nodes lose their disks, and the first one continues alone from the store.
async fn restore(cluster: &mut Cluster) {
    for number in 0..cluster.nodes.len() {
        if cluster.nodes[number].is_running() {
            cluster.nodes[number].stop().await.unwrap();
        }
        cluster.wipe(number).unwrap();
    }
    let (code, said) = cluster.nodes[0].command("restore", &[]).await;
    assert_eq!(code, 0, "{said}");
    cluster.restart(0).await.unwrap();
    cluster.nodes[0].ask(&["gc", "resume"]).await;
}

async fn story(mut garage: Option<Garage>) {
    let engine = Dockerd::start().await.unwrap();
    let mut builder = Cluster::builder().sections(SECTIONS);
    if let Some(garage) = &garage {
        builder = builder.storage(Storage::garage(garage).await.unwrap());
    }
    let mut cluster = builder.prepare().unwrap();
    let (storage, store) = (cluster.storage.clone(), Store::of(&cluster.storage, None));
    let start_old = async || Debian::start_on(Some(storage.clone()), "").await.unwrap();
    let (untagged, big) = fill(start_old().await, &engine, cluster.dir()).await;
    engine.stop().await.unwrap();
    let old = start_old().await;
    let before = store.objects().await.unwrap();
    let logged = garage.as_mut().map(|garage| garage.process().log_text().len());
    let (code, said) = cluster.nodes[0].command("adopt", &["check"]).await;
    assert!(code == 0 && said.contains("4 repositories, 6 tags, 11 manifests") && said.contains("behind: 0"), "{said}");
    assert!(said.contains("needs: 2 blobs") && store.objects().await.unwrap() == before, "{said}");

    // The first pass runs while registry:2 goes on.
    cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());
    cluster.wait_ready().await;
    let writer = Client::new([old.listen.clone()]);
    writer.push_image("team/multi", "latest", "later").await.unwrap();
    writer.push_image("new", "v1", "new").await.unwrap();
    writer.send(Method::DELETE, &untagged[2]).await.unwrap().expect(202).unwrap();
    let refused = cluster.nodes[1].operate(&["adopt", "commit"], LIMIT).await.unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("has adopted 4 changes"), "{refused:?}");
    assert_eq!(ask_json(&cluster.nodes[2], &["adopt", "run"]).await["report"]["changed"], 1);
    if let Some((garage, logged)) = garage.as_mut().zip(logged) {
        let log = garage.process().log_text().split_off(logged);
        let is_read = |digest: &str| {
            log.lines().any(|line| line.contains(&digest[7..]) && line.contains("/data") && !line.contains("HEAD"))
        };
        assert!(is_read(&big.digest) && !big.blobs.iter().any(|(blob, _)| is_read(blob)), "{log}");
    }
    let (expected, tree) = (answers(&old.listen, &untagged).await, old_tree(&store).await);
    drop(old);
    assert_eq!(answers(&cluster.nodes[1].http, &untagged).await, expected);
    assert_eq!(ask_json(&cluster.nodes[0], &["gc", "status"]).await["mode"], "on");
    // No pass has an event. The blobs of the deleted manifest may have been collected by now.
    for line in cluster.nodes[0].ask(&["events", "--json"]).await.lines().filter(|line| !line.is_empty()) {
        let event: Value = serde_json::from_str(line).unwrap();
        let fields = [&event["by"]["kind"], &event["object"], &event["repository"]];
        assert_eq!(fields, ["collection", "blob", "team/multi"], "{event}");
    }
    assert!(cluster.nodes[0].ask(&["verify", "--hash"]).await.contains("got new checksums"));

    // Until the commit, nothing that happens here reaches the old tree.
    let (client, node) = (cluster.client(), &cluster.nodes[0]);
    client.push_image("team/multi", "latest", "ours").await.unwrap();
    client.push_image("new", "v2", "new").await.unwrap();
    node.ask(&["delete", "--image", "team/big:v1"]).await;
    wait_for("the collection", LIMIT, || async {
        let why = ask_json(node, &["why", &big.blobs[0].0]).await;
        (why["blob"].is_null() && why["condemned"].is_null()).then_some(())
    })
    .await;
    let ours = answers(&node.http, &untagged).await;
    restore(&mut cluster).await;
    let node = &cluster.nodes[0];
    assert_eq!((old_tree(&store).await, answers(&node.http, &untagged).await), (tree.clone(), ours.clone()));
    assert_eq!(answers(&start_old().await.listen, &untagged).await, expected);

    let listed = ask_json(node, &["adopt", "run"]).await;
    let said = node.ask(&["adopt", "commit", "--accept", listed["list"]["hash"].as_str().unwrap()]).await;
    assert!(said.contains("team/multi:latest: the tag was changed here"), "{said}");
    assert!(said.contains("team/big:v1: the tag was deleted here"), "{said}");
    if let Storage::Directory(dir) = &storage {
        assert_eq!(old_tree(&store).await, tree);
        std::fs::remove_dir_all(dir.join("docker")).unwrap();
    }
    // Each blob is one object. The marker is another, and the guard in a bucket has two.
    let others = if garage.is_some() { 3 } else { 1 };
    wait_for("the live set", LIMIT, || async {
        let blobs = ask_json(node, &["status"]).await["blobs"].as_u64().unwrap();
        let is_clean = ask_json(node, &["adopt", "status"]).await["owns_tree"] == false;
        (is_clean && store.objects().await.unwrap().len() as u64 == blobs + others).then_some(())
    })
    .await;
    assert_eq!(store.multipart_uploads().await.unwrap(), [""; 0]);
    restore(&mut cluster).await;
    assert_eq!(answers(&cluster.nodes[0].http, &untagged).await, ours);
    cluster.nodes[0].ask(&["verify", "--hash"]).await;
}

#[tokio::test]
#[ignore = "needs root, docker, docker-registry, skopeo"]
async fn a_directory_is_adopted() {
    story(None).await;
}

#[tokio::test]
#[ignore = "needs root, docker, docker-registry, garage, skopeo"]
async fn a_bucket_is_adopted() {
    story(Some(Garage::start_at("info").await.unwrap())).await;
}

/// A cluster that was not started, on a directory with this number of images, a thousand in each repository.
pub fn on_old_tree(nodes: usize, tags: usize) -> Cluster {
    with_old_tree(Cluster::builder().nodes(nodes), tags)
}

/// The same for any builder whose store is a directory.
pub fn with_old_tree(builder: flotilla_tests::cluster::Builder, tags: usize) -> Cluster {
    let cluster = builder.sections("adopt: {enabled: true}\n").prepare().unwrap();
    let Storage::Directory(dir) = &cluster.storage else { unreachable!("a directory") };
    let tree = OldTree(dir.clone());
    (0..tags).for_each(|n| _ = tree.image(&format!("team/app{}", n / 1_000), &format!("v{n}"), &n.to_string()));
    cluster
}

#[tokio::test]
async fn a_commit_notices_a_lost_blob() {
    let mut cluster = on_old_tree(1, 0);
    let Storage::Directory(dir) = cluster.storage.clone() else { unreachable!("the default") };
    let tree = OldTree(dir);
    let (_, layer) = tree.image("app", "v1", "v1");
    cluster.restart(0).await.unwrap();
    // Both names are links to one file.
    std::fs::write(tree.path(&OldTree::data(&layer)), "").unwrap();
    // The list that this shows does not have the blob yet.
    cluster.nodes[0].ask(&["adopt", "status"]).await;
    let refused = cluster.nodes[0].operate(&["adopt", "commit", "--accept-loss"], LIMIT).await.unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("lost or damaged 1 blob"), "{refused:?}");
    assert_eq!(ask_json(&cluster.nodes[0], &["adopt", "status"]).await["committed"], false);
    assert_eq!(ask_json(&cluster.nodes[0], &["adopt", "commit", "--accept-loss"]).await["committed"], true);
}

#[tokio::test]
async fn a_second_switch_takes_new_images_and_reports_conflicts() {
    let mut cluster = on_old_tree(1, 0);
    let tree = OldTree(cluster.dir().join("store"));
    tree.image("app", "latest", "first");
    cluster.restart(0).await.unwrap();
    cluster.client().push_image("app", "latest", "trial").await.unwrap();
    cluster.nodes[0].stop().await.unwrap();
    let (newest, _) = tree.image("app", "latest", "newest");
    tree.tag("app", "b5", &newest);
    cluster.restart(0).await.unwrap();

    let client = cluster.client();
    let node = &cluster.nodes[0];
    assert_eq!(digest_of(&client.get("/v2/app/manifests/b5").await.unwrap().body), newest);
    assert!(ask_json(node, &["status"]).await["problems"].to_string().contains("1 conflict"));

    let open = "rules: [{repositories: '**', users: $all, rights: [push, delete]}]";
    crate::access::apply(node, format!("{open}\nimmutable: [{{repositories: app, tags: latest}}]")).await;
    let refused = node.operate(&["adopt", "again", "app:latest"], flotilla_tests::wait::PATIENCE).await.unwrap();
    let complaint = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && complaint.contains("app:latest was not adopted"), "{refused:?}");

    crate::access::apply(node, open).await;
    node.ask(&["adopt", "again", "app:latest"]).await;
    assert_eq!(digest_of(&client.get("/v2/app/manifests/latest").await.unwrap().body), newest);
    assert_eq!(ask_json(node, &["adopt", "commit"]).await["committed"], true);
}

#[tokio::test]
async fn a_root_without_an_old_tree_gets_a_warning() {
    let mut cluster = on_old_tree(1, 0);
    cluster.restart(0).await.unwrap();
    cluster.nodes[0].wait_log("has no data of registry:2").await;
}

#[tokio::test]
async fn the_pass_goes_on_after_its_leader_is_killed() {
    let mut cluster = on_old_tree(3, 3_000);
    // The pass waits before the last repository until its leader is dead.
    let last = OldTree(cluster.dir().join("store")).path("repositories/team/app2");
    let hold = cluster.dir().join("hold");
    std::fs::write(&hold, "").unwrap();
    let preload = Preload::build(cluster.dir()).unwrap();
    for node in &mut cluster.nodes {
        preload.hold_listing(node, &last, &hold);
        node.start().unwrap();
    }
    let status = async |node: &Node| {
        serde_json::from_slice::<Value>(&node.operate(&["status", "--json"], LIMIT).await.ok()?.stdout).ok()
    };
    let leader = wait_for("the first blobs", LIMIT, || async {
        for (number, node) in cluster.nodes.iter().enumerate() {
            if status(node).await.is_some_and(|status| status["role"] == "leader" && status["blobs"] != 0) {
                return Some(number);
            }
        }
        None
    })
    .await;
    cluster.nodes[leader].kill();
    assert!(!cluster.nodes[leader].log_text().contains("has ended"), "the pass was over");
    std::fs::remove_file(hold).unwrap();
    cluster.restart(leader).await.unwrap();
    let report = ask_json(&cluster.nodes[leader], &["adopt", "status"]).await["report"].take();
    assert!(report["tags"] == 3_000 && report["left"] == 0 && report["changed"].as_u64() < Some(6_000), "{report}");
    let usage = ask_json(&cluster.nodes[leader], &["usage"]).await;
    assert_eq!(usage["total"]["tags"], 3_000);
    cluster.nodes[0].ask(&["verify"]).await;
    cluster.wait_equal_hash().await;
}
