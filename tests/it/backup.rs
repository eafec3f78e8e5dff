//! The blob store alone is enough: nodes that have lost their disks continue the registry, and each moment can be restored.
//!
//! `FLOTILLA_BACKUP_ROUNDS` is the number of rounds of each test. Before a release, run 100 on an idle machine: then the tests of
//! containers also check the time until they are ready. In the others, it grows with the thousands of images that they push.

use crate::{clients::check_tag, garage, on_garage};
use flotilla_tests::{
    bucket::Store,
    cluster::{Builder, Cluster, Node, Storage},
    dockerd::{Dockerd, clis},
    http::Client,
    images::Layout,
    wait_for,
};
use futures_util::future::join_all;
use http::Method;
use std::{cell::RefCell, path::Path, time::Duration};
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(60);
/// A node without a disk is ready within this time.
const READY: Duration = Duration::from_secs(5);
/// Changes that were acknowledged so long ago are archived, even if all nodes are killed.
const ARCHIVED: Duration = Duration::from_secs(2);
/// Delays with which the blobs of a deleted image are gone after about 30 s. Each moment of the last 15 s can be restored.
const SHORT: &str =
    "gc:\n  unsafedelays: true\n  grace: 8s\n  promise: 1s\n  deletedelay: 15s\n  sweepdelay: 10s\n  breaker: off\n";

/// Number of rounds, if it is set.
fn rounds() -> Option<u64> {
    std::env::var("FLOTILLA_BACKUP_ROUNDS").ok()?.parse().ok()
}

/// Images by tag, with the time of their acknowledgement.
#[derive(Default)]
struct Images(Vec<(String, String, Instant)>);

impl Images {
    async fn push(&mut self, cluster: &Cluster) {
        let tag = format!("v{}", self.0.len());
        let digest = cluster.client().push_image("team/app", &tag, &tag).await.unwrap();
        self.0.push((tag, digest, Instant::now()));
    }

    async fn check(&self, cluster: &Cluster) {
        for (tag, digest, _) in &self.0 {
            assert_eq!(check_tag("team/app", tag, &cluster.addresses()).await.unwrap(), *digest, "{tag}");
        }
    }
}

async fn end_all(cluster: &mut Cluster, kill: bool) {
    match kill {
        true => cluster.nodes.iter_mut().for_each(Node::kill),
        false => join_all(cluster.nodes.iter_mut().map(Node::stop)).await.into_iter().for_each(Result::unwrap),
    }
}

/// Empties the data directories of all nodes, which have stopped, and starts them again. Returns the time until they are ready.
async fn start_anew(cluster: &mut Cluster) -> Duration {
    for number in 0..cluster.nodes.len() {
        cluster.wipe(number).unwrap();
    }
    let begun = Instant::now();
    for node in &mut cluster.nodes {
        node.start().unwrap();
    }
    cluster.wait_ready().await;
    begun.elapsed()
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_container_without_a_volume_loses_nothing_when_it_is_killed() {
    let store = garage().await;
    let builder = on_garage(&store).await.nodes(1).sections("backup:\n  sync: true\n");
    replace_containers(builder, true).await;
}

#[tokio::test]
#[ignore = "needs garage"]
async fn three_containers_without_volumes_lose_nothing_when_they_stop() {
    let store = garage().await;
    replace_containers(on_garage(&store).await, false).await;
}

/// Pushes an image and replaces all nodes, again and again. `kill` ends them without a soft stop.
async fn replace_containers(builder: Builder, kill: bool) {
    let (mut cluster, mut images) = (builder.start().await.unwrap(), Images::default());
    for round in 0..rounds().unwrap_or(2) {
        images.push(&cluster).await;
        end_all(&mut cluster, kill).await;
        let took = start_anew(&mut cluster).await;
        println!("round {round}: ready after {took:?}");
        assert!(rounds().is_none() || took <= READY, "ready after {took:?}");
        cluster.client().get(&format!("/v2/team/app/manifests/v{round}")).await.unwrap();
    }
    images.check(&cluster).await;
    cluster.nodes[0].ask(&["verify", "--hash"]).await;
}

/// Pushes images and deletes every other one, without an end. Requests fail when the nodes end.
async fn churn(client: &Client, name: String, images: &RefCell<Images>) {
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    for number in 0.. {
        pace.tick().await;
        let tag = format!("{name}-{number}");
        match client.push_image("team/app", &tag, &tag).await {
            Ok(digest) if number % 2 == 0 => images.borrow_mut().0.push((tag, digest, Instant::now())),
            Ok(digest) => drop(client.send(Method::DELETE, &format!("/v2/team/app/manifests/{digest}")).await),
            Err(_) => {}
        }
    }
}

/// Loses all disks of a cluster again and again while images are pushed, deleted and collected. `kill` ends the nodes without a soft
/// stop.
async fn lose_all_disks(cluster: &mut Cluster, kill: bool) {
    wait_for_archive(&cluster.nodes[0]).await;
    let (client, mut all) = (cluster.client(), Images::default());
    for round in 0..rounds().unwrap_or(1) {
        let images = RefCell::new(Images::default());
        let end = async {
            let is_old = || images.borrow().0.get(5).is_some_and(|(_, _, at)| at.elapsed() > ARCHIVED);
            wait_for("some images", LIMIT, || async { is_old().then_some(()) }).await;
            if kill {
                images.borrow_mut().0.retain(|(_, _, acknowledged)| acknowledged.elapsed() > ARCHIVED);
            }
            end_all(cluster, kill).await;
        };
        tokio::select! {
            () = end => {}
            _ = join_all((0..2).map(|writer| churn(&client, format!("{kill}-{round}-{writer}"), &images))) => {}
        }
        let (images, took) = (images.into_inner(), start_anew(cluster).await);
        println!("round {round}: ready after {took:?}, {} images", images.0.len());
        images.check(cluster).await;
        all.0.extend(images.0);
    }
    all.check(cluster).await;
    cluster.nodes[1].ask(&["verify", "--hash"]).await;
}

/// Kills all nodes and empties their disks. Then docker pulls an image that it has pushed before.
async fn kill_all_nodes(builder: Builder) {
    let mut cluster = builder.sections(SHORT).start().await.unwrap();
    let engine = Dockerd::start().await.unwrap();
    let (cli, image) = (clis().remove(0).0, format!("{}/team/docker:v1", cluster.nodes[0].http));
    let layout = Layout::image(&cluster.dir().join("image"), 15, &[10_000]).unwrap();
    let tar = layout.archive(&cluster.dir().join("files.tar")).await.unwrap().display().to_string();
    for arguments in [&["import", &tar, &image][..], &["push", &image], &["rmi", &image]] {
        engine.docker(&cli, arguments).await.unwrap();
    }
    lose_all_disks(&mut cluster, true).await;
    engine.docker(&cli, &["pull", &image]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, docker"]
async fn killed_nodes_without_disks_continue_the_registry_in_a_directory() {
    kill_all_nodes(Cluster::builder()).await;
}

#[tokio::test]
#[ignore = "needs root, docker, garage"]
async fn killed_nodes_without_disks_continue_the_registry_in_a_bucket() {
    let store = garage().await;
    kill_all_nodes(on_garage(&store).await).await;
}

#[tokio::test]
#[ignore = "needs garage"]
async fn stopped_nodes_without_disks_continue_the_registry_in_a_bucket() {
    let store = garage().await;
    lose_all_disks(&mut on_garage(&store).await.start().await.unwrap(), false).await;
}

/// Waits until the cluster can be restored.
async fn wait_for_archive(node: &Node) {
    wait_for("a drill without differences", LIMIT, || async {
        let (code, page) = node.command("restore", &["--drill"]).await;
        (code == 0 && page.contains("0 differences")).then_some(())
    })
    .await;
}

/// Flips a bit in the archived log object that contains an entry, while `check` runs.
async fn damage(store: &Path, index: u64, check: impl AsyncFnOnce(&str)) {
    let storage = Store::Directory(store.to_owned());
    let contains = |key: &str| {
        let mut numbers = key.rsplit('/').next().unwrap_or_default().split('-').map_while(|field| field.parse().ok());
        let (last, first): (Option<u64>, Option<u64>) = (numbers.next(), numbers.next());
        key.contains("/log/") && first.zip(last).is_some_and(|(first, last)| (first..=last).contains(&index))
    };
    let key = storage.archive().await.unwrap().into_keys().find(|key| contains(key)).unwrap();
    let good = std::fs::read(store.join(&key)).unwrap();
    let mut bad = good.clone();
    bad[good.len() / 2] ^= 1;
    std::fs::write(store.join(&key), bad).unwrap();
    check(&key).await;
    std::fs::write(store.join(&key), good).unwrap();
}

/// The other two nodes run on while the first one restores a moment before a mistake.
#[tokio::test]
async fn a_mistake_is_undone_and_the_old_cluster_changes_nothing() {
    let mut cluster = Cluster::builder().start().await.unwrap();
    wait_for_archive(&cluster.nodes[0]).await;
    let client = cluster.nodes[0].client();
    let mut images = Vec::new();
    for repository in ["team/moved", "team/deleted", "team/gone"] {
        images.push((repository, client.push_image(repository, "v1", repository).await.unwrap()));
    }
    let index = cluster.nodes[0].status().await.unwrap().applied_index;
    let at = index.to_string();
    client.push_image("team/moved", "v1", "mistake").await.unwrap();
    let deleted = format!("/v2/team/deleted/manifests/{}", images[1].1);
    client.send(Method::DELETE, &deleted).await.unwrap().expect(202).unwrap();
    cluster.nodes[0].ask(&["repository", "delete", "team/gone"]).await;

    wait_for("the moment to be archived", LIMIT, || async {
        (cluster.nodes[1].command("restore", &["--drill", "--hash", "--at", &at]).await.0 == 0).then_some(())
    })
    .await;
    let (code, page) = cluster.nodes[1].command("restore", &["--list"]).await;
    assert!(code == 0 && page.contains("owner of the blob store") && !page.contains("hole"), "{page}");
    let Storage::Directory(store) = cluster.storage.clone() else { unreachable!("the default is a directory") };
    damage(&store, index, async |key| {
        let (code, page) = cluster.nodes[1].command("restore", &["--drill", "--at", &at]).await;
        assert!(code == 2 && page.contains(key) && page.contains("flotilla restore --at"), "{page}");
    })
    .await;

    let (code, page) = cluster.nodes[0].command("restore", &["--at", &at]).await;
    assert!(code == 1 && page.contains("in use by another process"), "{page}");
    cluster.nodes[0].kill();
    let (code, page) = cluster.nodes[0].command("restore", &["--at", &at]).await;
    assert!(code == 1 && page.contains("has the metadata of a node"), "{page}");
    cluster.wipe(0).unwrap();
    let (code, page) = cluster.nodes[0].command("restore", &["--at", &at]).await;
    assert!(code == 1 && page.contains("stop all its nodes first"), "{page}");
    let (code, page) = cluster.nodes[0].command("restore", &["--at", &at, "--force"]).await;
    assert!(code == 0 && page.contains(&format!("up to index {at}")), "{page}");
    for old in &cluster.nodes[1..] {
        let answer = old.client().send(Method::POST, "/v2/team/app/blobs/uploads/").await.unwrap();
        assert_eq!(answer.status, 503, "the old cluster still accepts changes");
        old.wait_log("refusing all changes").await;
    }
    cluster.nodes[0].start().unwrap();
    let (node, address) = (&cluster.nodes[0], [cluster.nodes[0].http.clone()]);
    wait_for("the restored node", LIMIT, || async { node.is_ready().await.then_some(()) }).await;
    for (repository, digest) in &images {
        assert_eq!(check_tag(repository, "v1", &address).await.unwrap(), *digest, "{repository}");
    }
    assert!(node.ask(&["gc", "status"]).await.contains("mode verify: restored"));
    node.ask(&["verify", "--hash"]).await;

    for old in [1, 2] {
        cluster.nodes[old].kill();
    }
    cluster.nodes[1].start().unwrap();
    cluster.nodes[1].wait_log(r#"Starting(\"the blob store now belongs to"#).await;
    cluster.nodes[1].kill();
    for old in [1, 2] {
        cluster.wipe(old).unwrap();
        cluster.restart(old).await.unwrap();
    }
    for (repository, digest) in &images {
        assert_eq!(check_tag(repository, "v1", &cluster.addresses()).await.unwrap(), *digest, "{repository}");
    }
}

/// Images are pushed and deleted all the time.
#[tokio::test]
async fn collection_takes_nothing_that_a_restore_needs() {
    let cluster = Cluster::builder().nodes(1).sections(SHORT).start().await.unwrap();
    let (node, client) = (&cluster.nodes[0], cluster.client());
    wait_for_archive(node).await;
    let store = Store::of(&cluster.storage, None);
    let (mut moments, mut drills, mut first) = (Vec::new(), 0, None);
    let begun = Instant::now();
    let mut pace = tokio::time::interval(Duration::from_millis(500));
    loop {
        pace.tick().await;
        let label = format!("image {}", moments.len());
        let digest = client.push_image("team/app", "moving", &label).await.unwrap();
        if first.is_none() {
            let keys = store.objects().await.unwrap().into_keys().filter(|key| key != "flotilla.json");
            first = Some(keys.collect::<Vec<_>>());
        }
        moments.push((Instant::now(), node.status().await.unwrap().applied_index));
        client.send(Method::DELETE, &format!("/v2/team/app/manifests/{digest}")).await.unwrap().expect(202).unwrap();
        // Drills only count once collection deletes objects.
        let left = store.objects().await.unwrap();
        let is_collected = first.iter().flatten().all(|key| !left.contains_key(key));
        // The moment must stay in the window until the drill ends.
        let ages = ARCHIVED * 2..Duration::from_secs(12);
        let restorable: Vec<u64> =
            moments.iter().filter(|(at, _)| ages.contains(&at.elapsed())).map(|(_, index)| *index).collect();
        if !restorable.is_empty() {
            let at = restorable[rand::random_range(0..restorable.len())].to_string();
            let (code, page) = node.command("restore", &["--drill", "--hash", "--at", &at]).await;
            assert_eq!(code, 0, "{page}");
            drills += u64::from(is_collected);
        }
        if drills >= rounds().unwrap_or(3) {
            break;
        }
        assert!(rounds().is_some() || begun.elapsed() < LIMIT * 2, "the first image was not collected");
    }
    let (code, page) = node.command("restore", &["--drill", "--at", &moments[0].1.to_string()]).await;
    assert_ne!(code, 0, "the drill did not notice that this moment is outside of the window: {page}");
}
