use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};

/// Metrics of the archive, `flotilla_backup_*`. Clones share the values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics {
    pub(super) complete: Gauge<i64>,
    pub(super) snapshot: Gauge<i64>,
    pub(super) failures: Counter,
    pub(super) holes: Counter,
}

impl Metrics {
    /// Registers the metrics with `registry`.
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let all = Self::default();
        let room = registry.sub_registry_with_prefix("flotilla_backup");
        let help = "Last time at which this node, as the leader, had backed up every change, in Unix seconds";
        room.register("complete_timestamp_seconds", help, all.complete.clone());
        let help = "Time of the latest backup snapshot known to this node, in Unix seconds";
        room.register("snapshot_timestamp_seconds", help, all.snapshot.clone());
        room.register("failures", "Failed attempts to write log entries to the metadata backup", all.failures.clone());
        room.register(
            "holes",
            "Gaps in the metadata backup, where log entries were lost because the blob store was unavailable for too \
             long or lost objects",
            all.holes.clone(),
        );
        all
    }
}
