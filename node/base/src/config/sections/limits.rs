//! Section `limits`.

use crate::config::{Room, key::section, load::Loader};
use std::time::Duration;

section! {
    /// Section `limits`: resources of this node that clients may use.
    #[derive(Clone, Copy, Debug)]
    pub struct Limits {
        /// Maximum number of open client connections per node. Additional connections receive status 503 and are
        /// closed.
        connections: usize = "limits.connections", "20000";
        /// Maximum number of concurrent requests per node. Additional requests receive status 503.
        requests: usize = "limits.requests", "4096";
        /// Memory available for uploads and downloads, which is [shared fairly among clients](scaling.md). The minimum
        /// is `32MiB`. Defaults to at most half of the cgroup memory limit, or to `512MiB` if there is no such limit.
        memory: Option<Room> = "limits.memory";
        /// Disk space in the data directory for buffering uploads before they are written to an object store. The
        /// minimum is `256MiB`.
        spill: Room = "limits.spill", "2GiB";
        /// Timeout for stalled transfers. A client that sends or receives less than 1 KiB of a request or response body
        /// in this time is disconnected.
        body_progress: Duration = "limits.bodyprogress", "60s";
        /// How long an idle connection stays open. Set it higher than your load balancer's idle timeout, or some
        /// requests through the load balancer will fail.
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
