use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};

/// Metrics of the archive, `flotilla_backup_*`. Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    pub(super) complete: Gauge<i64>,
    pub(super) snapshot: Gauge<i64>,
    pub(super) failures: Counter,
    pub(super) holes: Counter,
}

impl Metrics {
    /// Registers the metrics with `registry`.
    pub fn register(registry: &mut Registry) -> Self {
        let all = Self::default();
        let room = registry.sub_registry_with_prefix("flotilla_backup");
        let help = "Time at which this node, as the leader, last had archived every change, in Unix seconds";
        room.register("complete_timestamp_seconds", help, all.complete.clone());
        let help = "Time of the newest snapshot, in Unix seconds";
        room.register("snapshot_timestamp_seconds", help, all.snapshot.clone());
        room.register("failures", "Failed attempts to archive log entries", all.failures.clone());
        room.register("holes", "Times at which log entries were lost for the archive", all.holes.clone());
        all
    }
}
