//! Raises the feature level of the cluster without an operator.
//!
//! Below [`MINIMUM_LEVEL`], a node serves no client and proposes none of their changes; only Raft's own upkeep goes on. So every node
//! tries to get the cluster there. A quorum suffices, because a lost disk must not block an upgrade. A member that is too old for
//! that level stops the attempt while it answers. If it returns afterwards, it refuses the entry (`validate`) and exits.

use super::{Replica, barrier::Barrier, compare, propose, propose::Proposer};
use crate::{quorum, types::StoredMembership};
use flotilla_base::telemetry::Throttle;
use flotilla_metadata::Command;
use flotilla_proto::{
    metadata::{FULL_ACCESS_LEVELS, MINIMUM_LEVEL, PREVIOUS_RELEASE, supported_level},
    wire::{cluster::CompareResponse, metadata as meta},
};
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// Pause between two attempts to reach the minimum.
const POLL: Duration = Duration::from_millis(20);
/// Longest wait for the leader in one attempt.
const ATTEMPT_MAX: Duration = Duration::from_secs(2);
/// Time after the start of Raft in which a silent member may still tell its version.
const WAIT_FOR_ALL: Duration = Duration::from_secs(2);

/// The members of a cluster, with the recent answers of the other nodes. In these, `feature_level` is the highest supported one.
pub(crate) struct SupportedLevels {
    pub me: u64,
    pub membership: StoredMembership,
    pub answers: BTreeMap<u64, CompareResponse>,
}

impl SupportedLevels {
    pub(crate) fn of(replica: &Replica) -> Self {
        let membership = (*replica.raft.server_metrics().borrow_watched().membership_config).clone();
        let recent = |id: u64| Some((id, replica.agreement.last(id).filter(|(age, _)| *age < compare::LATELY)?.1));
        let answers = compare::others(&replica.me, &membership).into_keys().filter_map(recent).collect();
        Self { me: replica.me.node_id, membership, answers }
    }

    /// The reason why this node must stay out of Raft, if a member is too old. `level` is the feature level of this node's state.
    pub(crate) fn old_member_reason(&self, level: u32) -> Option<String> {
        // From the minimum on, the old member is the one that has to stay out.
        let known_level = self.answers.values().map(|answer| answer.cluster_level).fold(level, u32::max);
        if known_level >= MINIMUM_LEVEL {
            return None;
        }

        let (id, answer) = self.answers.iter().find(|(_, answer)| answer.feature_level < MINIMUM_LEVEL)?;
        let address = &self.membership.membership().get_node(id)?.address;
        Some(format!(
            "node {id} ({address}) runs version {}, which is too old for a rolling upgrade: upgrade to {PREVIOUS_RELEASE} \
             first, or stop all nodes and start this version on them; see docs/upgrading.md",
            answer.version
        ))
    }

    fn has_answered(&self, id: u64) -> bool {
        id == self.me || self.answers.contains_key(&id)
    }

    fn have_all_answered(&self) -> bool {
        self.membership.nodes().all(|(id, _)| self.has_answered(*id))
    }

    /// Highest level that this node and all that have answered support.
    fn common_level(&self) -> u32 {
        self.answers.values().map(|answer| answer.feature_level).fold(supported_level(), u32::min)
    }

    /// The level to propose for a cluster below the minimum. `None` while too few members are known to support it.
    fn level_to_propose(&self, is_new_cluster: bool, waits_for_all: bool) -> Option<u32> {
        let has_quorum = quorum::has_quorum(self.membership.membership(), |id| self.has_answered(id));
        let have_enough_answered = if waits_for_all { self.have_all_answered() } else { has_quorum };
        if !have_enough_answered || self.common_level() < MINIMUM_LEVEL {
            return None;
        }

        // A new cluster has no release to go back to, and must not get the full access that users had at the earlier levels.
        Some(if is_new_cluster { self.common_level() } else { MINIMUM_LEVEL })
    }
}

fn cluster(replica: &Replica) -> Option<meta::Cluster> {
    replica.state.view().and_then(|view| view.cluster()).ok()
}

/// Returns when the state of this node has the minimum level, and sets `Replica::has_minimum_level`.
pub(crate) async fn reach_minimum(replica: &Replica, barrier: &Arc<Barrier>, proposer: &Proposer) {
    let warnings = Throttle::default();
    while cluster(replica).is_none_or(|cluster| cluster.feature_level < MINIMUM_LEVEL) {
        let deadline = Instant::now() + ATTEMPT_MAX;
        // A node that is still replaying the log would take any cluster for a new one.
        if barrier.pass(deadline).await.is_ok()
            && let Some(level) = next_level(replica)
        {
            match proposer.propose(None, Command::RaiseFeatureLevel(meta::RaiseFeatureLevel { level }), deadline).await
            {
                Ok(_) => tracing::info!("the cluster uses feature level {level} from now on"),
                Err(error) => {
                    warnings.warn(|| format!("cannot raise the feature level to {level}, will retry: {error}"))
                }
            }
        }
        sleep(POLL).await;
    }
    _ = replica.has_minimum_level.set(());
}

fn next_level(replica: &Replica) -> Option<u32> {
    let cluster = cluster(replica).filter(|cluster| cluster.feature_level < MINIMUM_LEVEL)?;
    // Every release has recorded the blob store before it served a client.
    let is_new_cluster = cluster.store.is_none();
    let level = SupportedLevels::of(replica).level_to_propose(is_new_cluster, replica.elapsed() < WAIT_FOR_ALL)?;
    Some(level.min(replica.options.first_level_max))
}

/// On the leader, for `cluster.autoupgrade`: raises the level to the highest one that all members support.
pub(crate) async fn upgrade_automatically(replica: &Replica) {
    let supported = SupportedLevels::of(replica);
    let level = supported.common_level();
    let is_higher = cluster(replica).is_some_and(|cluster| (MINIMUM_LEVEL..level).contains(&cluster.feature_level));
    if !is_higher || !supported.have_all_answered() || upgrade_awaits_policy(replica) {
        return;
    }

    match propose::write_command(replica, Command::RaiseFeatureLevel(meta::RaiseFeatureLevel { level })).await {
        Ok(Some(_)) => tracing::info!("all nodes support feature level {level}: the cluster uses it from now on"),
        Ok(None) => {}
        Err(error) => tracing::warn!(%error, "the feature level could not be raised; it will be tried again"),
    }
}

/// True if the users have full access only by the default of an earlier release, which the next feature level ends.
pub(crate) fn upgrade_awaits_policy(replica: &Replica) -> bool {
    let cluster = cluster(replica).unwrap_or_default();
    let has_policy = cluster.access.is_some_and(|access| access.policy_version > 0);
    replica.options.upgrade_needs_policy && !has_policy && FULL_ACCESS_LEVELS.contains(&cluster.feature_level)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Membership, NodeInfo};

    /// Three voters, as node 1 sees them. Each other one supports a level, or is silent.
    fn three_voters(supported: [Option<u32>; 2]) -> SupportedLevels {
        let info =
            |id| (id, NodeInfo { address: format!("n{id}:1"), name: String::new(), disk_id: Default::default() });
        let membership = Membership::new(vec![[1, 2, 3].into()], BTreeMap::from([1, 2, 3].map(info))).unwrap();
        let answer = |(id, level): (u64, Option<u32>)| {
            Some((id, CompareResponse { feature_level: level?, version: "0.3.0".to_owned(), ..Default::default() }))
        };
        let answers = (2..).zip(supported).filter_map(answer).collect();
        SupportedLevels { me: 1, membership: StoredMembership::new(None, membership), answers }
    }

    #[test]
    fn a_quorum_raises_old_data_to_the_minimum_and_a_new_cluster_to_the_newest_level() {
        let (old, previous, this) = (Some(MINIMUM_LEVEL - 1), Some(MINIMUM_LEVEL), Some(supported_level()));
        for (case, is_new, levels, waits_for_all, expected) in [
            ("old data", false, [this, this], true, previous),
            ("rolling upgrade", false, [previous, previous], true, previous),
            ("new cluster", true, [this, this], true, this),
            ("new cluster of two releases", true, [this, previous], true, previous),
            ("member that may be starting", false, [this, None], true, None),
            ("lost member", false, [this, None], false, previous),
            ("no quorum", false, [None, None], false, None),
            ("old member", false, [this, old], false, None),
        ] {
            assert_eq!(three_voters(levels).level_to_propose(is_new, waits_for_all), expected, "{case}");
        }
    }

    #[test]
    fn an_old_member_is_named_until_the_cluster_has_the_minimum() {
        let mut supported = three_voters([Some(supported_level()), Some(MINIMUM_LEVEL - 1)]);
        assert!(
            supported.old_member_reason(6).unwrap().starts_with("node 3 (n3:1) runs version 0.3.0, which is too old")
        );
        assert_eq!(supported.old_member_reason(MINIMUM_LEVEL), None);

        supported.answers.get_mut(&2).unwrap().cluster_level = MINIMUM_LEVEL;
        assert_eq!(supported.old_member_reason(6), None, "this node only lags");
    }
}
