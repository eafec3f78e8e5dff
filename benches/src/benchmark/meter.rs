//! Measures what the nodes, the bucket and the machine consume during a phase.

use super::{bucket::Bucket, cluster::Cluster, node::ProcessUsage};
use crate::{
    process,
    results::{DiskUsage, Resources},
};
use anyhow::{Context as _, Result};
use std::{collections::BTreeMap, fs, time::Duration};

/// The counters at one moment.
pub(super) struct Reading {
    nodes: ProcessUsage,
    disk: Option<DiskUsage>,
    bucket_requests: BTreeMap<String, u64>,
    bucket_cpu: Duration,
    generator_cpu: Duration,
    machine: MachineTicks,
}

/// Time of all cores since the boot.
#[derive(Debug, PartialEq, Eq)]
struct MachineTicks {
    total: u64,
    idle: u64,
}

impl Reading {
    pub(super) async fn take(cluster: &mut impl Cluster, bucket: &mut Bucket) -> Result<Self> {
        let mut nodes = ProcessUsage::default();
        for node in cluster.nodes() {
            let usage = node.usage()?;
            nodes.cpu += usage.cpu;
            nodes.peak_memory_bytes += usage.peak_memory_bytes;
            node.reset_peak_memory();
        }

        let stat = fs::read_to_string("/proc/stat").context("cannot read /proc/stat")?;
        let machine = MachineTicks::parse(&stat).context("unexpected format of /proc/stat")?;
        Ok(Self {
            nodes,
            disk: cluster.disk_usage()?,
            bucket_requests: bucket.requests().await?,
            bucket_cpu: bucket.cpu_time()?,
            generator_cpu: process::cpu_time(std::process::id())?,
            machine,
        })
    }

    /// The consumption since the previous reading.
    pub(super) fn since(self, previous: &Self) -> Resources {
        let mut bucket_requests = self.bucket_requests;
        bucket_requests.retain(|action, count| {
            *count = count.saturating_sub(previous.bucket_requests.get(action).copied().unwrap_or(0));
            *count > 0
        });

        let disk = self.disk.zip(previous.disk).map(|(now, before)| DiskUsage {
            fsyncs: now.fsyncs - before.fsyncs,
            synced_pages: now.synced_pages - before.synced_pages,
            ios: now.ios - before.ios,
        });

        let total_ticks = self.machine.total.saturating_sub(previous.machine.total);
        let idle_ticks = self.machine.idle.saturating_sub(previous.machine.idle);
        Resources {
            cpu_seconds: self.nodes.cpu.saturating_sub(previous.nodes.cpu).as_secs_f64(),
            peak_memory_bytes: self.nodes.peak_memory_bytes,
            bucket_cpu_seconds: self.bucket_cpu.saturating_sub(previous.bucket_cpu).as_secs_f64(),
            generator_cpu_seconds: self.generator_cpu.saturating_sub(previous.generator_cpu).as_secs_f64(),
            machine_busy: total_ticks.saturating_sub(idle_ticks) as f64 / total_ticks.max(1) as f64,
            disk,
            bucket_requests,
            blobs_deleted: None,
        }
    }
}

impl MachineTicks {
    fn parse(stat: &str) -> Option<Self> {
        // The columns are user, nice, system, idle, iowait, irq, softirq and steal. Later ones are already part of these.
        let columns = stat.lines().next()?.split_ascii_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = columns.map(|column| column.parse().ok()).collect::<Option<_>>()?;
        Some(Self { total: ticks.iter().sum(), idle: ticks.get(3)? + ticks.get(4)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_disk_counts_as_idle() {
        let ticks = MachineTicks::parse("cpu  10 0 5 80 4 0 1 0 7 0\ncpu0 1 2 3\n");

        assert_eq!(ticks, Some(MachineTicks { total: 100, idle: 84 }));
        assert_eq!(MachineTicks::parse("cpu 1"), None);
    }
}
