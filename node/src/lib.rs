//! The Flotilla server. `server` is the composition root. `node/README.md` describes all modules and their order.
//!
//! Only what the programs, the simulation and the benchmarks need is public, so that the compiler finds unused code.

#![cfg_attr(not(test), warn(unreachable_pub))]

mod acme;
mod admin;
mod adopt;
mod audit;
mod auth;
mod backoff;
mod backup;
mod blobcache;
pub mod blobstore;
mod browse;
mod checksums;
pub mod cli;
mod clock;
pub mod config;
mod degraded;
mod fencing;
mod files;
mod frozen_text;
mod gc;
mod health;
mod http;
#[cfg(test)]
mod imports;
pub mod lifecycle;
mod limits;
#[cfg(test)]
#[path = "../../tests/src/ports.rs"]
mod ports;
mod problems;
mod proxy;
pub mod raft;
mod rate;
mod registry;
mod replication;
mod retention;
mod second_store;
mod server;
mod stateless;
mod storage;
mod telemetry;
mod trust;
mod ui;
mod warning;
mod webhooks;
mod workers;

pub use flotilla_metadata as metadata;
