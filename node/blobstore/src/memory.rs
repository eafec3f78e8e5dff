//! In-memory blob store for tests.

use super::{BlobStore, ByteStream, Deleted, Error, Key, Listed, ObjectWriter, Page, Upload};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

/// In-memory blob store.
#[derive(Clone, Debug, Default)]
pub struct Memory(Arc<Mutex<Objects>>);

#[derive(Debug, Default)]
struct Objects {
    objects: BTreeMap<Key, Bytes>,
    /// Unfinished writes, including abandoned ones.
    uploads: BTreeMap<u64, Key>,
    uploads_begun: u64,
    /// Keys for which [`BlobStore::length`] and [`BlobStore::read`] fail.
    refused: BTreeSet<Key>,
    /// Objects whose reads fail until they are written again.
    unreadable: BTreeSet<Key>,
    are_all_unreadable: bool,
    marker: Option<Bytes>,
    allows_overwrites: bool,
    loses_overwrites: bool,
    shortage: u64,
}

impl Memory {
    /// An empty store.
    pub fn new() -> Self {
        Self::default()
    }

    /// All keys, in order.
    pub fn keys(&self) -> Vec<Key> {
        self.lock().objects.keys().cloned().collect()
    }

    /// Lets [`BlobStore::length`] and [`BlobStore::read`] fail for exactly these keys from now on.
    pub fn refuse(&self, keys: impl IntoIterator<Item = Key>) {
        self.lock().refused = keys.into_iter().collect();
    }

    /// Lets the store ask for this many bytes to be freed.
    #[cfg(any(test, feature = "test-util"))]
    pub fn set_shortage(&self, bytes: u64) {
        self.lock().shortage = bytes;
    }

    /// Lets reads of these objects fail as on a bad disk, although they are still listed.
    #[cfg(any(test, feature = "test-util"))]
    pub fn break_reads(&self, keys: impl IntoIterator<Item = Key>) {
        self.lock().unreadable = keys.into_iter().collect();
    }

    /// The same for all objects but the marker, including new ones.
    #[cfg(any(test, feature = "test-util"))]
    pub fn break_all_reads(&self, are_broken: bool) {
        self.lock().are_all_unreadable = are_broken;
    }

    /// Lets a write replace an object, as a repair does.
    #[cfg(any(test, feature = "test-util"))]
    pub fn allow_overwrites(&self) {
        self.lock().allows_overwrites = true;
    }

    /// Lets a write of an existing key report success, and leave the old object.
    #[cfg(any(test, feature = "test-util"))]
    pub fn lose_overwrites(&self, are_lost: bool) {
        self.lock().loses_overwrites = are_lost;
    }

    fn lock(&self) -> MutexGuard<'_, Objects> {
        self.0.lock()
    }
}

/// Number of objects per listing.
const PAGE: usize = 1_000;

/// Limits `range` to an object of `length` bytes.
fn clamp(range: &Range<u64>, length: usize) -> Range<usize> {
    let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(length);
    let (start, end) = (within(range.start), within(range.end));
    start..end.max(start)
}

#[async_trait]
impl BlobStore for Memory {
    async fn shortage(&self) -> Result<u64, Error> {
        Ok(self.lock().shortage)
    }

    async fn writer(&self, key: Key) -> Result<Box<dyn ObjectWriter>, Error> {
        let mut held = self.lock();
        held.uploads_begun += 1;
        let id = held.uploads_begun;
        held.uploads.insert(id, key.clone());
        drop(held);
        Ok(Box::new(Writer { store: self.clone(), id, key, bytes: BytesMut::new() }))
    }

    async fn read(&self, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
        if self.lock().refused.contains(key) {
            return Err(Error::refused("403"));
        }
        let held = self.lock();
        let object = held.objects.get(key).ok_or_else(|| Error::NotFound { key: key.to_string() })?;
        if held.are_all_unreadable || held.unreadable.contains(key) {
            return Err(Error::read_fault("500"));
        }
        let bytes = object.slice(clamp(&range, object.len()));
        Ok(stream::iter((!bytes.is_empty()).then_some(Ok(bytes))).boxed())
    }

    async fn length(&self, key: &Key) -> Result<Option<u64>, Error> {
        let held = self.lock();
        match held.refused.contains(key) {
            true => Err(Error::refused("403")),
            false => Ok(held.objects.get(key).map(|object| object.len() as u64)),
        }
    }

    async fn delete(&self, keys: Vec<Key>) -> Vec<Deleted> {
        let mut held = self.lock();
        let delete = |key| {
            held.objects.remove(&key);
            Deleted { key, result: Ok(()) }
        };
        keys.into_iter().map(delete).collect()
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, Error> {
        let held = self.lock();
        let listed = |(key, object): (&Key, &Bytes)| Listed { key: key.to_string(), length: object.len() as u64 };
        let found = held
            .objects
            .iter()
            .filter(|(key, _)| key.as_str().starts_with(prefix) && after.is_none_or(|after| key.as_str() > after));
        let mut objects: Vec<_> = found.take(PAGE + 1).map(listed).collect();
        let more = objects.len() > PAGE;
        objects.truncate(PAGE);
        Ok(Page { objects, more })
    }

    async fn uploads(&self, prefix: &str) -> Result<Vec<Upload>, Error> {
        let held = self.lock();
        let found = held.uploads.iter().filter(|(_, key)| key.as_str().starts_with(prefix)).take(PAGE);
        Ok(found.map(|(id, key)| Upload { key: key.clone(), id: id.to_string() }).collect())
    }

    async fn abort(&self, upload: &Upload) -> Result<(), Error> {
        if let Ok(id) = upload.id.parse() {
            self.lock().uploads.remove(&id);
        }
        Ok(())
    }

    async fn read_marker(&self) -> Result<Option<Bytes>, Error> {
        Ok(self.lock().marker.clone())
    }

    async fn write_marker(&self, marker: Bytes) -> Result<(), Error> {
        self.lock().marker = Some(marker);
        Ok(())
    }

    async fn holds_distribution_layout(&self) -> Result<bool, Error> {
        Ok(false)
    }

    fn describe(&self) -> String {
        "memory".to_owned()
    }
}

struct Writer {
    store: Memory,
    id: u64,
    key: Key,
    bytes: BytesMut,
}

#[async_trait]
impl ObjectWriter for Writer {
    async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        self.bytes.extend_from_slice(&bytes);
        Ok(())
    }

    async fn finish(mut self: Box<Self>) -> Result<u64, Error> {
        let (key, bytes) = (self.key.clone(), std::mem::take(&mut self.bytes));
        let length = bytes.len() as u64;
        let mut held = self.store.lock();
        let refused = |why| Err(Error::refused(format!("{key} {why}")));
        if held.uploads.remove(&self.id).is_none() {
            return refused("was aborted");
        }
        if held.loses_overwrites && held.objects.contains_key(&key) {
            return Ok(length);
        }
        held.unreadable.remove(&key);
        match held.objects.insert(key.clone(), bytes.freeze()) {
            Some(_) if !held.allows_overwrites => refused("was written before"),
            _ => Ok(length),
        }
    }

    async fn abort(self: Box<Self>) {}
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.store.lock().uploads.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::{super::contract, *};

    #[tokio::test]
    async fn memory_keeps_the_contract() {
        let store = Memory::new();
        contract::run(&store).await;
        assert_eq!(store.keys(), []);
    }
}
