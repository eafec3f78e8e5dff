//! Reads and calls that work without a leader, and before Raft has started. The module `degraded` uses them.

use super::RaftStore;
use crate::{
    error::not_yet,
    handlers::ProofFinder,
    net::peers::Sealed,
    quorum,
    replica::{
        compare::{self, Agreement, LATELY},
        opened::{Opened, Soundness},
    },
    types::{StoredMembership, stored_membership_from_wire, stored_membership_to_wire},
};
use anyhow::Context as _;
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::wire::cluster::{self as wire, outage_client::OutageClient};
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::Instant;

/// The other members, as a node with metadata knows them now.
pub struct Members {
    /// Id of this node.
    pub me: u64,
    /// Recent answers of those with the same history, each with its age.
    pub answers: BTreeMap<u64, (Duration, wire::CompareResponse)>,
    membership: Arc<StoredMembership>,
}

impl Members {
    /// Ids of the other members.
    pub fn others(&self) -> impl Iterator<Item = u64> {
        self.membership.nodes().map(|(id, _)| *id).filter(|id| *id != self.me)
    }

    pub fn is_voter(&self, node: u64) -> bool {
        self.membership.voter_ids().any(|id| id == node)
    }

    /// True if this node and those that answer are a majority.
    pub fn majority_answers(&self) -> bool {
        quorum::has_quorum(self.membership.membership(), |id| self.is_present(id))
    }

    /// True if the members that do not answer are a majority.
    pub fn majority_is_silent(&self) -> bool {
        quorum::has_quorum(self.membership.membership(), |id| !self.is_present(id))
    }

    /// True if a leader has confirmed a read of another member within this time.
    pub fn another_has_read(&self, within: Duration) -> bool {
        self.answers.values().any(|(age, answer)| answer.serves && *age + LATELY <= within)
    }

    /// True if this node was removed before the committed membership `later`.
    pub fn was_removed_in(&self, later: &wire::StoredMembership) -> bool {
        stored_membership_from_wire(later).is_ok_and(|later| quorum::was_removed(&later, self.me))
    }

    /// True if the membership has changed since the one that this node knows.
    pub fn are_older_than(&self, other: &wire::StoredMembership) -> bool {
        self.membership.log_id().map(|id| id.index) < other.log_id.map(|id| id.index)
    }

    fn is_present(&self, node: u64) -> bool {
        node == self.me || self.answers.contains_key(&node)
    }
}

impl RaftStore {
    /// Asks the other members once, unless Raft runs and does that by itself.
    pub async fn ask_members(&self) {
        let (None, Some(opened)) = (self.host.parts(), self.host.opened.get()) else { return };
        let agreement = self.agreement();
        let others = compare::others(&opened.me, &opened.membership);
        let heard = compare::ask_all(&opened, &self.host.peers, agreement, &others).await;
        agreement.weigh(&opened.me, &opened.membership, &opened.state.position().history, &heard);
        agreement.note(&heard);
    }

    /// `None` until the metadata is open. While there is a leader, see [`RaftStore::hear_all_members`].
    pub fn members(&self) -> Option<Members> {
        let opened = self.host.opened.get()?;
        let membership = self.membership(&opened);
        let agreement = self.agreement();
        let same = membership.nodes().map(|(id, _)| *id).filter(|id| !agreement.differs(*id));
        let answers = same.filter_map(|id| Some((id, agreement.last(id).filter(|(age, _)| *age < LATELY)?))).collect();
        Some(Members { me: opened.me.node_id, answers, membership })
    }

    /// The committed membership.
    pub fn committed_members(&self) -> Option<wire::StoredMembership> {
        let server = self.host.parts()?.replica.raft.server_metrics();
        Some(stored_membership_to_wire(&server.borrow_watched().committed_membership_config))
    }

    /// Result of the comparisons of this disk with the archive and the other members.
    pub fn soundness(&self) -> Soundness {
        let agreement = self.agreement();
        match self.host.opened.get() {
            Some(opened) if self.fence().or_else(|| agreement.dispute()).or_else(|| agreement.expelled()).is_none() => {
                *opened.soundness.lock()
            }
            _ => Soundness::Doubted,
        }
    }

    /// Index of the last entry in the state.
    pub fn applied_index(&self) -> u64 {
        self.host.opened.get().map_or(0, |opened| opened.state.applied_index())
    }

    /// A view of the state, with the index of its last entry.
    pub fn indexed_view(&self) -> Result<(u64, View), metadata::Error> {
        Ok(self.host.opened.get().ok_or_else(not_yet)?.state.indexed_view())
    }

    /// About 1 MiB of the committed entries after an index, from the log of a member, which may be this node. If they were purged,
    /// later ones. They contain secrets.
    pub async fn committed_of(&self, node: u64, after: u64) -> anyhow::Result<Vec<wire::Entry>> {
        let opened = self.host.opened.get().ok_or_else(not_yet)?;
        if node == opened.me.node_id {
            return Ok(opened.committed_after(after, self.host.options.threads).await?);
        }
        Ok(self.outage_client(node)?.committed(wire::CommittedRequest { after }).await?.into_inner().entries)
    }

    /// Asks another member if its blob store has the proof `id`.
    pub async fn find_proof(&self, node: u64, id: u64) -> anyhow::Result<wire::FindProofResponse> {
        Ok(self.outage_client(node)?.find_proof(wire::FindProofRequest { id }).await?.into_inner())
    }

    /// Sets the handler for the same question of other members.
    pub fn serve_proofs(&self, find: ProofFinder) {
        let _first_counts = self.host.proofs.set(find);
    }

    /// Sets what this node tells the others about its blob store. `checked` is the start of the check.
    pub fn report_store(&self, checked: Instant, state: wire::StoreState) {
        self.host.store_state.store(Some(Arc::new((checked, state))));
    }

    /// Sets the id of the copy that this node sees in its second store.
    pub fn report_second_store(&self, id: u64) {
        self.host.second_store.store(id, Ordering::Relaxed);
    }

    /// While this is true, the node hands over leadership, and no leader hands over to it.
    pub fn set_lacks_store(&self, lacks: bool) {
        if let Some(parts) = self.host.parts() {
            parts.replica.lacks_store.store(lacks, Ordering::Relaxed);
        }
    }

    fn agreement(&self) -> &Agreement {
        self.host.parts().map_or(&self.host.early_agreement, |parts| &parts.replica.agreement)
    }

    fn membership(&self, opened: &Opened) -> Arc<StoredMembership> {
        match self.host.parts() {
            Some(parts) => parts.replica.raft.server_metrics().borrow_watched().membership_config.clone(),
            None => Arc::new(opened.membership.clone()),
        }
    }

    pub(super) fn outage_client(&self, node: u64) -> anyhow::Result<OutageClient<Sealed>> {
        let opened = self.host.opened.get().ok_or_else(not_yet)?;
        let membership = self.membership(&opened);
        let info = membership.membership().get_node(&node).context("the node is not a member")?;
        let address = self.host.peers.locate(node, &info.address);
        Ok(self.host.peers.outage(&address, &opened.me.seal(node, info)?)?)
    }
}
