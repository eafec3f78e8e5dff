//! The machine that ran the load.

use serde::{Deserialize, Serialize};
use std::{fmt, fs, num::NonZeroUsize, thread};

/// On systems without `/proc`, only the cores are known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub cpu: String,
    pub cores: usize,
    /// Without them, hashing dominates the cost of a push.
    pub has_sha_extensions: bool,
    pub memory_bytes: u64,
    pub kernel: String,
}

impl Machine {
    pub(super) fn detect() -> Self {
        let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let meminfo = fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let memory_kib = field(&meminfo, "MemTotal").and_then(|value| value.strip_suffix(" kB")?.parse::<u64>().ok());

        Self {
            cpu: field(&cpuinfo, "model name").unwrap_or(std::env::consts::ARCH).to_owned(),
            cores: thread::available_parallelism().map_or(1, NonZeroUsize::get),
            // The flag's names on x86 and on ARM.
            has_sha_extensions: cpuinfo.split_whitespace().any(|flag| matches!(flag, "sha_ni" | "sha2")),
            memory_bytes: memory_kib.unwrap_or(0) * 1024,
            kernel: kernel.trim().to_owned(),
        }
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cpu, cores, kernel, .. } = self;
        let with = if self.has_sha_extensions { "with" } else { "without" };
        let gib = self.memory_bytes as f64 / f64::from(1 << 30);
        write!(formatter, "{cpu}, {cores} cores {with} SHA extensions, {gib:.0} GiB, kernel {kernel}")
    }
}

/// The value of the first line `name: value`.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    fields.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
}
