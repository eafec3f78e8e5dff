//! The command line of the server program.

use crate::dev;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use flotilla_client::{flags, manners};
use std::path::{Path, PathBuf};

/// A highly available OCI registry. The program flotillactl manages a running one.
#[derive(Parser)]
#[command(name = "flotilla", arg_required_else_help = true)]
#[command(after_help = "flotilla dev\n\
        flotilla config check /etc/flotilla/config.yml\n\
        flotilla serve /etc/flotilla/config.yml")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run a node
    #[command(after_help = "flotilla serve /etc/flotilla/config.yml")]
    Serve {
        /// Configuration file [default: /etc/docker/registry/config.yml, /etc/distribution/config.yml]
        config: Option<PathBuf>,
    },
    /// Delete data that no image needs, while the node keeps running
    #[command(after_help = "flotilla garbage-collect --dry-run /etc/flotilla/config.yml")]
    GarbageCollect {
        /// Only print what would be deleted
        #[arg(short, long)]
        dry_run: bool,
        /// Also delete untagged manifests
        #[arg(short = 'm', long)]
        delete_untagged: bool,
        /// Print only errors
        #[arg(short, long)]
        quiet: bool,
        /// Configuration file of the node [default: as for serve]
        config: Option<PathBuf>,
    },
    /// Find damage in the data directory of a stopped node, and repair its log
    #[command(after_help = "flotilla repair /etc/flotilla/config.yml")]
    Repair {
        /// Remove the damaged part of the log; acknowledged changes in it are lost
        #[arg(long)]
        accept_loss: bool,
        /// Configuration file of the node [default: as for serve]
        config: Option<PathBuf>,
    },
    /// Recover from a lost quorum: make a new cluster from the data of this stopped node
    #[command(after_help = "flotilla recover /etc/flotilla/config.yml\n\
        flotilla recover --accept-loss /etc/flotilla/config.yml")]
    Recover {
        /// Recover the cluster; changes that neither this node nor the archive has are lost. Without it, only describe the node
        #[arg(long)]
        accept_loss: bool,
        /// Replace a cluster that was recovered from another node; what was pushed to it is lost
        #[arg(long, value_name = "CLUSTER")]
        instead_of: Option<String>,
        /// Continue with this disk although the archive has another history, or changes that cannot be read
        #[arg(long)]
        ignore_archive: bool,
        /// Take the blob store although nodes of its owner still run
        #[arg(long)]
        force: bool,
        /// Configuration file of the node [default: as for serve]
        config: Option<PathBuf>,
    },
    /// Restore the backup: make a new cluster from the archive in the blob store, in an empty data directory
    ///
    /// With --drill, exits with 0 if nothing is missing, 1 if something is, and 2 if the drill could not be completed.
    #[command(after_help = "flotilla restore --list /etc/flotilla/config.yml\n\
        flotilla restore --drill --hash /etc/flotilla/config.yml\n\
        flotilla restore --at 2h /etc/flotilla/config.yml\n\
        flotilla restore --second /etc/flotilla/config.yml")]
    Restore {
        /// Moment to restore: a log index, an age like 2h, or a time in UTC like 2026-01-31 or 2026-01-31T12:00 [default: the last one]
        #[arg(long, value_name = "TIME|INDEX")]
        at: Option<String>,
        /// Cluster to restore [default: the owner of the blob store]
        #[arg(long, value_name = "ID")]
        cluster: Option<String>,
        /// Only print the moments that can be restored
        #[arg(long, conflicts_with_all = ["at", "cluster", "drill"])]
        list: bool,
        /// Only restore in a temporary directory, and look for all blobs in the store; can be run beside the cluster
        #[arg(long)]
        drill: bool,
        /// Also read all blobs and compare them with their digests
        #[arg(long, requires = "drill")]
        hash: bool,
        /// Do not write the result to the store, from where `flotillactl status` shows it
        #[arg(long, requires = "drill")]
        no_record: bool,
        /// Read from the second store (backup.store); a restore copies the blobs from there to the store in `storage`
        #[arg(long)]
        second: bool,
        /// Restore a moment although some of its images lack blobs; pushing them again heals them
        #[arg(long, conflicts_with_all = ["list", "drill"])]
        accept_loss: bool,
        /// Move the metadata in the data directory into a folder of it, and keep it there
        #[arg(long, conflicts_with_all = ["list", "drill"])]
        set_aside: bool,
        /// Take the blob store although nodes of its owner still run; their last changes are lost
        #[arg(long, conflicts_with_all = ["list", "drill"])]
        force: bool,
        /// Configuration file of the node [default: as for serve]
        config: Option<PathBuf>,
    },
    /// Check a configuration and its files without running a node
    #[command(subcommand)]
    Config(Config),
    /// Prepare a migration from registry:2
    #[command(subcommand)]
    Adopt(Adopt),
    /// Run a complete cluster on this machine, for trials and tests
    #[command(after_help = "flotilla dev --demo\n\
        flotilla dev --config more.yml\n\
        flotilla dev --nodes 1 --listen 127.0.0.1:5001 --data /tmp/trial\n\
        flotilla dev --stateless 4")]
    Dev {
        #[command(flatten)]
        options: dev::Options,
        #[command(flatten)]
        extras: dev::Extras,
    },
    /// Exit with 0 if the node on this machine is ready, and else with 1
    #[command(after_help = "flotilla ready")]
    Ready {
        /// Configuration file of the node [default: that of the running node]
        config: Option<PathBuf>,
    },
}

#[derive(Subcommand)]
pub(crate) enum Config {
    /// Print each setting that a node would use and where it comes from; if there are mistakes, print only these
    #[command(after_help = "flotilla config check /etc/flotilla/config.yml\n\
        flotilla config check --running node-1.example:5001 new-config.yml")]
    Check {
        /// Also read the stores, and fail unless they are those of the cluster that has this ops address (http.debug.addr)
        #[arg(long, value_name = "HOST:PORT")]
        running: Option<String>,
        /// Configuration file [default: as for serve]
        config: Option<PathBuf>,
    },
}

#[derive(Subcommand)]
pub(crate) enum Adopt {
    /// Say what a node with adopt.enabled would take over, and what not; it writes nothing, so registry:2 can keep running
    #[command(after_help = "flotilla adopt check /etc/docker/registry/config.yml")]
    Check {
        /// Configuration file [default: as for serve]
        config: Option<PathBuf>,
    },
}

/// Parses the arguments. If the program is called as `registry`, help and version show that name.
pub(crate) fn parse(commit: &str) -> Command {
    let called = std::env::args_os().next().map(PathBuf::from);
    let mut command = Arguments::command().version(flags::version("", commit));
    if called.as_deref().and_then(Path::file_name).is_some_and(|name| name == "registry") {
        command = command.name("registry").bin_name("registry").version(flags::version("flotilla v", commit));
    }
    Arguments::from_arg_matches(&manners::parse(command)).unwrap_or_else(|error| error.exit()).command
}

/// All commands and flags.
pub(crate) fn program() -> clap::Command {
    manners::complete(Arguments::command())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_examples_that_parse() {
        assert_eq!(manners::flaws(Arguments::command().version("1")), [""; 0]);
    }
}
