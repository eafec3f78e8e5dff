//! The stateless nodes in the status of a member.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The stateless nodes that have recently probed a member. Anybody can send such a report, so it never changes the cluster's health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Fleet {
    /// Number of nodes.
    pub nodes: u64,
    /// Number of nodes with each version.
    pub versions: BTreeMap<String, u64>,
    /// Percentage of the fetched bytes that came from peers, since each node's start. Absent before the first byte.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub percent_from_peers: Option<u64>,
    /// One line for each node that needs attention, for at most ten.
    pub outliers: Vec<String>,
}

impl Fleet {
    /// Everything but the outliers, in one line.
    pub fn summary(&self) -> String {
        let versions: Vec<String> =
            self.versions.iter().map(|(version, nodes)| format!("{nodes} × {version}")).collect();
        let sharing = self.percent_from_peers.map(|percent| format!(" · {percent} % of the bytes came from peers"));
        format!("{} ({}){}", self.nodes, versions.join(", "), sharing.unwrap_or_default())
    }
}
