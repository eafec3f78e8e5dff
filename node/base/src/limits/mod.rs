//! Admits the work of clients: shares the node's memory, spill space and threads among callers, and applies the policy's rates.
//!
//! Each request has a [`Pass`], which the code that runs for it finds with [`Pass::current`]. The node's own work has none, so it
//! never waits for a client. `pool` decides who waits, and `load` counts who uses the node.
//!
//! A download takes 1 MiB of memory, plus 1 MiB while it reads from the bucket. An upload takes up to 1 MiB, or its
//! whole HTTP/2 window, for which it does not wait because the client sends it regardless. That window is 1 MiB, plus 1
//! MiB for each 10 ms of the TLS handshake, up to 8 MiB and a 64th of `limits.memory`; it is 1 MiB if more than half of
//! the memory is in use when the connection opens. Downloads read ahead only while less than half is in use. Once half
//! of the spill space is in use, an upload reserves a whole part. The budget covers neither kernel socket buffers nor
//! what an HTTP/2 upload sends while a rate limit delays it.

mod download;
mod load;
mod memory;
mod pass;
mod pool;
#[cfg(test)]
mod tests;

pub use download::SMALL_PIECE;
pub use load::Metrics;
pub use pass::{Pass, Refusal, network_of};
pub use pool::{Charge, Class, Pool};

use flotilla_client::parallel::{Lease, SpareMemory};
use leaky_bucket::RateLimiter;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::{sync::Arc, time::Duration};

/// Longest wait of a request before it begins. containerd waits 30 s for a response.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// Longest wait of a transfer that has begun.
pub const BEGUN_WAIT_MAX: Duration = Duration::from_secs(60);
/// Memory in the buffers of a connection that runs at full speed.
pub const CONNECTION_BYTES: u64 = 1 << 20;
/// Bodies of up to this size are not charged. `limits.requests` bounds their sum.
pub const FREE_BYTES_MAX: u64 = 32 << 10;
/// Number of long reads of the state that run at once. One caller gets one.
pub const TURNS: usize = 2;
/// A lower `limits.requests` is not shared: all of it is open to one caller.
const PLACES_MIN: usize = 1_024;
/// Number of callers whose rates are remembered.
const LIMITERS_MAX: usize = 20_000;
/// Shortest time between two refills of a rate.
const REFILL_MS: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Memory,
    Spill,
    Turns,
    /// A request takes one before it waits or holds anything, so that such requests cannot fill `limits.requests`.
    Places,
}

impl Resource {
    const ALL: [Self; 4] = [Self::Memory, Self::Spill, Self::Turns, Self::Places];

    fn label(self) -> &'static str {
        ["memory", "spill", "lists", "requests"][self as usize]
    }

    fn describe(self) -> &'static str {
        [
            "memory for transfers (limits.memory)",
            "disk space for uploads (limits.spill)",
            "time for lists and searches",
            "request slots (limits.requests)",
        ][self as usize]
    }
}

/// A number of requests in a period. So many may also come at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rate {
    pub requests: u64,
    pub period_ms: u64,
}

pub struct Admission {
    pools: [Arc<Pool>; 4],
    limiters: Cache<(Arc<str>, Rate), Arc<RateLimiter>>,
    counts: Mutex<load::Counts>,
}

impl Admission {
    /// The arguments are the keys of `limits`.
    pub fn new(memory: Option<u64>, spill: u64, requests: usize) -> Arc<Self> {
        let capacities =
            [memory.unwrap_or_else(memory::default_budget), spill, TURNS as u64, requests.max(PLACES_MIN) as u64];
        Arc::new(Self {
            pools: capacities.map(Pool::new),
            limiters: Cache::new(LIMITERS_MAX),
            counts: Mutex::default(),
        })
    }

    /// The value of `limits.memory`.
    pub fn memory(&self) -> u64 {
        self.pool(Resource::Memory).capacity()
    }

    /// True if at most half of `limits.memory` would be in use with this many more bytes.
    pub fn has_spare_memory(&self, bytes: u64) -> bool {
        let memory = self.pool(Resource::Memory);
        memory.used() + bytes <= memory.capacity() / 2
    }

    /// The memory for the further connections of large transfers, whoever has asked for these. There is none once a quarter of
    /// `limits.memory` is in use, so that they never make a client wait, or get small pieces.
    pub fn memory_for_parallel_transfers(&self) -> SpareMemory {
        let memory = self.pool(Resource::Memory).clone();
        let caller: Arc<str> = "(parallel transfers)".into();
        SpareMemory::new(move |bytes| {
            let is_spare = memory.used() + bytes <= memory.capacity() / 4;
            let charge = is_spare.then(|| memory.try_take(&caller, Class::List, bytes))??;
            Some(Box::new(charge) as Lease)
        })
    }

    fn pool(&self, resource: Resource) -> &Arc<Pool> {
        &self.pools[resource as usize]
    }

    fn limiter(&self, caller: &Arc<str>, rate: Rate) -> Arc<RateLimiter> {
        let Ok(limiter) = self.limiters.get_or_insert_with(&(caller.clone(), rate), || {
            let refill = (rate.requests * REFILL_MS).div_ceil(rate.period_ms);
            let interval = Duration::from_millis(rate.period_ms * refill / rate.requests);
            let [burst, refill] = [rate.requests, refill].map(|count| usize::try_from(count).unwrap_or(usize::MAX));
            let limiter = RateLimiter::builder().max(burst).initial(burst).refill(refill).interval(interval).build();
            Ok::<_, std::convert::Infallible>(Arc::new(limiter))
        });
        limiter
    }
}
