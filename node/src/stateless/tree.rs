//! The tree along which the peers pass one block on. It has no I/O and no clock.
//!
//! Rendezvous hashing gives each node a rank for each block. The live node with the lowest rank is the block's owner, and only it
//! fetches the block from outside. Every other node asks the owner. That sends the block to a few, and refers each of the others to a
//! node that has asked, too. So the tree consists of the owner and the nodes that want the block. Each block has another tree, so in
//! a rollout all nodes send about as much as they receive.
//!
//! A rollout lasts as long as its busiest node sends. If the owner placed each node at once, the nodes that ask first would be the
//! parents in every tree. So it collects the askers while it fetches the block, and then places them in the order of their ranks.
//!
//! Nodes need not agree on who is alive. A node only ever asks one with a lower rank, so the requests for a block never form a
//! cycle.

use sha2::{Digest as _, Sha256};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

/// Number of nodes that get a block from its owner, even if they could have another parent.
const OWNER_CHILDREN: usize = 2;
/// In the choice of a parent, each child that it already has counts as this many levels of depth. With more, the load is more even,
/// and the trees are deeper.
const LEVELS_PER_CHILD: usize = 2;
/// Number of askers that may wait for the owner to get the block. Each of them keeps a request open.
const WAITING_MAX: usize = 64;
/// Number of nodes that a tree remembers. Later ones become leaves.
const NODES_MAX: usize = 1_024;

/// The first half of a SHA-256.
pub(super) type Rank = u128;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct BlockName {
    /// The id of the blob's offer.
    pub(crate) blob_id: String,
    pub(crate) offset: u64,
}

impl BlockName {
    /// All versions must compute the same.
    pub(super) fn rank(&self, node: SocketAddr) -> Rank {
        let ip = match node.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        let hash = Sha256::new().chain_update(ip.octets()).chain_update(node.port().to_be_bytes());
        let hash = hash.chain_update(self.offset.to_be_bytes()).chain_update(&self.blob_id).finalize();
        Rank::from_be_bytes(std::array::from_fn(|at| hash[at]))
    }
}

/// The nodes that have asked the owner for a block.
#[derive(Default)]
pub(super) struct Tree {
    nodes: Vec<Node>,
    /// The askers that have no place yet.
    waiting: BTreeMap<Rank, SocketAddr>,
}

struct Node {
    address: SocketAddr,
    rank: Rank,
    /// `None` for a child of the owner.
    parent: Option<SocketAddr>,
    /// Number of nodes between it and the owner.
    depth: usize,
    children: usize,
}

impl Tree {
    /// Registers an asker. True if the owner should get the block before it calls [`Self::place`] for it.
    pub(super) fn try_defer(&mut self, address: SocketAddr, rank: Rank) -> bool {
        let may_wait = self.nodes.is_empty() && self.waiting.len() < WAITING_MAX;
        if may_wait {
            self.waiting.insert(rank, address);
        }
        may_wait
    }

    /// Returns the parent of a node; `None` if that is the owner. The first call also places all waiting askers.
    pub(super) fn place(&mut self, address: SocketAddr, rank: Rank) -> Option<SocketAddr> {
        for (rank, address) in std::mem::take(&mut self.waiting) {
            self.add(address, rank);
        }

        match self.nodes.iter().find(|node| node.address == address) {
            Some(known) => known.parent,
            None => self.add(address, rank),
        }
    }

    /// Adds a node, and returns its parent.
    fn add(&mut self, address: SocketAddr, rank: Rank) -> Option<SocketAddr> {
        let owner_is_full = self.nodes.len() >= OWNER_CHILDREN;
        // Of equally good parents, the newest is chosen, because the nodes that ask early are candidates more often.
        let candidates = self.nodes.iter_mut().rev().filter(|node| owner_is_full && node.rank < rank);

        let mut node = Node { address, rank, parent: None, depth: 0, children: 0 };
        if let Some(parent) = candidates.min_by_key(|parent| parent.depth + LEVELS_PER_CHILD * parent.children) {
            parent.children += 1;
            node.parent = Some(parent.address);
            node.depth = parent.depth + 1;
        }

        let parent = node.parent;
        if self.nodes.len() < NODES_MAX {
            self.nodes.push(node);
        }
        parent
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    /// The owner of a block, and its tree after all other nodes have asked. The first `early` ones ask before it has the block.
    fn grow(nodes: u16, early: usize, offset: u64) -> (SocketAddr, Tree) {
        let block = BlockName { blob_id: "blob".to_owned(), offset };
        let addresses = (0..nodes).map(|number| SocketAddr::from(([10, 0, 0, 1], 5000 + number)));
        let owner = addresses.clone().min_by_key(|address| block.rank(*address)).unwrap();
        let askers = addresses.filter(|address| *address != owner);

        let mut tree = Tree::default();
        for (number, address) in askers.clone().take(early).enumerate() {
            assert_eq!(tree.try_defer(address, block.rank(address)), number < WAITING_MAX);
        }
        for address in askers {
            let parent = tree.place(address, block.rank(address));
            assert!(parent.is_none_or(|parent| block.rank(parent) < block.rank(address)), "this could form a cycle");
            assert_eq!(tree.place(address, block.rank(address)), parent);
            assert!(!tree.try_defer(address, block.rank(address)));
        }
        (owner, tree)
    }

    /// The copies of a blob that the busiest of 24 nodes sends. They ask in the same order for each block, which is the worst case.
    fn copies_from_busiest(early: usize) -> f64 {
        let mut sent = HashMap::<SocketAddr, u32>::new();
        for block in 0..200 {
            let (owner, tree) = grow(24, early, block << 20);
            tree.nodes.iter().for_each(|node| *sent.entry(node.parent.unwrap_or(owner)).or_default() += 1);
        }
        f64::from(sent.into_values().max().unwrap()) / 200.0
    }

    #[test]
    fn nodes_that_ask_before_the_owner_has_the_block_share_the_load_evenly() {
        let copies = copies_from_busiest(24);
        assert!(copies < 1.2, "{copies}");
    }

    #[test]
    fn of_the_nodes_that_ask_later_none_sends_twice_as_much_as_it_receives() {
        let copies = copies_from_busiest(0);
        assert!(copies < 2.0, "{copies}");
    }

    #[test]
    fn the_tree_of_a_thousand_nodes_is_low_and_has_no_crowded_node() {
        for block in 0..20 {
            let (_, tree) = grow(1_000, 100, block << 20);
            let below_owner = tree.nodes.iter().filter(|node| node.parent.is_none()).count();
            let most_children = tree.nodes.iter().map(|node| node.children).fold(below_owner, usize::max);
            let parents: HashMap<_, _> = tree.nodes.iter().map(|node| (node.address, node.parent)).collect();
            let depth_of = |node: &SocketAddr| std::iter::successors(Some(*node), |node| parents[node]).count();
            let depth = parents.keys().map(depth_of).max().unwrap();
            assert!(most_children <= 20 && depth <= 12, "{most_children} children, depth {depth}");
        }
    }
}
