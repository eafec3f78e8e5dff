use super::{Fleet, LastDrill, Problem};
use serde::{Deserialize, Serialize};

/// State of a node and its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Status {
    /// ID with which the node votes; never reused. `None` if the node has none yet.
    pub node_id: Option<u64>,
    /// Human-readable name of the node.
    pub name: String,
    /// ID of the cluster; `None` if the node does not belong to one yet.
    pub cluster_id: Option<String>,
    /// ID of the data directory.
    pub disk_id: String,
    /// Version of the program.
    pub version: String,
    /// `leader`, `follower`, `learner`, `candidate` or `starting`.
    pub role: String,
    /// Node ID of the leader, if this node knows it.
    pub leader: Option<u64>,
    /// Raft term.
    pub term: u64,
    /// Index of the last log entry on this node.
    pub last_log: u64,
    /// Index of the last entry known to be committed.
    pub committed: u64,
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Index of the last entry that was removed from the log.
    pub purged: u64,
    /// The cluster's members.
    pub members: Vec<Member>,
    /// `starting`, `ready`, `degraded` or `unready`, with the reason.
    pub readiness: String,
    /// Number of repositories.
    pub repositories: u64,
    /// Number of blobs.
    pub blobs: u64,
    /// Total size of the blobs in bytes.
    pub blob_bytes: u64,
    /// Number of open upload sessions.
    pub sessions: u64,
    /// Hash of the whole state, if it was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_hash: Option<StateHash>,
    /// The most important problem of the cluster, and what to do about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Number of voters that the cluster should have; 0 if it is not set yet.
    #[serde(default)]
    pub voters_wanted: u32,
    /// Feature level of the cluster; 0 if it is unknown.
    #[serde(default)]
    pub feature_level: u32,
    /// The texts of all further problems, then findings that keep no client from being served, like slow disks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// All problems of the cluster and its nodes, the most important first.
    #[serde(default)]
    pub problems: Vec<Problem>,
    /// The last drill of each store that has had one. Only known while the cluster has a leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drills: Vec<LastDrill>,
    /// The stateless nodes that probe this node, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stateless: Option<Fleet>,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Member {
    /// Node ID.
    pub id: u64,
    /// Human-readable name.
    pub name: String,
    /// Cluster address.
    pub address: String,
    /// ID of the data directory.
    pub disk_id: String,
    /// True for voters, false for learners.
    pub voter: bool,
    /// `leader`, `follower`, `learner` or `candidate`. This and the following fields are `None` if they are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Time since its last answer in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
    /// Number of committed log entries that it has not applied yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// Version of its program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Highest feature level that its version supports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<u32>,
    /// Free bytes of the disk with its data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free: Option<u64>,
    /// Size of this disk in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_size: Option<u64>,
    /// Expiry of its certificate for the cluster port, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_expiry: Option<u64>,
    /// Reason why it does not serve clients, or why their pushes are not safe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Time that its disk takes for a synced write, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_ms: Option<u64>,
    /// Time that it takes to answer this node, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_ms: Option<u64>,
    /// Milliseconds by which its clock is ahead of the cluster's time; negative if it is behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ahead_ms: Option<i64>,
    /// Its `cluster.zone`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// Members of the cluster after a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Membership {
    /// Node IDs of the voters.
    pub voters: Vec<u64>,
    /// Node IDs of the learners.
    pub learners: Vec<u64>,
    /// Node ID of the leader, if it is known.
    pub leader: Option<u64>,
    /// Number of voters that the cluster should have; 0 if it is not set yet.
    pub wanted: u32,
}

/// Hash of the state. It is equal on all nodes that have applied the same entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StateHash {
    /// Index of the last applied entry.
    pub index: u64,
    /// Lower-case hexadecimal.
    pub sha256: String,
}
