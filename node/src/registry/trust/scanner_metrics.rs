//! The gauges about vulnerability scanners.

use crate::{registry::Registry, trust};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use std::fmt;

pub(crate) struct ScannerMetrics(pub Registry);

impl fmt::Debug for ScannerMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("scanners")
    }
}

impl Collector for ScannerMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let read = self.0.metadata().view().and_then(|view| {
            let cluster = view.cluster()?;
            let age = cluster.scanning.map(|scanning| cluster.wall.saturating_sub(scanning.database_wall));
            Ok(trust::silence(&view, &self.0.trust().rules(&view, "")?.policy)?
                .map(|silence| (silence, age.unwrap_or(0))))
        });
        let (silence, age) = read.ok().flatten().unwrap_or_default();
        for (name, help, ms) in [
            (
                "flotilla_trust_scanner_silence_seconds",
                "Time since a vulnerability scanner was last active, or 0 if no trust rule requires one",
                silence,
            ),
            (
                "flotilla_trust_database_age_seconds",
                "Age of the vulnerability database of the last active scanner, or 0 if no trust rule requires a \
                 scanner",
                age,
            ),
        ] {
            ConstGauge::new(ms / 1_000).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}
