//! The Flotilla server. `node` is the composition root. `node/README.md` describes all modules and their order.
//!
//! Only what the programs, the simulation and the benchmarks need is public, so that the compiler finds unused code.

#![cfg_attr(not(test), warn(unreachable_pub))]

mod acme;
mod admission;
mod adopt;
mod audit;
mod auth;
mod backoff;
mod blobcache;
pub mod blobstore;
mod browse;
mod checksums;
mod clock;
mod command;
pub mod config;
mod container;
mod dev;
mod events;
mod files;
mod frozen_text;
mod gc;
mod health;
mod http;
#[cfg(test)]
mod imports;
mod keeping;
pub mod lifecycle;
mod node;
mod operator;
#[cfg(test)]
#[path = "../../tests/src/ports.rs"]
mod ports;
mod problems;
pub mod program;
mod proxy;
pub mod raft;
mod rate;
mod registry;
mod replication;
mod running;
mod sites;
mod stateless;
mod stores;
mod telemetry;
mod trust;
mod warning;
mod web;
mod workers;

pub use flotilla_metadata as metadata;
