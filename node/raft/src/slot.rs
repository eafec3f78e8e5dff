//! A shared value that can be replaced.

use parking_lot::Mutex;
use std::sync::Arc;

/// Optional value that can be replaced at any time.
pub(crate) struct Slot<T>(Mutex<Option<Arc<T>>>);

impl<T> Default for Slot<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Slot<T> {
    /// Current value.
    pub(crate) fn get(&self) -> Option<Arc<T>> {
        self.0.lock().clone()
    }

    /// Replaces the value.
    pub(crate) fn store(&self, new: Option<Arc<T>>) {
        *self.0.lock() = new;
    }
}
