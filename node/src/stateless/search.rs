//! The order in which a node asks the sources of one block: its owner, the peer that the owner refers to, the peers with the next
//! lowest ranks, and at last the origin, which is the bucket or a member. It has no I/O and no clock.
//!
//! The caller asks for the next source whenever a request has failed or the newest one straggles. Earlier requests go on, and the
//! first answer counts.

use super::tree::{BlockName, Rank};
use std::net::SocketAddr;

/// Number of peers that are asked for one block, besides an owner that only refers to another.
pub(super) const PEERS_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Peer(SocketAddr),
    Origin,
}

pub(super) struct Search {
    block: BlockName,
    own_rank: Rank,
    tried: Vec<SocketAddr>,
    /// The peers whose requests still run, the oldest first.
    awaited: Vec<SocketAddr>,
    /// The peer to ask next.
    referral: Option<SocketAddr>,
    was_referred: bool,
    has_asked_origin: bool,
}

impl Search {
    pub(super) fn new(block: BlockName, own_address: SocketAddr) -> Self {
        Self {
            own_rank: block.rank(own_address),
            block,
            tried: Vec::new(),
            awaited: Vec::new(),
            referral: None,
            was_referred: false,
            has_asked_origin: false,
        }
    }

    /// Chooses among the `usable` peers. `None` once the origin has been asked.
    pub(super) fn next_source(&mut self, usable: impl Iterator<Item = SocketAddr>) -> Option<Source> {
        if self.has_asked_origin {
            return None;
        }

        let may_try_peer = self.tried.len() < PEERS_MAX;
        let peer = if may_try_peer { self.referral.take().or_else(|| self.owner(usable)) } else { None };
        self.tried.extend(peer);
        self.awaited.extend(peer);
        self.has_asked_origin = peer.is_none();
        Some(peer.map_or(Source::Origin, Source::Peer))
    }

    /// The owner among the peers that were not tried; `None` if that is this node.
    fn owner(&self, usable: impl Iterator<Item = SocketAddr>) -> Option<SocketAddr> {
        let untried = usable.filter(|peer| !self.tried.contains(peer));
        let (rank, peer) = untried.map(|peer| (self.block.rank(peer), peer)).min()?;
        (rank < self.own_rank).then_some(peer)
    }

    /// A node follows one referral. If that leads nowhere, it asks the owner again, which then has to send the block itself.
    pub(super) fn accepts_referral(&self) -> bool {
        !self.was_referred
    }

    /// `parent` is `None` if this node cannot use the peer that `owner` has named. A second referral counts as a failure.
    pub(super) fn record_referral(&mut self, owner: SocketAddr, parent: Option<SocketAddr>) {
        self.stop_awaiting(owner);
        if !self.was_referred {
            self.was_referred = true;
            self.tried.retain(|peer| *peer != owner);
            self.referral = parent.filter(|parent| self.block.rank(*parent) < self.own_rank);
        }
    }

    pub(super) fn stop_awaiting(&mut self, peer: SocketAddr) {
        self.awaited.retain(|awaited| *awaited != peer);
    }

    /// The peers that had a head start, and have still lost against `winner`.
    pub(super) fn overtaken_by(&self, winner: Source) -> impl Iterator<Item = SocketAddr> {
        self.awaited.iter().copied().take_while(move |peer| Source::Peer(*peer) != winner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The search of the node at position `own`, and six nodes in the order of their ranks.
    fn search_of(own: usize) -> (Search, Vec<SocketAddr>) {
        let block = BlockName { blob_id: "blob".to_owned(), offset: 0 };
        let mut nodes: Vec<_> = (0..6).map(|number| SocketAddr::from(([10, 0, 0, number], 5000))).collect();
        nodes.sort_by_key(|node| block.rank(*node));
        (Search::new(block, nodes[own]), nodes)
    }

    #[test]
    fn a_node_asks_three_peers_with_lower_ranks_at_most() {
        for (own, asked) in [(0, 0), (2, 2), (5, 3)] {
            let (mut search, nodes) = search_of(own);
            let sources: Vec<_> = std::iter::from_fn(|| search.next_source(nodes.iter().rev().copied())).collect();
            let peers = nodes[..asked].iter().copied();
            assert!(sources.into_iter().eq(peers.clone().map(Source::Peer).chain([Source::Origin])));
            assert!(search.overtaken_by(Source::Origin).eq(peers));
        }
    }

    #[test]
    fn after_a_referral_that_leads_nowhere_the_owner_has_to_send_the_block() {
        for (parent, expected) in [(Some(2), vec![2, 0]), (Some(5), vec![0]), (None, vec![0])] {
            let (mut search, nodes) = search_of(4);
            search.next_source(nodes.iter().copied());
            search.record_referral(nodes[0], parent.map(|parent| nodes[parent]));
            assert!(!search.accepts_referral());

            for next in expected {
                assert_eq!(search.next_source(nodes.iter().copied()), Some(Source::Peer(nodes[next])));
                assert_eq!(search.overtaken_by(Source::Peer(nodes[next])).count(), 0);
                search.stop_awaiting(nodes[next]);
            }
        }
    }
}
