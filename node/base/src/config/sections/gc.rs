//! Section `gc`.

use crate::config::{
    key::section,
    kind::{Kind, Wrong, is_off, size, wrong},
    load::Loader,
};
use serde_json::Value;
use std::time::Duration;

section! {
    /// Section `gc`: garbage collection. The delays are replicated, and the leader's values apply to all nodes.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Gc {
        /// How long [garbage collection](gc.md) keeps unreferenced blobs. Deleted tags and images also stay in the
        /// trash for this long, or for the policy's `undo` period if that is longer.
        grace: Duration = "gc.grace", "24h";
        /// Minimum time that a blob is kept after the registry tells a client that it exists. Clients rely on this when
        /// they skip uploading a layer. It must be more than 4 hours shorter than `gc.grace`.
        promise: Duration = "gc.promise", "12h";
        /// Delay between removing a blob from the metadata and deleting its data from the blob store, so that downloads
        /// in progress can finish. The minimum is `23h15m`.
        delete_delay: Duration = "gc.deletedelay", "24h";
        /// Delay before orphaned upload data, such as data left by a crashed node, is deleted from the blob store.
        /// Uploads are grouped by the hour in which they started, and the delay begins when the last upload of that
        /// group ends. It must be longer than `44h30s`.
        sweep_delay: Duration = "gc.sweepdelay", "48h";
        /// Moves manifests to the trash after they have been untagged for this long, unless another manifest references
        /// them or they are [still in use](retention.md). It must be at least `gc.grace`. `off` keeps untagged
        /// manifests.
        delete_untagged: Option<Duration> = "gc.deleteuntagged", "off";
        /// Circuit breaker that protects against mass deletion. Garbage collection pauses when the data deleted within
        /// 24 hours exceeds both this percentage of the stored bytes and this size. `off` disables the circuit breaker.
        breaker: Breaker = "gc.breaker", "10%,50GiB";
        /// Maximum number of blobs per second that garbage collection processes across the whole cluster.
        rate: usize = "gc.rate", "1000";
        /// How often the counters in the metadata are recomputed as a consistency check. A mismatch pauses garbage
        /// collection. `off` disables the check.
        recount: Option<Duration> = "gc.recount", "24h";
        /// Number of objects per minute that the background scrub checks, to detect objects that are recorded in the
        /// metadata but missing from the blob store.
        scrub: usize = "gc.scrub", "1000";
        /// How quickly stored blobs are read back and verified against their digests. Set either the duration of a full
        /// pass, or a rate in bytes per second such as `10MiB`. `off` disables verification. With an object store the
        /// default is `off`, because each pass downloads the entire bucket.
        rehash: Rehash = "gc.rehash", "720h";
        /// Lets the node start with a warning when `gc.grace`, `gc.promise`, `gc.deletedelay` or `gc.sweepdelay` is
        /// outside its safe range. Delays that are too short do not protect downloads and uploads in progress.
        unsafe_delays: bool = "gc.unsafedelays", "false";
    }
}

/// Maximum that garbage collection deletes within a day: the larger of a share of the stored bytes and a size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Breaker {
    /// Share of the stored bytes that may be deleted, in thousandths.
    pub permille: u32,
    /// Bytes that may be deleted in any case.
    pub floor: u64,
}

/// `10%,50GiB`, only one of the two values, or `off`.
impl Kind for Breaker {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        if is_off(value) {
            return Ok(Self { permille: 1_000, floor: u64::MAX });
        }
        let fix = "write a share of the stored bytes and a size, like `10%,50GiB`, or `off`";
        let unclear = || wrong("expected a share and a size", fix);

        // A space can separate the two values, but also a number from its unit.
        let words = value.as_str().unwrap_or_default().split([',', ' ']).filter(|word| !word.is_empty());
        let (shares, size_words): (Vec<&str>, Vec<&str>) = words.partition(|word| word.ends_with('%'));

        let percent: Option<u32> = match shares[..] {
            [] if !size_words.is_empty() => Some(0),
            [share] => share.strip_suffix('%').and_then(|number| number.parse().ok()),
            _ => None,
        };
        let percent = percent.filter(|percent| *percent <= 100).ok_or_else(unclear)?;
        let floor = if size_words.is_empty() { 0 } else { size(&size_words.join(" ")).ok_or_else(unclear)? };
        Ok(Self { permille: percent * 10, floor })
    }
}

/// Rate at which stored blobs are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rehash {
    /// Stored blobs are not verified.
    Off,
    /// All blobs within this time.
    Within(Duration),
    /// Bytes per second.
    Rate(u64),
}

/// `720h`, `10MiB` (per second), or `off`.
impl Kind for Rehash {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        if value.as_str().is_some_and(|text| text.trim_end().ends_with('M')) {
            return Err(wrong(
                "`M` could mean months or megabytes",
                "write a duration like `180d`, or a rate like `6MB`",
            ));
        }

        match value.as_str().and_then(size).filter(|rate| *rate > 0) {
            _ if is_off(value) => Ok(Self::Off),
            Some(rate) => Ok(Self::Rate(rate)),
            None => Duration::parse(value).map(|time| Self::Within(time.max(Duration::from_secs(1)))),
        }
    }
}

impl Default for Gc {
    fn default() -> Self {
        Self::read(&Loader::new(Value::Null))
    }
}

impl Gc {
    /// Interval of the leader's clock ticks. It must be much shorter than the difference of grace and promise.
    pub fn tick(&self) -> Duration {
        Duration::from_secs(5).min(self.grace.saturating_sub(self.promise) / 4).max(Duration::from_millis(10))
    }
}

/// Maximum age of the metadata that a node serves without a leader.
const STALENESS: Duration = Duration::from_secs(4 * 3600);
/// Lifetime of presigned URLs.
const URL_LIFE: Duration = Duration::from_secs(15 * 60);
/// Longest download that can finish although its blob was deleted.
const TRANSFER: Duration = Duration::from_secs(19 * 3600);
/// Longest time for which a store accepts a signed request (Garage).
const SIGNATURE_LIFE: Duration = Duration::from_secs(24 * 3600);
/// Longest time for receiving a request body and writing it to the store.
const UPLOAD: Duration = Duration::from_secs(20 * 3600);
/// A node only writes to the store if its metadata is newer than this, or than a quarter of `sweepdelay` if that is less.
const FRESHNESS: Duration = Duration::from_secs(30);

impl Loader {
    pub(super) fn gc(&self) -> Gc {
        let mut gc = Gc::read(self);
        gc.recount = gc.recount.filter(|every| !every.is_zero());
        let delays =
            [("gc.promise", gc.promise), ("gc.deletedelay", gc.delete_delay), ("gc.sweepdelay", gc.sweep_delay)];
        for (key, delay) in delays {
            if delay < Duration::from_millis(1) {
                self.mistake(key, "this delay must not be zero", "write a duration, like `24h`");
            }
        }
        if gc.promise >= gc.grace {
            let problem = "blobs could be deleted although clients were just told that they exist";
            self.mistake("gc.promise", problem, "make it shorter than `gc.grace`");
        }
        if gc.delete_untagged.is_some_and(|untagged| untagged < gc.grace) {
            self.mistake("gc.deleteuntagged", "this time is shorter than `gc.grace`", "use at least `gc.grace`");
        }
        self.check_delays(&gc);
        gc
    }

    /// Checks that the delays are long enough for readers and late writes.
    fn check_delays(&self, gc: &Gc) {
        let report = |key: &str, problem: String, fix: &str| match gc.unsafe_delays {
            true => self.notice(key, format!("is unsafe: {problem}")),
            false => self.mistake(key, problem, fix),
        };
        if gc.promise < gc.grace && gc.promise + STALENESS >= gc.grace {
            let problem = format!(
                "the difference to `gc.grace` must be more than {}: a node without a leader may serve metadata of that age",
                hours(STALENESS)
            );
            let fix = "use a shorter `gc.promise` or a longer `gc.grace`, or set `gc.unsafedelays`";
            report("gc.promise", problem, fix);
        }
        let readers = STALENESS + URL_LIFE + TRANSFER;
        if gc.delete_delay < readers {
            let time = hours(readers);
            let problem = format!("downloads may still read the deleted objects: at least {time} are needed");
            report("gc.deletedelay", problem, "write `24h`, or set `gc.unsafedelays`");
        }
        let writers = FRESHNESS.min(gc.sweep_delay / 4) + SIGNATURE_LIFE + UPLOAD;
        if gc.sweep_delay <= writers {
            let problem = format!("late writes may still reach the store: more than {} are needed", hours(writers));
            report("gc.sweepdelay", problem, "write `48h`, or set `gc.unsafedelays`");
        }
    }
}

fn hours(duration: Duration) -> String {
    let minutes = duration.as_secs() / 60;
    format!("{}h{}m", minutes / 60, minutes % 60)
}
