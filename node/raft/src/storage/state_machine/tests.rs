mod checkpoints;
mod faults;
mod overlays;

use super::*;
use crate::{
    storage::{
        log::{self, LogStore},
        snapshot::{Error, Snapshot},
        tables::WriteTables,
    },
    types::{Entry, LeaderId, NodeInfo, Proposal, Vote},
};
use bytes::Bytes;
use flotilla_metadata::state::TablesMut as _;
use flotilla_proto::oci::{Algorithm, Digest};
use flotilla_proto::wire::{
    cluster::{SnapshotChunk, SnapshotFooter, SnapshotFrame, SnapshotHeader, snapshot_chunk::Part},
    metadata as commands,
};
use openraft::{
    EntryPayload, Membership, StorageError,
    storage::{RaftLogStorage as _, RaftLogStorageExt as _, StorageHelper},
    testing::log::{StoreBuilder, Suite},
};
use prost::Message as _;
use std::{collections::BTreeMap, fs, path::Path};
use tempfile::TempDir;

struct Stores;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Stores {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = TempDir::new().unwrap();
        let log = open_log(dir.path());
        let (machine, _) = open(dir.path());
        Ok((dir, log, machine))
    }
}

#[tokio::test]
async fn the_stores_keep_openrafts_contract() {
    Suite::test_all(Stores).await.unwrap();
}

fn open(dir: &Path) -> (StateMachine, StateHandle) {
    let options = Options { checkpoint_every: Duration::from_secs(3600), ..Options::new(dir.join("state"), "cluster") };
    StateMachine::open(options).unwrap()
}

fn open_log(dir: &Path) -> LogStore {
    LogStore::open(&dir.join("log"), log::Config::default()).unwrap()
}

fn log_id(index: u64) -> LogId {
    LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index }
}

fn tick(index: u64) -> Entry {
    entry(index, [commands::command::Kind::Tick(commands::Tick { elapsed_ms: 10, term: 1 })])
}

fn entry(index: u64, kinds: impl IntoIterator<Item = commands::command::Kind>) -> Entry {
    let operation =
        |kind| commands::Operation { command: Some(commands::Command { kind: Some(kind) }), ..Default::default() };
    normal(index, commands::Batch { operations: kinds.into_iter().map(operation).collect() }.encode_to_vec())
}

fn normal(index: u64, bytes: Vec<u8>) -> Entry {
    Entry { log_id: log_id(index), payload: EntryPayload::Normal(Proposal(bytes.into())) }
}

fn members(index: u64) -> Entry {
    let node = NodeInfo { address: "a:1".to_owned(), ..NodeInfo::default() };
    let membership = Membership::new(vec![[1].into()], BTreeMap::from([(1, node)])).unwrap();
    Entry { log_id: log_id(index), payload: EntryPayload::Membership(membership) }
}

async fn apply(machine: &mut StateMachine, entries: impl IntoIterator<Item = Entry>) -> io::Result<()> {
    let items: Vec<_> = entries.into_iter().map(|entry| Ok((entry, None))).collect();
    machine.apply(futures_util::stream::iter(items)).await
}

async fn close(machine: StateMachine, handle: StateHandle) {
    handle.shutdown().await.unwrap();
    drop((machine, handle));
}

/// Copies all files as a crash would leave them now.
fn crash(from: &Path) -> TempDir {
    let to = TempDir::new().unwrap();
    for part in ["log", "state"] {
        fs::create_dir(to.path().join(part)).unwrap();
        for item in fs::read_dir(from.join(part)).into_iter().flatten() {
            let item = item.unwrap();
            fs::copy(item.path(), to.path().join(part).join(item.file_name())).unwrap();
        }
    }
    to
}

/// Creates a state with `pairs` pairs and a membership, as of entry `index`.
async fn state_with(dir: &Path, index: u64, pairs: u32) {
    let database = files::open(&dir.join("state"), "cluster", 1 << 20).unwrap();
    let txn = database.begin_write().unwrap();
    let mut tables = WriteTables::new(&txn).unwrap();
    for number in 0..pairs {
        let value = vec![u8::try_from(number % 7).unwrap(); 100 + (number as usize * 37) % 3000];
        tables.put(format!("key-{number:06}").as_bytes(), &value).unwrap();
    }
    drop(tables);
    txn.commit().unwrap();
    drop(database);
    let (mut machine, handle) = open(dir);
    apply(&mut machine, [members(index)]).await.unwrap();
    close(machine, handle).await;
}

fn vote() -> Vote {
    Vote { leader_id: LeaderId { term: 1, node_id: 1 }, committed: true }
}

async fn chunks(machine: &mut StateMachine) -> (SnapshotHeader, Vec<SnapshotFrame>, SnapshotFooter) {
    let snapshot = machine.get_current_snapshot().await.unwrap().unwrap();
    let SnapshotData::View(view) = snapshot.snapshot else { panic!("a view") };
    let parts: Vec<SnapshotChunk> = view.chunks(&vote()).unwrap().collect::<io::Result<_>>().unwrap();
    let (mut header, mut frames, mut footer) = (None, Vec::new(), None);
    for chunk in parts {
        match chunk.part.unwrap() {
            Part::Header(part) => header = Some(part),
            Part::Frame(part) => frames.push(part),
            Part::Footer(part) => footer = Some(part),
        }
    }
    (header.unwrap(), frames, footer.unwrap())
}

fn receive(
    handle: &StateHandle,
    header: &SnapshotHeader,
    frames: &[SnapshotFrame],
    footer: &SnapshotFooter,
) -> Result<Snapshot, Error> {
    let mut staging = handle.stage(header)?;
    for frame in frames {
        staging.frame(frame)?;
    }
    staging.finish(footer)
}

fn state_files(dir: &Path) -> Vec<String> {
    let names = fs::read_dir(dir.join("state")).unwrap().map(|item| item.unwrap().file_name());
    let mut names: Vec<_> = names.map(|name| name.into_string().unwrap()).collect();
    names.sort();
    names
}

#[tokio::test]
async fn applied_state_is_seen_at_once_and_survives_reopening() {
    let dir = TempDir::new().unwrap();
    let (mut machine, handle) = open(dir.path());
    let mut applied = handle.applied();
    apply(&mut machine, (0..1200).map(|index| if index == 3 { members(3) } else { tick(index) })).await.unwrap();
    assert_eq!(handle.applied_index(), 1199);
    assert_eq!(*applied.wait_for(|id| id.is_some_and(|id| id.index >= 1000)).await.unwrap(), Some(log_id(1199)));
    let hash = handle.hash().await.unwrap();
    close(machine, handle).await;
    let (mut machine, handle) = open(dir.path());
    let (applied, membership) = machine.applied_state().await.unwrap();
    assert_eq!((applied, *membership.log_id()), (Some(log_id(1199)), Some(log_id(3))));
    assert_eq!(handle.hash().await.unwrap(), hash);
    assert_eq!(*handle.durable().borrow(), Some(log_id(1199)));
}

#[tokio::test]
async fn what_a_crash_takes_back_is_applied_again_from_the_log() {
    let dir = TempDir::new().unwrap();
    let (mut machine, handle) = open(dir.path());
    let mut log = open_log(dir.path());
    let entries: Vec<_> = std::iter::once(members(0)).chain((1..=20).map(tick)).collect();
    log.save_vote(&vote()).await.unwrap();
    log.blocking_append(entries[..20].to_vec()).await.unwrap();
    log.save_committed(Some(log_id(15))).await.unwrap();
    log.blocking_append(entries[20..].to_vec()).await.unwrap();
    apply(&mut machine, entries[..8].to_vec()).await.unwrap();
    assert_eq!(*handle.durable().borrow(), None);
    assert_eq!(handle.checkpoint().await.unwrap(), Some(log_id(7)));
    apply(&mut machine, entries[8..16].to_vec()).await.unwrap();
    assert_eq!(*handle.durable().borrow(), Some(log_id(7)), "no checkpoint since");
    let (_, hash) = handle.hash().await.unwrap();

    let crashed = crash(dir.path());
    let (mut machine, handle) = open(crashed.path());
    let mut log = open_log(crashed.path());
    assert_eq!(machine.applied_state().await.unwrap().0, Some(log_id(7)));
    StorageHelper::new(&mut log, &mut machine).with_id(1).get_initial_state().await.unwrap();
    assert_eq!(handle.hash().await.unwrap(), (Some(log_id(15)), hash));
}

#[tokio::test]
async fn a_crash_before_the_first_checkpoint_leaves_an_empty_state() {
    let dir = TempDir::new().unwrap();
    let (mut machine, _handle) = open(dir.path());
    apply(&mut machine, [members(0), tick(1)]).await.unwrap();
    let crashed = crash(dir.path());
    let (mut machine, _) = open(crashed.path());
    assert_eq!(machine.applied_state().await.unwrap(), (None, StoredMembership::default()));
}

#[tokio::test]
async fn a_snapshot_is_always_durable() {
    let dir = TempDir::new().unwrap();
    let (mut machine, handle) = open(dir.path());
    assert!(machine.get_current_snapshot().await.unwrap().is_none());
    apply(&mut machine, [members(0), tick(1)]).await.unwrap();
    assert!(machine.get_current_snapshot().await.unwrap().is_none());

    handle.checkpoint().await.unwrap();
    apply(&mut machine, [tick(2)]).await.unwrap();
    let mut builder = machine.try_create_snapshot_builder(false).await.unwrap();
    assert_eq!(builder.build_snapshot().await.unwrap().meta.last_log_id, Some(log_id(1)));
    let current = machine.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(current.meta.last_log_id, Some(log_id(1)));
    assert_eq!(*handle.durable().borrow(), Some(log_id(1)));
    let crashed = crash(dir.path());
    let (mut machine, _) = open(crashed.path());
    assert_eq!(machine.applied_state().await.unwrap().0, Some(log_id(1)));
}

#[tokio::test]
async fn many_changes_force_a_checkpoint() {
    let dir = TempDir::new().unwrap();
    let options = Options {
        checkpoint_bytes: 0,
        checkpoint_every: Duration::from_secs(3600),
        ..Options::new(dir.path(), "cluster")
    };
    let (mut machine, handle) = StateMachine::open(options).unwrap();
    apply(&mut machine, [tick(0)]).await.unwrap();
    handle.durable().wait_for(|durable| *durable == Some(log_id(0))).await.unwrap();
}

#[tokio::test]
async fn time_forces_a_checkpoint() {
    let dir = TempDir::new().unwrap();
    let options = Options { checkpoint_every: Duration::from_millis(5), ..Options::new(dir.path(), "cluster") };
    let (mut machine, handle) = StateMachine::open(options).unwrap();
    let mut durable = handle.durable();
    apply(&mut machine, [tick(0)]).await.unwrap();
    durable.wait_for(Option::is_some).await.unwrap();
}

/// Creates a repository for each name, with a manifest of 300 bytes.
fn pushes(index: u64, names: impl IntoIterator<Item = String>) -> Entry {
    let put = |repository: String| {
        let body = format!("{repository:300}");
        let digest = Digest::of(Algorithm::Sha256, body.as_bytes());
        let put = commands::PutManifest {
            repository,
            digest: digest.to_bytes().into(),
            media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
            body: body.into(),
            new_repository_id: digest.raw()[..16].to_vec().into(),
            ..Default::default()
        };
        commands::command::Kind::PutManifest(put)
    };
    entry(index, names.into_iter().map(put))
}

#[tokio::test]
async fn a_search_skips_most_names_and_follows_pushes_and_deletes() {
    let dir = TempDir::new().unwrap();
    let (mut machine, handle) = open(dir.path());
    let search = |view: &metadata::View| {
        let compared = std::cell::Cell::new(0);
        let is_wanted = |name: &str| {
            compared.set(compared.get() + 1);
            name.contains("999")
        };
        let found =
            view.searching("999").list_repositories(metadata::query::Order::Name, "", &[], 9, &is_wanted).unwrap();
        assert!(compared.get() < 600, "{compared:?}");
        Vec::from_iter(found.into_iter().map(|listed| listed.name))
    };

    apply(&mut machine, [pushes(0, (0..2_000).map(|number| format!("r{number}")))]).await.unwrap();
    let earlier = handle.view().unwrap();
    assert_eq!(search(&earlier), ["r1999", "r999"]);

    let delete = commands::DeleteRepository { repository: "r999".to_owned(), ..Default::default() };
    let delete = entry(2, [commands::command::Kind::DeleteRepository(delete)]);
    apply(&mut machine, [pushes(1, ["r5999".to_owned()]), delete]).await.unwrap();
    assert_eq!(search(&handle.view().unwrap()), ["r1999", "r5999"]);
    assert_eq!(search(&earlier), ["r1999", "r999"]);
}

#[tokio::test]
async fn an_entry_not_understood_stops_the_state_machine() {
    let unknown = commands::Batch { operations: vec![commands::Operation::default()] }.encode_to_vec();
    for bytes in [unknown, vec![0xff; 3]] {
        let dir = TempDir::new().unwrap();
        let (mut machine, handle) = open(dir.path());
        apply(&mut machine, [tick(0)]).await.unwrap();
        assert!(apply(&mut machine, [tick(1), normal(2, bytes)]).await.is_err());
        assert_eq!(handle.applied_index(), 0);
        assert!(apply(&mut machine, [tick(1)]).await.is_err(), "it must not go on");
        assert!(handle.checkpoint().await.is_err());
    }
}

#[tokio::test]
async fn the_file_skip_entry_leads_past_this_entry_only() {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("skip-entry"), "1\n").unwrap();
    let options = crate::Options::default().state(dir.path().join("state"), "cluster");
    let (mut machine, handle) = StateMachine::open(options).unwrap();
    apply(&mut machine, [tick(0), normal(1, vec![0xff; 3]), tick(2)]).await.unwrap();
    assert_eq!(handle.applied_index(), 2);
    assert!(apply(&mut machine, [normal(3, vec![0xff; 3])]).await.is_err());
}

#[tokio::test]
async fn no_state_file_is_deleted_if_current_is_missing() {
    let dir = TempDir::new().unwrap();
    let state = dir.path().join("state");
    state_with(dir.path(), 50, 10).await;
    fs::remove_file(state.join("CURRENT")).unwrap();
    let (machine, handle) = open(dir.path());
    assert_eq!(handle.applied_index(), 50);
    close(machine, handle).await;

    fs::remove_file(state.join("CURRENT")).unwrap();
    fs::copy(state.join("state.0-0-0.redb"), state.join("state.1-1-9.redb")).unwrap();
    assert!(files::open(&state, "cluster", 1 << 20).is_err());
    assert_eq!(state_files(dir.path()), ["state.0-0-0.redb", "state.1-1-9.redb"]);
}

#[tokio::test]
async fn a_snapshot_arrives_as_the_same_state_and_old_views_stay_readable() {
    let (from, to) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    state_with(from.path(), 50, 2000).await;
    state_with(to.path(), 5, 10).await;
    let (mut sender, sender_handle) = open(from.path());
    let (mut receiver, handle) = open(to.path());
    let (header, frames, footer) = chunks(&mut sender).await;
    assert!(frames.len() > 2, "{}", frames.len());
    let sent = sender_handle.hash().await.unwrap();
    assert_eq!(footer.sha256.as_ref(), sent.1);

    let old_view = handle.view().unwrap();
    let snapshot = receive(&handle, &header, &frames, &footer).unwrap();
    assert_eq!(snapshot.meta, sender.get_current_snapshot().await.unwrap().unwrap().meta);
    receiver.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert_eq!(handle.hash().await.unwrap(), sent);
    assert_eq!((handle.applied_index(), *handle.durable().borrow()), (50, Some(log_id(50))));
    assert!(old_view.tables().get(b"key-000011").unwrap().is_none());
    assert!(handle.view().unwrap().tables().get(b"key-000011").unwrap().is_some());
    assert_eq!(state_files(to.path()), ["CURRENT", "state.0-0-0.redb", "state.1-1-50.redb"]);
    drop(old_view);
    assert_eq!(state_files(to.path()), ["CURRENT", "state.1-1-50.redb"]);

    apply(&mut receiver, [tick(51)]).await.unwrap();
    let hash = handle.hash().await.unwrap();
    close(receiver, handle).await;
    let (_receiver, handle) = open(to.path());
    assert_eq!(handle.hash().await.unwrap(), hash);
}

#[tokio::test]
async fn a_tampered_snapshot_is_refused_and_leaves_nothing() {
    let (from, to) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    state_with(from.path(), 50, 2000).await;
    let (mut sender, _keep) = open(from.path());
    let (_receiver, handle) = open(to.path());
    let (header, frames, footer) = chunks(&mut sender).await;

    let refused = |header: &SnapshotHeader, frames: &[SnapshotFrame], footer: &SnapshotFooter| {
        let error = receive(&handle, header, frames, footer).err().expect("refused");
        assert_eq!(state_files(to.path()), ["CURRENT", "state.0-0-0.redb"], "{error}");
        error.to_string()
    };
    let with = |change: &dyn Fn(&mut Vec<SnapshotFrame>)| {
        let mut frames = frames.clone();
        change(&mut frames);
        refused(&header, &frames, &footer)
    };
    let resealed = |frame: &mut SnapshotFrame, change: &dyn Fn(&mut Vec<u8>)| {
        let mut raw = lz4_flex::block::decompress(&frame.payload, frame.raw_length as usize).unwrap();
        change(&mut raw);
        frame.payload = Bytes::from(lz4_flex::block::compress(&raw));
        frame.crc32 = crc32fast::hash(&frame.payload);
        frame.raw_length = u32::try_from(raw.len()).unwrap();
    };

    assert!(with(&|frames| frames[1].crc32 ^= 1).contains("checksum"));
    assert!(with(&|frames| frames[0].payload = Bytes::from_static(b"other")).contains("checksum"));
    assert!(with(&|frames| frames[0].raw_length += 1).contains("compression"));
    assert!(with(&|frames| frames[0].raw_length = u32::MAX).contains("size"));
    assert!(with(&|frames| frames[0].pairs += 1).contains("pairs in a frame"));
    assert!(with(&|frames| frames.swap(0, 1)).contains("order"));
    assert!(with(&|frames| frames.push(frames[0].clone())).contains("order"));
    assert!(with(&|frames| frames.truncate(1)).contains("number of pairs"));
    assert!(with(&|frames| resealed(&mut frames[0], &|raw| *raw.last_mut().unwrap() ^= 1)).contains("a record"));
    assert!(with(&|frames| resealed(&mut frames[0], &|raw| raw[0] = 0x7f)).contains("length"));
    assert!(with(&|frames| resealed(&mut frames[0], &|raw| raw.truncate(raw.len() - 1))).contains("length"));
    assert!(refused(&SnapshotHeader { format: 3, ..header.clone() }, &frames, &footer).contains("format 3"));
    let stranger = SnapshotHeader { cluster_id: "other".to_owned(), ..header.clone() };
    assert!(refused(&stranger, &frames, &footer).contains("other"));
    let other = SnapshotFooter { sha256: Bytes::from_static(&[0; 32]), ..footer.clone() };
    assert!(refused(&header, &frames, &other).contains("sha256"));
    let short = SnapshotFooter { pairs: footer.pairs - 1, ..footer.clone() };
    assert!(refused(&header, &frames, &short).contains("number of pairs"));

    let first = handle.stage(&header).unwrap();
    assert!(matches!(handle.stage(&header), Err(Error::Busy)));
    drop(first);
    receive(&handle, &header, &frames, &footer).unwrap();
}

#[tokio::test]
async fn a_crash_while_installing_leaves_the_old_state_or_the_new_one() {
    let (from, to) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    state_with(from.path(), 50, 100).await;
    state_with(to.path(), 5, 10).await;
    let (mut sender, sender_handle) = open(from.path());
    let new = sender_handle.hash().await.unwrap();
    let (_receiver, handle) = open(to.path());
    let old = handle.hash().await.unwrap();
    let (header, frames, footer) = chunks(&mut sender).await;
    let snapshot = receive(&handle, &header, &frames, &footer).unwrap();

    let staged = crash(to.path());
    assert_eq!(state_files(staged.path()), ["CURRENT", "state.0-0-0.redb", "state.1-1-50.tmp", "state.next"]);
    let renamed = crash(to.path());
    let state = renamed.path().join("state");
    fs::rename(state.join("state.1-1-50.tmp"), state.join("state.1-1-50.redb")).unwrap();
    let pointed = crash(renamed.path());
    fs::rename(pointed.path().join("state/state.next"), pointed.path().join("state/CURRENT")).unwrap();
    drop(snapshot);

    for (dir, expected, file) in
        [(staged, old, "state.0-0-0.redb"), (renamed, old, "state.0-0-0.redb"), (pointed, new, "state.1-1-50.redb")]
    {
        let (_machine, handle) = open(dir.path());
        assert_eq!(handle.hash().await.unwrap(), expected);
        let files = state_files(dir.path());
        assert_eq!(files.iter().filter(|name| name.starts_with("state.")).collect::<Vec<_>>(), [file]);
    }
}

#[tokio::test]
async fn the_state_of_another_cluster_is_refused() {
    let dir = TempDir::new().unwrap();
    let (machine, handle) = open(dir.path());
    close(machine, handle).await;
    assert!(StateMachine::open(Options::new(dir.path().join("state"), "other")).is_err());
}

#[tokio::test]
async fn a_rewrite_keeps_the_changes_beside_it_and_survives_a_crash_at_each_step() {
    let dir = TempDir::new().unwrap();
    state_with(dir.path(), 5, 2_000).await;
    let (mut machine, handle) = open(dir.path());
    let survives = async || {
        handle.checkpoint().await.unwrap();
        let image = crash(dir.path());
        let (machine, after) = open(image.path());
        assert_eq!((after.hash().await.unwrap(), after.position()), (handle.hash().await.unwrap(), handle.position()));
        assert_eq!(fs::read_dir(image.path().join("state")).unwrap().count(), 2);
        close(machine, after).await;
    };
    let view = handle.request(Request::BeginRewrite).await.unwrap();
    apply(&mut machine, [tick(6)]).await.unwrap();
    let copy = view.copy(&handle.shared.options, &handle.shared.staging).map(Box::new);
    survives().await;
    apply(&mut machine, [members(7), tick(8)]).await.unwrap();
    let before = (handle.hash().await.unwrap(), handle.position());
    handle.request(|answer| Request::FinishRewrite(copy, answer)).await.unwrap();
    assert_eq!((handle.hash().await.unwrap(), handle.position()), before);
    assert!(handle.shared.database().path.ends_with("state.1-1-8.redb"));
    survives().await;
    drop(view);

    let stop = tokio_util::sync::CancellationToken::new();
    assert!(handle.rewrite(stop.clone()).await.unwrap_err().to_string().contains("no entry was applied"));
    stop.cancel();
    assert_eq!(handle.rewrite(stop).await.unwrap_err().kind(), io::ErrorKind::Interrupted);
    apply(&mut machine, [tick(9)]).await.unwrap();
    assert_eq!(fs::read_dir(dir.path().join("state")).unwrap().count(), 2);
    survives().await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_disk_that_fills_up_beside_a_new_state_file_leaves_the_old_one_in_use() {
    let dir = TempDir::new().unwrap();
    state_with(dir.path(), 5, 100).await;
    let (mut machine, handle) = open(dir.path());
    let fill_disk = || {
        let next = dir.path().join("state/state.next");
        crate::storage::dir::if_exists(fs::remove_file(&next)).unwrap();
        std::os::unix::fs::symlink("/dev/full", next).unwrap();
    };
    let view = handle.request(Request::BeginRewrite).await.unwrap();
    let copy = || view.copy(&handle.shared.options, &handle.shared.staging).map(Box::new);

    // A received snapshot takes the same steps. It must fail before openraft installs it.
    fill_disk();
    assert_eq!(copy().err().unwrap().kind(), io::ErrorKind::StorageFull);

    let complete = copy().unwrap();
    apply(&mut machine, [tick(6)]).await.unwrap();
    fill_disk();
    let error = handle.request(|answer| Request::FinishRewrite(Ok(complete), answer)).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    apply(&mut machine, [tick(7)]).await.unwrap();
    assert_eq!(state_files(dir.path()), ["CURRENT", "state.0-0-0.redb"]);

    handle.rewrite(tokio_util::sync::CancellationToken::new()).await.unwrap();
    drop(view);
    assert_eq!(state_files(dir.path()), ["CURRENT", "state.1-1-7.redb"]);
}
