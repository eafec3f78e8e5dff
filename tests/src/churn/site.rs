//! A cluster whose nodes have disks, wall clocks and network links of their own, which can fail.

use super::faults::Fault;
use crate::{
    cluster::{Cluster, Storage},
    crashfs::CrashFs,
    faketime::Clock,
    netns::Network,
};
use anyhow::Result;

/// A cluster and what it runs on.
pub struct Site {
    /// Disks of the nodes, then that of the store if it is a directory. Unmounted before the cluster's folder is removed, hence
    /// declared before it.
    pub disks: Vec<CrashFs>,
    /// The cluster.
    pub cluster: Cluster,
    /// Wall clocks of the nodes.
    pub clocks: Vec<Clock>,
    /// The hosts of the nodes.
    pub network: Option<Network>,
}

impl From<Cluster> for Site {
    /// A cluster that shares everything with this machine.
    fn from(cluster: Cluster) -> Self {
        Self { disks: Vec::new(), cluster, clocks: Vec::new(), network: None }
    }
}

impl Site {
    /// Gives each node a disk, and also the store if it is a directory. No node was started yet.
    pub fn add_disks(&mut self) -> Result<()> {
        let mut folders: Vec<_> = self.cluster.nodes.iter().map(|node| node.data.clone()).collect();
        if let Storage::Directory(store) = &self.cluster.storage {
            std::fs::create_dir_all(store)?;
            folders.push(store.clone());
        }
        for folder in folders {
            self.disks.push(CrashFs::mount(&folder)?);
        }
        Ok(())
    }

    /// Gives each node a wall clock. No node was started yet. Returns false if libfaketime is not installed.
    pub fn add_clocks(&mut self) {
        self.clocks = self.cluster.nodes.iter_mut().map(Clock::of).collect();
    }

    /// Runs each node on a host of `network`, whose addresses it already has. No node was started yet.
    pub fn join(&mut self, network: Network) {
        for (host, node) in self.cluster.nodes.iter_mut().enumerate() {
            node.runner = network.runner(host);
        }
        self.network = Some(network);
    }

    /// True if a fault is possible here.
    pub fn allows(&self, fault: Fault) -> bool {
        match fault {
            Fault::PowerLoss | Fault::Blackout | Fault::FullDisk | Fault::BrokenDisk => !self.disks.is_empty(),
            Fault::ClockJump => !self.clocks.is_empty(),
            Fault::Partition | Fault::OneWay | Fault::Loss => self.network.is_some(),
            // Another node must take the seat.
            Fault::Remove | Fault::Replace => self.cluster.nodes.len() > 3,
            Fault::Kill | Fault::Restart | Fault::Pause | Fault::LongPause | Fault::Wipe => true,
        }
    }
}

impl Drop for Site {
    /// Ends the nodes first, because a disk in use cannot be unmounted at once.
    fn drop(&mut self) {
        for node in &mut self.cluster.nodes {
            node.kill();
        }
    }
}
