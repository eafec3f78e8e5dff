//! The command `running`. `report` sends the images that `kubernetes` or `file` has listed.

mod file;
mod kubernetes;
mod reference;
mod report;
mod workloads;

use crate::Node;
use clap::Subcommand;

#[derive(Subcommand)]
pub(crate) enum Running {
    Report(Box<report::Arguments>),
}

pub(crate) async fn run(node: &Node, command: Running) -> anyhow::Result<()> {
    match command {
        Running::Report(arguments) => report::run(node, &arguments).await,
    }
}
