//! What all parts of the server need: the configuration, logs and metrics, limits, and the supervisor of background workers.
//!
//! This crate knows no feature of the registry. Read `config` or `workers` first.

#![cfg(target_os = "linux")]
#![cfg_attr(not(test), warn(unreachable_pub))]
#![allow(missing_docs, reason = "only the server uses this crate, and a comment that repeats a name does not help")]

pub mod audit;
pub mod backoff;
pub mod config;
pub mod files;
pub mod frozen_text;
pub mod lifecycle;
pub mod limits;
pub mod problems;
pub mod rate;
pub mod telemetry;
pub mod workers;
