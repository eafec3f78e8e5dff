//! The command line of the server program.

use crate::cli::dev;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use flotilla_client::{common_commands, flags};
use std::path::{Path, PathBuf};

/// A highly available OCI container registry. Use flotillactl to manage a running cluster.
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
    /// Run a registry node
    #[command(after_help = "flotilla serve /etc/flotilla/config.yml")]
    Serve {
        /// Configuration file [default: /etc/docker/registry/config.yml, /etc/distribution/config.yml]
        config: Option<PathBuf>,
    },
    /// Run garbage collection on the running node, without downtime
    #[command(after_help = "flotilla garbage-collect --dry-run /etc/flotilla/config.yml")]
    GarbageCollect {
        /// Show what would be deleted, without deleting anything
        #[arg(short, long)]
        dry_run: bool,
        /// Also delete untagged manifests
        #[arg(short = 'm', long)]
        delete_untagged: bool,
        /// Print only errors
        #[arg(short, long)]
        quiet: bool,
        /// Node configuration file [default: same as for `serve`]
        config: Option<PathBuf>,
    },
    /// Check a stopped node's data directory for corruption, and repair its log
    #[command(after_help = "flotilla repair /etc/flotilla/config.yml")]
    Repair {
        /// Remove the corrupted part of the log; acknowledged changes in that part are lost
        #[arg(long)]
        accept_loss: bool,
        /// Node configuration file [default: same as for `serve`]
        config: Option<PathBuf>,
    },
    /// Recover from quorum loss by creating a new cluster from this stopped node's data
    #[command(after_help = "flotilla recover /etc/flotilla/config.yml\n\
        flotilla recover --accept-loss /etc/flotilla/config.yml")]
    Recover {
        /// Perform the recovery; changes missing from both this node and the metadata backup are lost. Without this
        /// flag, only the node's state is shown
        #[arg(long)]
        accept_loss: bool,
        /// Replace a cluster that was recovered from another node; everything pushed to that cluster is lost
        #[arg(long, value_name = "CLUSTER")]
        instead_of: Option<String>,
        /// Use this node's data even if the metadata backup has a diverging history or unreadable changes
        #[arg(long)]
        ignore_archive: bool,
        /// Take ownership of the blob store even if nodes of its current owner are still running
        #[arg(long)]
        force: bool,
        /// Node configuration file [default: same as for `serve`]
        config: Option<PathBuf>,
    },
    /// Restore a cluster from the metadata backup in the blob store (point-in-time restore)
    ///
    /// Creates a new cluster in an empty data directory. With --drill, exits with 0 if nothing is missing, 1 if
    /// something is missing, and 2 if the drill could not be completed.
    #[command(after_help = "flotilla restore --list /etc/flotilla/config.yml\n\
        flotilla restore --drill --hash /etc/flotilla/config.yml\n\
        flotilla restore --at 2h /etc/flotilla/config.yml\n\
        flotilla restore --second /etc/flotilla/config.yml")]
    Restore {
        /// Restore point: a log index, an age (2h), or a UTC time (2026-01-31 or 2026-01-31T12:00)
        /// [default: the latest restore point]
        #[arg(long, value_name = "TIME|INDEX")]
        at: Option<String>,
        /// Cluster to restore [default: the owner of the blob store]
        #[arg(long, value_name = "ID")]
        cluster: Option<String>,
        /// List the available restore points without restoring
        #[arg(long, conflicts_with_all = ["at", "cluster", "drill"])]
        list: bool,
        /// Test the restore in a temporary directory and check that all blobs exist in the blob store; safe while the
        /// cluster is running
        #[arg(long)]
        drill: bool,
        /// Also read every blob and verify its digest
        #[arg(long, requires = "drill")]
        hash: bool,
        /// Do not record the drill result in the blob store, where `flotillactl status` reads it
        #[arg(long, requires = "drill")]
        no_record: bool,
        /// Restore from the second store (backup.store), copying its blobs to the blob store configured in `storage`
        #[arg(long)]
        second: bool,
        /// Restore even if some images are missing blobs; push those images again to repair them
        #[arg(long, conflicts_with_all = ["list", "drill"])]
        accept_loss: bool,
        /// Also restore the access that was removed after the restore point: deleted robot accounts, old secrets and
        /// passwords, members, rules and blocks
        #[arg(long, conflicts_with_all = ["list", "drill"])]
        undo_revocations: bool,
        /// Also restore the images that were purged after the restore point, if the store still has their layers; usually
        /// only the second store does
        #[arg(long, conflicts_with = "list")]
        undo_purges: bool,
        /// Move the existing metadata to a subdirectory of the data directory and keep it there
        #[arg(long, conflicts_with_all = ["list", "drill"])]
        set_aside: bool,
        /// Take ownership of the blob store even if nodes of its current owner are still running; their latest changes
        /// are lost
        #[arg(long, conflicts_with_all = ["list", "drill"])]
        force: bool,
        /// Node configuration file [default: same as for `serve`]
        config: Option<PathBuf>,
    },
    /// Validate a configuration and the files it references without starting a node
    #[command(subcommand)]
    Config(Config),
    /// Prepare a migration from registry:2
    #[command(subcommand)]
    Adopt(Adopt),
    /// Run a complete local cluster for evaluation and testing
    #[command(after_help = "flotilla dev --demo\n\
        flotilla dev --config more.yml\n\
        flotilla dev --nodes 1 --listen 127.0.0.1:5001 --data /tmp/trial\n\
        flotilla dev --stateless 4")]
    Dev {
        #[command(flatten)]
        options: dev::Options,
    },
    /// Check whether the local node is ready; exits with 0 if it is, and 1 otherwise
    #[command(after_help = "flotilla ready")]
    Ready {
        /// Configuration file of the node [default: that of the running node]
        config: Option<PathBuf>,
    },
}

#[derive(Subcommand)]
pub(crate) enum Config {
    /// Validate a configuration and print each effective setting with its source; if it is invalid, print only the
    /// errors
    #[command(after_help = "flotilla config check /etc/flotilla/config.yml\n\
        flotilla config check --running node-1.example:5001 new-config.yml\n\
        flotilla config check registry/")]
    Check {
        /// Also check that the configured blob stores belong to the cluster with this metrics port (http.debug.addr), and
        /// list the upgrade steps that apply to it
        #[arg(long, value_name = "HOST:PORT")]
        running: Option<String>,
        /// Configuration file, or a directory of files for `flotillactl config apply` [default: same as for `serve`]
        config: Option<PathBuf>,
    },
}

#[derive(Subcommand)]
pub(crate) enum Adopt {
    /// Report what a node with adopt.enabled would import and skip; read-only, so registry:2 can keep running
    #[command(after_help = "flotilla adopt check /etc/docker/registry/config.yml")]
    Check {
        /// Configuration file [default: same as for `serve`]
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
    Arguments::from_arg_matches(&common_commands::parse(command)).unwrap_or_else(|error| error.exit()).command
}

/// All commands and flags.
pub(crate) fn program() -> clap::Command {
    common_commands::complete(Arguments::command())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_examples_that_parse() {
        assert_eq!(common_commands::flaws(Arguments::command().version("1")), [""; 0]);
    }
}
