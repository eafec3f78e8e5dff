//! Restores from archives of real Raft stores.

use super::{archiver::World, *};
use crate::{
    backup::{
        drill::{self, Drill},
        read::{Archive, Moment},
        restore::{Source, Successor},
    },
    fencing::{Fencing, SILENCE},
    storage::{
        marker::{Kind as Owner, Marker},
        monitor::Monitors,
        roles::Stores,
    },
};
use flotilla_base::{config::Config, lifecycle::Lifecycle};
use flotilla_metadata::MetadataStore;
use flotilla_proto::wire::metadata as meta;
use flotilla_raft::{
    Options, RaftStore, Sources,
    offline::{Origin as _, Vacant},
    testing::{Cluster, config_of, soon, start, start_from, until, write},
};
use std::{collections::BTreeMap, sync::Arc};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// A drill that leaves the restored state as it is.
async fn drill(source: &Source, store: Arc<dyn BlobStore>, hash: bool) -> anyhow::Result<Drill> {
    drill::drill(source, store, hash, async |_: &_| Ok(())).await
}

/// Hash of the state after each of some log entries.
type Hashes = BTreeMap<u64, [u8; 32]>;

/// Runs a node that archives its changes: a snapshot, changes, a second snapshot, changes. Returns its store, which has stopped.
async fn history() -> (World, Hashes) {
    let (world, mut hashes) = (World::new(false).await, Hashes::new());
    let _tasks = world.run();
    until("a look at the archive", || world.archiver.progress()).await;
    for part in 0..2 {
        world.archiver.write_snapshot(None, &CancellationToken::new()).await.unwrap().unwrap();
        for id in 0..50 {
            write(&world.raft, part * 100 + id).await;
            let (index, hash) = world.raft.state_hash().await.unwrap();
            hashes.insert(index, hash);
        }
    }
    world.archiver.close().await;
    world.raft.shutdown().await;
    // The last entries may only advance the replicated time. They are not archived at once.
    let newest = Archive::open(&world.store, place()).await.unwrap().newest().await.unwrap().unwrap();
    hashes.retain(|index, _| *index <= newest.index);
    (world, hashes)
}

async fn find(store: &Arc<dyn BlobStore>, moment: Moment) -> Source {
    Source::find(store, place(), moment).await.unwrap().expect("the archive has the moment")
}

/// Node without metadata, with a data directory of its own.
fn vacant(dir: &tempfile::TempDir) -> (Config, Vacant) {
    let config = config_of(dir.path().join("data"), None);
    let vacant = Vacant::open(&config, false).unwrap();
    (config, vacant)
}

fn owner() -> Marker {
    Marker {
        cluster_id: "c1".to_owned(),
        incarnation: "i1".to_owned(),
        token: "t".to_owned(),
        kind: None,
        role: Default::default(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_moment_is_restored_as_it_was() {
    let (world, hashes) = history().await;
    for (index, hash) in &hashes {
        let drill = drill(&find(&world.store, Moment::Index(*index)).await, world.store.clone(), false).await.unwrap();
        assert_eq!((drill.reached.index, drill.sha256), (*index, *hash));
        assert!(drill.notes.is_empty() && drill.found.is_clean(), "{:?}", drill.found);
    }
    let (last, _) = hashes.last_key_value().unwrap();
    let newest = drill(&find(&world.store, Moment::Newest).await, world.store.clone(), true).await.unwrap();
    assert!(newest.reached.index >= *last);
    let later = find(&world.store, Moment::Time(newest.reached.wall_ms + 1)).await;
    assert_eq!(drill(&later, world.store.clone(), false).await.unwrap().reached, newest.reached);
    let beyond = find(&world.store, Moment::Index(newest.reached.index + 1)).await;
    let error = drill(&beyond, world.store.clone(), false).await.err().unwrap().to_string();
    assert!(error.contains("the archive ends at"), "{error}");
    assert!(Source::find(&world.store, place(), Moment::Index(0)).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_archive_is_not_restored_in_silence() {
    let (world, _) = history().await;
    let whole = drill(&find(&world.store, Moment::Newest).await, world.store.clone(), false).await.unwrap();
    let mut named = 0;
    for key in world.objects.keys() {
        let good = read(&world.objects, &key).await;
        let mut flipped = good.to_vec();
        flipped[good.len() / 2] ^= 1;
        for harm in [None, Some(good.slice(..good.len() - 1)), Some(flipped.into())] {
            match harm {
                Some(harm) => replace(&world.objects, &key, harm).await,
                None => drop(world.objects.delete(vec![key.clone()]).await),
            }
            let drilled = match Source::find(&world.store, place(), Moment::Newest).await.unwrap() {
                Some(source) => drill(&source, world.store.clone(), false).await,
                None => panic!("{key}: there are two snapshots"),
            };
            match drilled {
                Ok(drill) if drill.sha256 == whole.sha256 => named += drill.notes.len(),
                Ok(drill) => panic!("{key}: restored only up to {}, without an error", drill.reached),
                Err(error) => {
                    let error = format!("{error:#}");
                    let advice = error.split("`flotilla restore --at ").nth(1).and_then(|rest| rest.split('`').next());
                    let Some(Ok(index)) = advice.map(str::parse) else { panic!("{key}: {error}") };
                    let last_good = find(&world.store, Moment::Index(index)).await;
                    assert_eq!(drill(&last_good, world.store.clone(), false).await.unwrap().reached.index, index);
                    named += 1;
                }
            }
            world.objects.delete(vec![key.clone()]).await;
            put(&world.objects, key.clone(), vec![good.clone()]).await;
        }
    }
    assert!(named >= 3, "{named} of the damages were found");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_of_the_store_is_not_taken_for_the_end_of_the_archive() {
    let (world, _) = history().await;
    world.objects.refuse(world.objects.keys().into_iter().filter(|key| key.as_str().contains("/log/")));
    let error = drill(&find(&world.store, Moment::Newest).await, world.store.clone(), false).await.err().unwrap();
    let error = format!("{error:#}");
    assert!(error.contains("try again") && !error.contains("--at"), "{error}");
}

/// Restores `moment` in a new directory, up to the step before the last one.
async fn take_over(world: &World, moment: Moment, owner: &Marker, config: &Config, vacant: Vacant) -> Marker {
    let source = find(&world.store, moment).await;
    let loaded = source.load(vacant.dir()).await.unwrap();
    let successor = Successor::announce(&*world.store, &source, &loaded, Some(owner), Owner::Durable).await.unwrap();
    let marker = successor.marker();
    assert_eq!(Marker::read(&*world.store).await.unwrap().as_ref(), Some(&marker));
    let state = successor.take(&*world.store, loaded, vacant.me.clone(), Some("restored")).await.unwrap();
    vacant.fill(state).await.unwrap();
    assert!(Vacant::open(config, false).is_err(), "the directory has metadata now");
    marker
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_starts_as_a_new_cluster_that_deletes_nothing() {
    let (world, hashes) = history().await;
    let dir = tempfile::tempdir().unwrap();
    let (config, vacant) = vacant(&dir);
    let (index, _) = hashes.first_key_value().unwrap();
    let marker = take_over(&world, Moment::Index(*index), &owner(), &config, vacant).await;
    let raft = start(&config, Options::default()).await;
    write(&raft, 1_000).await;
    let view = raft.view().unwrap();
    assert_eq!(raft.cluster_id().as_ref(), Some(&marker.cluster_id));
    let places = [(marker.cluster_id.clone(), marker.incarnation.clone()), ("c1".to_owned(), "i1".to_owned())];
    assert_eq!(view.places().unwrap(), places);
    assert_eq!(view.gc().unwrap().1.mode(), meta::GcMode::Verify);
    assert_eq!(view.cluster().unwrap().sessions, 1, "the uploads of the old cluster have ended");
    drop(view);
    raft.shutdown().await;
    // The history of the new cluster begins in the old archive.
    let new = Place::from(&marker);
    let source = Source::find(&world.store, new.clone(), Moment::Index(*index)).await.unwrap().unwrap();
    assert_eq!(source.archive.place, new);
    let source = Source::find(&world.store, new, Moment::Index(*index - 1)).await.unwrap().unwrap();
    assert_eq!(source.archive.place, place());
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_clusters_without_objects_are_forgotten() {
    let (world, _) = history().await;
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let (config, first) = vacant(&dirs[0]);
    let marker = take_over(&world, Moment::Newest, &owner(), &config, first).await;
    let mut old = world.objects.keys();
    old.retain(|key| key.as_str().starts_with(&place().prefix()));
    world.objects.delete(old).await;
    let source = Source::find(&world.store, Place::from(&marker), Moment::Newest).await.unwrap().unwrap();
    let (_, second) = vacant(&dirs[1]);
    let loaded = source.load(second.dir()).await.unwrap();
    let successor = Successor::announce(&*world.store, &source, &loaded, Some(&marker), Owner::Durable).await.unwrap();
    let new = successor.marker();
    let state = successor.take(&*world.store, loaded, second.me.clone(), None).await.unwrap();
    let places = [new, marker].map(|marker| (marker.cluster_id, marker.incarnation));
    assert_eq!(state.view().unwrap().places().unwrap(), places);
}

#[tokio::test(start_paused = true)]
async fn only_the_marker_of_a_silent_cluster_without_data_is_replaced() {
    let objects = Memory::new();
    let ownership = Fencing::new(
        &config_of("/nowhere".into(), None),
        Monitors::new(Stores::single(Arc::new(objects.clone()))),
        None,
    );
    assert!(ownership.may_begin_anew(&owner(), false).await.unwrap());
    put(&objects, Key::new("c1", "i1", 1, "session", "boot", 0).unwrap(), vec![Bytes::from_static(b"blob")]).await;
    assert!(!ownership.may_begin_anew(&owner(), false).await.unwrap());
    let recovered = Marker { cluster_id: "recovered".to_owned(), ..owner() };
    let may = ownership.may_begin_anew(&recovered, false).await.unwrap();
    assert!(!may, "a recovered cluster needs the blobs of the earlier one");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_is_repeated_with_the_same_moment() {
    let (world, hashes) = history().await;
    let (index, hash) = hashes.first_key_value().unwrap();
    let (source, dir) = (find(&world.store, Moment::Index(*index)).await, tempfile::tempdir().unwrap());
    let loaded = source.load(dir.path()).await.unwrap();
    let marker =
        Successor::announce(&*world.store, &source, &loaded, Some(&owner()), Owner::Durable).await.unwrap().marker();
    let late = Successor::announce(&*world.store, &source, &loaded, Some(&owner()), Owner::Durable)
        .await
        .err()
        .unwrap()
        .to_string();
    assert!(late.contains("another cluster has taken"), "{late}");
    let new = Place::from(&marker);
    let again = Source::find(&world.store, new, Moment::Newest).await.unwrap().unwrap();
    assert!(again.was_chosen());
    let again = drill(&again, world.store.clone(), false).await.unwrap();
    assert_eq!((again.reached.index, again.sha256), (*index, *hash));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_without_its_snapshot_is_not_replaced_by_the_earlier_one() {
    let ((world, _), dir) = (history().await, tempfile::tempdir().unwrap());
    let (config, vacant) = vacant(&dir);
    let new = Place::from(&take_over(&world, Moment::Newest, &owner(), &config, vacant).await);
    let log = LogName { first: 900, last: 900, term_before: 0, wall_ms: 0 }.key(&new, "0").unwrap();
    put(&world.objects, log, vec![Bytes::from_static(b"entries")]).await;
    let mut snapshots = world.objects.keys();
    snapshots.retain(|key| key.as_str().starts_with(&new.snapshots()));
    world.objects.delete(snapshots).await;
    let error = Source::find(&world.store, new, Moment::Newest).await.err().unwrap().to_string();
    assert!(error.contains("has lost its snapshots") && error.contains("--cluster c1"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_attempt_to_restore_knows_the_objects_of_all_others_and_the_earlier_moments() {
    let (world, _) = history().await;
    let (mut marker, dirs) = (owner(), [(); 3].map(|()| tempfile::tempdir().unwrap()));
    for dir in &dirs {
        let (config, vacant) = vacant(dir);
        marker = take_over(&world, Moment::Newest, &marker, &config, vacant).await;
    }
    let raft = start(&config_of(dirs[2].path().join("data"), None), Options::default()).await;
    raft.barrier(soon()).await.unwrap();
    assert_eq!(raft.view().unwrap().places().unwrap().len(), 4);
    let first = Archive::open(&world.store, place()).await.unwrap().snapshots[0].name.index;
    let spans = crate::backup::status(&*raft, &world.store).await.unwrap().spans;
    assert_eq!((spans.len(), spans[0].from.index), (1, first));
    raft.shutdown().await;
}

/// Three nodes that use the archive in `store`.
fn three(store: &Arc<dyn BlobStore>) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.sources.origin =
        Some(Arc::new(Fencing::new(&cluster.config(0), Monitors::new(Stores::single(store.clone())), None)));
    cluster
}

fn has_ended(store: &RaftStore, id: u64) -> bool {
    let mut session_id = [0; 16];
    session_id[..8].copy_from_slice(&id.to_be_bytes());
    store.view().unwrap().ended(&session_id).unwrap().is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_start_without_any_metadata_continue_the_registry() {
    let (world, _) = history().await;
    owner().of_kind(Owner::Ephemeral).write(&*world.store).await.unwrap();
    let mut cluster = three(&world.store);
    cluster.start_all().await;
    for node in 0..3 {
        let store = cluster.store(node);
        assert!((100..120).all(|id| has_ended(store, id)), "node {node}");
        assert_eq!(store.view().unwrap().gc().unwrap().1.mode(), meta::GcMode::On);
    }
    let marker = Marker::read(&*world.store).await.unwrap().unwrap();
    assert_eq!(cluster.store(0).cluster_id(), Some(marker.cluster_id));
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_metadata_form_a_new_cluster_in_an_empty_store() {
    let store: Arc<dyn BlobStore> = Arc::new(Memory::new());
    let mut cluster = three(&store);
    cluster.start_all().await;
    write(cluster.store(2), 1).await;
    assert_eq!(Marker::read(&*store).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_waits_until_an_owner_without_a_volume_is_silent() {
    let world = World::new(false).await;
    let tasks = world.run();
    until("a look at the archive", || world.archiver.progress()).await;
    world.archiver.write_snapshot(None, &CancellationToken::new()).await.unwrap().unwrap();
    let mut answers = JoinSet::new();
    let dir = tempfile::tempdir().unwrap();
    owner().of_kind(Owner::Ephemeral).write(&*world.store).await.unwrap();
    world.raft.propose(Kind::MarkStore(meta::MarkStore { token: owner().token }), soon()).await.unwrap();
    let ownership = || {
        Fencing::new(&config_of(dir.path().to_owned(), None), Monitors::new(Stores::single(world.store.clone())), None)
    };
    let (old, new, raft) = (ownership(), ownership(), world.raft.clone());
    answers.spawn(async move { old.watch(&raft, &Lifecycle::new(), |_| {}).await });
    let sources = Sources { origin: Some(Arc::new(new.clone())), ..Sources::default() };
    let node = start_from(&config_of(dir.path().to_owned(), None), Options::default(), sources).await;
    until("an answer to the new node", || new.obstacle().filter(|reason| reason.contains("waiting until it stops")))
        .await;
    assert_eq!(Marker::read(&*world.store).await.unwrap(), Some(owner()));
    write(&world.raft, 7).await;
    world.archiver.close().await;
    drop((answers, tasks));
    let silent = tokio::time::Instant::now();
    node.barrier(soon() + SILENCE).await.unwrap();
    assert!(silent.elapsed() > SILENCE / 2, "a cluster that only restarts would have lost its store");
    assert!(has_ended(&node, 7), "the last change of the old cluster was lost");
    node.shutdown().await;
    world.raft.shutdown().await;
}
