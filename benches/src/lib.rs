//! Load tests for Flotilla and any other registry. `flotilla-load suite` runs the usual scenarios. `flotilla-load run` runs one and
//! prints one JSON line; `compare.sh` runs it against two registries in turns, and [`report`] checks the results.
//!
//! * [`cli`], [`target`]: the command line, and the registry under test.
//! * [`content`]: blob content that is new each time, cheap to create and to verify.
//! * [`scenario`]: the operations.
//! * [`run`]: runs a scenario with a given concurrency and duration, and measures it.
//! * [`suite`], [`plot`]: the usual scenarios at several rates, their table and their picture.
//! * [`histogram`], [`process`]: latencies, CPU time and memory.
//! * `mix`: a production-like mix of pulls and pushes. `benchmark`: starts both registries and measures them with it.
//! * `results`: the report of these two, as JSON, HTML and text. `progress`: their progress display.
//! * `link`: makes a local server seem far away.
//! * `seed`: creates large registries quickly.
//! * [`outcome`]: the JSON line. [`report`]: rounds, medians, ratios, limits.

mod benchmark;
pub mod cli;
pub mod content;
pub mod histogram;
mod link;
mod mix;
pub mod outcome;
pub mod plot;
pub mod process;
mod progress;
pub mod report;
mod results;
pub mod run;
pub mod scenario;
#[cfg(feature = "seed")]
pub mod seed;
pub mod suite;
pub mod target;
