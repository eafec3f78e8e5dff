//! Three nodes of registry:2 (CNCF distribution) on one bucket.

use super::{
    bucket::Bucket,
    cluster::Cluster,
    node::{Certificate, NODES, Node},
    server::isolated,
};
use crate::results::DiskUsage;
use anyhow::{Result, bail};
use std::path::Path;

const NO_ONLINE_GC: &str = "registry:2 has no online garbage collection";

pub(super) struct Distribution {
    nodes: Vec<Node>,
}

impl Distribution {
    pub(super) async fn start(
        program: &Path,
        bucket: &Bucket,
        certificate: &Certificate,
        directory: &Path,
    ) -> Result<Self> {
        let mut nodes = Vec::new();
        for index in 0..NODES {
            let mut node = Node::new(directory.join(format!("node{index}")), bucket, certificate)?;
            node.start(isolated(program, directory)).await?;
            nodes.push(node);
        }
        Ok(Self { nodes })
    }
}

impl Cluster for Distribution {
    const HAS_ONLINE_GC: bool = false;

    fn nodes(&mut self) -> &mut [Node] {
        &mut self.nodes
    }

    fn notes(&self) -> Vec<String> {
        let notes = [
            "It has no phase with garbage collection, because it must be read-only while it collects.",
            "It keeps all data in the bucket, so the disk model and the fsync counts do not apply.",
            "It is not seeded with blobs: it has no metadata database, and finds each object by its key.",
            "It has no leader. The failover phase kills its first node.",
            "Its only cache is the in-memory cache of blob descriptors, so each pull reads from the bucket.",
        ];
        notes.map(str::to_owned).into()
    }

    async fn leader(&self) -> Result<usize> {
        Ok(0)
    }

    fn disk_usage(&self) -> Result<Option<DiskUsage>> {
        Ok(None)
    }

    async fn resume_gc(&mut self) -> Result<()> {
        bail!(NO_ONLINE_GC)
    }

    async fn pause_gc(&mut self) -> Result<()> {
        bail!(NO_ONLINE_GC)
    }

    async fn blobs_deleted(&self) -> Result<u64> {
        bail!(NO_ONLINE_GC)
    }
}
