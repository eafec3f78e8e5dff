//! Names and content of the objects, and what a reader makes of them.

use super::*;
use crate::backup::{
    format::{Unusable, messages},
    read::{Archive, Entry as Archived, Error, Moment, Point, Span},
};
use futures_util::TryStreamExt as _;
use std::sync::Arc;

/// Objects of version 1. They must stay readable.
const LOG: &[u8] = b"flotilla archive 1\n\
    \x0a\x0a\x06\x08\x03\x10\x01\x18\x07\x10\x01\
    \x0c\x0a\x06\x08\x03\x10\x01\x18\x08\x1a\x02ab";
const SNAPSHOT: &[u8] = b"flotilla archive 1\n\
    \x0c\x12\x0a\x0a\x02ab\x10\x01\x18\x02\x20\x03\
    \x08\x1a\x06\x08\x02\x12\x02cd";

fn point(index: u64) -> Point {
    Point { index, wall_ms: index * 1_000 }
}

async fn archive(store: &Memory) -> Archive {
    let store: Arc<dyn BlobStore> = Arc::new(store.clone());
    Archive::open(&store, place()).await.unwrap()
}

async fn entries(store: &Memory, after: u64) -> Result<Vec<u64>, Error> {
    let entries: Vec<Archived> = archive(store).await.entries(after).try_collect().await?;
    Ok(entries.into_iter().map(|entry| entry.point.index).collect())
}

#[test]
fn objects_of_the_first_version_stay_readable() {
    let log_id = |index| Some(LogId { term: 3, node_id: 1, index });
    let entries = [
        Entry { log_id: log_id(7), payload: Some(Payload::Blank(true)) },
        Entry { log_id: log_id(8), payload: Some(Payload::Normal(Bytes::from_static(b"ab"))) },
    ];
    let frame = SnapshotFrame { payload: Bytes::from_static(b"ab"), crc32: 1, pairs: 2, raw_length: 3 };
    let footer = SnapshotFooter { pairs: 2, sha256: Bytes::from_static(b"cd") };
    let chunks = [Part::Frame(frame), Part::Footer(footer)].map(|part| SnapshotChunk { part: Some(part) });
    let (mut log, mut snapshot) = (Content::default(), Content::default());
    entries.iter().for_each(|entry| log.push(entry));
    chunks.iter().for_each(|chunk| snapshot.push(chunk));
    let encoded = [entries.map(|entry| entry.encode_to_vec()), chunks.map(|chunk| chunk.encode_to_vec())];
    let name = LogName { first: 7, last: 8, term_before: 2, wall_ms: 9 };
    for ((stored, content), expected) in [(LOG, log), (SNAPSHOT, snapshot)].into_iter().zip(encoded) {
        let (pieces, sha256) = content.finish();
        assert_eq!(pieces.concat(), stored);
        let key = name.key(&place(), &sha256).unwrap();
        assert_eq!(messages(&key, &Bytes::from_static(stored)).unwrap(), expected);
        assert_eq!(messages(&key, &Bytes::from_static(&stored[1..])), Err(Unusable::Damaged));
    }
}

#[test]
fn an_object_of_a_newer_version_is_told_from_a_damaged_one() {
    let newer = Bytes::from_static(b"flotilla archive 2\n???");
    let sha256 = hex::encode(<sha2::Sha256 as sha2::Digest>::digest(&newer));
    let key = SnapshotName::new(1, 1, 1, 1).key(&place(), 0, true, &sha256).unwrap();
    assert_eq!(messages(&key, &newer), Err(Unusable::Newer));
}

#[test]
fn names_of_the_first_version_stay_readable() {
    let log = "backup/c1/i1/log/0000000000000001/00000000000000012345-00000000000000012000-3-1700000000000-ab-cd";
    let name = LogName { first: 12_000, last: 12_345, term_before: 3, wall_ms: 1_700_000_000_000 };
    assert_eq!(LogName::parse(log), Some(name));
    assert!(name.key(&place(), "ab").unwrap().as_str().starts_with(log.trim_end_matches("cd")));
    assert!(place().logs_after(12_344).as_str() < log && log < place().logs_after(12_345).as_str());
    let snapshot = "backup/c1/i1/snapshot/00000000000000000007-3-5000-1700000000000-ef/000002-last-ab-cd";
    let name = SnapshotName { index: 7, term: 3, mono_ms: 5_000, wall_ms: 1_700_000_000_000, random: "ef".to_owned() };
    assert!(name.key(&place(), 2, true, "ab").unwrap().as_str().starts_with(snapshot.trim_end_matches("cd")));
    assert_eq!(SnapshotName::parse(snapshot), Some((name, 2, true)));
    assert_eq!(Place::of(snapshot), Some(place()));
    assert_eq!(LogName::parse("backup/c1/i1/log/x"), None);
}

#[tokio::test]
async fn moments_between_holes_can_be_restored() {
    let store = Memory::new();
    put_log(&store, 1, 4, 1).await;
    assert_eq!(archive(&store).await.spans().await.unwrap(), []);
    put_snapshot(&store, 2).await;
    put_log(&store, 5, 6, 1).await;
    put_snapshot(&store, 5).await;
    // A hole, then entries that the next snapshot covers.
    put_log(&store, 9, 12, 1).await;
    put_snapshot(&store, 10).await;
    let half = put_snapshot(&store, 12).await;
    store.delete(vec![half[2].clone()]).await;
    let archive = archive(&store).await;
    let span = |from, to| Span { from: point(from), to: point(to) };
    assert_eq!(archive.spans().await.unwrap(), [span(2, 6), span(10, 12)]);
    assert_eq!(archive.newest().await.unwrap(), Some(point(12)));
    let snapshot = |moment| archive.snapshot_before(moment).map(|snapshot| snapshot.name.index);
    assert_eq!(snapshot(Moment::Newest), Some(10), "the one at entry 12 is incomplete");
    assert_eq!([snapshot(Moment::Index(9)), snapshot(Moment::Index(1))], [Some(5), None]);
    assert_eq!([snapshot(Moment::Time(5_000)), snapshot(Moment::Time(4_999))], [Some(5), Some(2)]);
}

#[tokio::test]
async fn archives_of_all_clusters_are_listed_with_the_newest_last() {
    let store = Memory::new();
    put_snapshot(&store, 2).await;
    let other = Place { cluster_id: "c0".to_owned(), incarnation: "i2".to_owned() };
    let mut content = Content::default();
    content.push(&SnapshotChunk { part: None });
    let (pieces, sha256) = content.finish();
    put(&store, SnapshotName::new(9, 1, 0, 9_000).key(&other, 0, true, &sha256).unwrap(), pieces).await;
    let store: Arc<dyn BlobStore> = Arc::new(store);
    let places: Vec<Place> = Archive::list(&store).await.unwrap().into_iter().map(|archive| archive.place).collect();
    assert_eq!(places, [place(), other]);
}

#[tokio::test]
async fn objects_of_two_leaders_may_overlap() {
    let store = Memory::new();
    for (first, last) in [(1, 4), (3, 6), (3, 3), (4, 4), (5, 9), (9, 10)] {
        put_log(&store, first, last, 1).await;
    }
    assert_eq!(entries(&store, 0).await.unwrap(), (1..=10).collect::<Vec<_>>());
    assert_eq!(entries(&store, 5).await.unwrap(), (6..=10).collect::<Vec<_>>());
    assert_eq!(entries(&store, 10).await.unwrap(), Vec::<u64>::new());
}

#[tokio::test]
async fn a_different_history_is_an_error() {
    let store = Memory::new();
    put_log(&store, 1, 4, 1).await;
    let key = put_log(&store, 4, 6, 2).await;
    let found = entries(&store, 0).await;
    assert!(matches!(&found, Err(Error::Conflict { key: of, index: 4 }) if *of == key), "{found:?}");
    store.delete(vec![key]).await;
    let key = put_log(&store, 5, 6, 2).await;
    let found = entries(&store, 0).await;
    // They do not overlap, but the second object names the term of the entry before it.
    assert!(matches!(&found, Err(Error::Conflict { key: of, index: 4 }) if *of == key), "{found:?}");
}

#[tokio::test]
async fn every_missing_cut_or_changed_object_is_found() {
    let store = Memory::new();
    let snapshot = put_snapshot(&store, 2).await;
    let logs = [put_log(&store, 3, 4, 1).await, put_log(&store, 5, 6, 1).await, put_log(&store, 7, 8, 1).await];
    let check = async || -> Result<usize, Error> {
        let archive = archive(&store).await;
        let snapshot = archive.snapshot_before(Moment::Newest).expect("complete");
        let chunks: Vec<SnapshotChunk> = snapshot.chunks(Default::default()).try_collect().await?;
        Ok(chunks.len() + entries(&store, snapshot.name.index).await?.len())
    };
    assert_eq!(check().await.unwrap(), 3 + 6);
    // Without its last part, a snapshot does not count. Without the last object, the log ends earlier.
    for key in snapshot[..2].iter().chain(&logs[..2]) {
        let content = read(&store, key).await;
        store.delete(vec![key.clone()]).await;
        let missing = check().await;
        assert!(matches!(missing, Err(Error::Gap { .. } | Error::PartMissing { .. })), "{key}: {missing:?}");
        put(&store, key.clone(), vec![content]).await;
    }
    for key in snapshot.iter().chain(&logs) {
        let content = read(&store, key).await;
        let mut flipped = content.to_vec();
        flipped[content.len() - 1] ^= 1;
        for damaged in [content.slice(..content.len() - 1), flipped.into()] {
            replace(&store, key, damaged).await;
            let found = check().await;
            assert!(matches!(&found, Err(Error::Unusable { key: of, .. }) if of == key), "{key}: {found:?}");
        }
        replace(&store, key, content).await;
    }
    assert_eq!(check().await.unwrap(), 3 + 6);
}
