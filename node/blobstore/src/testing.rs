//! For tests: writes and reads of whole objects.
#![allow(clippy::unwrap_used, reason = "only tests call this")]

use crate::{BlobStore, Error, Key};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
};

/// A new key, unique within the process.
pub fn key() -> Key {
    static N: AtomicU64 = AtomicU64::new(0);
    let (session, n) = (uuid::Uuid::new_v4().to_string(), N.fetch_add(1, Ordering::Relaxed));
    Key::new("contract", "i1", 7, &session, "boot", n).unwrap()
}

/// Writes an object in pieces of different lengths.
pub async fn put(store: &dyn BlobStore, key: &Key, bytes: &[u8]) {
    let mut writer = store.writer(key.clone()).await.unwrap();
    let bytes = Bytes::copy_from_slice(bytes);
    let (mut at, mut step) = (0, 1);
    while at < bytes.len() {
        let end = bytes.len().min(at + step);
        writer.write(bytes.slice(at..end)).await.unwrap();
        (at, step) = (end, (step * 3 + 1).min(70_001));
    }
    assert_eq!(writer.finish().await.unwrap(), bytes.len() as u64);
}

/// Reads a range of an object.
pub async fn get(store: &dyn BlobStore, key: &Key, range: Range<u64>) -> Result<Vec<u8>, Error> {
    let mut pieces = store.read(key, range).await?;
    let mut out = Vec::new();
    while let Some(piece) = pieces.try_next().await? {
        assert!(!piece.is_empty(), "a stream has no empty pieces");
        out.extend_from_slice(&piece);
    }
    assert!(pieces.next().await.is_none());
    Ok(out)
}
