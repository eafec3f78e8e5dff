//! Replays the histories that releases have recorded in `tests/golden/*/history.gz`.
//!
//! A log entry must mean the same for ever: new nodes and restores apply old entries again, at the feature level of their time.
//! A node that writes anything else for an entry, even in another order, stops as divergent. So a failure here means that a change
//! of `apply` needs a new feature level. The files never change.
//!
//! A file has each of the [`scenes`] at each feature level, so that it reaches both sides of the level checks in `apply`. Only the
//! recording of a new release uses the scenes, and they may change freely.

mod content;
mod recorder;
mod scenes;

use crate::state::{MemoryTables, Tables, TablesError, TablesMut, apply, tables::Pair};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use flotilla_proto::{metadata::FEATURE_LEVEL, wire::metadata as wire};
use prost::Message as _;
use recorder::Recorder;
use sha2::{Digest as _, Sha256};
use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    path::Path,
};

/// The content of a golden file.
#[derive(Clone, PartialEq, prost::Message)]
struct Recording {
    #[prost(message, repeated, tag = "1")]
    histories: Vec<History>,
}

/// A log from its first entry on.
#[derive(Clone, PartialEq, prost::Message)]
struct History {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<wire::Batch>,
    /// The result of [`apply_and_hash`] for each entry.
    #[prost(fixed32, repeated, tag = "3")]
    hashes: Vec<u32>,
}

/// Tables that hash every write in its order, like the history hash that nodes compare.
struct HashedTables<'a> {
    tables: &'a mut MemoryTables,
    hash: Sha256,
}

impl HashedTables<'_> {
    fn add(&mut self, parts: &[&[u8]]) {
        for part in parts {
            self.hash.update((part.len() as u64).to_be_bytes());
            self.hash.update(part);
        }
    }
}

impl Tables for HashedTables<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        Tables::get(&*self.tables, key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        self.tables.scan(start, end, limit)
    }
}

impl TablesMut for HashedTables<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), TablesError> {
        self.add(&[b"put", key, value]);
        self.tables.put(key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), TablesError> {
        self.add(&[b"delete", key]);
        self.tables.delete(key)
    }
}

/// Applies an entry. Returns its outcomes, and the first four bytes of a hash over its writes and outcomes.
fn apply_and_hash(tables: &mut MemoryTables, index: u64, entry: &wire::Batch) -> (Vec<wire::Outcome>, u32) {
    let mut hashed = HashedTables { tables, hash: Sha256::new() };
    let outcomes = apply(&mut hashed, index, entry).expect("the entry can be applied");
    for outcome in &outcomes {
        hashed.add(&[b"outcome", &outcome.encode_to_vec()]);
    }
    let hash = hashed.hash.finalize();
    (outcomes, u32::from_be_bytes(std::array::from_fn(|at| hash[at])))
}

/// Describes the first entry for which this version does something else than the release.
fn first_difference(history: &History) -> Option<String> {
    assert_eq!(history.entries.len(), history.hashes.len());
    let mut tables = MemoryTables::new();
    for (index, (entry, recorded)) in (0..).zip(history.entries.iter().zip(&history.hashes)) {
        let (_, hash) = apply_and_hash(&mut tables, index, entry);
        if hash != *recorded {
            let commands: Vec<_> =
                entry.operations.iter().filter_map(|it| it.command.as_ref()?.kind.as_ref()).collect();
            return Some(format!("{}, entry {index}: {:.500}", history.name, format!("{commands:?}")));
        }
    }
    None
}

#[test]
fn the_histories_of_each_release_lead_to_the_writes_that_it_recorded() {
    let releases = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden")).unwrap();
    let files: Vec<_> =
        releases.map(|release| release.unwrap().path().join("history.gz")).filter(|file| file.exists()).collect();
    assert!(!files.is_empty());

    for file in files {
        let mut bytes = Vec::new();
        GzDecoder::new(File::open(&file).unwrap()).read_to_end(&mut bytes).unwrap();
        let Recording { histories } = Recording::decode(bytes.as_slice()).unwrap();
        assert!(!histories.is_empty());

        let differences: Vec<String> = histories.iter().filter_map(first_difference).collect();
        assert!(differences.is_empty(), "{} is applied differently:\n{}", file.display(), differences.join("\n"));
    }
}

/// With `FLOTILLA_RECORD_HISTORY`, this also creates the golden file at that path.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
fn each_scene_keeps_the_invariants_at_each_level_and_through_an_upgrade() {
    let mut histories = Vec::new();
    for (name, scene) in scenes::ALL {
        for level in 1..=FEATURE_LEVEL {
            let at_one_level = Recorder::record(format!("{name} at level {level}"), level, level, *scene);
            let upgraded = Recorder::record(format!("{name} from level {level}"), level, FEATURE_LEVEL, *scene);

            let has_upgrade = upgraded.entries != at_one_level.entries;
            histories.push(at_one_level);
            if has_upgrade {
                histories.push(upgraded);
            }
        }
    }

    if let Some(path) = std::env::var_os("FLOTILLA_RECORD_HISTORY") {
        let file = File::create_new(path).expect("a golden file is written only once");
        let mut encoder = GzEncoder::new(file, Compression::best());
        encoder.write_all(&Recording { histories }.encode_to_vec()).unwrap();
        encoder.finish().unwrap();
    }
}
