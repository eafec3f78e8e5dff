//! Session buckets. The key prefix of an object contains the number of the bucket in which its session was opened, so that one
//! listing finds all objects that were never recorded. A bucket is removed when no new object can appear in it.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key};
use super::tables::TablesError;
use crate::Outcome;
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};

impl Machine<'_> {
    pub(super) fn hour(&self, hour: u64) -> Result<wire::Hour, TablesError> {
        Ok(self.get(&key(Table::Hour, &[&hour.to_be_bytes()]))?.unwrap_or_default())
    }

    pub(super) fn put_hour(&mut self, number: u64, hour: &wire::Hour) -> Result<(), TablesError> {
        self.put(&key(Table::Hour, &[&number.to_be_bytes()]), hour)
    }

    /// Removes the listed buckets that have no open session and can get none, if their last session ended at least `sweep_ms`
    /// ago.
    pub(super) fn hours_swept(&mut self, command: &wire::HoursSwept) -> Applied {
        if command.hours.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        let mut count = 0;
        for number in &command.hours {
            let record = key(Table::Hour, &[&number.to_be_bytes()]);
            let Some(hour) = self.get::<wire::Hour>(&record)? else { continue };
            let quiet = hour.last_end_mono.saturating_add(self.delays().sweep_ms) <= self.cluster.mono;
            if hour.open == 0 && quiet && *number < self.cluster.hour {
                self.delete(&record)?;
                count += 1;
            }
        }
        Ok(Outcome::Done(wire::Done { count }))
    }
}
