//! Section `limits`.

use crate::config::{Room, key::section, load::Loader};
use std::time::Duration;

section! {
    /// Section `limits`: resources of this node that clients may use.
    #[derive(Clone, Copy, Debug)]
    pub struct Limits {
        /// maximum number of open connections; further connections get status 503 and are closed
        connections: usize = "limits.connections", "20000";
        /// maximum number of concurrent requests; further requests get status 503
        requests: usize = "limits.requests", "4096";
        /// memory for the transfers of clients, which [callers share](scaling.md#fair-shares). At least 32MiB. By default up
        /// to half of the memory limit of the cgroup, and 512MiB without one
        memory: Option<Room> = "limits.memory";
        /// space in the data directory for uploads on their way to a bucket; at least 256MiB
        spill: Room = "limits.spill", "2GiB";
        /// a client that sends or receives less than 1 KiB of a body within this time is disconnected
        body_progress: Duration = "limits.bodyprogress", "60s";
        /// a connection without a request for this time is closed; use more than the idle timeout of your load balancer, or some
        /// of its requests fail
        idle: Duration = "limits.idle", "620s";
    }
}

impl Loader {
    pub(super) fn limits(&self) -> Limits {
        let limits = Limits::read(self);
        for (key, value) in [("limits.bodyprogress", limits.body_progress), ("limits.idle", limits.idle)] {
            if !(Duration::from_secs(1)..=Duration::from_secs(24 * 3600)).contains(&value) {
                self.mistake(key, "expected a duration from 1s to 24h", "write a duration, like `60s`");
            }
        }
        for (key, value, least) in [("limits.memory", limits.memory, 32), ("limits.spill", Some(limits.spill), 256)] {
            if value.is_some_and(|value| value.0 < least << 20) {
                self.mistake(key, format!("expected at least {least}MiB"), "write a size, like `1GiB`");
            }
        }
        limits
    }
}
