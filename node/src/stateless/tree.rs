//! The tree along which the peers pass one block on. It has no I/O and no clock.
//!
//! Rendezvous hashing gives each node a rank for each block. The live node with the lowest rank is the block's owner, and only it
//! fetches the block from outside. Every other node asks the owner. That sends the block to the first few, and refers each later one
//! to a node that has asked before. So the tree consists of the owner and the nodes that want the block. Each block has another
//! tree, so in a rollout all nodes send about as much as they receive.
//!
//! Nodes need not agree on who is alive. A node only ever asks one with a lower rank, so the requests for a block never form a
//! cycle.

use sha2::{Digest as _, Sha256};
use std::net::{IpAddr, SocketAddr};

/// Number of nodes that should get a block from the same parent. With more, the trees are lower, and the load is less even.
const FAN_OUT: usize = 4;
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
pub(super) struct Tree(Vec<Node>);

struct Node {
    address: SocketAddr,
    rank: Rank,
    /// `None` for a child of the owner.
    parent: Option<SocketAddr>,
    children: usize,
}

impl Tree {
    /// Adds a node, and returns its parent; `None` if that is the owner.
    pub(super) fn place(&mut self, address: SocketAddr, rank: Rank) -> Option<SocketAddr> {
        if let Some(known) = self.0.iter().find(|node| node.address == address) {
            return known.parent;
        }

        // As in a heap, the ideal parent has a quarter of the rank. Choosing by rank spreads the load over other nodes for each
        // block; the nodes that are closest to the owner would always be the same early ones.
        let ideal_rank = rank / FAN_OUT as Rank;
        let overload = |node: &Node| (node.children + 1).saturating_sub(FAN_OUT);
        let owner_is_full = self.0.len() >= FAN_OUT;
        let candidates = self.0.iter_mut().filter(|node| owner_is_full && node.rank < rank);
        let parent = candidates.min_by_key(|node| (overload(node), node.rank.abs_diff(ideal_rank))).map(|parent| {
            parent.children += 1;
            parent.address
        });

        if self.0.len() < NODES_MAX {
            self.0.push(Node { address, rank, parent, children: 0 });
        }
        parent
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    /// The owner of a block, and its tree after all other nodes have asked.
    fn grow(nodes: u16, offset: u64) -> (SocketAddr, Tree) {
        let block = BlockName { blob_id: "blob".to_owned(), offset };
        let addresses = (0..nodes).map(|number| SocketAddr::from(([10, 0, 0, 1], 5000 + number)));
        let owner = addresses.clone().min_by_key(|address| block.rank(*address)).unwrap();

        let mut tree = Tree::default();
        for address in addresses.filter(|address| *address != owner) {
            let parent = tree.place(address, block.rank(address));
            assert!(parent.is_none_or(|parent| block.rank(parent) < block.rank(address)), "this could form a cycle");
            assert_eq!(tree.place(address, block.rank(address)), parent);
        }
        (owner, tree)
    }

    #[test]
    fn in_a_rollout_no_node_sends_twice_as_much_as_it_receives() {
        // The nodes ask in the same order for each block, which is the worst case.
        let mut sent = HashMap::<SocketAddr, u64>::new();
        for block in 0..200 {
            let (owner, tree) = grow(24, block << 20);
            tree.0.iter().for_each(|node| *sent.entry(node.parent.unwrap_or(owner)).or_default() += 1);
        }
        assert!(sent.values().all(|blocks| *blocks < 2 * 200), "{sent:?}");
    }

    #[test]
    fn the_tree_of_a_thousand_nodes_is_low_and_has_no_crowded_node() {
        for block in 0..20 {
            let (_, tree) = grow(1_000, block << 20);
            let below_owner = tree.0.iter().filter(|node| node.parent.is_none()).count();
            let most_children = tree.0.iter().map(|node| node.children).fold(below_owner, usize::max);
            let parents: HashMap<_, _> = tree.0.iter().map(|node| (node.address, node.parent)).collect();
            let depth_of = |node: &SocketAddr| std::iter::successors(Some(*node), |node| parents[node]).count();
            let depth = parents.keys().map(depth_of).max().unwrap();
            assert!(most_children <= 20 && depth <= 12, "{most_children} children, depth {depth}");
        }
    }
}
