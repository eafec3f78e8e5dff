//! Reads from the second store what the first one lacks, has damaged, or does not deliver in time.

use super::{Pair, Stores};
use crate::blobstore::{BlobStore, ByteStream, Error, Key};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use std::{ops::Range, pin::pin, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// Time for which a read waits for the first store alone.
const PATIENCE: Duration = Duration::from_secs(1);
/// Time after such a wait, or after a failure, in which reads ask both stores at once.
const DOUBT: Duration = Duration::from_secs(5);
/// Longest wait for an answer of the second store.
const SECOND_WAIT: Duration = Duration::from_secs(10);
/// Largest number of objects that wait for their repair.
const DAMAGED_MAX: usize = 10_000;

/// An answer, by the store that has given it.
enum Answer<T> {
    First(T),
    Second(T),
}

impl Stores {
    pub(super) async fn read_either(&self, pair: Pair, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
        match self
            .ask_either(key, pair.primary.read(key, range.clone()), pair.secondary.read(key, range.clone()))
            .await?
        {
            Answer::First(bytes) => {
                Ok(Resuming { bytes, second: Some(pair.secondary), key: key.clone(), rest: range }.into_stream())
            }
            Answer::Second(bytes) => {
                self.0.second_reads.inc();
                Ok(bytes)
            }
        }
    }

    /// True if a read of this object would use the second store.
    pub(super) async fn needs_second(&self, pair: &Pair, key: &Key) -> bool {
        matches!(
            self.ask_either(key, find(&*pair.primary, key), find(&*pair.secondary, key)).await,
            Ok(Answer::Second(()))
        )
    }

    /// If the second store has the object, reads use that one until the first is repaired. Returns true then.
    pub(super) async fn prefer_second(&self, pair: &Pair, key: &Key, length: u64) -> bool {
        let found = timeout(SECOND_WAIT, pair.secondary.length(key)).await;
        matches!(found, Ok(Ok(Some(found))) if found == length) && self.note_damage(key)
    }

    /// The objects that wait for their repair.
    pub(crate) fn damaged(&self) -> Vec<Key> {
        self.0.seen.lock().damaged.iter().cloned().collect()
    }

    /// Lets reads of an object use the first store again.
    pub(crate) fn forget_damage(&self, key: &Key) {
        self.0.seen.lock().damaged.remove(key);
    }

    /// Returns false if there is no room.
    fn note_damage(&self, key: &Key) -> bool {
        let damaged = &mut self.0.seen.lock().damaged;
        if damaged.len() < DAMAGED_MAX {
            damaged.insert(key.clone());
        }
        damaged.contains(key)
    }

    fn doubt(&self) {
        self.0.seen.lock().doubted_until = Some(Instant::now() + DOUBT);
    }

    /// Sends the same request to both stores, as far as needed. If both fail, the error is that of the first.
    async fn ask_either<T>(
        &self,
        key: &Key,
        first: impl Future<Output = Result<T, Error>>,
        second: impl Future<Output = Result<T, Error>>,
    ) -> Result<Answer<T>, Error> {
        let mut first = pin!(first);
        let mut second = pin!(async { timeout(SECOND_WAIT, second).await.ok()?.ok().map(Answer::Second) });
        if self.0.seen.lock().damaged.contains(key) {
            return match second.await {
                Some(answer) => Ok(answer),
                None => first.await.map(Answer::First),
            };
        }
        let is_doubted = self.0.seen.lock().doubted_until.is_some_and(|until| Instant::now() < until);
        let result = match timeout(if is_doubted { Duration::ZERO } else { PATIENCE }, &mut first).await {
            Ok(result) => result,
            Err(_) => {
                if !is_doubted {
                    self.doubt();
                }
                tokio::select! {
                    result = &mut first => result,
                    answer = &mut second => return match answer {
                        Some(answer) => Ok(answer),
                        None => first.await.map(Answer::First),
                    },
                }
            }
        };
        let error = match result {
            Ok(value) => return Ok(Answer::First(value)),
            Err(error) => error,
        };
        let Some(answer) = second.await else { return Err(error) };
        match error {
            Error::NotFound { .. } | Error::Refused { .. } => _ = self.note_damage(key),
            Error::Unavailable { .. } | Error::Full { .. } => self.doubt(),
        }
        Ok(answer)
    }
}

async fn find(store: &dyn BlobStore, key: &Key) -> Result<(), Error> {
    store.length(key).await?.map(drop).ok_or_else(|| Error::NotFound { key: key.to_string() })
}

/// A read of the first store. If it fails, the remainder comes from the second.
struct Resuming {
    bytes: ByteStream,
    /// `None` once it is in use.
    second: Option<Arc<dyn BlobStore>>,
    key: Key,
    rest: Range<u64>,
}

impl Resuming {
    fn into_stream(self) -> ByteStream {
        stream::unfold(self, |mut read| async move { Some((read.next().await?, read)) }).fuse().boxed()
    }

    async fn next(&mut self) -> Option<Result<Bytes, Error>> {
        let mut item = self.bytes.next().await?;
        if item.is_err()
            && let Some(second) = self.second.take()
            && let Ok(Ok(remainder)) = timeout(SECOND_WAIT, second.read(&self.key, self.rest.clone())).await
        {
            self.bytes = remainder;
            item = self.bytes.next().await?;
        }
        self.rest.start += item.as_ref().map_or(0, |piece| piece.len() as u64);
        Some(item)
    }
}
