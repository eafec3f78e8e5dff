//! The Flotilla server. [`node`] is the composition root. `node/README.md` describes all modules and their order.

pub mod acme;
mod admission;
pub mod adopt;
pub mod audit;
pub mod auth;
mod backoff;
mod blobcache;
pub mod blobstore;
mod browse;
mod checksums;
pub mod clock;
pub mod command;
pub mod config;
pub mod container;
pub mod dev;
pub mod events;
mod files;
mod frozen_text;
mod gc;
pub mod health;
pub mod http;
#[cfg(test)]
mod imports;
pub mod keeping;
pub mod lifecycle;
pub mod node;
pub mod operator;
#[cfg(test)]
#[path = "../../tests/src/ports.rs"]
mod ports;
mod problems;
pub mod program;
pub mod proxy;
pub mod raft;
mod rate;
pub mod registry;
pub mod replication;
mod running;
mod sites;
mod stateless;
mod stores;
pub mod telemetry;
pub mod trust;
mod warning;
pub mod web;
pub mod workers;

pub use flotilla_metadata as metadata;
