//! Reads and writes records, encoded with protobuf. A record that cannot be decoded is damaged; the node stops.

use super::keys::{Table, key, prefix_end};
use super::tables::{Pair, Tables, TablesError, TablesMut};
use bytes::Bytes;
use prost::Message;

/// Error for a record that is missing or cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("damaged record under key {}: expected {}", hex::encode(.key), .what)]
struct Damaged {
    what: &'static str,
    key: Vec<u8>,
    #[source]
    source: Option<prost::DecodeError>,
}

/// Error for a missing or invalid record under `key`. `what` is the expected content.
pub(crate) fn damaged(what: &'static str, key: &[u8]) -> TablesError {
    TablesError(Box::new(Damaged { what, key: key.to_vec(), source: None }))
}

/// Decodes a record. Its byte fields share the memory of `value`.
pub(crate) fn decode<M: Message + Default>(key: &[u8], value: Vec<u8>) -> Result<M, TablesError> {
    M::decode(Bytes::from(value)).map_err(|source| {
        let what = std::any::type_name::<M>();
        TablesError(Box::new(Damaged { what, key: key.to_vec(), source: Some(source) }))
    })
}

/// The record under `key`.
pub fn get<M: Message + Default>(tables: &(impl Tables + ?Sized), key: &[u8]) -> Result<Option<M>, TablesError> {
    tables.get(key)?.map(|value| decode(key, value)).transpose()
}

/// Writes a record.
pub(crate) fn put(tables: &mut dyn TablesMut, key: &[u8], record: &impl Message) -> Result<(), TablesError> {
    tables.put(key, &record.encode_to_vec())
}

/// At most `limit` pairs whose keys start with the table and `fields`, in ascending order.
pub(crate) fn scan(
    tables: &(impl Tables + ?Sized),
    table: Table,
    fields: &[&[u8]],
    limit: usize,
) -> Result<Vec<Pair>, TablesError> {
    let start = key(table, fields);
    tables.scan(&start, &prefix_end(&start), limit)
}

/// The rest of at most `limit` keys that start with the table and `fields`.
pub(crate) fn key_suffixes(
    tables: &(impl Tables + ?Sized),
    table: Table,
    fields: &[&[u8]],
    limit: usize,
) -> Result<Vec<Bytes>, TablesError> {
    let prefix = key(table, fields).len();
    let entries = scan(tables, table, fields, limit)?;
    Ok(entries.into_iter().map(|(entry, _)| Bytes::from(entry).slice(prefix..)).collect())
}
