//! The metrics `flotilla_storage_*`, and the worker that keeps them current.

use super::StorageSurvey;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use std::{fmt, sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Age at which the leader replaces its report.
const REFRESH_AGE: Duration = Duration::from_secs(3_600);
/// Time after its start in which a node has better things to do.
const FIRST_REFRESH_AFTER: Duration = Duration::from_secs(600);
/// An older report is left out of the metrics. That happens on nodes that do not lead.
const AGE_MAX: Duration = Duration::from_secs(2 * 3_600);

/// Reads the last report of this node. A scrape never computes one.
pub(crate) struct StorageMetrics(pub(crate) Arc<StorageSurvey>);

impl fmt::Debug for StorageMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StorageMetrics")
    }
}

impl Collector for StorageMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let report = self.0.last_report().filter(|report| report.began.elapsed() < AGE_MAX);

        let help = "Storage breakdown of the primary blob store. The leader reports it from 10 minutes after startup, \
                    and other nodes only for two hours after an operator requests it from them. Labels: `category`";
        let mut bytes = encoder.encode_descriptor("flotilla_storage_bytes", help, None, MetricType::Gauge)?;
        for category in report.iter().flat_map(|report| &report.categories) {
            let value = ConstGauge::new(i64::try_from(category.bytes).unwrap_or(i64::MAX));
            value.encode(bytes.encode_family(&[("category", category.name.as_str())])?)?;
        }

        let help = "Age of the storage breakdown that this node reports";
        let age = encoder.encode_descriptor("flotilla_storage_age_seconds", help, None, MetricType::Gauge)?;
        report.map_or(Ok(()), |report| ConstGauge::new(report.began.elapsed().as_secs_f64()).encode(age))
    }
}

pub(crate) struct StorageRefresh {
    survey: Arc<StorageSurvey>,
    started: Instant,
}

impl StorageRefresh {
    /// Time between two passes.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(60);

    pub(crate) fn new(survey: Arc<StorageSurvey>) -> Self {
        Self { survey, started: Instant::now() }
    }
}

#[async_trait]
impl Worker for StorageRefresh {
    const NAME: &'static str = "storage_breakdown";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let is_current = self.survey.last_report().is_some_and(|report| report.began.elapsed() < REFRESH_AGE);
        if !is_current && self.started.elapsed() >= FIRST_REFRESH_AFTER {
            self.survey.begin_unless_recent(false);
            stop.run_until_cancelled(self.survey.finished()).await.transpose()?;
        }
        Ok(Report::default())
    }
}
