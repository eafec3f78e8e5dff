//! Remembers that the store has rejected a write, for all drivers alike.
//!
//! A small test write cannot replace this: a store that is nearly full, or behind a proxy with a size limit, still accepts it.

use super::{Error, ObjectWriter};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{io, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Time for which a rejection is reported, unless a later write shows that its cause is gone.
const REPORTED_FOR: Duration = Duration::from_secs(60);

/// The reason why the store did not accept a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    Full,
    /// Any other permanent error, with its message.
    Refused(String),
}

/// The latest rejection of a store. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Rejections(Arc<Mutex<Option<Latest>>>);

#[derive(Debug)]
struct Latest {
    rejection: Rejection,
    at: Instant,
    /// Size that the object had reached, in bytes.
    length: u64,
}

impl Rejections {
    /// The rejection that still counts, if there is one.
    pub(super) fn current(&self) -> Option<Rejection> {
        let latest = self.0.lock();
        latest.as_ref().filter(|latest| latest.at.elapsed() < REPORTED_FOR).map(|latest| latest.rejection.clone())
    }

    /// Wraps the writer of a driver, so that its results are recorded here.
    pub(super) fn observe(&self, writer: impl ObjectWriter + 'static) -> Box<dyn ObjectWriter> {
        Box::new(ObservedWriter { writer: Box::new(writer), rejections: self.clone(), length: 0 })
    }

    fn record_failure(&self, error: &Error, length: u64) {
        let rejection = match error {
            Error::Full { .. } => Rejection::Full,
            Error::Refused { context, .. } if !is_key_taken(error) => Rejection::Refused(context.clone()),
            Error::Refused { .. } | Error::NotFound { .. } | Error::Unavailable { .. } => return,
        };
        *self.0.lock() = Some(Latest { rejection, at: Instant::now(), length });
    }

    fn record_success(&self, length: u64) {
        // In a full store, this write may have taken the last free space.
        self.0.lock().take_if(|latest| latest.rejection != Rejection::Full && length >= latest.length);
    }
}

/// True if a directory already has the object, for example because two nodes repair it at once. That is no fault of the store.
fn is_key_taken(error: &Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|source| source.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::AlreadyExists)
}

struct ObservedWriter {
    writer: Box<dyn ObjectWriter>,
    rejections: Rejections,
    length: u64,
}

#[async_trait]
impl ObjectWriter for ObservedWriter {
    async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        self.length += bytes.len() as u64;
        self.writer.write(bytes).await.inspect_err(|error| self.rejections.record_failure(error, self.length))
    }

    async fn finish(self: Box<Self>) -> Result<u64, Error> {
        let Self { writer, rejections, length } = *self;
        let result = writer.finish().await;
        match &result {
            Ok(_) => rejections.record_success(length),
            Err(error) => rejections.record_failure(error, length),
        }
        result
    }

    async fn abort(self: Box<Self>) {
        self.writer.abort().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refusal_ends_with_a_write_of_its_size() {
        let rejections = Rejections::default();
        rejections.record_failure(&Error::refused("too large"), 1000);
        rejections.record_success(999);
        assert_eq!(rejections.current(), Some(Rejection::Refused("too large".to_owned())));

        rejections.record_success(1000);
        assert_eq!(rejections.current(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_store_is_reported_for_a_minute() {
        let rejections = Rejections::default();
        rejections.record_failure(&Error::Full { context: String::new() }, 1);
        rejections.record_success(1000);
        assert_eq!(rejections.current(), Some(Rejection::Full));

        tokio::time::advance(REPORTED_FOR).await;
        assert_eq!(rejections.current(), None);
    }

    #[test]
    fn an_outage_or_an_existing_object_is_no_rejection() {
        let rejections = Rejections::default();
        let exists = io::Error::from(io::ErrorKind::AlreadyExists);
        rejections.record_failure(&Error::Refused { context: String::new(), source: Some(exists.into()) }, 1);
        rejections.record_failure(&Error::unavailable("timeout"), 1);
        assert_eq!(rejections.current(), None);
    }
}
