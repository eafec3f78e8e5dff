//! Tells the author of a revocation that it has not reached the metadata backup.
//!
//! A revocation must take effect while the blob store is down, and a command with several steps must still finish. So the proposal
//! succeeds and only leaves a mark, which the code around the whole request reads with [`track_missing`].

use std::cell::Cell;

/// The message for the author.
pub const MISSING: &str = "the change is in effect, but has not reached the metadata backup, so a restore, or a node that is down now, \
    could undo it: it is final once `flotillactl status` reports no problem with the backup";

tokio::task_local! {
    static IS_MISSING: Cell<bool>;
}

/// Marks the request of this task. Background work has no author, and leaves no mark.
pub fn record_missing() {
    _ = IS_MISSING.try_with(|is_missing| is_missing.set(true));
}

/// Runs a request. Returns its result, and true if one of its revocations is missing from the backup. An outer `track_missing` does not
/// see what an inner one has reported.
pub async fn track_missing<T>(request: impl Future<Output = T>) -> (T, bool) {
    IS_MISSING.scope(Cell::new(false), async { (request.await, IS_MISSING.with(Cell::get)) }).await
}

/// Like [`track_missing`], but turns a success into [`Error::NotBackedUp`](crate::Error::NotBackedUp).
pub async fn fail_if_missing<T, E: From<crate::Error>>(request: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    match track_missing(request).await {
        (Ok(_), true) => Err(crate::Error::NotBackedUp.into()),
        (result, _) => result,
    }
}
