//! Settings of garbage collection: the delays, which are replicated so that all nodes use the same ones, the mode, and the
//! breaker. The breaker pauses collection, and with it the expiry of the trash, if unusually much is removed within a day.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key};
use super::mutant::Mutant;
use super::tables::TablesError;
use crate::Outcome;
use flotilla_proto::metadata::{GC_DELAYS, HOUR_MS};
use flotilla_proto::wire::metadata as wire;
use wire::GcMode;

/// Number of hours over which the breaker adds up deleted bytes.
const BREAKER_HOURS: u64 = 24;
/// Maximum length of the reason in bytes.
const REASON_BYTES_MAX: usize = 1_024;

impl Machine<'_> {
    pub(super) fn delays(&self) -> wire::GcDelays {
        let configured = self.cluster.gc.as_ref().and_then(|gc| gc.delays);
        let mut delays = configured.unwrap_or(GC_DELAYS);
        if self.broken(Mutant::ShortGrace) {
            delays.grace_ms = delays.promise_ms;
        }
        if self.broken(Mutant::ShortDelete) {
            delays.delete_ms -= 1;
        }
        if self.broken(Mutant::ShortSweep) {
            delays.sweep_ms -= 1;
        }
        delays
    }

    /// End of a lease that starts now.
    pub(super) fn lease_end(&self) -> u64 {
        let usual = || self.cluster.mono.saturating_add(self.delays().grace_ms);
        self.removal.map_or_else(usual, |removal| removal.until_mono)
    }

    /// True if a lease that ends at `end` is too short for the time that clients are promised now.
    pub(super) fn must_renew(&self, end: u64) -> bool {
        let promised = self.cluster.mono.saturating_add(self.delays().promise_ms);
        if self.broken(Mutant::RenewLate) { end < promised } else { end <= promised }
    }

    /// True if collection is on, so that content that was readable may be deleted.
    pub(super) fn collects(&self) -> bool {
        self.cluster.gc.as_ref().is_none_or(|gc| gc.mode() == GcMode::On)
    }

    /// Sets the delays. The promise must be shorter than the grace period, otherwise it could not be kept. All other relations
    /// between the delays and the behaviour of nodes are checked when a configuration is loaded.
    pub(super) fn configure_gc(&mut self, command: &wire::ConfigureGc) -> Applied {
        let sound = |delays: &wire::GcDelays| {
            let positive = [delays.promise_ms, delays.delete_ms, delays.sweep_ms, delays.hour_ms];
            positive.iter().all(|delay| *delay > 0)
                && delays.promise_ms < delays.grace_ms
                && delays.breaker_permille <= 1_000
        };
        let Some(delays) = command.delays.filter(sound) else { return Ok(UNSUPPORTED) };
        let gc = self.cluster.gc.get_or_insert_default();
        let count = u64::from(gc.delays != Some(delays));
        gc.delays = Some(delays);
        Ok(Outcome::Done(wire::Done { count }))
    }

    pub(super) fn set_gc_mode(&mut self, command: &wire::SetGcMode) -> Applied {
        let known = GcMode::try_from(command.mode).ok();
        let Some(mode) = known.filter(|_| command.reason.len() <= REASON_BYTES_MAX) else { return Ok(UNSUPPORTED) };
        let due = self.cluster.mono.saturating_add(1).saturating_sub(self.delays().delete_ms);
        let wall = self.cluster.wall;
        let gc = self.cluster.gc.get_or_insert_default();
        let resumes = mode == GcMode::On;
        if resumes {
            gc.admitted_mono = gc.admitted_mono.max(due);
        }
        gc.set_mode(mode);
        gc.reason = command.reason.clone();
        gc.breaker = false;
        gc.mode_wall = wall;
        if resumes {
            self.delete(&key(Table::Breaker, &[]))?; // restart the count
        }
        if resumes && self.has_removal_level() {
            let gc = self.cluster.gc.get_or_insert_default();
            gc.resumed_mono = self.cluster.mono;
            let tripped_policy = std::mem::take(&mut gc.tripped_policy);
            if tripped_policy > 0 && tripped_policy == self.policy_version() {
                self.cluster.retention.get_or_insert_default().confirmed = true;
            }
        }
        Ok(Outcome::Done(wire::Done { count: 1 }))
    }

    /// Counts bytes that have entered the trash.
    pub(super) fn count_trashed(&mut self, bytes: u64) -> Result<(), TablesError> {
        if bytes == 0 || !self.collects() || self.removal.is_some_and(|removal| removal.is_admitted) {
            return Ok(());
        }
        if !self.count_for_breaker(bytes, "have entered the trash")?
            && self.removal.is_some_and(|removal| removal.run > 0)
        {
            self.cluster.gc.get_or_insert_default().tripped_policy = self.policy_version();
        }
        Ok(())
    }

    /// True if a list that was condemned at `condemned_mono` may be deleted now.
    pub(super) fn admit(&mut self, condemned_mono: u64, bytes: u64) -> Result<bool, TablesError> {
        if self.cluster.gc.as_ref().is_some_and(|gc| condemned_mono < gc.admitted_mono) {
            return Ok(true); // an operator admitted it by resuming collection
        }

        self.count_for_breaker(bytes, "of blobs would go")
    }

    /// Returns false and pauses collection if the bytes of a day are too many.
    fn count_for_breaker(&mut self, bytes: u64, fate: &str) -> Result<bool, TablesError> {
        let record = key(Table::Breaker, &[]);
        let mut breaker: wire::Breaker = self.get(&record)?.unwrap_or_default();
        let now = self.cluster.mono / HOUR_MS;
        breaker.hours.retain(|hour| hour.hour.saturating_add(BREAKER_HOURS) > now);
        let sum = breaker.hours.iter().fold(bytes, |sum, hour| sum.saturating_add(hour.bytes));
        let delays = self.delays();
        let share = u128::from(self.cluster.blob_bytes) * u128::from(delays.breaker_permille) / 1_000;
        let limit = u64::try_from(share).unwrap_or(u64::MAX).max(delays.breaker_floor);
        if sum > limit {
            let wall = self.cluster.wall;
            let gc = self.cluster.gc.get_or_insert_default();
            gc.set_mode(GcMode::Paused);
            gc.reason = format!("{sum} bytes {fate} within a day, more than {limit}");
            gc.breaker = true;
            gc.mode_wall = wall;
            return Ok(false);
        }
        match breaker.hours.last_mut().filter(|hour| hour.hour == now) {
            Some(hour) => hour.bytes = hour.bytes.saturating_add(bytes),
            None => breaker.hours.push(wire::BreakerHour { hour: now, bytes }),
        }
        self.put(&record, &breaker)?;
        Ok(true)
    }
}
