//! Decides if a node without a leader serves pulls. `docs/outages.md` has these rules as a table, and `model` checks them.

use crate::raft::Soundness;
use std::time::Duration;

/// Time between two beacons of a leader while a member does not follow it.
pub(super) const BEACON: Duration = Duration::from_secs(2);
/// Time without a sign of a leader after which there is none. It covers an election between two beacons.
pub(crate) const QUIET: Duration = Duration::from_secs(6);
/// Time for which a reading of the store counts.
pub(super) const VALID: Duration = Duration::from_secs(7);
/// Time for which a node stays in service while it waits for its first reading.
const FIRST_READING: Duration = Duration::from_secs(2);

/// Knowledge of a node without a leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    pub(super) disk: Soundness,
    /// True if a member that answers follows a leader.
    pub(super) others_serve: bool,
    /// Time since that was last true, or since this node lost its leader.
    pub(super) alone_for: Duration,
    /// True if the voters that do not answer could elect a leader.
    pub(super) majority_is_silent: bool,
    /// The last reading of the store, and the time since it began.
    pub(super) reading: Option<(Reading, Duration)>,
    /// True if the node has read the newer entries of all sources that answer.
    pub(super) has_caught_up: bool,
}

/// Content of the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Reading {
    /// True if the marker names another cluster.
    pub(super) is_foreign: bool,
    /// True if the beacon says that this node is no longer a member.
    pub(super) is_removed: bool,
    /// True if the store shows changes that this node cannot get.
    pub(super) is_ahead: bool,
    /// True if every voter would write beacons as the leader.
    pub(super) has_beacons: bool,
    /// True if the beacon has changed since this node lost its leader.
    pub(super) has_changed: bool,
    /// Time for which the beacon has been the same.
    pub(super) unchanged_for: Duration,
}

/// Behaviour of a node without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Verdict {
    /// It serves pulls.
    Serve,
    /// It does not know yet. Requests for tags wait.
    Wait,
    /// It leaves the load balancer, for this reason.
    StepAside(&'static str),
}

pub(super) fn decide(facts: Facts) -> Verdict {
    use Verdict::{Serve, StepAside, Wait};
    if facts.disk == Soundness::Doubted {
        return StepAside("the metadata of this node may not be that of the cluster: see flotillactl status");
    }
    if facts.others_serve {
        return StepAside("cannot reach the leader, but other nodes can");
    }
    let is_settled = facts.alone_for >= QUIET && facts.has_caught_up;
    match facts.reading {
        // These three stay true when the store stops answering.
        Some((Reading { is_foreign: true, .. }, _)) => StepAside("the blob store now belongs to another cluster"),
        Some((Reading { is_removed: true, .. }, _)) => StepAside("this node was removed from the cluster"),
        Some((Reading { is_ahead: true, .. }, _)) => StepAside(
            "no majority, and this node cannot catch up from the archive: see its log, and start another node",
        ),
        Some((reading, age)) if age < VALID => {
            let is_quiet = reading.unchanged_for >= QUIET;
            if reading.has_changed && !is_quiet {
                StepAside(
                    "cannot reach the leader, which serves elsewhere: check the cluster port and its certificates",
                )
            } else if facts.majority_is_silent && !reading.has_beacons {
                StepAside("no majority answers, and the store cannot tell if a leader of an older version serves")
            } else if is_quiet && is_settled && facts.disk == Soundness::Sound {
                Serve
            } else {
                Wait
            }
        }
        None if facts.alone_for < FIRST_READING => Wait,
        _ if facts.majority_is_silent => StepAside("no majority answers, and neither does the blob store"),
        _ if is_settled => Serve,
        _ => Wait,
    }
}
