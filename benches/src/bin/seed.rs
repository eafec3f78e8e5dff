//! `seed` creates a large registry quickly, to measure costs that may depend on its size. `seed metadata` fills the data
//! directory of a stopped single node through its state machine; `seed layout` writes the files of registry:2.
//!
//! Live blobs are named by manifests. Objects contain only zeros. Pass `--objects` with the number of live blobs, or the next
//! leader finds most of them missing, and marks their blobs as suspect.

use anyhow::Result;
use clap::{Parser, Subcommand};
use flotilla_benches::seed::{
    layout,
    metadata::{self, Seed},
    set::Set,
};
use std::{path::PathBuf, time::Instant};

/// Create large registries.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Live blobs per manifest.
    #[arg(long, global = true, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    per_manifest: u64,
    /// Repositories with a single manifest. All further manifests are in one more repository.
    #[arg(long, global = true)]
    repositories: Option<u64>,
}

#[derive(Subcommand)]
enum Command {
    /// Fill the metadata of a single node, which must have been started once and be stopped.
    Metadata {
        /// Configuration file of the node, the only one in its cluster.
        #[arg(long)]
        config: PathBuf,
        /// Live blobs.
        #[arg(long)]
        live: u64,
        /// Unreferenced blobs that are due for deletion. Their objects are written, and collection is left paused.
        #[arg(long, default_value_t = 0)]
        dead: u64,
        /// Recorded size of each blob in bytes.
        #[arg(long, default_value_t = 4096)]
        size: u64,
        /// Objects of live blobs to write, the first in key order.
        #[arg(long, default_value_t = 10_000)]
        objects: usize,
    },
    /// Fill an empty storage directory of registry:2 with live and unreferenced blobs.
    Layout {
        /// Value of `storage.filesystem.rootdirectory`.
        #[arg(long)]
        root: PathBuf,
        /// Live blobs.
        #[arg(long)]
        live: u64,
        /// Unreferenced blobs.
        #[arg(long, default_value_t = 0)]
        dead: u64,
        /// Size of each blob in bytes.
        #[arg(long, default_value_t = 4096)]
        size: u64,
    },
}

#[tokio::main]
async fn main() -> Result<()> {
    let begun = Instant::now();
    let Cli { command, per_manifest, repositories } = Cli::parse();
    let live = match command {
        Command::Metadata { config, live, dead, size, objects } => {
            let seed = Seed { set: Set { live, size, per_manifest, repositories }, dead, objects };
            let metadata_time = metadata::write_timed(&config, seed).await?;
            println!("seconds for the metadata: {:.1}", metadata_time.as_secs_f64());
            live
        }
        Command::Layout { root, live, dead, size } => {
            layout::write(&root, Set { live, size, per_manifest, repositories }, dead)?;
            live
        }
    };
    println!("{live} live blobs in {:?}", begun.elapsed());
    Ok(())
}
