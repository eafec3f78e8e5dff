//! Replays the logs in `tests/golden` from index 0, and compares the result with what the releases themselves have stored.
//!
//! A new node, a rebuilt state and a restore all apply old entries again. If this version wrote anything else for them, even in
//! another order, the node would stop as divergent. `state::tests::replay` in the metadata crate has longer histories.

use crate::{
    offline::format1::Old,
    storage::{
        identity::IdentityFile,
        log::{self, LogStore},
        state_machine::{CACHE_BYTES_MAX, apply_entry, files},
        tables::{Position, ReadTables},
    },
    types::{NodeInfo, entry_from_wire},
};
use flate2::read::GzDecoder;
use flotilla_metadata::state::{MemoryTables, Tables as _, keys::Table};
use flotilla_proto::wire::metadata as wire;
use prost::Message;
use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::TempDir;

/// The release with data format 1, whose state has no history hash.
const FORMAT_1_RELEASE: &str = "792525d";
/// With a deleted robot, e437151 also deletes the record of its expiry warning, at every feature level, and so does this version.
/// These releases did not. From such an entry on, their logs lead to the same records, but to another history hash.
const WITHOUT_EXPIRY_WARNINGS: [&str; 3] = ["3461b62", "9f36b9c", "166f87b"];

/// The last checkpoint of a node.
struct Checkpoint {
    position: Position,
    records: MemoryTables,
}

impl Checkpoint {
    fn read(dir: &Path) -> Self {
        let member = IdentityFile::open(dir).unwrap().get().member.unwrap();
        let database = Arc::new(files::open(&dir.join("state"), &member.cluster_id, CACHE_BYTES_MAX).unwrap());
        let txn = database.begin_read().unwrap();
        let records = ReadTables::new(database.clone(), &txn).unwrap().scan(&[], &[u8::MAX; 2], usize::MAX).unwrap();
        Self { position: Position::load(&txn).unwrap(), records: records.into_iter().collect() }
    }
}

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden")
}

/// The content of a folder; empty for a file.
fn children(path: &Path) -> Vec<PathBuf> {
    fs::read_dir(path).into_iter().flatten().map(|child| child.unwrap().path()).collect()
}

fn unpack(archive: &Path) -> TempDir {
    let dir = TempDir::new().unwrap();
    tar::Archive::new(GzDecoder::new(File::open(archive).unwrap())).unpack(dir.path()).unwrap();
    dir
}

/// All data directories below `path`.
fn data_dirs(path: &Path) -> Vec<PathBuf> {
    if path.join("identity.json").exists() {
        return vec![path.to_owned()];
    }
    children(path).iter().flat_map(|child| data_dirs(child)).collect()
}

/// Describes each key whose records differ.
fn differences(replayed: &MemoryTables, stored: &MemoryTables) -> Vec<String> {
    let keys: BTreeSet<&Vec<u8>> = replayed.keys().chain(stored.keys()).collect();
    let mut differences = Vec::new();
    for key in keys {
        let ours = replayed.get(key).map(hex::encode);
        let theirs = stored.get(key).map(hex::encode);
        if ours != theirs {
            differences.push(format!("{}: replayed {ours:?}, stored {theirs:?}", hex::encode(key)));
        }
    }
    differences
}

fn count_robots(records: &MemoryTables) -> usize {
    records.keys().filter(|key| key[0] == Table::Robot as u8).count()
}

/// Applies the whole log in `dir` to empty tables, and compares them with each checkpoint that it passes. Returns their number.
fn replay(name: &str, dir: &Path, checkpoints: &[Checkpoint]) -> usize {
    let log = LogStore::open(&dir.join("log"), log::Config::default()).unwrap();
    let mut records = MemoryTables::new();
    let mut position = Position::default();
    let mut compared = 0;
    let lacks_expiry_warnings = WITHOUT_EXPIRY_WARNINGS.iter().any(|release| name.contains(release));
    let mut has_same_writes = true;

    for (index, entry) in (0..).map_while(|index| Some((index, log.entry(index).unwrap()?))) {
        let robots = count_robots(&records);
        apply_entry(&mut records, &mut position, entry_from_wire(entry).unwrap(), None).unwrap();
        has_same_writes &= !(lacks_expiry_warnings && count_robots(&records) < robots);

        for stored in checkpoints.iter().filter(|stored| stored.position.applied == position.applied) {
            let differences = differences(&records, &stored.records);
            assert!(differences.is_empty(), "{name}: the records differ after entry {index}: {differences:#?}");
            if has_same_writes {
                assert_eq!(position, stored.position, "{name}: the history differs after entry {index}");
            }
            compared += 1;
        }
    }
    compared
}

#[test]
fn the_log_of_each_release_leads_to_the_state_and_the_history_hash_that_it_stored() {
    let releases = children(&golden()).into_iter().filter(|release| !release.ends_with(FORMAT_1_RELEASE));
    let mut archives: Vec<PathBuf> = releases.flat_map(|release| children(&release)).collect();
    archives.retain(|file| file.to_string_lossy().ends_with(".tar.gz"));
    assert!(!archives.is_empty());

    for archive in archives {
        let name = archive.display().to_string();
        let unpacked = unpack(&archive);
        let nodes = data_dirs(unpacked.path());
        assert!(!nodes.is_empty(), "{name} has no data directory");

        // A killed node has not stored the result of its last entries, but the other members have.
        let checkpoints: Vec<Checkpoint> = nodes.iter().map(|dir| Checkpoint::read(dir)).collect();
        for dir in &nodes {
            assert!(replay(&name, dir, &checkpoints) > 0, "{name}: the log in {dir:?} reaches no checkpoint");
        }
    }
}

fn edited<M: Message + Default>(record: &[u8], edit: impl FnOnce(&mut M)) -> Vec<u8> {
    let mut message = M::decode(record).unwrap();
    edit(&mut message);
    message.encode_to_vec()
}

/// Format 1 did not number the commits of blobs. Only one node converts its data, so no other can disagree about these numbers.
fn without_commit_numbers(records: MemoryTables) -> MemoryTables {
    let clear = |(key, record): (Vec<u8>, Vec<u8>)| {
        let record = match key[0] {
            table if table == Table::Cluster as u8 => edited(&record, |it: &mut wire::Cluster| it.commits = 0),
            table if table == Table::Session as u8 => edited(&record, |it: &mut wire::Session| it.commits = 0),
            table if table == Table::Blob as u8 => edited(&record, |it: &mut wire::Blob| it.commit = 0),
            _ => record,
        };
        (key, record)
    };
    records.into_iter().map(clear).collect()
}

/// Converts a data directory of format 1, and returns its records.
async fn convert(dir: &Path) -> MemoryTables {
    let identity = IdentityFile::open_or_format_1(dir).unwrap();
    let me = NodeInfo { name: String::new(), address: String::new(), disk_id: identity.get().disk_id };
    Old::read(dir, identity.get().member.unwrap()).unwrap().convert(dir, &identity, me).await.unwrap();
    drop(identity);
    Checkpoint::read(dir).records
}

#[tokio::test]
async fn a_log_of_format_1_leads_to_the_records_that_its_release_stored() {
    let archive = golden().join(FORMAT_1_RELEASE).join("3.tar.gz");
    let with_state = unpack(&archive);
    let without_state = unpack(&archive);

    // These two were stopped, so their states have their whole logs.
    for node in ["node1", "node2"] {
        fs::remove_dir_all(without_state.path().join(node).join("state")).unwrap();
        let replayed = without_commit_numbers(convert(&without_state.path().join(node)).await);
        let stored = convert(&with_state.path().join(node)).await;
        let differences = differences(&replayed, &stored);
        assert!(!stored.is_empty() && differences.is_empty(), "{node}: the records differ: {differences:#?}");
    }
}
