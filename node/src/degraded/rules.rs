//! Decides if a node without a leader serves pulls. `docs/outages.md` has these rules as a table, and `model` checks them.

use flotilla_raft::Soundness;
use std::time::Duration;

/// Time between two heartbeats of a leader while a member does not follow it.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// Time without a sign of a leader after which there is none. It covers an election between two heartbeats.
pub(crate) const QUIET: Duration = Duration::from_secs(6);
/// Time for which a reading of the store counts.
pub(super) const VALID: Duration = Duration::from_secs(7);
/// Time for which a node stays in service while it waits for its first reading.
pub(super) const FIRST_READING: Duration = Duration::from_secs(2);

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
    /// The last reading of each store.
    pub(super) primary: Option<Reading>,
    pub(super) secondary: Option<Reading>,
    /// True if the node has read the newer entries of all sources that answer.
    pub(super) has_caught_up: bool,
}

/// Content of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Reading {
    /// Time since the reading began.
    pub(super) age: Duration,
    /// True if the marker names another cluster.
    pub(super) is_foreign: bool,
    /// True if the heartbeat says that this node is no longer a member.
    pub(super) is_removed: bool,
    /// True if the store shows changes that this node cannot get.
    pub(super) is_ahead: bool,
    /// True if a leader would write heartbeats to this store. A second store gets them once the cluster has recorded it.
    pub(super) gets_heartbeats: bool,
    /// True if a heartbeat has arrived since this node lost its leader.
    pub(super) has_changed: bool,
    /// Time for which none has arrived.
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

    if let Some(reason) = lasting_objection(&facts) {
        return StepAside(reason);
    }

    let is_settled = facts.alone_for >= QUIET && facts.has_caught_up;
    let valid = || facts.readings().filter(Reading::is_valid);
    if valid().next().is_none() {
        let awaits_first_reading = facts.readings().next().is_none() && facts.alone_for < FIRST_READING;
        if facts.majority_is_silent && !awaits_first_reading {
            return StepAside("no quorum, and the blob store is unreachable");
        }
        return if is_settled { Serve } else { Wait };
    }

    // The leader may reach only one store. So a heartbeat in either counts, and silence only counts in all that answer.
    if facts.has_heartbeat() {
        return StepAside(
            "cannot reach the leader, which serves elsewhere: check the cluster port and its certificates",
        );
    }
    if facts.majority_is_silent && !valid().any(|reading| reading.gets_heartbeats) {
        return StepAside("no quorum, and no store that answers can tell if a leader serves");
    }

    // The start compares the disk with the primary if that answers. The comparison with the secondary is part of catching up.
    let awaits_disk_check = facts.disk != Soundness::Sound && facts.has_primary();
    if valid().all(|reading| reading.is_quiet()) && is_settled && !awaits_disk_check { Serve } else { Wait }
}

/// A finding that stays true when its store stops answering.
fn lasting_objection(facts: &Facts) -> Option<&'static str> {
    // A secondary of another cluster is only a mistake in the configuration.
    if facts.primary.is_some_and(|primary| primary.is_foreign) {
        return Some("the blob store now belongs to another cluster");
    }
    if facts.readings().any(|reading| reading.is_removed) {
        return Some("this node was removed from the cluster");
    }

    // A damaged archive in the secondary does no harm while the primary has the changes.
    let is_behind_primary = facts.primary.is_some_and(|primary| primary.is_ahead);
    let is_behind_secondary = facts.secondary.is_some_and(|secondary| secondary.is_ahead) && !facts.has_primary();
    (is_behind_primary || is_behind_secondary).then_some(
        "no quorum, and this node cannot catch up from the metadata backup: see its log, and start another node",
    )
}

impl Facts {
    pub(super) fn has_heartbeat(&self) -> bool {
        self.readings().any(|reading| reading.is_valid() && reading.has_changed && !reading.is_quiet())
    }

    fn readings(&self) -> impl Iterator<Item = Reading> {
        self.primary.into_iter().chain(self.secondary)
    }

    fn has_primary(&self) -> bool {
        self.primary.as_ref().is_some_and(Reading::is_valid)
    }
}

impl Reading {
    pub(super) fn is_valid(&self) -> bool {
        self.age < VALID
    }

    fn is_quiet(&self) -> bool {
        self.unchanged_for >= QUIET
    }
}
