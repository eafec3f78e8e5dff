//! Search for running nodes of the old cluster.

use super::Survivor;
use crate::{
    error::Error,
    net::{link::Link, names, peers::Peers, tls::Tls},
    quorum::is_majority,
};
use flotilla_proto::wire::cluster as wire;
use futures_util::future::join_all;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time in which running nodes would elect a leader, if they could.
const ELECTION_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);

impl Survivor {
    /// Reason why the old cluster can continue without a recovery. `None` if it has lost its quorum. Asks all members and
    /// `cluster.peers`. While any of them answers, it waits for an election.
    pub async fn find_quorum(&self) -> Result<Option<String>, Error> {
        let Some(cluster) = &self.cluster else { return Ok(None) };
        let tls = cluster.tls.as_ref().map(Tls::load).transpose()?;
        let peers = Peers::new(Link::default(), tls, tokio::runtime::Handle::current());
        let listed = names::peers(Some(cluster)).await;
        let mut addresses: BTreeSet<&String> = self.found.members.values().chain(&listed).collect();
        addresses.remove(&cluster.advertise);
        let request = wire::DiscoverRequest {
            cluster_name: cluster.name.clone(),
            disk_id: self.identity.get().disk_id.to_bytes(),
            address: cluster.advertise.clone(),
        };
        let (peers, request, deadline) = (&peers, &request, Instant::now() + ELECTION_MAX);
        loop {
            let answers = join_all(addresses.iter().map(|address| async move {
                let mut client = peers.join(address).ok()?;
                let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.discover(request.clone())).await.ok()?.ok()?;
                Some((*address, answer.into_inner()))
            }));
            let mut answers = answers.await.into_iter().flatten().collect::<Vec<_>>();
            answers.retain(|(_, answer)| answer.cluster_id.as_ref() == Some(&self.found.cluster_id));
            if let Some((address, _)) = answers.iter().find(|(_, answer)| answer.leader.is_some()) {
                return Ok(Some(format!("the node at {address} has a leader")));
            }
            if answers.is_empty() || Instant::now() >= deadline {
                let running = answers
                    .iter()
                    .filter_map(|(_, answer)| answer.initialized.then_some(answer.node_id).or(answer.waiting_voter));
                return Ok(quorum(&self.found.voters, &running.chain([self.found.node_id]).collect()));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Reason to start this node again, if the `running` nodes, which include it, are a quorum.
fn quorum(voters: &[BTreeSet<u64>], running: &BTreeSet<u64>) -> Option<String> {
    let (count, last) = (|set: &BTreeSet<u64>| set.intersection(running).count(), voters.last()?);
    let is_quorum = voters.iter().all(|set| is_majority(count(set), set.len()));
    is_quorum.then(|| format!("with this node, {} of {} voters run: start it again", count(last), last.len()))
}

#[cfg(test)]
mod tests {
    use super::quorum;

    #[test]
    fn during_a_change_a_quorum_needs_a_majority_of_both_sets() {
        assert!(quorum(&[[1, 2].into(), [1, 2, 3].into()], &[1, 3].into()).is_none());
        assert!(quorum(&[[1, 2, 3].into(), [1, 2, 4].into()], &[1, 2].into()).is_some());
    }
}
