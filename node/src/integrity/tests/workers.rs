//! The periodic checks, on the in-memory registry of garbage collection.

use crate::{
    gc::tests::{
        HOUR, delays, garbage_of_all_kinds, pause, recover, resume,
        world::{MARKER, World, passes, setup},
    },
    integrity::{recount, rehash, scrub, suspects},
};
use flotilla_base::{config, workers::Worker};
use flotilla_blobstore::{BlobStore as _, Key};
use flotilla_metadata::Command;
use flotilla_proto::wire::metadata as wire;
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

#[tokio::test(start_paused = true)]
async fn a_blob_whose_object_is_missing_twice_is_suspect_and_heals_by_a_push() {
    let world = World::new().await;
    let mut scrub = scrub::Scrub::new(world.setup.clone());
    let (lost, kept) = (world.push("lost").await, world.push("kept").await);
    world.put_manifest("v1", &[lost, kept]);
    world.store.memory.delete(vec![world.key_of(&lost)]).await;
    let stop = CancellationToken::new();
    passes(&mut scrub).await;
    tokio::time::advance(Duration::from_secs(59)).await;
    scrub.pass(&stop).await.unwrap();
    assert!(!world.is_suspect(&lost), "one miss is none");
    tokio::time::advance(Duration::from_secs(2)).await;
    world.store.blind.store(true, Relaxed);
    assert!(scrub.pass(&stop).await.is_err());
    assert!(!world.is_suspect(&lost), "a refusal is no miss");
    world.store.blind.store(false, Relaxed);
    assert_eq!(scrub.pass(&stop).await.unwrap().done, 0, "it is asked for later");
    tokio::time::advance(Duration::from_secs(61)).await;
    assert_eq!(scrub.pass(&stop).await.unwrap().done, 1);
    assert!(world.is_suspect(&lost) && !world.is_suspect(&kept));
    world.push("lost").await;
    assert!(!world.is_suspect(&lost));
    tokio::time::advance(Duration::from_secs(120)).await;
    assert_eq!(scrub.pass(&stop).await.unwrap().done, 0);
    assert!(!world.is_suspect(&lost));
}

#[tokio::test]
async fn the_walk_deletes_what_came_after_its_hour_was_swept_and_nothing_else() {
    let mut world = World::new().await;
    let mut scrub = scrub::Scrub::new(world.setup.clone());
    let live = world.push("live").await;
    world.put_manifest("v1", &[live]);
    world.advance(60 * HOUR);
    world.collect().await;
    let mut expected = world.keys();
    world.push("of an hour that is not over").await;
    let late = |hour| Key::new("c", "i", hour, "late", "boot", 1).unwrap();
    let now = world.view().cluster().unwrap().hour;
    for hour in [0, now] {
        let writer = world.store.writer(late(hour)).await.unwrap();
        writer.finish().await.unwrap();
    }
    expected.extend(world.keys().into_iter().filter(|key| key.hour() == now));
    passes(&mut scrub).await;
    expected.sort();
    assert_eq!(world.keys(), expected);
}

/// A state that was restored from an older copy does not contain later pushes.
#[tokio::test]
async fn the_walk_leaves_time_to_notice_that_the_state_is_an_older_one() {
    let world = World::new().await;
    let mut scrub = scrub::Scrub::new(world.setup.clone());
    let writer = world.store.writer(Key::new("c", "i", 3, "later", "boot", 1).unwrap()).await.unwrap();
    writer.finish().await.unwrap();
    std::mem::forget(world.store.writer(Key::new("c", "i", 3, "later", "boot", 2).unwrap()).await.unwrap());
    let (mut kept, mut gone) = (0, 0);
    for _ in 0..60 {
        world.advance(HOUR);
        passes(&mut scrub).await;
        let hour = world.view().cluster().unwrap().hour;
        match (world.keys().len(), world.store.uploads("c/i/").await.unwrap().len()) {
            (1, 1) if hour <= 3 + 49 => kept += 1,
            (0, 0) if hour > 3 + 49 => gone += 1,
            left => panic!("{left:?} in bucket {hour}"),
        }
    }
    assert!(kept > 48 && gone > 5, "{kept} {gone}");
}

#[tokio::test(start_paused = true)]
async fn a_suspect_blob_whose_object_came_back_is_whole_again() {
    let world = World::new().await;
    let mut scrub = scrub::Scrub::new(world.setup.clone());
    let (lost, kept) = (world.push("lost").await, world.push("kept").await);
    world.put_manifest("v1", &[lost, kept]);
    let key = world.key_of(&lost);
    world.store.memory.delete(vec![key.clone()]).await;
    passes(&mut scrub).await;
    tokio::time::advance(Duration::from_secs(61)).await;
    assert_eq!(passes(&mut scrub).await, 1);
    let mut heal = suspects::RecheckSuspects::new(world.setup.clone());
    assert_eq!(passes(&mut heal).await, 0);
    for (bytes, healed) in [("lots", 0), ("lost", 1)] {
        world.store.memory.delete(vec![key.clone()]).await;
        let mut writer = world.store.writer(key.clone()).await.unwrap();
        writer.write(bytes.into()).await.unwrap();
        writer.finish().await.unwrap();
        tokio::time::advance(suspects::SCAN_INTERVAL).await;
        assert_eq!(passes(&mut heal).await, healed, "{bytes}");
        assert_eq!(world.is_suspect(&lost), healed == 0);
    }
}

#[tokio::test(start_paused = true)]
async fn the_walk_comes_round_to_what_was_before_its_beginning() {
    // The walk begins at a random key. Wherever that is, it must check all objects.
    for _ in 0..20 {
        let world = World::new().await;
        let mut scrub = scrub::Scrub::new(world.setup.clone());
        for n in 0..3_u32 {
            world.push(n.to_be_bytes().to_vec()).await;
            world.advance(HOUR);
        }
        let keys = world.keys();
        world.store.memory.delete(keys.clone()).await;
        passes(&mut scrub).await;
        tokio::time::advance(Duration::from_secs(61)).await;
        assert_eq!(passes(&mut scrub).await, 3, "{keys:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_marked_while_the_store_is_another_one() {
    let world = World::new().await;
    let mut scrub = scrub::Scrub::new(world.setup.clone());
    let lost = world.push("lost").await;
    world.store.memory.delete(vec![world.key_of(&lost)]).await;
    let stop = CancellationToken::new();
    passes(&mut scrub).await;
    for marker in [r#"{"cluster_id":"c","incarnation":"i","token":"another"}"#, "{}", "no JSON"] {
        tokio::time::advance(Duration::from_secs(61)).await;
        world.store.memory.write_marker(marker.into()).await.unwrap();
        assert!(scrub.pass(&stop).await.is_err(), "{marker}");
        assert!(!world.is_suspect(&lost));
    }
    world.store.memory.write_marker(MARKER.into()).await.unwrap();
    assert_eq!(scrub.pass(&stop).await.unwrap().done, 1, "the miss is not forgotten");
    assert!(world.is_suspect(&lost));
}

#[tokio::test]
async fn nothing_is_deleted_until_a_majority_confirms_the_history() {
    let mut world = World::new().await;
    let mut scrub = scrub::Scrub::new(world.setup.clone());
    let live = garbage_of_all_kinds(&mut world).await;
    let (before, stop) = (world.keys(), CancellationToken::new());
    world.log.is_doubted.store(true, Relaxed);
    assert_eq!(world.workers.delete.pass(&stop).await.unwrap().done, 0);
    assert!(world.workers.sweep.pass(&stop).await.is_err());
    for _ in 0..2 {
        assert!(scrub.pass(&stop).await.is_err());
    }
    assert_eq!((world.keys(), world.store.uploads("c/i/").await.unwrap().len()), (before, 2));

    world.log.is_doubted.store(false, Relaxed);
    world.collect().await;
    passes(&mut scrub).await;
    assert_eq!((world.keys(), world.store.uploads("c/i/").await.unwrap().len()), (live, 0));
}

#[tokio::test]
async fn nothing_is_deleted_while_the_store_belongs_to_another_cluster() {
    let mut world = World::new().await;
    let mut scrub = scrub::Scrub::new(world.setup.clone());
    let live = garbage_of_all_kinds(&mut world).await;
    let (before, stop) = (world.keys(), CancellationToken::new());
    world.store.memory.write_marker(r#"{"cluster_id":"b","incarnation":"i","token":"b"}"#.into()).await.unwrap();
    assert!(world.workers.delete.pass(&stop).await.is_err());
    assert!(world.workers.sweep.pass(&stop).await.is_err());
    for _ in 0..2 {
        // The first pass begins at a random key.
        assert!(scrub.pass(&stop).await.is_err(), "it finds at least the uploads");
    }
    assert_eq!((world.keys(), world.spent().1), (before, 0));
    assert_eq!(world.store.uploads("c/i/").await.unwrap().len(), 2);

    world.store.memory.write_marker(MARKER.into()).await.unwrap();
    world.collect().await;
    passes(&mut scrub).await;
    assert_eq!((world.keys(), world.store.uploads("c/i/").await.unwrap().len()), (live, 0));
}

#[tokio::test]
async fn what_was_left_under_the_keys_before_two_recoveries_is_deleted_too() {
    let mut world = World::new().await;
    let mut scrub = scrub::Scrub::new(world.setup.clone());
    let live = world.push("live").await;
    world.put_manifest("v1", &[live]);
    let live = world.keys();
    recover(&world, "first").await;
    recover(&world, "second").await;
    // The old clusters ran on for longer than this state knows.
    let late = |cluster, hour| Key::new(cluster, "i", hour, "late", "boot", 1).unwrap();
    for (cluster, hour) in [("c", 0), ("c", 3), ("c", 200), ("first", 3), ("first", 200)] {
        world.store.writer(late(cluster, hour)).await.unwrap().finish().await.unwrap();
    }
    resume(&world);
    world.advance(60 * HOUR);
    world.collect().await;
    let mut expected = [live.clone(), vec![late("c", 200), late("first", 200)]].concat();
    expected.sort();
    assert_eq!(world.keys(), expected);
    world.advance(200 * HOUR);
    for _ in 0..4 {
        // The walk begins anywhere.
        passes(&mut scrub).await;
    }
    assert_eq!(world.keys(), live);
}

#[tokio::test]
async fn the_walk_also_begins_under_the_keys_before_a_recovery() {
    let world = World::new().await;
    for n in 0..8_u32 {
        world.push(n.to_be_bytes().to_vec()).await;
    }
    world.store.memory.delete(world.keys()).await;
    recover(&world, "new").await;
    for _ in 0..200 {
        scrub::Scrub::new(world.setup.clone()).pass(&CancellationToken::new()).await.unwrap();
    }
    assert!(world.setup.metrics.missing.get() > 0);
}

#[tokio::test(start_paused = true)]
async fn a_blob_that_was_collected_between_the_two_looks_is_not_marked() {
    let mut world = World::new().await;
    let mut scrub = scrub::Scrub::new(world.setup.clone());
    let (dead, kept) = (world.push("dead").await, world.push("kept").await);
    world.put_manifest("v1", &[kept]);
    let key = world.key_of(&dead);
    world.store.memory.delete(vec![key.clone()]).await;
    passes(&mut scrub).await;
    world.advance(26 * HOUR);
    world.collect().await;
    assert!(world.view().blob_anywhere(&dead).unwrap().is_none());
    assert!(world.view().object(key.as_str()).unwrap().is_some(), "condemned, and recorded");
    tokio::time::advance(Duration::from_secs(61)).await;
    assert_eq!(passes(&mut scrub).await, 0);
    // A new blob with this digest has its own object.
    world.push("dead").await;
    tokio::time::advance(Duration::from_secs(61)).await;
    assert_eq!(passes(&mut scrub).await, 0);
    assert!(!world.is_suspect(&dead));
}

#[tokio::test(start_paused = true)]
async fn an_object_that_cannot_be_asked_for_does_not_hold_up_the_walk() {
    let world = World::new().await;
    let mut scrub = scrub::Scrub::new(world.setup.clone());
    let mut lost = Vec::new();
    for n in 0..250_u32 {
        lost.push(world.push(n.to_be_bytes().to_vec()).await);
    }
    let mut keys = world.keys();
    world.store.memory.delete(keys.clone()).await;
    keys.sort();
    world.store.memory.refuse(keys[..3].iter().cloned());
    let stop = CancellationToken::new();
    for _ in 0..30 {
        // The pass fails while the store refuses requests for these objects, but continues with the others.
        drop(scrub.pass(&stop).await);
        tokio::time::advance(Duration::from_secs(61)).await;
    }
    assert_eq!(lost.iter().filter(|lost| !world.is_suspect(lost)).count(), 3, "more than one page of looks");
    world.store.memory.refuse([]);
    for _ in 0..4 {
        drop(scrub.pass(&stop).await);
        tokio::time::advance(Duration::from_secs(61)).await;
    }
    assert!(lost.iter().all(|lost| world.is_suspect(lost)));
}

/// Puts a wrong reference count into the state, as a bug would.
fn miscount(world: &World) {
    world.log.store.corrupt(|tables| {
        let record = tables.keys().find(|record| record[0] == 0x21).cloned().expect("a link");
        let link = wire::Link { references: 7, eligible_mono: 0, ..Default::default() };
        tables.insert(record, prost::Message::encode_to_vec(&link));
    });
}

fn recount_of(world: &World, index: usize, of: usize) -> recount::Recount {
    let setup = setup(world.log.clone(), world.store.clone(), index, of);
    recount::Recount::new(setup, 24 * HOUR)
}

fn mode_of(world: &World) -> (wire::GcMode, String) {
    let gc = world.view().gc().unwrap().1;
    (gc.mode(), gc.reason)
}

#[tokio::test(start_paused = true)]
async fn a_wrong_count_pauses_collection_and_says_which() {
    let world = World::new().await;
    let blob = world.push("blob").await;
    world.put_manifest("v1", &[blob]);
    let mut recount = recount_of(&world, 1, 3);
    assert_eq!(passes(&mut recount).await, 0, "not yet");
    assert_eq!(recount.metrics(), (0, 0));
    tokio::time::advance(HOUR).await;
    assert_eq!(passes(&mut recount).await, 0);
    assert_eq!((recount.metrics(), mode_of(&world).0), ((1, 0), wire::GcMode::On), "all is well");

    miscount(&world);
    tokio::time::advance(23 * HOUR).await;
    assert_eq!(passes(&mut recount).await, 0, "once a day");
    tokio::time::advance(HOUR).await;
    assert_eq!(passes(&mut recount).await, 1);
    let (mode, reason) = mode_of(&world);
    assert_eq!(mode, wire::GcMode::Paused);
    assert_eq!(reason, "recount: S3: team/app has a wrong reference count");
    assert_eq!(recount.metrics(), (2, 1));

    // The worker never resumes collection, and keeps an operator's pause as it is.
    pause(&world);
    tokio::time::advance(24 * HOUR).await;
    assert_eq!(passes(&mut recount).await, 1);
    assert_eq!(mode_of(&world), (wire::GcMode::Paused, "a test".to_owned()));
    resume(&world);
    tokio::time::advance(24 * HOUR).await;
    assert_eq!(passes(&mut recount).await, 1);
    assert_eq!(mode_of(&world).0, wire::GcMode::Paused, "still wrong");
}

#[tokio::test(start_paused = true)]
async fn damage_is_told_until_the_cluster_has_heard_and_in_place_of_the_breaker() {
    let mut world = World::new().await;
    let strict = wire::GcDelays { breaker_permille: 0, breaker_floor: 1, ..delays() };
    world.apply(Command::ConfigureGc(wire::ConfigureGc { delays: Some(strict) }));
    let blob = world.push("blob").await;
    world.put_manifest("v1", &[blob]);
    world.push("dead").await;
    for _ in 0..60 {
        world.advance(HOUR);
        world.collect().await;
    }
    let breaker = |world: &World| world.view().gc().unwrap().1.breaker;
    assert!(breaker(&world) && mode_of(&world).0 == wire::GcMode::Paused);

    miscount(&world);
    let (mut recount, stop) = (recount_of(&world, 1, 3), CancellationToken::new());
    tokio::time::advance(HOUR).await;
    world.log.lose_next.store(true, Relaxed);
    assert!(recount.pass(&stop).await.is_err());
    assert!(breaker(&world), "nobody has heard of it yet");
    recount.pass(&stop).await.unwrap();
    assert_eq!(recount.metrics(), (1, 1), "it need not count again for that");
    assert!(!breaker(&world));
    assert_eq!(mode_of(&world), (wire::GcMode::Paused, "recount: S3: team/app has a wrong reference count".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_record_that_cannot_be_read_pauses_collection_too() {
    let world = World::new().await;
    world.push("blob").await;
    world.log.store.corrupt(|tables| {
        let record = tables.keys().find(|record| record[0] == 0x20).cloned().expect("a blob");
        tables.insert(record, vec![0xff; 9]);
    });
    let mut recount = recount_of(&world, 1, 3);
    tokio::time::advance(HOUR).await;
    assert_eq!(passes(&mut recount).await, 1);
    let (mode, reason) = mode_of(&world);
    assert!(mode == wire::GcMode::Paused && reason.starts_with("recount: unreadable: "), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn the_leader_leaves_the_recount_to_the_others_unless_it_is_alone() {
    let world = World::new().await;
    let blob = world.push("blob").await;
    world.put_manifest("v1", &[blob]);
    miscount(&world);
    let (mut leader, mut alone) = (recount_of(&world, 0, 3), recount_of(&world, 0, 1));
    for _ in 0..48 {
        tokio::time::advance(HOUR).await;
        assert_eq!(passes(&mut leader).await, 0);
    }
    assert_eq!((leader.metrics(), mode_of(&world).0), ((0, 0), wire::GcMode::On));
    assert_eq!(passes(&mut alone).await, 1);
    assert_eq!(mode_of(&world).0, wire::GcMode::Paused);
}

#[tokio::test(start_paused = true)]
async fn a_blob_whose_bytes_are_others_by_two_readings_is_suspect_and_the_rest_is_not() {
    let world = World::new().await;
    let (damaged, kept, gone) = (world.push("damaged").await, world.push("kept").await, world.push("gone").await);
    let key = world.key_of(&damaged);
    world.store.memory.delete(vec![key.clone(), world.key_of(&gone)]).await;
    let mut writer = world.store.writer(key).await.unwrap();
    writer.write("DAMAGED".into()).await.unwrap();
    writer.finish().await.unwrap();
    let mut rehash = rehash::Rehash::new(world.setup.clone(), config::Rehash::Rate(1 << 20));
    let began = Instant::now();
    // From the random start to the end, and once more from the beginning.
    assert_eq!(passes(&mut rehash).await + passes(&mut rehash).await, 2);
    assert!(began.elapsed() >= Duration::from_secs(120), "two readings, a minute apart");
    assert!(world.is_suspect(&damaged) && world.is_suspect(&gone) && !world.is_suspect(&kept));
}

#[tokio::test(start_paused = true)]
async fn only_intact_blobs_get_new_checksums() {
    let world = World::new().await;
    let (damaged, intact) = (world.push("damaged").await, world.push("123456789").await);
    let key = world.key_of(&damaged);
    world.store.memory.delete(vec![key.clone()]).await;
    let mut writer = world.store.writer(key).await.unwrap();
    writer.write("DAMAGED".into()).await.unwrap();
    writer.finish().await.unwrap();
    let crcs = |digest: &flotilla_proto::oci::Digest| {
        let blob = world.view().blob_anywhere(digest).unwrap().unwrap();
        hex::encode(world.view().segments(&blob.segment_list, 1).unwrap().remove(0).crcs)
    };
    world.log.store.remove_checksums();
    assert_eq!(crcs(&intact), "");

    let mut rehash = rehash::Rehash::new(world.setup.clone(), config::Rehash::Rate(1 << 20));
    passes(&mut rehash).await;
    passes(&mut rehash).await;
    assert_eq!([crcs(&damaged), crcs(&intact)], ["", "e3069283"]);
    assert_eq!(crcs(&world.push("new").await).len(), 8);
}
