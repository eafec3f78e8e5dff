//! Compares every command, outcome and record with stored bytes. Data of old versions must decode and encode to the same bytes;
//! otherwise the states of the nodes would differ. To add new types, run
//! `FLOTILLA_GOLDEN=write cargo test -p flotilla-proto --test golden`. Existing lines must never change.

mod commands;
mod outcomes;
mod records;
mod values;

use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use prost::Message;
use std::{fmt::Debug, fs, path::PathBuf};
use values::*;
use wire::manifest::Waits;
use wire::{TagExpectation, tag_expectation::Kind as Expect};
use wire::{command::Kind as Command, ended::Result as End, object::State, outcome::Kind as Outcome};

/// Compares `values` with the lines of a file, which have the format `name hex`.
fn check<M: Message + Default + PartialEq + Debug>(file: &str, values: &[(&str, M)]) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(file);
    let mut stored = fs::read_to_string(&path).unwrap_or_default();
    for (name, value) in values {
        let line = stored.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let Some(line) = line else {
            assert_eq!(std::env::var("FLOTILLA_GOLDEN").as_deref(), Ok("write"), "{file} lacks {name}");
            stored += &format!("{name} {}\n", hex::encode(value.encode_to_vec()));
            continue;
        };
        let golden = hex::decode(line).expect("hexadecimal");
        let decoded = M::decode(golden.as_slice()).expect("old bytes decode");
        assert_eq!(decoded, *value, "{name} decodes to another value");
        assert_eq!(hex::encode(decoded.encode_to_vec()), line, "{name} is encoded in another way");
    }
    let known = |line: &&str| values.iter().any(|(name, _)| line.split(' ').next() == Some(*name));
    assert_eq!(stored.lines().filter(known).count(), stored.lines().count(), "{file} has lines no value checks");
    if std::env::var("FLOTILLA_GOLDEN").as_deref() == Ok("write") {
        fs::write(&path, stored).expect("golden file is writable");
    }
}

fn check_record<M: Message + Default + PartialEq + Debug>(name: &str, record: M) {
    check(&format!("record_{name}.txt"), &[(name, record)]);
}
