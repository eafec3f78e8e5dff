//! Registry of metrics. Each module owns its metrics and registers them here.

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};
use std::fmt;

/// Linux reports CPU time to programs in units of 1/100 s on every architecture we build for.
const TICKS_PER_SECOND: f64 = 100.0;

/// Registry with the metrics of the process. Other modules register theirs when they start; after that it is only read.
pub fn registry() -> Registry {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Process));
    registry
}

/// Metrics of this process from `/proc`, with the names of the Prometheus client libraries. Values that cannot be read are left
/// out.
#[derive(Debug)]
struct Process;

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let stat = read("/proc/self/stat");
        let limits = read("/proc/self/limits");
        let network = read("/proc/self/net/netstat");
        let seconds = |field| Some(field_of(&stat, field)? as f64 / TICKS_PER_SECOND);
        let cpu = seconds(14).zip(seconds(15)).map(|(user, system)| user + system);
        let started = boot_seconds().zip(seconds(22)).map(|(boot, after)| boot + after);

        let to = &mut encoder;
        put(
            to,
            "process_start_time_seconds",
            "Start time of the process, in Unix seconds",
            started.map(ConstGauge::new),
        )?;
        put(to, "process_cpu_seconds", "User and system CPU time used by the process", cpu.map(ConstCounter::new))?;
        put(to, "process_threads", "Number of threads", field_of(&stat, 20).map(ConstGauge::new))?;
        put(to, "process_open_fds", "Number of open file descriptors", open_files().map(ConstGauge::new))?;
        let most = limit_of(&limits, "Max open files");
        put(to, "process_max_fds", "Maximum number of open file descriptors", most.map(ConstGauge::new))?;
        put(to, "process_resident_memory_bytes", "Resident memory size", resident_bytes().map(ConstGauge::new))?;
        put(to, "process_virtual_memory_bytes", "Virtual memory size", field_of(&stat, 23).map(ConstGauge::new))?;
        let most = limit_of(&limits, "Max address space");
        put(
            to,
            "process_virtual_memory_max_bytes",
            "Virtual memory limit, or the largest 64-bit number if there is no limit",
            most.map(ConstGauge::new),
        )?;
        let received = octets_of(&network, "InOctets");
        put(
            to,
            "process_network_receive_bytes",
            "Bytes received over IPv4 by all processes in the container, or on the host if the container has no \
             network of its own",
            received.map(ConstCounter::new),
        )?;
        let sent = octets_of(&network, "OutOctets");
        put(
            to,
            "process_network_transmit_bytes",
            "Bytes sent over IPv4 by all processes in the container, or on the host if the container has no network \
             of its own",
            sent.map(ConstCounter::new),
        )
    }
}

/// Writes a metric if it has a value.
fn put(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, metric: Option<impl EncodeMetric>) -> fmt::Result {
    match metric {
        Some(metric) => metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?),
        None => Ok(()),
    }
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Field of `/proc/self/stat`, numbered as in proc(5).
fn field_of(stat: &str, number: usize) -> Option<u64> {
    // The second field is the name of the program. It is in parentheses and may contain spaces.
    stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse().ok()
}

/// Soft limit in `/proc/self/limits`. No limit is the largest number, as in Go's client.
fn limit_of(limits: &str, name: &str) -> Option<u64> {
    let soft = limits.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?;
    if soft == "unlimited" { Some(u64::MAX) } else { soft.parse().ok() }
}

/// Counter of the table `IpExt` in `/proc/self/net/netstat`: one line has the names, the next one the values. All processes with
/// the same network (of a container or of the machine) share it.
fn octets_of(netstat: &str, name: &str) -> Option<u64> {
    let mut lines = netstat.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let column = lines.next()?.split(' ').position(|column| column == name)?;
    lines.next()?.split(' ').nth(column)?.parse().ok()
}

/// Time at which the machine started, in Unix seconds.
fn boot_seconds() -> Option<f64> {
    read("/proc/stat").lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

fn resident_bytes() -> Option<u64> {
    let status = read("/proc/self/status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

fn open_files() -> Option<u64> {
    // Reading the directory itself uses one descriptor.
    u64::try_from(std::fs::read_dir("/proc/self/fd").ok()?.count().saturating_sub(1)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_hold_the_process_and_what_rooms_register() {
        let mut registry = registry();
        let counter = prometheus_client::metrics::counter::Counter::<u64>::default();
        registry.register("flotilla_test_events", "Events", counter.clone());
        counter.inc();
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        assert!(text.contains("flotilla_test_events_total 1\n"), "{text}");
        let now = flotilla_metadata::clock::wall_ms() as f64 / 1_000.0;
        for (name, least, most) in [
            ("process_start_time_seconds", now - 86_400.0, now + 2.0),
            ("process_cpu_seconds_total", 0.0, 1e6),
            ("process_threads", 1.0, 1e6),
            ("process_open_fds", 3.0, 1e9),
            ("process_max_fds", 3.0, 2e19),
            ("process_resident_memory_bytes", 1e5, 1e12),
            ("process_virtual_memory_bytes", 1e5, 1e15),
            ("process_virtual_memory_max_bytes", 1e5, 2e19),
            ("process_network_receive_bytes_total", 0.0, 2e19),
            ("process_network_transmit_bytes_total", 0.0, 2e19),
        ] {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
            assert!(value.is_some_and(|value| (least..=most).contains(&value)), "{name}: {value:?}");
        }
    }

    #[test]
    fn values_come_from_the_right_columns() {
        let stat = "7 (a) b) c) S 1 2 3 4 -1 5 6 7 8 9 140 15 0 0 20 0 11 0 2200 2300 24 25";
        assert_eq!([14, 15, 20, 22, 23].map(|number| field_of(stat, number)), [140, 15, 11, 2200, 2300].map(Some));
        let limits = "Limit  Soft Limit  Hard Limit  Units\nMax open files  1024  4096  files\nMax address space  unlimited  \
                      unlimited  bytes\n";
        assert_eq!(limit_of(limits, "Max open files"), Some(1024));
        assert_eq!(limit_of(limits, "Max address space"), Some(u64::MAX));
        let netstat = "TcpExt: A InOctets\nTcpExt: 1 2\nIpExt: A InOctets OutOctets\nIpExt: 3 4 5\n";
        assert_eq!([octets_of(netstat, "InOctets"), octets_of(netstat, "OutOctets")], [Some(4), Some(5)]);
        assert_eq!((field_of("", 14), limit_of("", "x"), octets_of("", "x")), (None, None, None));
    }
}
