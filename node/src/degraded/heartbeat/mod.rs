//! The leader's sign of life in each store, for members that cannot reach it. `writer` has the leader's side, `reader` the other.
//!
//! Below the archive's prefix, there are two kinds of objects. Their numbers count down, so a listing begins with the newest.
//!
//! - An *announcement*, `heartbeat/index/<name>`, has the membership (the message `Beacon`). A healthy cluster writes one for each
//!   term and each change of this content, and nothing else.
//! - A *pulse*, `heartbeat/<name>/<number>`, follows every 2 s while a member is missing, and replaces the one before it.
//!
//! In a versioned bucket, a listing has to pass a marker for each deleted object. So the pulses move to the folder of a new
//! announcement every 15 minutes, and nobody lists the old folders again.

mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub(super) use reader::{HeartbeatReader, READ_WAIT};

use crate::backup::format::Place;
use flotilla_metadata::{self as metadata, View};

/// The prefixes of the heartbeats of one cluster.
#[derive(Clone)]
struct Folders(Place);

impl Folders {
    fn announcements(&self) -> String {
        format!("{}heartbeat/index/", self.0.prefix())
    }

    fn pulses_of(&self, announcement: &str) -> Option<String> {
        let name = announcement.strip_prefix(&self.announcements())?;
        Some(format!("{}heartbeat/{name}/", self.0.prefix()))
    }
}

/// The field of an announcement: `None` without any record about access, false with only robots or logins, and true with a policy.
/// A node with a lower value than the leader would let in callers that the cluster refuses.
pub(super) fn has_policy(view: &View) -> Result<Option<bool>, metadata::Error> {
    Ok(view.cluster()?.access.map(|access| access.policy_version > 0))
}
