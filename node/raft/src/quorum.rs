//! Questions about a membership. During a change of the voters, a quorum needs a majority of the old and of the new ones.

use super::types::{Membership, StoredMembership};
use flotilla_proto::admin::Remedy;
use flotilla_proto::metadata::NODE_ID_BASE;
use std::collections::BTreeSet;

/// True if `count` of `all` nodes are more than half of them.
pub(crate) fn is_majority(count: usize, all: usize) -> bool {
    count * 2 > all
}

/// True if the nodes for which `counts` returns true are a majority of `voters`.
pub(crate) fn has_majority(voters: &BTreeSet<u64>, counts: impl Fn(u64) -> bool) -> bool {
    is_majority(voters.iter().filter(|id| counts(**id)).count(), voters.len())
}

/// True if the nodes for which `counts` returns true are a quorum.
pub(crate) fn has_quorum(members: &Membership, counts: impl Fn(u64) -> bool) -> bool {
    members.get_joint_config().iter().all(|voters| has_majority(voters, &counts))
}

/// The remedies for [`no_majority`].
pub(crate) const WITHOUT_MAJORITY: [Remedy; 2] = [Remedy::StartNodes, Remedy::Recover];

/// Names the voters that are missing for a majority. `None` if a majority `answers`.
pub(crate) fn no_majority(membership: &Membership, answers: impl Fn(u64) -> bool) -> Option<String> {
    if has_quorum(membership, &answers) {
        return None;
    }
    let silent = membership.voter_ids().filter(|id| !answers(*id));
    let address = |id| membership.get_node(&id).map_or("", |info| info.address.as_str());
    let silent: Vec<String> = silent.map(|id| format!("node {id} ({})", address(id))).collect();
    let advice = match silent.len() {
        1 => "is unreachable: restart it; if its disk is lost",
        _ => "are unreachable: restart them; if their disks are lost",
    };
    Some(format!("no quorum: {} {advice}, see flotilla recover", silent.join(" and ")))
}

/// True if `node_id` is the only voter.
pub(crate) fn is_sole_voter(membership: &StoredMembership, node_id: u64) -> bool {
    let configs = membership.membership().get_joint_config();
    matches!(configs.as_slice(), [voters] if voters.len() == 1 && voters.contains(&node_id))
}

/// True if `node` was removed before this membership, which must be committed. An id that is newer than the membership may belong
/// to a node that was added after it.
pub(crate) fn was_removed(members: &StoredMembership, node: u64) -> bool {
    let decided = members.log_id().map(|id| id.index);
    members.membership().get_node(&node).is_none()
        && decided.is_some_and(|decided| node <= NODE_ID_BASE.saturating_add(decided))
}
