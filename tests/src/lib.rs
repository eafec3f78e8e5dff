//! Foundation of the integration tests: real processes of the release build, real stores, load balancers and docker engines.
//!
//! Everything started here is stopped when its value is dropped. A test that needs root or a foreign program says so with
//! `#[ignore = "needs root, docker"]`, and fails without them. `tests/run.sh real` runs these tests.

pub mod authority;
pub mod azurite;
pub mod browser;
pub mod bucket;
pub mod churn;
pub mod cluster;
pub mod conformance;
pub mod containerd;
pub mod crashfs;
pub mod dev;
pub mod differential;
pub mod directory;
pub mod dockerd;
pub mod faketime;
pub mod faulty_s3;
pub mod garage;
pub mod gcs;
pub mod haproxy;
pub mod harbor;
pub mod history;
pub mod http;
pub mod identity;
pub mod images;
pub mod linearizable;
pub mod login;
pub mod minio;
pub mod mock;
pub mod netns;
pub mod nginx;
pub mod old_tree;
pub mod openapi;
pub mod openid;
pub mod ports;
pub mod preload;
pub mod process;
pub mod programs;
pub mod receiver;
pub mod relay;
pub mod replay;
pub mod seed;
pub mod sigstore;
pub mod slow_store;
#[cfg(test)]
mod spec_coverage;
pub mod stateless;
pub mod tmpfs;
pub mod token_server;
pub mod trivy;
pub mod upstream;
pub mod wait;
pub mod wire;

pub use programs::{program, tool};
pub use wait::{in_time, is_timed, wait_for, wait_in_time};

use std::path::PathBuf;

/// True if this process runs as root.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Size of large layers in MiB: `FLOTILLA_LAYER_MIB`, else 256.
pub fn layer_mib() -> u64 {
    std::env::var("FLOTILLA_LAYER_MIB").ok().and_then(|text| text.parse().ok()).unwrap_or(256)
}

/// Folder for files kept between runs: `FLOTILLA_CACHE`, else `~/.cache/flotilla`.
pub fn cache_dir() -> PathBuf {
    let dir = std::env::var_os("FLOTILLA_CACHE").map(PathBuf::from).unwrap_or_else(|| {
        PathBuf::from(std::env::var_os("HOME").unwrap_or_else(|| "/tmp".into())).join(".cache/flotilla")
    });
    let _ = std::fs::create_dir_all(&dir);
    dir
}
