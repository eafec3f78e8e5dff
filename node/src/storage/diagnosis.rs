//! Decides what a failed read means. Every reader of either store ends with one of three results:
//!
//! | result | evidence | consequence |
//! |---|---|---|
//! | the object is intact | its bytes match their checksums | |
//! | the object is damaged | any [`Damage`] | it is copied from the other store, or its blob is marked as suspect |
//! | the store is unavailable | any other error | nothing is marked, and the reader tries again later |
//!
//! Readers check the bytes themselves, and pass their errors to [`diagnose`].
//!
//! An object is damaged if it is missing, truncated or has a wrong checksum, or if reads keep failing (status 500, a
//! truncated body, a disk error) while a new 128 KiB test object can be written and read.

use crate::storage::marker::{Marker, proof_key};
use anyhow::Context as _;
use bytes::Bytes;
use flotilla_blobstore::{BlobStore, Error, Key};
use futures_util::TryStreamExt as _;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::debug;

/// Pause before an object that has failed is read again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Size of the canary object. Garage and SeaweedFS can keep small objects in their metadata database, which may work while the
/// disks with the large ones are offline.
const CANARY_BYTES: usize = 128 << 10;
/// Time limit for writing and reading the canary, and again for deleting it.
const CANARY_TIMEOUT: Duration = Duration::from_secs(10);

/// The ways in which a working store can have lost an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    Missing,
    /// It is truncated, or does not match its checksums.
    Corrupt,
    /// The store lists it, but keeps failing to deliver it.
    Unreadable,
}

/// Classifies the `error` of a read of `objects`, which are given with their lengths. Returns the error itself unless one of
/// them is damaged. Before acting on [`Damage::Missing`], check the marker: a wrong store lacks every object.
///
/// A read fault looks the same for a bad disk block and for an outage. So the objects are read again, and count as unreadable
/// only if the store works both before and after that second failure.
pub(crate) async fn diagnose(store: &dyn BlobStore, objects: &[(Key, u64)], error: Error) -> Result<Damage, Error> {
    if matches!(error, Error::NotFound { .. }) {
        return Ok(Damage::Missing);
    }
    if !error.is_read_fault() || !passes_canary(store).await {
        return Err(error);
    }

    sleep(RETRY_PAUSE).await;
    let fails_again = read_all(store, objects).await.is_err_and(|error| error.is_read_fault());
    if fails_again && passes_canary(store).await { Ok(Damage::Unreadable) } else { Err(error) }
}

async fn read_all(store: &dyn BlobStore, objects: &[(Key, u64)]) -> Result<(), Error> {
    for (key, length) in objects {
        let mut pieces = store.read(key, 0..*length).await?;
        while pieces.try_next().await?.is_some() {}
    }
    Ok(())
}

/// True if the store returns an object that was just written to it. An existing object would not do: after a power cut, all of
/// them may be damaged.
async fn passes_canary(store: &dyn BlobStore) -> bool {
    let result = try_canary(store).await;
    result.inspect_err(|error| debug!("{} does not return a new object: {error:#}", store.describe())).is_ok()
}

async fn try_canary(store: &dyn BlobStore) -> anyhow::Result<()> {
    let marker = Marker::read(store).await?.context("it has no marker")?;
    let key = proof_key(&marker.to_record(), rand::random())?;

    // Random bytes, so that the store can neither compress nor deduplicate them.
    let mut content = vec![0_u8; CANARY_BYTES];
    rand::fill(&mut content[..]);

    let round_trip = async {
        let mut writer = store.writer(key.clone()).await?;
        writer.write(Bytes::from(content)).await?;
        let length = writer.finish().await?;
        read_all(store, &[(key.clone(), length)]).await
    };
    let result = timeout(CANARY_TIMEOUT, round_trip).await;
    _ = timeout(CANARY_TIMEOUT, store.delete(vec![key])).await;
    Ok(result??)
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_blobstore::{memory::Memory, testing};
    use flotilla_proto::wire::metadata as wire;

    async fn store_with_object() -> (Memory, Key) {
        let store = Memory::new();
        let record = wire::Store { cluster_id: "c".into(), incarnation: "i".into(), ..wire::Store::default() };
        let key = proof_key(&record, 1).unwrap();
        Marker::from(record).write(&store).await.unwrap();
        testing::put(&store, &key, b"layer").await;
        (store, key)
    }

    async fn read_and_diagnose(store: &Memory, key: &Key) -> Option<Damage> {
        let objects = [(key.clone(), 5)];
        let error = read_all(store, &objects).await.unwrap_err();
        diagnose(store, &objects, error).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn an_object_that_fails_in_a_working_store_is_damaged() {
        let (store, key) = store_with_object().await;
        store.break_reads([key.clone()]);
        assert_eq!(read_and_diagnose(&store, &key).await, Some(Damage::Unreadable));
        assert_eq!(store.keys(), std::slice::from_ref(&key), "the canaries are deleted");

        store.delete(vec![key.clone()]).await;
        assert_eq!(read_and_diagnose(&store, &key).await, Some(Damage::Missing));
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_or_a_permission_error_is_no_damage() {
        let (store, key) = store_with_object().await;
        store.refuse([key.clone()]);
        assert_eq!(read_and_diagnose(&store, &key).await, None);

        // The marker stays readable, as in Garage without its data disk.
        store.refuse([]);
        store.break_all_reads(true);
        assert_eq!(read_and_diagnose(&store, &key).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_that_ends_or_begins_during_the_diagnosis_is_no_damage() {
        let (store, key) = store_with_object().await;
        let objects = [(key, 5)];
        assert!(diagnose(&store, &objects, Error::read_fault("500")).await.is_err());

        let outage = async {
            sleep(RETRY_PAUSE / 2).await;
            store.break_all_reads(true);
        };
        let (result, ()) = tokio::join!(diagnose(&store, &objects, Error::read_fault("500")), outage);
        assert!(result.is_err(), "{result:?}");
    }
}
