//! A second process on the store of a running cluster.

use super::*;
use crate::garage;
use flotilla_tests::{
    bucket::Store,
    preload::Preload,
    relay::{Line, Relay},
};

/// Number of calls in the archives of a store.
async fn calls(store: &Store) -> usize {
    store.archive().await.unwrap().keys().filter(|key| key.contains("/call/0")).count()
}

/// Waits for `count` more calls. A waiting node decides after each one.
async fn wait_for_calls(store: &Store, count: usize) {
    let until = calls(store).await + count;
    wait_for("calls", LIMIT, || async { (calls(store).await >= until).then_some(()) }).await;
}

async fn marker(store: &Store) -> Value {
    serde_json::from_slice(&store.read("flotilla.json").await.unwrap()).unwrap()
}

#[tokio::test]
#[ignore = "needs garage"]
async fn staging_never_takes_the_bucket_of_production_that_cannot_reach_it() {
    let garage = garage().await;
    let (direct, relay) = (Storage::garage(&garage).await.unwrap(), Relay::start(&garage.s3).await.unwrap());
    let mut relayed = direct.clone();
    if let Storage::S3 { endpoint, .. } = &mut relayed {
        endpoint.clone_from(&relay.listen);
    }
    let (store, mut images) = (Store::of(&direct, None), Images::default());
    let production = Cluster::builder().storage(relayed).start().await.unwrap();
    images.push(&production.client(), 3).await;
    archived(&production.nodes[0]).await;
    let owner = marker(&store).await;
    let staging = || Cluster::builder().nodes(1).storage(direct.clone()).sections(SYNC).prepare().unwrap();
    let (mut early, mut late) = (staging(), staging());
    start_all(&mut early);
    problem(&early.nodes[0], "still uses").await;
    problem(&production.nodes[1], &format!("a node without metadata ({})", early.nodes[0].cluster)).await;
    // The leader answers calls.
    let is_logged = || production.nodes.iter().any(|node| node.log_text().contains("asks for the blob store"));
    wait_for("a warning", LIMIT, || async { is_logged().then_some(()) }).await;
    let (code, page) = ctl(&early.nodes[0], &["store", "take"]).await;
    assert!(code == 1 && page.contains("stop all its nodes first"), "{page}");

    // A lifecycle rule.
    for key in
        store.archive().await.unwrap().into_keys().filter(|key| key.contains("/call/") || key.contains("/answer/"))
    {
        store.remove(&key).await.unwrap();
    }
    wait_for("an answer", LIMIT, || async {
        store.archive().await.ok()?.into_keys().find(|key| key.contains("/answer/"))
    })
    .await;

    // One node has heard production, and the other one never does.
    relay.set(Line::Silent);
    start_all(&mut late);
    problem(&production.nodes[0], "blob store").await;
    wait_for_calls(&store, 9).await;
    for staging in [&early, &late] {
        problem(&staging.nodes[0], "flotillactl store take").await;
        assert!(!staging.nodes[0].is_ready().await);
    }
    assert_eq!(marker(&store).await, owner);
    drop((early, late));
    relay.set(Line::FAST);
    healthy(&production.nodes[0]).await;
    images.push(&production.client(), 1).await;
    images.check(&production.nodes).await;
}

/// The nodes of the second site name the addresses of the first one, as the pods of two Kubernetes clusters do.
#[tokio::test]
async fn a_site_with_the_same_names_that_has_heard_the_owner_does_not_take_its_store() {
    let mut production = Cluster::builder().nodes(1).start().await.unwrap();
    let (store, mut images) = (Store::of(&production.storage, None), Images::default());
    images.push(&production.client(), 2).await;
    archived(&production.nodes[0]).await;
    let owner = marker(&store).await;
    let mut twin = Cluster::builder().nodes(1).storage(production.storage.clone()).prepare().unwrap();
    for variable in ["REGISTRY_CLUSTER_ADVERTISE", "REGISTRY_CLUSTER_PEERS"] {
        set(&mut twin.nodes[0], variable, &production.nodes[0].cluster);
    }
    start_all(&mut twin);
    problem(&twin.nodes[0], "still uses").await;
    kill_all(&mut twin);
    twin.wipe(0).unwrap();
    kill_all(&mut production);
    start_all(&mut twin);
    problem(&twin.nodes[0], "may still run").await;
    assert_eq!(marker(&store).await, owner);
    kill_all(&mut twin);
    start_all(&mut production);
    images.check(&production.nodes).await;
    // It has called at its start, to find out if it is a copy.
    wait_for("the answer to the last call", LIMIT, || async {
        let keys: Vec<String> = store.archive().await.ok()?.into_keys().collect();
        let last = keys.iter().rfind(|key| key.contains("/call/0"))?;
        keys.contains(&last.replace("/call/", "/answer/")).then_some(())
    })
    .await;
    assert_eq!(ctl(&production.nodes[0], &["status", "--check"]).await.0, 0);
}

#[tokio::test]
async fn commands_and_newstore_refuse_while_the_owner_answers_also_on_nfs() {
    let mut production = Cluster::builder().nodes(1).prepare().unwrap();
    let (preload, root) = (Preload::build(production.dir()).unwrap(), directory(&production));
    preload.nfs(&mut production.nodes[0], &root.join("backup"));
    start_all(&mut production);
    production.wait_ready().await;
    let (store, mut images) = (Store::of(&production.storage, None), Images::default());
    images.push(&production.client(), 2).await;
    archived(&production.nodes[0]).await;
    let owner = marker(&store).await;
    let other = || Cluster::builder().nodes(1).storage(production.storage.clone());

    let (code, page) = other().prepare().unwrap().nodes[0].command("restore", &[]).await;
    assert!(code == 1 && page.contains("add --drill"), "{page}");
    problem(&production.nodes[0], "`flotilla restore` on the host").await;

    let mut new = other().cluster_section("  newstore: true\n").prepare().unwrap();
    start_all(&mut new);
    assert!(!new.nodes[0].process().wait(LIMIT).await.unwrap().success());
    assert!(new.nodes[0].log_text().contains("cluster.newstore would end it"));

    let mut empty = other().sections(SYNC).prepare().unwrap();
    preload.nfs(&mut empty.nodes[0], &root.join("backup"));
    start_all(&mut empty);
    problem(&empty.nodes[0], "still uses").await;

    let copy = other().prepare().unwrap();
    take_images(&mut production);
    replace(&production.nodes[0].data.with_extension("image"), &copy.nodes[0].data);
    let (code, page) = copy.nodes[0].command("recover", &["--accept-loss", "--ignore-archive"]).await;
    assert!(code == 1 && page.contains("stop all its nodes first"), "{page}");
    assert_eq!(marker(&store).await, owner);
    images.push(&production.client(), 1).await;
    images.check(&production.nodes).await;
}

#[tokio::test]
async fn one_command_takes_a_store_and_one_takes_it_back() {
    let (mut production, mut images) = (Cluster::builder().start().await.unwrap(), Images::default());
    images.push(&production.client(), 3).await;
    archived(&production.nodes[0]).await;
    production.nodes.iter_mut().for_each(|node| node.process().signal(Signal::STOP));
    let mut other = Cluster::builder().nodes(1).storage(production.storage.clone()).prepare().unwrap();
    start_all(&mut other);
    problem(&other.nodes[0], "flotillactl store take").await;
    other.nodes[0].ask(&["store", "take"]).await;
    images.check(&other.nodes).await;
    archived(&other.nodes[0]).await;

    production.nodes.iter_mut().for_each(|node| node.process().signal(Signal::CONT));
    for node in &production.nodes {
        problem(node, "To take it back, stop that cluster and run `flotillactl store take`").await;
    }
    production.nodes[2].kill();
    production.nodes[2].start().unwrap();
    problem(&production.nodes[2], "To take it back").await;
    let (code, page) = ctl(&production.nodes[2], &["store", "take"]).await;
    assert!(code == 1 && page.contains("stop all its nodes first"), "{page}");
    kill_all(&mut other);
    production.nodes[2].ask(&["store", "take"]).await;
    images.check(&production.nodes).await;

    // Neither cluster takes the other one for its successor or predecessor.
    start_all(&mut other);
    problem(&other.nodes[0], "the blob store now belongs to").await;
    kill_all(&mut production);
    start_all(&mut production);
    images.check(&production.nodes).await;
    images.push(&production.client(), 1).await;
    production.nodes[0].ask(&["verify", "--hash"]).await;
}

#[tokio::test]
async fn a_displaced_node_without_a_volume_waits_and_takes_the_store_again() {
    let (mut blue, mut images) = (Cluster::builder().nodes(1).sections(SYNC).start().await.unwrap(), Images::default());
    images.push(&blue.client(), 2).await;
    let other = || Cluster::builder().nodes(1).storage(blue.storage.clone()).sections(SYNC).prepare().unwrap();
    let (mut green, mut read_only) = (other(), other());
    blue.nodes[0].process().signal(Signal::STOP);
    set(&mut read_only.nodes[0], "REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLED", "true");
    start_all(&mut read_only);
    problem(&read_only.nodes[0], "is read-only").await;
    assert_eq!(ctl(&read_only.nodes[0], &["store", "take"]).await.0, 1);

    start_all(&mut green);
    images.check(&green.nodes).await;
    images.push(&green.client(), 2).await;
    blue.nodes[0].process().signal(Signal::CONT);
    problem(&blue.nodes[0], "waiting until it stops").await;
    images.push(&green.client(), 2).await;
    kill_all(&mut green);
    images.check(&blue.nodes).await;
    assert!(!read_only.nodes[0].is_ready().await);
}

/// The marker of a release that wrote no kind.
#[tokio::test]
async fn a_node_without_a_volume_continues_after_an_upgrade() {
    let (mut cluster, mut images) =
        (Cluster::builder().nodes(1).sections(SYNC).start().await.unwrap(), Images::default());
    images.push(&cluster.client(), 2).await;
    kill_all(&mut cluster);
    cluster.wipe(0).unwrap();
    let mut owner = marker(&Store::of(&cluster.storage, None)).await;
    assert_eq!(owner.as_object_mut().unwrap().remove("kind").unwrap(), "ephemeral");
    std::fs::write(directory(&cluster).join("flotilla.json"), owner.to_string()).unwrap();
    set(&mut cluster.nodes[0], "REGISTRY_CLUSTER_PEERS", "[]");
    start_all(&mut cluster);
    images.check(&cluster.nodes).await;
}

#[tokio::test]
async fn copies_of_a_single_node_do_not_serve_beside_it() {
    let (mut original, mut images) = (Cluster::builder().nodes(1).start().await.unwrap(), Images::default());
    archived(&original.nodes[0]).await;
    take_images(&mut original);
    images.push(&original.client(), 2).await;
    archived(&original.nodes[0]).await;
    let mut copy = Cluster::builder().nodes(1).storage(original.storage.clone()).prepare().unwrap();
    // As on another machine, where the address of the original leads nowhere.
    set(&mut copy.nodes[0], "REGISTRY_CLUSTER_NAME", "elsewhere");
    replace(&original.nodes[0].data.with_extension("image"), &copy.nodes[0].data);
    start_all(&mut copy);
    problem(&copy.nodes[0], "its cluster runs elsewhere").await;
    problem(&original.nodes[0], "a copy of a node of this cluster").await;
    images.check(&original.nodes).await;

    // A copy that has all changes.
    kill_all(&mut copy);
    take_images(&mut original);
    replace(&original.nodes[0].data.with_extension("image"), &copy.nodes[0].data);
    start_all(&mut copy);
    problem(&copy.nodes[0], "its cluster runs elsewhere").await;

    // The original is paused for so long that the copy takes its place.
    original.nodes[0].process().signal(Signal::STOP);
    images.check(&copy.nodes).await;
    archived(&copy.nodes[0]).await;
    original.nodes[0].process().signal(Signal::CONT);
    problem(&original.nodes[0], "different histories").await;
}

#[tokio::test]
async fn copies_of_all_disks_do_not_mingle_with_their_cluster() {
    let (mut original, mut images) = (Cluster::builder().start().await.unwrap(), Images::default());
    archived(&original.nodes[0]).await;
    take_images(&mut original);
    let mut copy = Cluster::builder().storage(original.storage.clone()).prepare().unwrap();
    for (from, to) in original.nodes.iter().zip(&mut copy.nodes) {
        replace(&from.data.with_extension("image"), &to.data);
        to.start().unwrap();
    }
    for node in &copy.nodes {
        problem(node, "this data directory is a copy").await;
    }
    images.push(&original.client(), 3).await;
    images.check(&original.nodes).await;
    healthy(&original.nodes[0]).await;
}
