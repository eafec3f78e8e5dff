//! Metrics of Raft: `flotilla_raft_*`.

use prometheus_client::{
    metrics::{
        counter::Counter,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};

/// Raft metrics of one node.
pub struct Metrics {
    /// 1 on the leader.
    pub is_leader: Gauge,
    /// Node id of the leader; 0 if unknown.
    pub leader: Gauge,
    /// Number of leader changes seen by this node.
    pub leader_changes: Counter,
    /// Current term.
    pub term: Gauge,
    /// Index of the last applied entry.
    pub applied_index: Gauge,
    /// Number of log entries that are not applied yet.
    pub lag: Gauge,
    /// Total size of the log files, in bytes.
    pub log_bytes: Gauge,
    /// Number of voters.
    pub voters: Gauge,
    /// Number of voters that the cluster should have.
    pub voters_wanted: Gauge,
    /// Number of members that do not answer this node.
    pub members_silent: Gauge,
    /// Seats of silent voters that this node, as the leader, gave to other nodes.
    pub seats_replaced: Counter,
    /// Changes proposed by this node.
    pub proposals: Counter,
    /// Changes that failed or ran out of time.
    pub proposals_failed: Counter,
    /// Attempts to submit a batch that had to be repeated.
    pub proposal_retries: Counter,
    /// Changes per log entry.
    pub batch_operations: Histogram,
    /// Read-index rounds.
    pub barrier_rounds: Counter,
    /// Time a reader waits for its barrier.
    pub barrier_seconds: Histogram,
    /// Memory of the changes that wait for a checkpoint, in bytes.
    pub overlay_bytes: Gauge,
    /// 1 while this node's backlog pauses background work.
    pub backlogged: Gauge,
    /// Finished checkpoints.
    pub checkpoints: CheckpointMetrics,
}

/// Metrics of the checkpoints of the state. Clones share their values.
#[derive(Clone)]
pub struct CheckpointMetrics {
    /// Duration of a checkpoint.
    pub seconds: Histogram,
    /// Size of the overlay that it has written.
    pub bytes: Histogram,
}

impl Metrics {
    /// Registers all metrics.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            is_leader: Gauge::default(),
            leader: Gauge::default(),
            leader_changes: Counter::default(),
            term: Gauge::default(),
            applied_index: Gauge::default(),
            lag: Gauge::default(),
            log_bytes: Gauge::default(),
            voters: Gauge::default(),
            voters_wanted: Gauge::default(),
            members_silent: Gauge::default(),
            seats_replaced: Counter::default(),
            proposals: Counter::default(),
            proposals_failed: Counter::default(),
            proposal_retries: Counter::default(),
            batch_operations: Histogram::new([1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0]),
            barrier_rounds: Counter::default(),
            barrier_seconds: Histogram::new([0.0001, 0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0]),
            overlay_bytes: Gauge::default(),
            backlogged: Gauge::default(),
            checkpoints: CheckpointMetrics {
                seconds: Histogram::new([0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0, 300.0]),
                bytes: Histogram::new(exponential_buckets(4096.0, 4.0, 8)),
            },
        };
        let raft = registry.sub_registry_with_prefix("flotilla_raft");
        raft.register("is_leader", "1 if this node is the leader, otherwise 0", metrics.is_leader.clone());
        raft.register("leader", "Node ID of the leader, or 0 if it is unknown", metrics.leader.clone());
        raft.register("leader_changes", "Leader changes seen by this node", metrics.leader_changes.clone());
        raft.register("term", "Current Raft term", metrics.term.clone());
        raft.register("applied_index", "Index of the last applied log entry", metrics.applied_index.clone());
        raft.register("lag_entries", "Log entries that have not been applied yet", metrics.lag.clone());
        raft.register("log_bytes", "Size of the Raft log on disk", metrics.log_bytes.clone());
        raft.register("voters", "Number of voters in the cluster", metrics.voters.clone());
        raft.register(
            "voters_wanted",
            "Desired number of voters (`flotillactl cluster voters`), or 0 until the cluster has recorded that number",
            metrics.voters_wanted.clone(),
        );
        raft.register(
            "members_silent",
            "Members that are unreachable from this node. A learner usually polls only the voters",
            metrics.members_silent.clone(),
        );
        raft.register(
            "seats_replaced",
            "Failed voters that this node replaced with another node while it was the leader",
            metrics.seats_replaced.clone(),
        );
        raft.register("proposals", "Changes proposed by this node", metrics.proposals.clone());
        raft.register(
            "proposals_failed",
            "Proposed changes that failed or timed out",
            metrics.proposals_failed.clone(),
        );
        raft.register("proposal_retries", "Retries of proposed changes", metrics.proposal_retries.clone());
        raft.register("batch_operations", "Number of changes per log entry", metrics.batch_operations.clone());
        raft.register(
            "barrier_rounds",
            "Read-index rounds performed for read barriers",
            metrics.barrier_rounds.clone(),
        );
        raft.register(
            "barrier_seconds",
            "Time that reads spent waiting for a read barrier",
            metrics.barrier_seconds.clone(),
        );
        raft.register(
            "overlay_bytes",
            "Memory used by changes that are waiting for a checkpoint",
            metrics.overlay_bytes.clone(),
        );
        raft.register(
            "backlogged",
            "1 while this node's checkpoints are so far behind that background work is paused on all nodes",
            metrics.backlogged.clone(),
        );
        raft.register(
            "checkpoint_seconds",
            "Duration of checkpoints, which write in-memory changes to the metadata database",
            metrics.checkpoints.seconds.clone(),
        );
        raft.register(
            "checkpoint_bytes",
            "In-memory size of the changes written by each checkpoint",
            metrics.checkpoints.bytes.clone(),
        );
        metrics
    }
}
