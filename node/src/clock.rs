//! The only access to the wall clock. Deadlines use `tokio::time::Instant`. The state machine decides by replicated monotonic
//! time, never by the wall clock.

pub(crate) use flotilla_metadata::clock::{millis, rfc3339, wall_ms};
