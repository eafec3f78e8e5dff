//! The tasks that keep the archive up to date, with real Raft stores.

use super::*;
use crate::{
    backup::{
        Archiver, Destination, Metrics,
        expiry::Expiry,
        history::OtherHistory,
        read::{Archive, Point, operations},
    },
    storage::{
        marker::{Claim, Marker},
        roles::{Stores, tests::two},
        task::Task,
    },
};
use flotilla_base::workers::Worker as _;
use flotilla_metadata::{Command, MetadataStore, Outcome};
use flotilla_proto::wire::metadata as meta;
use flotilla_raft::{
    Options, RaftStore,
    storage::log,
    testing::{config_of, open_session, soon, start, until, write},
};
use futures_util::TryStreamExt as _;
use std::{sync::Arc, time::Duration};
use tempfile::TempDir;
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

/// A single node with its archive in memory.
pub(super) struct World {
    pub(super) raft: Arc<RaftStore>,
    pub(super) objects: Memory,
    pub(super) store: Arc<dyn BlobStore>,
    pub(super) archiver: Arc<Archiver>,
    _dir: TempDir,
}

impl World {
    pub(super) async fn new(await_archive: bool) -> Self {
        Self::with(Options { await_archive, ..Options::default() }).await
    }

    async fn with(options: Options) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { tick: Duration::from_millis(200), ..options };
        let raft = start(&config_of(dir.path().to_owned(), None), options).await;
        raft.barrier(soon()).await.unwrap();
        let (cluster_id, incarnation, token) = ("c1".to_owned(), "i1".to_owned(), "t".to_owned());
        let create = Command::CreateStore(meta::CreateStore { cluster_id, incarnation, token });
        raft.propose(create, soon()).await.unwrap();
        let objects = Memory::new();
        objects.write_marker(r#"{"cluster_id": "c1", "incarnation": "i1", "token": "t"}"#.into()).await.unwrap();
        let store: Arc<dyn BlobStore> = Arc::new(objects.clone());
        let archiver =
            Archiver::new(raft.clone(), Stores::single(store.clone()), Duration::ZERO, Metrics::default()).unwrap();
        Self { raft, objects, store, archiver, _dir: dir }
    }

    /// Starts the task that archives the log.
    pub(super) fn run(&self) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.archiver.clone().run());
        tasks
    }

    async fn archive(&self) -> Archive {
        Archive::open(&self.store, place()).await.unwrap()
    }

    async fn newest(&self) -> Option<Point> {
        self.archive().await.newest().await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_node_has_archived_every_change() {
    let world = World::new(false).await;
    let _tasks = world.run();
    for id in 0..20 {
        write(&world.raft, id).await;
    }
    let last = world.raft.status().applied_index;
    world.archiver.close().await;
    assert!(world.newest().await.is_some_and(|newest| newest.index >= last));
    world.raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_continues_the_archive_without_a_gap() {
    let world = World::new(false).await;
    write(&world.raft, 1).await;
    let first = world.run();
    until("a look at the archive", || world.archiver.progress()).await;
    world.archiver.write_snapshot(None, &CancellationToken::new()).await.unwrap().unwrap();
    world.archiver.close().await;
    drop(first);
    for id in 2..9 {
        write(&world.raft, id).await;
    }
    let last = world.raft.status().applied_index;
    let next =
        Archiver::new(world.raft.clone(), Stores::single(world.store.clone()), Duration::ZERO, Metrics::default())
            .unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(next.clone().run());
    next.close().await;
    let archive = world.archive().await;
    assert_eq!(archive.snapshots.len(), 1);
    assert_eq!(archive.spans().await.unwrap().len(), 1);
    let entries: Vec<_> = archive.entries(archive.snapshots[0].name.index).try_collect().await.unwrap();
    assert!(entries.last().is_some_and(|entry| entry.point.index >= last));
    world.raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn while_the_marker_is_not_ours_changes_are_archived_but_not_confirmed() {
    let world = World::new(true).await;
    let _tasks = world.run();
    until("a look at the archive", || world.archiver.progress()).await;
    world.archiver.write_snapshot(None, &CancellationToken::new()).await.unwrap().unwrap();
    let (marker, objects) = (world.objects.read_marker().await.unwrap().unwrap(), world.objects.keys().len());
    world.objects.write_marker(Bytes::new()).await.unwrap();
    let before = world.raft.status().applied_index;
    let delete =
        || Command::DeleteRepository(meta::DeleteRepository { repository: "team/app".to_owned(), guard: None });
    let early = world.raft.propose(delete(), Instant::now() + Duration::from_millis(300)).await;
    assert!(early.is_err(), "{early:?}");
    until("some failures", || (world.archiver.metrics.failures.get() >= 4).then_some(())).await;
    // A restore of this cluster reads them.
    assert!(world.newest().await.is_some_and(|newest| newest.index > before));
    assert!(world.objects.keys().len() <= objects + 2, "each failure leaves an object");
    world.objects.write_marker(marker).await.unwrap();
    world.raft.propose(delete(), soon()).await.unwrap();
    assert_eq!(world.archive().await.spans().await.unwrap().len(), 1);
    world.archiver.close().await;
    world.raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_follows_the_hole_if_the_log_was_purged_before_it_was_archived() {
    let log = log::Config { keep_entries: 5, ..log::Config::default() };
    let options = Options { log, checkpoint_every: Duration::from_millis(100), ..Options::default() };
    let world = World::with(options).await;
    let first = world.run();
    until("a look at the archive", || world.archiver.progress()).await;
    world.archiver.write_snapshot(None, &CancellationToken::new()).await.unwrap().unwrap();
    world.archiver.close().await;
    drop(first);
    let last = world.raft.status().applied_index;
    for id in 0..50 {
        write(&world.raft, id).await;
    }
    until("the log is purged", || (world.raft.status().purged_index > last + 10).then_some(())).await;
    let next =
        Archiver::new(world.raft.clone(), Stores::single(world.store.clone()), Duration::ZERO, Metrics::default())
            .unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(next.clone().run());
    until("a hole", || next.progress().filter(|progress| progress.reach().is_none())).await;
    next.write_snapshot(None, &CancellationToken::new()).await.unwrap().unwrap();
    assert!(next.progress().is_some_and(|progress| progress.reach().is_some()));
    assert_eq!((world.archive().await.spans().await.unwrap().len(), next.metrics.holes.get()), (2, 1));
    next.close().await;
    world.raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_history_in_the_second_store_is_found_after_the_log_was_purged() {
    let log = log::Config { keep_entries: 100, ..log::Config::default() };
    let world = World::with(Options { log, checkpoint_every: Duration::from_millis(100), ..Options::default() }).await;
    let _tasks = world.run();
    until("a look at the archive", || world.archiver.progress()).await;
    let fork = world.archiver.write_snapshot(None, &CancellationToken::new()).await.unwrap().unwrap().index;

    let second = Memory::new();
    put_snapshot(&second, fork).await;
    put_log(&second, fork + 1, fork + 3, 1).await;

    for id in 0..5 {
        write(&world.raft, id).await;
    }
    world.archiver.close().await;
    for id in 5..250 {
        write(&world.raft, id).await;
    }
    until("the log is purged", || (world.raft.status().purged_index > fork + 10).then_some(())).await;

    let claim = Claim::new(Arc::new(second), Marker::from(meta::Store::default()), 1);
    let copied = tokio::sync::watch::channel(0).1;
    let destination = Destination::Secondary { claim, copied, primary: world.store.clone() };
    let task = Task::new(&world.raft, "copy", "cannot copy");
    let copy = Archiver::for_destination(world.raft.clone(), destination, Duration::ZERO, Metrics::default(), task);
    assert!(copy.unwrap().find_end().await.unwrap_err().is::<OtherHistory>());
    world.raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_up_to_a_snapshot_is_archived_by_the_next_leader() {
    let world = World::new(false).await;
    let first = world.run();
    until("a look at the archive", || world.archiver.progress()).await;
    world.archiver.write_snapshot(None, &CancellationToken::new()).await.unwrap().unwrap();
    world.archiver.close().await;
    drop(first);
    // This leader ends after it has written a snapshot, and before it archives the log.
    write(&world.raft, 1).await;
    let state = world.raft.copy_state().await.unwrap();
    let stop = CancellationToken::new();
    crate::backup::write::snapshot(&*world.store, &place(), state, None, &stop).await.unwrap().unwrap();
    assert_eq!(world.archive().await.spans().await.unwrap().len(), 2);
    let next =
        Archiver::new(world.raft.clone(), Stores::single(world.store.clone()), Duration::ZERO, Metrics::default())
            .unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(next.clone().run());
    next.close().await;
    assert_eq!(world.archive().await.spans().await.unwrap().len(), 1);
    world.raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_contains_no_secret() {
    let world = World::new(false).await;
    let secret = Bytes::from_static(b"0123456789abcdefghijklmnopqrstuv");
    let add = |n: u8| {
        let (key_id, secret) = (Bytes::from(vec![n; 16]), secret.clone());
        Command::AddTokenKey(meta::AddTokenKey { key_id, secret, rotate_ms: 0, keep_ms: 1_000_000 })
    };
    // The first key is in the snapshot, the second one in the log.
    assert!(matches!(world.raft.propose(add(1), soon()).await.unwrap(), Outcome::Done(meta::Done { count: 1 })));
    let _tasks = world.run();
    until("a look at the archive", || world.archiver.progress()).await;
    world.archiver.write_snapshot(None, &CancellationToken::new()).await.unwrap().unwrap();
    world.raft.propose(add(2), soon()).await.unwrap();
    world.archiver.close().await;
    let archive = world.archive().await;
    let mut bytes = Vec::new();
    let chunks: Vec<SnapshotChunk> = archive.snapshots[0].chunks(Default::default()).try_collect().await.unwrap();
    for chunk in chunks {
        if let Some(Part::Frame(frame)) = chunk.part {
            bytes.extend(lz4_flex::block::decompress(&frame.payload, frame.raw_length as usize).unwrap());
        }
    }
    for key in world.objects.keys() {
        bytes.extend_from_slice(&read(&world.objects, &key).await);
    }
    let contains = |text: &[u8]| bytes.windows(text.len()).any(|window| window == text);
    assert!(contains(&[1; 16]) && contains(&[2; 16]), "the ids of both keys are archived");
    assert!(!contains(&secret[..8]));
    world.raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_wait_for_the_archive_if_they_should() {
    let world = World::new(true).await;
    let delete =
        || Command::DeleteRepository(meta::DeleteRepository { repository: "team/app".to_owned(), guard: None });
    // Opening an upload changes nothing that clients can pull.
    world.raft.propose(open_session(1), soon()).await.unwrap();
    let early = world.raft.propose(delete(), Instant::now() + Duration::from_millis(300)).await;
    assert!(early.is_err(), "nothing archives the log yet: {early:?}");
    let _tasks = world.run();
    until("a look at the archive", || world.archiver.progress()).await;
    world.archiver.write_snapshot(None, &CancellationToken::new()).await.unwrap().unwrap();
    world.raft.propose(delete(), soon()).await.unwrap();
    let archive = world.archive().await;
    let entries: Vec<_> = archive.entries(archive.snapshots[0].name.index).try_collect().await.unwrap();
    let operations = entries.iter().flat_map(|entry| operations(&entry.entry));
    let kinds = operations.filter_map(|operation| operation.command?.kind);
    assert!(kinds.filter(|kind| matches!(kind, Kind::DeleteRepository(_))).count() > 0);
    world.archiver.close().await;
    world.raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_older_than_the_window_are_deleted_once_the_second_store_was_compared() {
    let world = World::new(false).await;
    let (_tasks, deadline) = (world.run(), soon());
    until("a look at the archive", || world.archiver.progress()).await;
    let mut snapshots = Vec::new();
    for id in 0..3 {
        write(&world.raft, id).await;
        let name = world.archiver.write_snapshot(None, &CancellationToken::new()).await.unwrap();
        snapshots.extend(name.map(|name| name.index));
    }

    let stores = two(&world.objects, &Memory::new());
    let archiver = Archiver::new(world.raft.clone(), stores.clone(), Duration::ZERO, Metrics::default()).unwrap();
    let mut expiry = Expiry::new(archiver);
    assert_eq!(expiry.pass(&CancellationToken::new()).await.unwrap().done, 0);
    stores.record_same_history();

    // The window of this archive is zero, so only the newest snapshot is needed. Without a recent agreement, nothing is deleted.
    while expiry.pass(&CancellationToken::new()).await.is_err() {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let archive = world.archive().await;
    let left: Vec<u64> = archive.snapshots.iter().map(|snapshot| snapshot.name.index).collect();
    assert_eq!(left, snapshots[2..]);
    world.archiver.close().await;
    assert_eq!(world.archive().await.spans().await.unwrap().len(), 1);
    world.raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_last_object_does_not_stop_the_archive() {
    let world = World::new(false).await;
    let mut tasks = world.run();
    until("a look at the archive", || world.archiver.progress()).await;
    world.archiver.write_snapshot(None, &CancellationToken::new()).await.unwrap().unwrap();
    write(&world.raft, 1).await;
    world.archiver.close().await;
    let last = world.objects.keys().into_iter().filter(|key| key.as_str().contains("/log/")).max().unwrap();
    replace(&world.objects, &last, Bytes::from_static(b"damaged")).await;
    let next =
        Archiver::new(world.raft.clone(), Stores::single(world.store.clone()), Duration::ZERO, Metrics::default())
            .unwrap();
    tasks.spawn(next.clone().run());
    assert!(until("a look at the archive", || next.progress()).await.is_snapshot_due(0, u64::MAX));
    next.close().await;
    assert_eq!(world.archive().await.snapshots.len(), 2);
    world.raft.shutdown().await;
}
