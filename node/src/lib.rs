//! The Flotilla server. [`node`] is the composition root; `docs/ARCHITECTURE.md` describes all modules.
//!
//! Dependencies: `http` → `proxy` → `registry` → `metadata`, `blobstore`. `http` and `registry` also use `auth`, which depends on
//! `metadata` for the keys of the cluster's own tokens. `raft` implements `metadata::MetadataStore`. `workers` and `operator` use
//! `metadata` and `blobstore` directly.

pub mod audit;
pub mod auth;
pub mod backup;
pub mod blobstore;
pub mod clock;
pub mod command;
pub mod config;
pub mod dev;
pub mod events;
mod files;
pub mod health;
pub mod http;
pub mod lifecycle;
pub mod metadata;
pub mod node;
pub mod operator;
pub mod ownership;
pub mod proxy;
pub mod raft;
pub mod registry;
pub mod telemetry;
pub mod web;
pub mod workers;
