//! The contents of `deploy`: packages, the compose file and the Helm chart.

mod balancers;
mod chart;
mod compose;
mod kube;
mod kubernetes;
mod packages;
mod power_cut;
mod reporter;
mod steps;
mod workloads;

use flotilla_tests::{cluster::server, process::run};
use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

pub const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy");
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// True if the tests that wait for minutes are to do so.
pub fn is_whole() -> bool {
    std::env::var("FLOTILLA_WHOLE").is_ok_and(|value| value == "1")
}

/// Makes one kind of package from the programs of this workspace, and returns its file.
pub async fn package(dir: &Path, kind: &str) -> PathBuf {
    let mut command = Command::new("bash");
    command.arg(format!("{DEPLOY}/package.sh")).arg(dir.join(kind)).arg(kind).env("BIN", server().parent().unwrap());
    run(&mut command, Duration::from_secs(300)).await.unwrap().trim().into()
}
