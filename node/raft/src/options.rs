//! Timing and size limits of Raft. They are constants, except for `tick`; tests use smaller values for some.

use super::{
    net::link::Link,
    storage::{log, state_machine},
    threads::Threads,
};
use flotilla_base::config::Config;
use std::time::Duration;

/// Timing and size limits.
#[derive(Clone, Debug)]
pub struct Options {
    /// Interval between heartbeats of the leader.
    pub heartbeat: Duration,
    /// Shortest election timeout of a follower.
    pub election_min: Duration,
    /// Longest election timeout of a follower. Also the duration of the leader's lease.
    pub election_max: Duration,
    /// Interval at which the leader advances replicated time.
    pub tick: Duration,
    /// Time without a leader after which requests fail with `NoQuorum` instead of waiting for their deadline.
    pub give_up_after: Duration,
    /// Interval at which the leader checks if the membership needs a change.
    pub review: Duration,
    /// Largest number of entries that a learner may lag behind when it becomes a voter.
    pub lag_max: u64,
    /// Settings of the log.
    pub log: log::Config,
    /// Time from the end of one checkpoint of the state to the start of the next.
    pub checkpoint_every: Duration,
    /// Size of the state's page cache, in bytes.
    pub state_cache_bytes_max: usize,
    /// Highest feature level that a new cluster takes by itself. Simulations raise it later, during their faults.
    pub first_level_max: u32,
    /// True if the users of this node would lose their access by an upgrade, unless the cluster has a policy.
    pub upgrade_needs_policy: bool,
    /// True if clients get the answer to a change only when the archive has it (`backup.sync`).
    pub await_archive: bool,
    /// True if the metadata backup is enabled. Revocations then wait for it.
    pub has_archive: bool,
    /// Connections to other nodes.
    pub link: Link,
    /// Threads for Raft, for the state, and for work that blocks.
    pub threads: Threads,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(500),
            // Followers replace a lost leader after `election_max` plus an election timeout: writes resume within 2 s.
            election_max: Duration::from_millis(800),
            tick: Duration::from_secs(5),
            give_up_after: Duration::from_secs(10),
            review: Duration::from_millis(500),
            lag_max: 1000,
            log: log::Config::default(),
            checkpoint_every: Duration::from_secs(5),
            state_cache_bytes_max: state_machine::CACHE_BYTES_MAX,
            first_level_max: u32::MAX,
            upgrade_needs_policy: false,
            await_archive: false,
            has_archive: false,
            link: Link::default(),
            threads: Threads::default(),
        }
    }
}

impl Options {
    /// Options of a node with this configuration.
    pub fn of(config: &Config) -> Self {
        let await_archive = config.backup.is_some_and(|backup| backup.sync);
        Self {
            tick: config.gc.tick(),
            await_archive,
            has_archive: config.backup.is_some(),
            upgrade_needs_policy: config.users_need_rules(),
            ..Self::default()
        }
    }

    /// Time for which a node still names a leader that it no longer hears.
    pub(super) fn leader_memory(&self) -> Duration {
        self.election_max * 2
    }

    /// Options of the state store.
    pub(super) fn state(&self, dir: std::path::PathBuf, cluster_id: &str) -> state_machine::Options {
        let skip = dir.parent().and_then(|dir| std::fs::read_to_string(dir.join("skip-entry")).ok());
        let mut options = state_machine::Options::new(dir, cluster_id);
        options.skip = skip.and_then(|index| index.trim().parse().ok());
        options.checkpoint_every = self.checkpoint_every;
        options.cache_bytes_max = self.state_cache_bytes_max;
        options.threads = self.threads;
        options
    }

    /// Configuration of openraft.
    pub(super) fn raft(&self, cluster_name: &str) -> Result<openraft::Config, openraft::ConfigError> {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        openraft::Config {
            cluster_name: cluster_name.to_owned(),
            heartbeat_interval: ms(self.heartbeat),
            election_timeout_min: ms(self.election_min),
            election_timeout_max: ms(self.election_max),
            // Applies to one message of a snapshot, not to the whole transfer.
            install_snapshot_timeout: 20_000,
            max_payload_entries: 512,
            // High enough that a peer gets a snapshot only if the entries it needs have been purged.
            replication_lag_threshold: self.log.keep_entries.saturating_mul(4).max(5000),
            // `state_machine::compaction` requests a snapshot after a checkpoint instead.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: self.log.keep_entries,
            purge_batch_size: 256.min(self.log.keep_entries.max(1)),
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            // The leader sends a follower the entries again that it lost because its disk was restored from an older copy.
            // `compare` prevents the loss of acknowledged entries in this case.
            allow_log_reversion: Some(true),
            // A leader without a quorum stops its heartbeats for this time, so that the leases of its followers can end.
            quorum_loss_probe_interval: Some(ms(self.election_max) * 2 + 100),
            ..openraft::Config::default()
        }
        .validate()
    }
}
