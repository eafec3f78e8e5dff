//! Runs each simulation in a process of its own, with `libfaketime`: the clocks of the system stand still, and all random numbers
//! depend on the seed, also those that decide the order in hash maps and in `tokio::select!`.

use crate::bug::Bug;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    ops::RangeInclusive,
    path::PathBuf,
    process::Command,
    sync::atomic::{AtomicU64, Ordering},
    thread,
};

/// The test that runs a simulation if [`VARIABLE`] is set.
const TEST: &str = "no_acknowledged_change_is_lost_whatever_fails";
/// Name of the planted bug; empty without one.
const VARIABLE: &str = "FLOTILLA_SIM_BUG";
/// Command that runs one simulation again.
pub const COMMAND: &str = "cargo test --release --workspace --test sim no_acknowledged -- --ignored --nocapture";

/// True if this process runs a simulation.
pub fn is_simulation() -> bool {
    env::var_os(VARIABLE).is_some()
}

/// The bug planted in this simulation.
pub fn bug() -> Option<Bug> {
    let name = env::var(VARIABLE).unwrap_or_default();
    Bug::ALL.into_iter().find(|bug| format!("{bug:?}") == name)
}

/// Number in an environment variable, if it is set.
pub fn number(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is not a number: {text:?}")))
}

/// A finished simulation.
pub struct Run {
    /// Its events, and a hash over them and over all messages.
    pub output: String,
    /// Message of the failed check.
    pub failure: Option<String>,
}

/// Starts simulations.
pub struct Simulator {
    /// Value of `LD_PRELOAD`.
    libraries: OsString,
}

impl Simulator {
    /// Finds `libfaketime`: `FLOTILLA_FAKETIME`, or its place in Debian.
    pub fn find() -> Self {
        let debian = PathBuf::from(format!("/usr/lib/{}-linux-gnu", env::consts::ARCH));
        let installed = || debian.join("faketime/libfaketime.so.1");
        let faketime: PathBuf = env::var_os("FLOTILLA_FAKETIME").map_or_else(installed, PathBuf::from);
        assert!(faketime.is_file(), "libfaketime is not installed");
        // `disk` simulates the syncs. Real ones only cost time, and this library skips them.
        let (mut libraries, no_sync) = (faketime.into_os_string(), debian.join("libeatmydata.so.1"));
        if no_sync.is_file() {
            libraries.extend([":".as_ref(), no_sync.as_os_str()]);
        }
        Self { libraries }
    }

    /// Runs one simulation.
    pub fn run(&self, seed: u64, bug: Option<Bug>) -> Run {
        // Its files are deleted here, because a failed simulation does not clean up.
        let files = tempfile::tempdir().unwrap();
        // libfaketime needs a positive number with many digits.
        let scrambled = (seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 1;
        // With a planted bug, a simulation may run for very long. It is then killed, and has found nothing.
        let cpu_seconds = if bug.is_some() { "--cpu=10" } else { "--cpu=600" };
        let output = Command::new("prlimit")
            .arg(cpu_seconds)
            .arg(env::current_exe().unwrap())
            .args(["--exact", TEST, "--ignored", "--nocapture", "--test-threads=1"])
            .env(VARIABLE, bug.map(|bug| format!("{bug:?}")).unwrap_or_default())
            .env("TMPDIR", files.path())
            .env("LD_PRELOAD", &self.libraries)
            .env("FAKERANDOM_SEED", format!("{scrambled:#x}"))
            .envs([("FAKETIME", "2026-01-01 00:00:00"), ("TZ", "UTC"), ("NO_FAKE_STAT", "1")])
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        let is_undecided = bug.is_some() && output.status.code().is_none();
        let failure = (!output.status.success() && !is_undecided).then(|| errors.trim().to_owned());
        Run { output: String::from_utf8_lossy(&output.stdout).into_owned() + &errors, failure }
    }

    /// Runs a simulation for each seed, as many at once as there are processors, until `failures_max` have failed. Returns the
    /// messages of the failures, by seed.
    pub fn run_all(&self, seeds: RangeInclusive<u64>, bug: Option<Bug>, failures_max: usize) -> BTreeMap<u64, String> {
        let (next, failures) = (AtomicU64::new(*seeds.start()), Mutex::new(BTreeMap::new()));
        let work = || {
            while failures.lock().len() < failures_max {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if !seeds.contains(&seed) {
                    return;
                }
                if let Some(failure) = self.run(seed, bug).failure {
                    failures.lock().insert(seed, failure);
                }
            }
        };
        thread::scope(|scope| {
            for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
                scope.spawn(work);
            }
        });
        failures.into_inner()
    }
}
