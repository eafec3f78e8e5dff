//! Made-up days for the charts of `flotilla dev --demo`, whose real history starts today. They appear only in the web UI, with a
//! label, and are never stored.

use flotilla_metadata::state::usage_days::DAY_MS;
use flotilla_proto::{admin::overview::Day, browse::Time};

/// The environment variable that the demo sets for its nodes.
pub(crate) const VARIABLE: &str = "FLOTILLA_DEMO";
const DAYS: u64 = 45;
/// Traffic in percent of a usual day, from Thursday on, because 1970 began on one.
const WEEK: [u64; 7] = [105, 85, 25, 20, 100, 115, 110];

/// The days before the first recorded one, oldest first. Empty unless this node belongs to a demo.
pub(super) fn before(first: &Day) -> Vec<Day> {
    if std::env::var_os(VARIABLE).is_none() {
        return Vec::new();
    }

    let sample = |age: u64| {
        let start = first.start.0.saturating_sub(age * DAY_MS);
        let percent_of_size = 100 - age;
        let traffic = WEEK[(start / DAY_MS % 7) as usize] * percent_of_size / 100;
        Day { start: Time(start), bytes: first.bytes / 100 * percent_of_size, pushes: traffic / 2, pulls: traffic * 4 }
    };
    (1..=DAYS).rev().map(sample).collect()
}
