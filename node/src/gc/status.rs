//! The mode, the delays and the queues of garbage collection, for operators.

use flotilla_metadata::{self as metadata, View};
use flotilla_proto::{
    admin::{Collection, Delays},
    wire::metadata::GcMode,
};

/// Maximum number of entries of a queue that are counted for one answer.
const COUNTED_MAX: usize = 10_000;

pub(crate) fn status(view: &View) -> Result<Collection, metadata::Error> {
    let (delays, gc) = view.gc()?;
    let (day_bytes, day_bytes_max) = view.breaker()?;
    let cluster = view.cluster()?;
    Ok(Collection {
        mode: mode_name(gc.mode()).to_owned(),
        breaker: gc.breaker,
        since_wall: gc.mode_wall,
        reason: gc.reason,
        mono: cluster.mono,
        day_bytes,
        day_bytes_max,
        suspects: cluster.suspects,
        delays: Delays {
            grace_ms: delays.grace_ms,
            promise_ms: delays.promise_ms,
            delete_ms: delays.delete_ms,
            sweep_ms: delays.sweep_ms,
            untagged_ms: delays.untagged_ms,
        },
        queues: view.queues(COUNTED_MAX)?,
    })
}

pub(crate) fn mode_name(mode: GcMode) -> &'static str {
    match mode {
        GcMode::On => "on",
        GcMode::Paused => "paused",
        GcMode::Verify => "verify",
    }
}
