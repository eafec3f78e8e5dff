//! The reports that stateless nodes send in their probes, and a member's summary of them.
//!
//! The reports are not authenticated. So their number and size are limited, and they are only ever shown as text.

use super::protocol::REPORT;
use flotilla_client::{text::visible, words::count};
use flotilla_proto::admin::Fleet;
use http::{HeaderMap, HeaderValue};
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};
use std::{net::SocketAddr, time::Duration};
use tokio::time::Instant;

/// Number of nodes that a member remembers, and for how long after their last probe.
const NODES_MAX: usize = 10_000;
const REPORT_LIFE: Duration = Duration::from_secs(15);
const REPORT_BYTES_MAX: usize = 512;
const VERSION_CHARS_MAX: usize = 24;
/// Number of versions and of outliers that a summary names.
const LISTED_MAX: usize = 10;

/// Later releases may add fields.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeReport {
    /// Random for each process.
    pub(super) id: u64,
    /// `stateless.advertise`; `None` for a node without peers.
    pub(super) address: Option<SocketAddr>,
    pub(super) version: String,
    pub(super) bytes_from_peers: u64,
    pub(super) bytes_from_origin: u64,
    pub(super) peers: u64,
    pub(super) failed_peers: u64,
    /// True while it asks no peer, because most are silent.
    pub(super) is_isolated: bool,
    pub(super) digest_mismatches: u64,
    /// Number of the last record of removed blobs that its cache has processed.
    pub(super) removals: u64,
}

impl NodeReport {
    pub(super) fn to_header(&self) -> Option<HeaderValue> {
        HeaderValue::from_bytes(&serde_json::to_vec(self).ok()?).ok()
    }

    /// The reason why the node needs attention.
    fn trouble(&self) -> Option<String> {
        let trouble = if self.is_isolated {
            "cannot reach most of its peers".to_owned()
        } else if self.failed_peers > self.peers / 2 {
            format!("passes over {} of {}", self.failed_peers, count(self.peers, "peer"))
        } else if self.digest_mismatches > 0 {
            format!("has discarded {} with a wrong digest", count(self.digest_mismatches, "cached blob"))
        } else {
            return None;
        };
        let name = self.address.map_or_else(|| "a node without peers".to_owned(), |address| address.to_string());
        Some(format!("{name} {trouble}"))
    }
}

/// The last report of each node, at a member.
pub(crate) struct FleetReports(Cache<u64, (NodeReport, Instant)>);

impl Default for FleetReports {
    fn default() -> Self {
        Self(Cache::new(NODES_MAX))
    }
}

impl FleetReports {
    /// Takes the report from the headers of a probe. An invalid one is ignored.
    pub(crate) fn note(&self, headers: &HeaderMap) {
        let json = headers.get(REPORT).map(HeaderValue::as_bytes).filter(|json| json.len() <= REPORT_BYTES_MAX);
        if let Some(report) = json.and_then(|json| serde_json::from_slice::<NodeReport>(json).ok()) {
            self.0.insert(report.id, (report, Instant::now()));
        }
    }

    /// Names for some of the live nodes whose caches have not reached this record of removed blobs.
    pub(crate) fn behind(&self, removal: u64) -> Vec<String> {
        let live = self.0.iter().filter(|(_, (_, at))| at.elapsed() < REPORT_LIFE).map(|(_, (report, _))| report);
        let name = |report: NodeReport| match report.address {
            Some(address) => format!("the stateless node {address}"),
            None => "a stateless node without peers".to_owned(),
        };
        live.filter(|report| report.removals < removal).take(LISTED_MAX).map(name).collect()
    }

    /// `None` if no node has reported recently.
    pub(crate) fn summary(&self) -> Option<Fleet> {
        let mut fleet = Fleet::default();
        let mut from_peers: u128 = 0;
        let mut from_origin: u128 = 0;

        for (_, (report, _)) in self.0.iter().filter(|(_, (_, at))| at.elapsed() < REPORT_LIFE) {
            fleet.nodes += 1;
            from_peers += u128::from(report.bytes_from_peers);
            from_origin += u128::from(report.bytes_from_origin);
            fleet.outliers.extend(report.trouble());

            let version: String = visible(&report.version).chars().take(VERSION_CHARS_MAX).collect();
            let is_listed = fleet.versions.len() < LISTED_MAX || fleet.versions.contains_key(&version);
            *fleet.versions.entry(if is_listed { version } else { "other".to_owned() }).or_default() += 1;
        }

        let percent = (from_peers * 100).checked_div(from_peers + from_origin);
        fleet.percent_from_peers = percent.and_then(|percent| percent.try_into().ok());
        fleet.outliers.sort_unstable();
        fleet.outliers.truncate(LISTED_MAX);
        (fleet.nodes > 0).then_some(fleet)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(reports: &FleetReports, report: &NodeReport) {
        reports.note(&HeaderMap::from_iter([(REPORT, report.to_header().unwrap())]));
    }

    #[tokio::test(start_paused = true)]
    async fn the_summary_has_the_last_report_of_each_live_node() {
        let reports = FleetReports::default();
        let well = NodeReport { version: "1.0".to_owned(), bytes_from_peers: 30, peers: 4, ..NodeReport::default() };
        let address = "10.0.0.7:5000".parse().ok();
        let ailing = NodeReport { id: 1, address, bytes_from_origin: 20, failed_peers: 3, ..well.clone() };
        [&well, &well, &ailing].into_iter().for_each(|report| send(&reports, report));

        let fleet = reports.summary().unwrap();
        assert_eq!(fleet.summary(), "2 (2 × 1.0) · 75 % of the bytes came from peers");
        assert_eq!(fleet.outliers, ["10.0.0.7:5000 passes over 3 of 4 peers"]);

        tokio::time::advance(REPORT_LIFE).await;
        assert_eq!(reports.summary(), None);
    }

    #[test]
    fn invented_reports_cannot_make_the_summary_large() {
        let reports = FleetReports::default();
        for id in 0..2 * NODES_MAX as u64 {
            let version = format!("\u{1b}{id}{}", "x".repeat(100));
            let report =
                NodeReport { id, version, bytes_from_peers: u64::MAX, is_isolated: true, ..NodeReport::default() };
            send(&reports, &report);
        }

        let fleet = reports.summary().unwrap();
        assert!(fleet.nodes < 11_000 && fleet.outliers.len() == LISTED_MAX, "{fleet:?}");
        assert!(fleet.summary().len() < 500 && !fleet.summary().contains('\u{1b}'), "{}", fleet.summary());
    }
}
