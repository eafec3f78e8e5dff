//! In-memory metadata store for tests: the production state machine in one process. Nothing is written to disk.

use super::state::{MemoryTables, apply};
use super::{Command, Error, MetadataStore, Outcome, RequestInfo, View};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_proto::metadata::{MINIMUM_LEVEL, TICK_MAX_MS, batch_of, operation};
use flotilla_proto::wire::metadata as wire;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Metadata store in memory. Changes are applied immediately, and barriers always succeed.
#[derive(Default)]
pub struct LocalStore {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// Shared with views. A change copies the tables first if a view still uses them.
    tables: Arc<MemoryTables>,
    index: u64,
}

impl LocalStore {
    /// An empty store at the lowest feature level at which nodes serve. The default is at the start of a log.
    pub fn new() -> Self {
        Self::at_level(MINIMUM_LEVEL)
    }

    /// An empty store at this feature level. Below the minimum, it is for writing the data of earlier releases.
    #[expect(clippy::expect_used, reason = "only tests use this store")]
    pub fn at_level(level: u32) -> Self {
        let store = Self::default();
        store.apply(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level })).expect("the level is known");
        store
    }

    /// Applies a command under a new request id.
    pub fn apply(&self, command: Command) -> Result<Outcome, Error> {
        self.apply_for(None, command)
    }

    fn apply_for(&self, request: Option<RequestInfo>, command: Command) -> Result<Outcome, Error> {
        let mut inner = self.lock();
        // The ids of events begin with that of their operation and must not repeat either.
        let request_id = ((u128::from(inner.index) + 1) << 32).to_be_bytes();
        let operation = operation(Bytes::copy_from_slice(&request_id), crate::clock::wall_ms(), command);
        inner.apply(wire::Operation { request, ..operation })
    }

    /// Applies a command under the given request id, like a retry after a lost response.
    pub fn apply_as(&self, request_id: [u8; 16], command: Command) -> Result<Outcome, Error> {
        self.lock().apply(operation(Bytes::copy_from_slice(&request_id), crate::clock::wall_ms(), command))
    }

    /// Advances replicated time.
    pub fn advance(&self, time: Duration) -> Result<(), Error> {
        let mut left = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let mut inner = self.lock();
        while left > 0 {
            let elapsed_ms = left.min(TICK_MAX_MS);
            inner.apply(operation(Bytes::new(), 0, Command::Tick(wire::Tick { elapsed_ms, term: 0 })))?;
            left -= elapsed_ms;
        }
        Ok(())
    }

    /// Advances the wall clock of the state.
    #[cfg(any(test, feature = "test-util"))]
    #[expect(clippy::unwrap_used, reason = "only tests call it")]
    pub fn advance_wall(&self, time: Duration) {
        let wall = self.view().unwrap().cluster().unwrap().wall + crate::clock::millis(time);
        self.lock().apply(operation(Bytes::new(), wall, Command::Tick(wire::Tick::default()))).unwrap();
    }

    /// Changes the tables without the state machine, to simulate a bug or a damaged disk.
    #[cfg(any(test, feature = "test-util"))]
    pub fn corrupt(&self, damage: impl FnOnce(&mut MemoryTables)) {
        damage(Arc::make_mut(&mut self.lock().tables));
    }

    /// Makes all stored objects look like those of the first release, which had no checksums.
    #[cfg(feature = "test-util")]
    pub fn remove_checksums(&self) {
        use prost::Message as _;

        self.corrupt(|tables| {
            for (_, record) in tables.iter_mut().filter(|(key, _)| key[0] == crate::state::keys::Table::Segment as u8) {
                let segment = wire::Segment::decode(record.as_slice()).expect("a segment");
                *record = wire::Segment { crcs: Default::default(), ..segment }.encode_to_vec();
            }
        });
    }

    /// Snapshot of the current state.
    pub fn snapshot(&self) -> Arc<MemoryTables> {
        self.lock().tables.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    fn apply(&mut self, operation: wire::Operation) -> Result<Outcome, Error> {
        self.index += 1;
        let tables: &mut MemoryTables = Arc::make_mut(&mut self.tables);
        let outcomes = apply(tables, self.index, &batch_of(operation))?;
        let outcome = outcomes.into_iter().next().and_then(|outcome| outcome.kind);
        Ok(outcome.unwrap_or(Outcome::Unsupported(wire::Unsupported {})))
    }
}

#[async_trait]
impl MetadataStore for LocalStore {
    async fn propose_for(
        &self,
        request: Option<RequestInfo>,
        command: Command,
        _deadline: Instant,
    ) -> Result<Outcome, Error> {
        self.apply_for(request, command)
    }

    async fn barrier(&self, _deadline: Instant) -> Result<(), Error> {
        Ok(())
    }

    fn fresh_age(&self) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    fn is_agreed(&self) -> bool {
        true
    }

    fn view(&self) -> Result<View, Error> {
        Ok(View::new(self.snapshot()))
    }
}
