//! A limit for the bandwidth of background work.

use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// Limit for the bytes per second of several tasks together.
pub struct Rate {
    per_second: Option<u64>,
    next: Mutex<Instant>,
    paid: AtomicU64,
}

impl Rate {
    pub fn new(per_second: Option<u64>) -> Self {
        Self { per_second, next: Mutex::new(Instant::now()), paid: AtomicU64::new(0) }
    }

    /// `None` without a limit.
    pub fn per_second(&self) -> Option<u64> {
        self.per_second
    }

    /// Waits until the rate allows the next read after one of `bytes`.
    pub async fn pay(&self, bytes: u64) {
        self.paid.fetch_add(bytes, Ordering::Relaxed);
        if let Some(per_second) = self.per_second {
            let takes = Duration::from_secs_f64(bytes as f64 / per_second.max(1) as f64);
            let until = {
                let mut next = self.next.lock();
                *next = (*next).max(Instant::now()) + takes;
                *next
            };
            sleep_until(until).await;
        }
    }

    /// All bytes so far, including those whose wait has not ended.
    pub fn paid(&self) -> u64 {
        self.paid.load(Ordering::Relaxed)
    }
}
