//! Tests of the archive. `restore` has those of its own steps.

mod archiver;
mod objects;
mod restore;

use super::format::{Content, LogName, Place, SnapshotName};
use bytes::Bytes;
use flotilla_blobstore::{BlobStore, Key, memory::Memory};
use flotilla_proto::{
    metadata::{batch_of, operation},
    wire::{
        cluster::{
            Entry, LogId, SnapshotChunk, SnapshotFooter, SnapshotFrame, SnapshotHeader, entry::Payload,
            snapshot_chunk::Part,
        },
        metadata::{Tick, command::Kind},
    },
};
use prost::Message as _;

fn place() -> Place {
    Place { cluster_id: "c1".to_owned(), incarnation: "i1".to_owned() }
}

/// Log entry whose proposal was made `index` seconds after 1970.
fn entry(index: u64, term: u64) -> Entry {
    let tick = operation(Bytes::new(), index * 1_000, Kind::Tick(Tick { elapsed_ms: 1, term }));
    let payload = Some(Payload::Normal(batch_of(tick).encode_to_vec().into()));
    Entry { log_id: Some(LogId { term, node_id: 1, index }), payload }
}

async fn put(store: &Memory, key: Key, pieces: Vec<Bytes>) {
    super::write::object(store, key, pieces).await.unwrap();
}

/// Archives the entries `first..=last`, all of the same term.
async fn put_log(store: &Memory, first: u64, last: u64, term: u64) -> Key {
    let mut content = Content::default();
    (first..=last).for_each(|index| content.push(&entry(index, term)));
    let (pieces, sha256) = content.finish();
    let name = LogName { first, last, term_before: term, wall_ms: last * 1_000 };
    let key = name.key(&place(), &sha256).unwrap();
    put(store, key.clone(), pieces).await;
    key
}

/// Archives a snapshot with three parts. Returns their keys.
async fn put_snapshot(store: &Memory, index: u64) -> Vec<Key> {
    let name = SnapshotName::new(index, 1, 0, index * 1_000);
    let parts = [
        Part::Header(SnapshotHeader::default()),
        Part::Frame(SnapshotFrame::default()),
        Part::Footer(SnapshotFooter::default()),
    ];
    let mut keys = Vec::new();
    for (number, part) in (0..).zip(parts) {
        let mut content = Content::default();
        content.push(&SnapshotChunk { part: Some(part) });
        let (pieces, sha256) = content.finish();
        keys.push(name.key(&place(), number, number == 2, &sha256).unwrap());
        put(store, keys[number as usize].clone(), pieces).await;
    }
    keys
}

async fn read(store: &Memory, key: &Key) -> Bytes {
    flotilla_blobstore::testing::get(store, key, 0..u64::MAX).await.unwrap().into()
}

/// Replaces the content of an object, as a damaged disk would.
async fn replace(store: &Memory, key: &Key, content: Bytes) {
    store.delete(vec![key.clone()]).await;
    put(store, key.clone(), vec![content]).await;
}
