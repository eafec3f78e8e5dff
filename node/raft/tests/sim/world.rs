//! Data that the nodes and clients of a simulation share with `cluster`.

use crate::{bug::Bug, history::History};
use parking_lot::{Mutex, MutexGuard};
use std::{
    hash::{DefaultHasher, Hasher as _},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

/// Shared data of a simulation.
pub struct World {
    /// The planted bug.
    pub bug: Option<Bug>,
    is_healing: AtomicBool,
    elapsed_ms: AtomicU64,
    history: Mutex<History>,
    trace: Mutex<DefaultHasher>,
}

impl World {
    /// Data of a new simulation.
    pub fn new(bug: Option<Bug>) -> Self {
        let (is_healing, elapsed_ms) = (AtomicBool::new(false), AtomicU64::new(0));
        Self { bug, is_healing, elapsed_ms, history: Mutex::default(), trace: Mutex::default() }
    }

    /// Ends the time of faults. Clients begin no new work.
    pub fn heal(&self) {
        self.is_healing.store(true, Ordering::Relaxed);
    }

    /// True if there are no more faults.
    pub fn is_healing(&self) -> bool {
        self.is_healing.load(Ordering::Relaxed)
    }

    /// Sets the simulated time.
    pub fn advance(&self, elapsed: Duration) {
        self.elapsed_ms.store(u64::try_from(elapsed.as_millis()).unwrap(), Ordering::Relaxed);
    }

    /// All changes and reads so far.
    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// Adds bytes to the hash over the run.
    pub fn trace(&self, bytes: &[u8]) {
        self.trace.lock().write(bytes);
    }

    /// Prints an event and adds it to the hash.
    pub fn note(&self, event: &str) {
        println!("{:6} ms  {event}", self.elapsed_ms.load(Ordering::Relaxed));
        self.trace(event.as_bytes());
    }

    /// Hash over the run so far.
    pub fn hash(&self) -> u64 {
        self.trace.lock().finish()
    }
}
