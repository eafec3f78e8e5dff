//! Gives a process a modelled cloud volume. `disk.c` has the model.

use super::server::run_to_end;
use crate::results::DiskUsage;
use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, value_parser};
use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::Command,
};

const SOURCE: &str = include_str!("disk.c");
const LIBRARY_NAME: &str = "disk-model.so";
/// Size of `struct counters`.
const COUNTERS_BYTES: usize = 3 * size_of::<u64>();

/// The defaults are those of a gp3 volume of AWS.
#[derive(Args, Clone, Copy)]
#[command(next_help_heading = "Disk model")]
pub(super) struct Limits {
    /// I/O operations per second of each node's volume.
    #[arg(long = "disk-iops", id = "disk_iops", value_name = "IOPS", default_value_t = 3_000, value_parser = value_parser!(u32).range(1..))]
    iops: u32,
    /// Throughput of each node's volume.
    #[arg(long = "disk-rate", id = "disk_rate", value_name = "MB/S", default_value_t = 125, value_parser = value_parser!(u32).range(1..))]
    megabytes_per_second: u32,
    /// Latency of an I/O operation.
    #[arg(long = "disk-latency", id = "disk_latency", value_name = "MILLISECONDS", default_value_t = 1)]
    latency_ms: u16,
}

impl fmt::Display for Limits {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} IOPS, {} MB/s, {} ms", self.iops, self.megabytes_per_second, self.latency_ms)
    }
}

/// The compiled library.
pub(super) struct DiskModel {
    library: PathBuf,
}

/// The volume of one node.
pub(super) struct Volume {
    library: PathBuf,
    counters: PathBuf,
}

impl DiskModel {
    pub(super) async fn compile(limits: Limits, directory: &Path) -> Result<Self> {
        let source = directory.join("disk.c");
        let library = directory.join(LIBRARY_NAME);
        fs::write(&source, SOURCE)?;

        let mut cc = Command::new("cc");
        cc.args(["-O2", "-shared", "-fPIC", "-pthread", "-o"]).arg(&library).arg(&source);
        cc.arg(format!("-DIOPS={}", limits.iops));
        cc.arg(format!("-DBYTES_PER_SECOND={}", u64::from(limits.megabytes_per_second) * 1_000_000));
        cc.arg(format!("-DLATENCY_NS={}", u64::from(limits.latency_ms) * 1_000_000));
        run_to_end(cc).await.context("failed to compile the disk model, which needs a C compiler")?;
        Ok(Self { library })
    }

    /// A volume that keeps its counters in `directory`.
    pub(super) fn volume(&self, directory: &Path) -> Result<Volume> {
        let counters = directory.join("disk-counters");
        fs::write(&counters, [0; COUNTERS_BYTES])?;
        Ok(Volume { library: self.library.clone(), counters })
    }
}

impl Volume {
    pub(super) fn attach_to(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("DISK_MODEL_COUNTERS", &self.counters);
    }

    /// Fails unless the process has loaded the model. The loader ignores `LD_PRELOAD` silently for a static binary.
    pub(super) fn verify_attached(&self, pid: u32) -> Result<()> {
        let maps = fs::read_to_string(format!("/proc/{pid}/maps")).context("cannot read the server's mappings")?;
        ensure!(
            maps.contains(LIBRARY_NAME),
            "the server has not loaded the disk model; use a dynamically linked binary, and a TMPDIR without noexec"
        );
        Ok(())
    }

    /// Totals since the volume was created.
    pub(super) fn usage(&self) -> Result<DiskUsage> {
        let bytes = fs::read(&self.counters).context("cannot read the counters of the disk model")?;
        let ([fsyncs, pages, ios], []) = bytes.as_chunks() else { bail!("the disk model's counters are truncated") };
        Ok(DiskUsage {
            fsyncs: u64::from_ne_bytes(*fsyncs),
            synced_pages: u64::from_ne_bytes(*pages),
            ios: u64::from_ne_bytes(*ios),
        })
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::{
        fs::File,
        io::Write as _,
        os::unix::fs::FileExt as _,
        thread,
        time::{Duration, Instant},
    };

    const PAGE: [u8; 4096] = [1; 4096];

    /// Runs `workload` below in a second process, with the model.
    #[tokio::test]
    async fn syncs_are_counted_and_delayed() {
        let directory = tempfile::tempdir().unwrap();
        let limits = Limits { iops: 1_000, megabytes_per_second: 125, latency_ms: 1 };
        let volume = DiskModel::compile(limits, directory.path()).await.unwrap().volume(directory.path()).unwrap();
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "benchmark::disk::tests::workload", "--nocapture"]).current_dir(&directory);
        volume.attach_to(&mut command);

        run_to_end(command).await.unwrap();

        assert_eq!(volume.usage().unwrap(), DiskUsage { fsyncs: 3, synced_pages: 1_000 + 65, ios: 1_000 + 2 + 1 });
        assert!(volume.verify_attached(std::process::id()).is_err());
    }

    /// Does nothing without the model.
    #[test]
    fn workload() {
        if std::env::var_os("DISK_MODEL_COUNTERS").is_none() {
            return;
        }

        // A page that is written twice is synced once.
        let database = File::create("database").unwrap();
        for page in (0..1_000).chain(0..10) {
            database.write_all_at(&PAGE, 2 * page * 4096).unwrap();
        }
        // One page more than the largest I/O, synced through another descriptor.
        File::create("log").unwrap().write_all(&PAGE.repeat(65)).unwrap();

        let began = Instant::now();
        let checkpoint = thread::spawn(move || database.sync_data().unwrap());
        thread::sleep(Duration::from_millis(50));
        File::open("log").unwrap().sync_all().unwrap();
        let log_synced_after = began.elapsed();
        checkpoint.join().unwrap();

        assert!(log_synced_after < Duration::from_secs(1), "the small sync waited for the whole large one");
        assert!(began.elapsed() >= Duration::from_secs(1));
        File::open(".").unwrap().sync_all().unwrap();
    }
}
