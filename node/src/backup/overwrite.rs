//! Tests if a store lets a restore replace `flotilla.json`. A container with an immutability policy on Azure, or a bucket with a
//! retention policy on Google Cloud, accepts pushes and the metadata backup, but never a second write of a name.
//!
//! The test uses an object of its own. Writing the marker back could undo the change of a node that takes the store meanwhile.

use super::{format::Place, write};
use flotilla_blobstore::{BlobStore, Error, Key};
use std::time::Duration;
use tokio::time::timeout;

/// Last part of the test object's key. The manual names it in an IAM condition.
const NAME: &str = "overwrite-test";
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

/// Writes a new object, replaces it, and deletes it if `may_delete`. Returns a message for operators if the store rejects the
/// second write.
///
/// # Errors
/// If the test shows nothing, for example because the credentials are read-only.
pub(crate) async fn overwrite_refusal(
    store: &dyn BlobStore,
    place: &Place,
    may_delete: bool,
) -> anyhow::Result<Option<String>> {
    // Only a directory supports hard links. It replaces the marker by a rename.
    if store.links() {
        return Ok(None);
    }

    // A new key each time, because such a store keeps the object of an earlier test.
    let key = Key::archived(&format!("{}trial/{:016x}/{NAME}", place.prefix(), rand::random::<u64>()))?;
    write::object(store, key.clone(), vec!["first".into()]).await?;
    // The length differs, or the driver would take the first object for the result of a failed write.
    let replaced = write::object(store, key.clone(), vec!["second".into()]).await;
    if may_delete {
        _ = timeout(DELETE_TIMEOUT, store.delete(vec![key])).await;
    }

    let Err(error) = replaced else { return Ok(None) };
    let Some(Error::Refused { context, .. }) = error.downcast_ref::<Error>() else { return Err(error) };
    Ok(Some(format!(
        "a restore will fail, because it must replace flotilla.json, and {} rejects overwrites. Remove its immutability or \
         retention policy, check the permissions, or move to another store: {context}",
        store.describe()
    )))
}
