use crate::stores::roles::Stores;
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::{Registry, Unit},
};
use std::sync::atomic::AtomicU64;

/// Metrics of the second store, `flotilla_second_store_*`.
#[derive(Default)]
pub(super) struct Metrics {
    pub(super) lag: Gauge<f64, AtomicU64>,
    pub(super) copied: Counter,
    pub(super) failures: Counter,
    pub(super) repairs: Counter,
}

impl Metrics {
    pub(super) fn register(registry: &mut Registry, stores: &Stores) -> Self {
        let all = Self::default();
        let room = registry.sub_registry_with_prefix("flotilla_second_store");
        let help = "On the leader, the time since the second store had every change; infinite while that is unknown";
        room.register_with_unit("lag", help, Unit::Seconds, all.lag.clone());
        room.register_with_unit(
            "copied",
            "Bytes of objects copied to the second store",
            Unit::Bytes,
            all.copied.clone(),
        );
        room.register("failures", "Failed attempts to copy, compare or delete", all.failures.clone());
        room.register("reads", "Reads of blobs that the second store has answered", stores.second_reads().clone());
        room.register("repairs", "Objects copied from the second store to the first", all.repairs.clone());
        all
    }
}
