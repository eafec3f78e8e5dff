//! Compares the layers of the state with a plain map.

use super::*;
use flotilla_metadata::state::{MemoryTables, Tables};
use proptest::{collection::vec, prelude::*};

#[derive(Clone, Debug)]
enum Step {
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    /// Deletes the first records from a key on, as from a queue.
    Drain(Vec<u8>, usize),
    /// Starts a checkpoint, or finishes the one that is running.
    Checkpoint,
    /// Installs a snapshot with other records.
    Install(MemoryTables),
    /// Keeps a view, which must never change.
    KeepView,
}

/// Few different keys, so that steps often meet.
fn key() -> impl Strategy<Value = Vec<u8>> {
    vec(0..3_u8, 0..4)
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => (key(), key()).prop_map(|(key, value)| Step::Put(key, value)),
        6 => key().prop_map(Step::Delete),
        2 => (key(), 1..6_usize).prop_map(|(start, count)| Step::Drain(start, count)),
        3 => Just(Step::Checkpoint),
        1 => proptest::collection::btree_map(key(), key(), 0..30).prop_map(Step::Install),
        1 => Just(Step::KeepView),
    ]
}

fn file_with(records: &MemoryTables) -> SnapshotView {
    let redb = redb::Builder::new().create_with_backend(redb::backends::InMemoryBackend::new());
    let database = Database::at(Path::new("in memory"), redb).unwrap();
    let txn = database.begin_write().unwrap();
    let mut tables = WriteTables::new(&txn).unwrap();
    for (key, value) in records {
        tables.put(key, value).unwrap();
    }
    drop(tables);
    Position::default().save(&txn, &Position::default()).unwrap();
    txn.commit().unwrap();
    SnapshotView::open(Arc::new(database), "cluster").unwrap()
}

/// Writes the active overlay of `frozen`, and checks that the file then has the same records.
fn write(frozen: &AppliedState) -> SnapshotView {
    let database = frozen.checkpoint().database();
    let txn = database.begin_write().unwrap();
    WriteTables::new(&txn).unwrap().apply(frozen.active_overlay()).unwrap();
    txn.commit().unwrap();

    let checkpoint = SnapshotView::open(database.clone(), "cluster").unwrap();
    assert_eq!(checkpoint.hash().unwrap(), frozen.hash().unwrap());
    checkpoint
}

fn keys(tables: &dyn Tables, start: &[u8], end: &[u8]) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    let mut collect = |key: &[u8]| {
        found.push(key.to_vec());
        true
    };
    tables.keys(start, end, &mut collect).unwrap();
    found
}

fn assert_same(state: &AppliedState, expected: &MemoryTables, start: &[u8], end: &[u8], limit: usize) {
    assert_eq!(state.get(start).unwrap(), expected.get(start).cloned());
    assert_eq!(state.scan(start, end, limit).unwrap(), expected.scan(start, end, limit).unwrap());
    assert_eq!(keys(state, start, end), keys(expected, start, end));
    assert_eq!(state.scan(&[], &[9], usize::MAX).unwrap(), Vec::from_iter(expected.clone()));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn reads_through_the_overlays_match_a_plain_map(steps in vec((step(), key(), key(), 0..6_usize), 1..150)) {
        let mut expected = MemoryTables::new();
        let mut state = AppliedState::new(file_with(&expected));
        let mut being_written: Option<AppliedState> = None;
        let mut views = Vec::new();

        for (step, start, end, limit) in steps {
            match step {
                Step::Put(key, value) => {
                    state.put(&key, &value).unwrap();
                    expected.insert(key, value);
                }
                Step::Delete(key) => {
                    state.delete(&key).unwrap();
                    expected.remove(&key);
                }
                Step::Drain(start, count) => {
                    for (key, _) in expected.scan(&start, &[9], count).unwrap() {
                        state.delete(&key).unwrap();
                        expected.remove(&key);
                    }
                }
                Step::Checkpoint => match being_written.take() {
                    Some(frozen) => state = state.rebase(write(&frozen)),
                    None => {
                        being_written = Some(state.clone());
                        state = state.freeze();
                    }
                },
                Step::Install(records) => {
                    being_written = None;
                    state = AppliedState::new(file_with(&records));
                    expected = records;
                }
                Step::KeepView => views.push((state.clone(), expected.clone())),
            }

            assert_same(&state, &expected, &start, &end, limit);
            for (view, expected) in &views {
                assert_same(view, expected, &start, &end, limit);
            }
        }
    }
}
