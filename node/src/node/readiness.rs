//! Decides if load balancers should send requests to this node, that is, if it will probably serve the next ones.
//!
//! A node is ready if it recently read through the leader. A node that cannot read becomes unready if others can, or if it may be
//! cut off from all of them. If the others run but cannot read either, or have stopped, becoming unready would not help: the node
//! keeps serving reads by digest.

use crate::{lifecycle::Readiness, raft::Health};
use std::time::Duration;

/// Time between two decisions.
pub(super) const INTERVAL: Duration = Duration::from_millis(250);

/// A node is ready while its last read is younger than this.
const FRESH: Duration = Duration::from_millis(1200);

/// A node cannot read if its last read is at least this old. An election takes less time.
pub(super) const STALE: Duration = Duration::from_secs(2);

/// True if the next read is due.
pub(super) fn is_due(health: &Health) -> bool {
    health.unread_for >= FRESH / 2
}

/// New readiness; `None`: unchanged.
pub(super) fn decide(health: &Health) -> Option<Readiness> {
    let unready = |reason: &str| Some(Readiness::Unready(reason.to_owned()));
    match health {
        Health { others_serve: true, is_cut_off: true, .. } => unready("no other node reaches this one"),
        Health { others_serve: true, stalled_for, .. } if *stalled_for >= STALE => unready("the disk does not answer"),
        Health { unread_for, .. } if *unread_for < FRESH => Some(Readiness::Ready),
        Health { unread_for, .. } if *unread_for < STALE => None,
        Health { others_serve: true, .. } => unready("cannot reach the leader, but other nodes can"),
        Health { hears_nobody: true, .. } => unready("no majority: no other node answers"),
        _ => Some(Readiness::Degraded),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_steps_aside_only_for_others_that_serve_or_when_it_may_be_alone() {
        let well = Health { others_serve: true, ..Health::default() };
        let unread = |seconds: u64, health: Health| Health { unread_for: Duration::from_secs(seconds), ..health };
        assert_eq!(decide(&well), Some(Readiness::Ready));
        assert_eq!(decide(&Health::default()), Some(Readiness::Ready), "alone");
        let election = Health { unread_for: Duration::from_millis(1500), ..well };
        assert_eq!(decide(&election), None, "an election does not make a node unready");
        assert_eq!(decide(&unread(4, Health::default())), Some(Readiness::Degraded), "the others have stopped");
        let hung = Health { stalled_for: Duration::from_secs(3), ..well };
        let silent = Health { hears_nobody: true, ..Health::default() };
        for health in [unread(4, well), unread(4, silent), hung, Health { is_cut_off: true, ..well }] {
            assert!(!decide(&health).expect("decided").is_ready(), "{health:?}");
        }
    }
}
