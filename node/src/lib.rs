//! The Flotilla server. `server` is the composition root. `node/README.md` describes all modules and their order.
//!
//! Only the entry point of the program is public, so that the compiler finds unused code.

#![cfg_attr(not(test), warn(unreachable_pub))]

mod acme;
mod admin;
mod adopt;
mod auth;
mod backup;
mod browse;
pub mod cli;
mod config_files;
mod degraded;
mod fencing;
mod gc;
mod health;
mod http;
mod integrity;
#[cfg(test)]
mod module_order;
#[cfg(test)]
#[path = "../../tests/src/ports.rs"]
mod ports;
mod proxy;
mod registry;
mod remotes;
mod replication;
mod retention;
mod second_store;
mod server;
mod stateless;
mod storage;
mod trust;
mod ui;
mod warning;
mod webhooks;
