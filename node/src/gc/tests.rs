mod foreign_layers;
mod large_blobs;
pub(crate) mod world;

pub(crate) use world::settle;

use super::*;
use flotilla_base::workers::Worker;
use flotilla_blobstore::Key;
use flotilla_metadata::{Command, state::hand_over};
use std::sync::atomic::Ordering::Relaxed;
use tokio_util::sync::CancellationToken;
use world::{World, passes};

pub(crate) const HOUR: Duration = Duration::from_secs(3_600);
pub(crate) const MS: Duration = Duration::from_millis(1);

pub(crate) fn delays() -> wire::GcDelays {
    flotilla_proto::metadata::GC_DELAYS
}

pub(crate) fn pause(world: &World) {
    let mode = wire::GcMode::Paused.into();
    world.apply(Command::SetGcMode(wire::SetGcMode { mode, reason: "a test".to_owned() }));
}

pub(crate) fn resume(world: &World) {
    let mode = wire::GcMode::On.into();
    world.apply(Command::SetGcMode(wire::SetGcMode { mode, reason: String::new() }));
}

#[tokio::test]
async fn a_dead_blob_goes_after_the_delays_and_a_live_one_stays() {
    let mut world = World::new().await;
    let (live, dead) = (world.push("live").await, world.push("dead").await);
    world.put_manifest("v1", &[live]);
    assert_eq!(world.keys().len(), 2);
    world.advance(24 * HOUR - MS);
    world.collect().await;
    assert!(world.view().blob_anywhere(&dead).unwrap().is_some());
    // The link is due, but still waits for others.
    world.advance(HOUR);
    world.collect().await;
    assert!(world.view().blob_anywhere(&dead).unwrap().is_some());
    world.advance(MS);
    world.collect().await;
    assert!(world.view().blob_anywhere(&dead).unwrap().is_none());
    assert_eq!(world.keys().len(), 2, "readers may hold it");
    world.advance(24 * HOUR - MS);
    world.collect().await;
    assert_eq!(world.keys().len(), 2);
    world.advance(MS);
    world.collect().await;
    assert_eq!(world.keys().len(), 1);
    world.advance(1_000 * HOUR);
    world.collect().await;
    assert_eq!(world.keys().len(), 1);
    assert!(world.view().blob_anywhere(&live).unwrap().is_some());
    assert_eq!(world.view().due_hours(10).unwrap(), [0; 0]);
}

#[tokio::test]
async fn two_thousand_dead_blobs_cost_a_handful_of_entries_and_requests() {
    let mut world = World::new().await;
    for n in 0..2_000_u32 {
        world.push(n.to_be_bytes().to_vec()).await;
    }
    let live = world.push("live").await;
    world.put_manifest("v1", &[live]);
    world.spent();
    let mut all = (0, 0);
    for _ in 0..60 {
        world.advance(HOUR);
        world.collect().await;
        let (entries, deletes, _) = world.spent();
        all = (all.0 + entries, all.1 + deletes);
    }
    assert_eq!(world.keys().len(), 1);
    assert!(all.0 <= 20 && all.1 <= 20, "more than 0.01 a blob: {all:?}");
    assert_eq!(all, (6, 2), "two Collect, one StartDelete, two DeletesDone, one HoursSwept; two requests");
}

#[tokio::test]
async fn beside_clients_the_changes_are_small_and_the_requests_stay_large() {
    let mut world = World::new().await;
    for number in 0..200_u32 {
        world.push(number.to_be_bytes().to_vec()).await;
    }
    world.log.has_clients.store(true, Relaxed);
    world.spent();

    world.advance(25 * HOUR);
    assert_eq!(passes(&mut world.workers.collect).await, 200);
    assert_eq!(world.spent(), (4, 0, 0));

    world.advance(25 * HOUR);
    assert_eq!(passes(&mut world.workers.start).await, 200);
    assert_eq!(world.spent(), (4, 0, 0));
    assert_eq!(passes(&mut world.workers.delete).await, 200);
    assert_eq!(world.spent(), (4, 1, 0));
}

#[tokio::test(start_paused = true)]
async fn each_stage_pauses_while_a_member_is_behind_with_its_checkpoints() {
    async fn pauses(log: &world::Log, worker: &mut impl Worker) {
        log.is_backlogged.store(true, Relaxed);
        let report = worker.pass(&CancellationToken::new()).await.unwrap();
        assert_eq!(report, flotilla_base::workers::Report { done: 0, more: true });

        log.is_backlogged.store(false, Relaxed);
        assert_eq!(passes(worker).await, 1);
    }

    let mut world = World::new().await;
    world.push("dead").await;
    world.advance(26 * HOUR);
    pauses(&world.log, &mut world.workers.collect).await;
    world.advance(26 * HOUR);
    pauses(&world.log, &mut world.workers.start).await;
    pauses(&world.log, &mut world.workers.delete).await;
    assert!(world.keys().is_empty());
}

#[tokio::test]
async fn keys_that_arrive_during_a_long_round_are_deleted_without_a_pause() {
    let mut world = World::new().await;
    for number in 0..1_300_u32 {
        world.push(number.to_be_bytes().to_vec()).await;
    }
    world.advance(25 * HOUR);
    passes(&mut world.workers.collect).await;
    world.advance(25 * HOUR);

    world.apply(Command::StartDelete(wire::StartDelete { limit: 1_100 }));
    assert_eq!(world.workers.delete.pass(&CancellationToken::new()).await.unwrap().done, 1_000);
    assert_eq!(passes(&mut world.workers.start).await, 200);
    assert_eq!(passes(&mut world.workers.delete).await, 300);
}

#[tokio::test]
async fn what_reached_the_store_late_is_swept_and_the_hour_forgotten() {
    let mut world = World::new().await;
    let live = world.push("live").await;
    world.put_manifest("v1", &[live]);
    let live = world.keys();
    world.advance(2 * HOUR);
    let late = |n| Key::new("c", "i", 0, "late", "boot", n).unwrap();
    for n in 0..1_500 {
        let mut writer = world.store.writer(late(n)).await.unwrap();
        writer.write("late".into()).await.unwrap();
        writer.finish().await.unwrap();
    }
    std::mem::forget(world.store.writer(late(2_000)).await.unwrap()); // its node died
    world.advance(45 * HOUR);
    world.collect().await;
    assert_eq!(world.keys().len(), 1_501, "late writes may still come");
    world.advance(HOUR);
    assert_eq!(world.view().due_hours(10).unwrap(), [0]);
    world.spent();
    world.collect().await;
    assert_eq!(world.keys(), live);
    assert_eq!(world.store.uploads("c/i/").await.unwrap(), []);
    assert_eq!(world.view().due_hours(10).unwrap(), [0; 0]);
    let (entries, deletes, lists) = world.spent();
    assert_eq!((entries, deletes, lists), (1, 2, 3), "two pages, and one that is clean");
}

#[tokio::test]
async fn another_hour_is_not_touched_while_a_session_is_open_in_it() {
    let mut world = World::new().await;
    let upload = world.registry.open_upload(&world.grant, flotilla_proto::oci::Algorithm::Sha256).await.unwrap();
    let key = Key::new("c", "i", 0, &upload.id.as_simple().to_string(), "boot", 1).unwrap();
    let mut writer = world.store.writer(key.clone()).await.unwrap();
    writer.write("unrecorded as yet".into()).await.unwrap();
    world.advance(60 * HOUR);
    world.collect().await;
    assert!(writer.finish().await.is_ok());
    world.collect().await;
    assert_eq!(world.keys(), [key]);
}

#[tokio::test]
async fn a_worker_that_dies_before_its_report_repeats_itself_safely() {
    let mut world = World::new().await;
    let stop = CancellationToken::new();
    world.push("kept").await;
    world.abandon("cancelled").await;
    passes(&mut world.workers.start).await;
    assert_eq!(world.view().deleting(None, 10).unwrap().len(), 1);
    world.log.lose_next.store(true, Relaxed);
    assert!(world.workers.delete.pass(&stop).await.is_err());
    assert_eq!((world.keys().len(), world.view().deleting(None, 10).unwrap().len()), (1, 1));
    let mut elsewhere = delete::Delete::new(world.setup.clone());
    assert_eq!(passes(&mut elsewhere).await, 1);
    assert_eq!((world.keys().len(), world.view().deleting(None, 10).unwrap().len()), (1, 0));

    world.advance(50 * HOUR);
    world.log.lose_next.store(true, Relaxed);
    assert!(world.workers.sweep.pass(&stop).await.is_err());
    assert_eq!(world.view().due_hours(10).unwrap(), [0]);
    assert_eq!(passes(&mut sweep::Sweep::new(world.setup.clone())).await, 1);
    assert_eq!(world.view().due_hours(10).unwrap(), [0; 0]);
    assert_eq!(world.keys().len(), 1);
}

#[tokio::test]
async fn two_nodes_share_the_deletes_and_neither_takes_the_others() {
    let world = World::new().await;
    for n in 0..300_u32 {
        world.push(n.to_be_bytes().to_vec()).await;
        world.abandon(n.to_be_bytes().to_vec()).await;
    }
    passes(&mut Shorten::<queues::Lists>::new(world.setup.clone())).await;
    let mut done = Vec::new();
    for index in [0, 1] {
        let setup = world::setup(world.log.clone(), world.store.clone(), index, 2);
        done.push(passes(&mut delete::Delete::new(setup)).await);
    }
    assert_eq!(done.iter().sum::<u64>(), 300);
    assert!(done.iter().all(|done| *done > 50), "{done:?}");
    assert_eq!((world.keys().len(), world.view().deleting(None, 10).unwrap().len()), (300, 0));
    let mut deleted = world.store.deleted.lock().clone();
    deleted.sort();
    deleted.dedup();
    assert_eq!((deleted.len(), world.spent().1), (300, 2), "each key once, in one request of each node");
}

#[tokio::test]
async fn a_key_that_the_store_does_not_name_as_gone_is_not_reported() {
    let mut world = World::new().await;
    for n in 0..10_u32 {
        world.push(n.to_be_bytes().to_vec()).await;
        world.abandon(n.to_be_bytes().to_vec()).await;
    }
    passes(&mut world.workers.start).await;
    let stuck: Key = world.view().deleting(None, 1).unwrap()[0].parse().unwrap();
    world.store.stuck.lock().insert(stuck.clone());
    assert_eq!(passes(&mut world.workers.delete).await, 9);
    assert_eq!(world.view().deleting(None, 10).unwrap(), [stuck.to_string()]);
    assert_eq!(passes(&mut world.workers.delete).await, 0, "not again at once");
    assert_eq!(world.spent().1, 1);
    world.store.stuck.lock().clear();
    assert_eq!(passes(&mut delete::Delete::new(world.setup.clone())).await, 1);
    assert_eq!((world.keys().len(), world.view().deleting(None, 10).unwrap().len()), (10, 0));
}

#[tokio::test]
async fn while_collection_is_paused_nothing_is_proposed_but_the_end_of_what_nobody_read() {
    let mut world = World::new().await;
    world.push("kept").await;
    world.abandon("cancelled").await;
    pause(&world);
    world.spent();
    world.advance(200 * HOUR);
    assert_eq!(world.collect().await, 2, "what was cancelled");
    assert_eq!(world.spent(), (2, 1, 0));
    assert_eq!(world.keys().len(), 1);
    resume(&world);
    world.collect().await;
    world.advance(Duration::from_millis(delays().delete_ms));
    world.collect().await;
    assert!(world.keys().is_empty());
}

#[tokio::test]
async fn a_deleted_repository_is_drained_and_its_blobs_go() {
    let mut world = World::new().await;
    let mut blobs = Vec::new();
    for n in 0..1_200_u32 {
        blobs.push(world.push(n.to_be_bytes().to_vec()).await);
    }
    world.put_manifest("v1", &blobs[..600]);
    world.apply(Command::DeleteRepository(wire::DeleteRepository { repository: "team/app".to_owned(), guard: None }));
    pause(&world);
    assert_eq!(passes(&mut world.workers.drain).await, 0);
    resume(&world);
    assert!(passes(&mut world.workers.drain).await > 1_200);
    assert_eq!(world.view().draining(1).unwrap(), []);
    world.advance(Duration::from_millis(delays().delete_ms));
    world.collect().await;
    assert!(world.keys().is_empty());
}

/// Creates garbage for each worker that deletes objects. Returns the keys of the live objects.
pub(crate) async fn garbage_of_all_kinds(world: &mut World) -> Vec<Key> {
    let live = world.push("live").await;
    world.put_manifest("v1", &[live]);
    let live = world.keys();
    world.abandon("cancelled").await;
    passes(&mut world.workers.start).await;
    let late = |hour, n| Key::new("c", "i", hour, "late", "boot", n).unwrap();
    for hour in [0, 1] {
        world.store.writer(late(hour, 1)).await.unwrap().finish().await.unwrap();
        std::mem::forget(world.store.writer(late(hour, 2)).await.unwrap());
    }
    world.advance(60 * HOUR);
    live
}

/// Hands the state and the store over to the cluster `id`, as a recovery does.
pub(crate) async fn recover(world: &World, id: &str) {
    let (cluster_id, incarnation, token) = (id.to_owned(), "i".to_owned(), id.to_owned());
    let store = wire::Store { cluster_id, incarnation, token, marked: true, ..Default::default() };
    world.log.store.corrupt(|tables| hand_over(tables, 1, store).unwrap());
    let marker = format!(r#"{{"cluster_id":"{id}","incarnation":"i","token":"{id}"}}"#);
    world.store.memory.write_marker(marker.into()).await.unwrap();
}

/// On a disk with later entries, the upload may be a blob.
#[tokio::test]
async fn after_a_recovery_nothing_is_deleted_before_collection_is_resumed() {
    let mut world = World::new().await;
    let upload = world.begin("open at the end of the old cluster").await;
    recover(&world, "new").await;
    assert!(world.view().session(upload.as_bytes()).unwrap().is_none(), "its objects may be gone");
    world.abandon("cancelled").await;
    world.advance(200 * HOUR);
    world.collect().await;
    assert_eq!((world.keys().len(), world.spent().1), (2, 0));
    resume(&world);
    world.collect().await;
    assert!(world.keys().is_empty());
}

#[tokio::test]
async fn an_hour_that_cannot_be_cleaned_does_not_hold_up_the_others() {
    let mut world = World::new().await;
    let mut stuck = Vec::new();
    for hour in 0..30 {
        world.push(format!("of hour {hour}")).await;
        let key = Key::new("c", "i", hour, "late", "boot", 1).unwrap();
        world.store.writer(key.clone()).await.unwrap().finish().await.unwrap();
        if hour < 26 {
            stuck.push(key);
        }
        world.advance(HOUR);
    }
    world.store.stuck.lock().extend(stuck.iter().cloned());
    world.advance(60 * HOUR);
    assert_eq!(world.view().due_hours(100).unwrap(), (0..30).collect::<Vec<_>>());
    for _ in 0..2 {
        assert!(world.workers.sweep.pass(&CancellationToken::new()).await.is_err(), "some are left");
    }
    assert_eq!(world.view().due_hours(100).unwrap(), (0..26).collect::<Vec<_>>());
    world.store.stuck.lock().clear();
    passes(&mut world.workers.sweep).await;
    assert_eq!(world.view().due_hours(100).unwrap(), [0; 0]);
    assert!(stuck.iter().all(|key| !world.keys().contains(key)));
}
