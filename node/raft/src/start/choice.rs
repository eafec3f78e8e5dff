//! Chooses the node whose data is converted.
//!
//! All voters must answer in this version, so the old cluster has ended, and their logs no longer change. The best log among those
//! of a majority has every committed entry, as in an election. Each node sees all voters, so all choose the same one.

use crate::{
    quorum,
    types::{Membership, log_id_from_wire},
};
use flotilla_proto::wire::cluster as wire;
use std::{cmp::Reverse, collections::BTreeMap};

/// Next step of a node with data of format 1.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    Convert,
    /// Another node has converted its data, and leads.
    Join,
    Wait(String),
}

/// `own` is this node's log with its members, unless that is damaged. `answers` are those of the other nodes, by address.
pub(crate) fn choose(
    cluster_id: &str,
    own: Option<(wire::Unconverted, &Membership)>,
    answers: &BTreeMap<String, wire::DiscoverResponse>,
) -> Choice {
    let ours = || answers.iter().filter(|(_, answer)| answer.cluster_id.as_deref() == Some(cluster_id));
    let converted = || ours().filter(|(_, answer)| answer.data_format > 1);
    if converted().any(|(_, answer)| answer.leader == Some(answer.node_id)) {
        return Choice::Join;
    }
    let old: Vec<&str> = ours().filter(|(_, answer)| answer.data_format == 0).map(|(at, _)| at.as_str()).collect();
    if !old.is_empty() {
        return Choice::Wait(format!("stop the old version at {}, and start this one there", old.join(", ")));
    }
    // A node that has converted its data is the only member, or has joined one that was.
    if let Some((address, _)) = converted().next() {
        return Choice::Wait(format!(
            "the node at {address} has the new format, but no leader yet; if it has joined the old version as a new node, start it \
             with an empty data directory"
        ));
    }
    let Some((own, members)) = own else {
        return Choice::Wait("waiting for another node to convert its data".to_owned());
    };
    let logs: Vec<wire::Unconverted> = ours().filter_map(|(_, answer)| answer.unconverted).chain([own]).collect();
    let has_log = |id: &u64| logs.iter().any(|log| log.node_id == *id && log.last_log.is_some());
    let is_empty = |answer: &wire::DiscoverResponse| answer.data_format > 0 && answer.cluster_id.is_none();
    let silent = members.voter_ids().filter(|id| logs.iter().all(|log| log.node_id != *id));
    let addresses = silent.filter_map(|id| Some(members.get_node(&id)?.address.as_str()));
    let absent: Vec<&str> = addresses.filter(|address| !answers.get(*address).is_some_and(is_empty)).collect();
    if !absent.is_empty() {
        let absent = absent.join(", ");
        return Choice::Wait(format!(
            "start this version at {absent}; with an empty data directory if the disk is lost"
        ));
    }
    if !quorum::has_quorum(members, |id| has_log(&id)) {
        return Choice::Wait(
            "most voters lack their data, so pushes could be lost: start them with their disks".to_owned(),
        );
    }
    let best = logs.iter().max_by_key(|log| (log.last_log.as_ref().map(log_id_from_wire), Reverse(log.node_id)));
    match best.filter(|best| best.node_id != own.node_id) {
        Some(best) => Choice::Wait(format!("waiting for node {} to convert its data", best.node_id)),
        None => Choice::Convert,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{DiskId, NodeInfo};

    fn log(node_id: u64, term: u64, index: u64) -> wire::Unconverted {
        wire::Unconverted { node_id, last_log: Some(wire::LogId { term, node_id: 1, index }) }
    }

    fn node(data_format: u32, unconverted: Option<wire::Unconverted>) -> Option<wire::DiscoverResponse> {
        Some(wire::DiscoverResponse { cluster_id: Some("c".into()), data_format, unconverted, ..Default::default() })
    }

    #[test]
    fn only_the_best_log_of_a_stopped_cluster_is_converted() {
        let info =
            |id: u64| (id, NodeInfo { address: format!("n{id}"), name: String::new(), disk_id: DiskId::default() });
        let members = Membership::new(vec![[1, 2, 3].into()], BTreeMap::from([1, 2, 3].map(info))).unwrap();
        let waits = |id, term, index| node(1, Some(log(id, term, index)));
        let empty = || node(3, None).map(|answer| wire::DiscoverResponse { cluster_id: None, ..answer });
        let damaged = || node(1, Some(wire::Unconverted { node_id: 3, last_log: None }));
        let leads =
            |format| node(format, None).map(|answer| wire::DiscoverResponse { node_id: 1, leader: Some(1), ..answer });
        for (first, third, expected) in [
            (waits(1, 2, 8), waits(3, 2, 9), "Convert"),
            (waits(1, 1, 50), empty(), "Convert"),
            (waits(1, 1, 50), damaged(), "Convert"),
            (waits(1, 2, 9), waits(3, 2, 9), "waiting for node 1"),
            (waits(1, 2, 8), waits(3, 3, 5), "waiting for node 3"),
            (waits(1, 2, 8), None, "start this version at n3"),
            (waits(1, 2, 8), node(1, None), "start this version at n3"),
            (leads(0), waits(3, 2, 8), "stop the old version at n1"),
            (empty(), damaged(), "most voters lack their data"),
            (node(3, None), waits(3, 2, 8), "no leader yet"),
            (leads(3), None, "Join"),
        ] {
            let answers = [("n1", first), ("n3", third)].into_iter();
            let answers = answers.filter_map(|(address, answer)| Some((address.to_owned(), answer?))).collect();
            let choice = format!("{:?}", choose("c", Some((log(2, 2, 9), &members)), &answers));
            assert!(choice.contains(expected), "{expected}: {choice}");
        }
    }
}
