use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};

/// Names and values of labels.
type Labels<const N: usize> = [(&'static str, &'static str); N];

/// Metrics of all workers.
#[derive(Clone, Default)]
pub(crate) struct Metrics {
    pub(super) passes: Family<Labels<2>, Counter>,
    pub(super) done: Family<Labels<1>, Counter>,
}

impl Metrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register(
            "flotilla_workers_passes",
            "Passes run by background workers. Labels: `worker`, `result` (`ok`, `error`, `panic`)",
            metrics.passes.clone(),
        );
        registry.register(
            "flotilla_workers_done",
            "Items changed by background workers. Labels: `worker`",
            metrics.done.clone(),
        );
        metrics
    }

    /// Creates a worker's metrics with the value 0, so that they are exported before its first pass.
    pub(super) fn expect(&self, worker: &'static str) {
        drop(self.done.get_or_create(&[("worker", worker)]));
        for result in ["ok", "error", "panic"] {
            drop(self.passes.get_or_create(&[("worker", worker), ("result", result)]));
        }
    }
}
