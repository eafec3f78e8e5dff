//! Tests of listings, ranges, policies and hidden repositories with random input to the whole HTTP server. The expected results are
//! computed independently, in the simplest way. If a test fails, proptest prints the seed.

mod hiding;
mod listings;
mod policy;
mod ranges;

use super::*;
use proptest::{collection::vec, option, prelude::*};

/// Number of cases. Each case starts its own server and sends some tens of requests; all cases take about a second.
const CASES: u32 = 96;

/// Runs a case on its own runtime.
fn run<T>(case: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(case)
}
