use super::SecondaryStore;
use crate::storage::roles::Stores;
use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder},
    metrics::{MetricType, counter::Counter},
    registry::{Registry, Unit},
};
use std::{fmt, sync::Weak};

/// Metrics of the second store, `flotilla_second_store_*`.
#[derive(Default)]
pub(super) struct Metrics {
    pub(super) copied: Counter,
    pub(super) failures: Counter,
}

impl Metrics {
    pub(super) fn register(registry: &mut Registry, stores: &Stores) -> Self {
        let all = Self::default();
        let room = registry.sub_registry_with_prefix("flotilla_second_store");
        room.register_with_unit("copied", "Bytes copied to the second store", Unit::Bytes, all.copied.clone());
        room.register(
            "failures",
            "Failed attempts to copy, compare or delete objects in the second store",
            all.failures.clone(),
        );
        room.register(
            "reads",
            "Blob reads served by the second store instead of the primary blob store",
            stores.secondary_reads().clone(),
        );
        room.register(
            "repairs",
            "Objects restored from the second store to the primary blob store",
            stores.repairs().clone(),
        );
        all
    }
}

pub(super) fn register_lag(registry: &mut Registry, secondary: Weak<SecondaryStore>) {
    let help = "On the leader, the age of the oldest change that cannot yet be restored from the second store. The \
                value is `+Inf` while no restore point is known";
    registry.register_with_unit("flotilla_second_store_lag", help, Unit::Seconds, LagGauge(secondary));
}

/// Reads the lag at each scrape.
#[derive(Debug)]
struct LagGauge(Weak<SecondaryStore>);

impl EncodeMetric for LagGauge {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        encoder.encode_gauge(&self.0.upgrade().map_or(0.0, |secondary| secondary.lag_seconds()))
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}
