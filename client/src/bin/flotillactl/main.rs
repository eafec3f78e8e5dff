//! `flotillactl`, the command line tool for operators.

mod audit;
mod backup;
mod cluster;
mod events;
mod node;
mod output;
mod pki;
mod proxy;
mod store;
mod verify;

use anyhow::Context;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use flotilla_client::{admin, flags, text};
use flotilla_proto::admin::{
    Collect, Verify,
    ask::{DeleteRepository, Explain, GetCollection, GetStatus, GetTrash, SetCollection, Undelete},
};
use serde::Serialize;
use std::{path::PathBuf, process::ExitCode};

#[derive(Parser)]
#[command(name = "flotillactl", about = "Manages Flotilla clusters")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show the state of a node and its cluster
    Status {
        #[command(flatten)]
        node: Node,
        /// Also show a hash of the node's whole state; it is equal on all nodes at the same log index
        #[arg(long)]
        hash: bool,
        /// Exit with 1 if there is a problem
        #[arg(long)]
        check: bool,
    },
    /// Show and change the members of the cluster
    #[command(subcommand)]
    Node(node::Members),
    /// Change settings of the cluster
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Create and renew the certificates of the cluster port
    #[command(subcommand)]
    Pki(pki::Pki),
    /// Manage garbage collection
    #[command(subcommand)]
    Gc(Gc),
    /// Manage the archive of the metadata in the blob store
    #[command(subcommand)]
    Backup(backup::Backup),
    /// Decide who owns the blob store
    #[command(subcommand)]
    Store(store::Store),
    /// Show everything that keeps a manifest or a blob, and for how long
    Why {
        /// REPOSITORY@DIGEST, DIGEST (searches all repositories), or the key of an object in the store
        what: String,
        #[command(flatten)]
        node: Node,
    },
    /// List the deleted manifests and tags of a repository that can be restored
    Trash {
        /// Name of the repository
        repository: String,
        #[command(flatten)]
        node: Node,
    },
    /// Restore a manifest or tag that was deleted less than gc.grace ago
    Undelete {
        /// REPOSITORY:TAG, or REPOSITORY@DIGEST for a manifest and the tags that were deleted with it
        what: String,
        #[command(flatten)]
        node: Node,
    },
    /// Manage repositories
    #[command(subcommand)]
    Repository(Repository),
    /// Show pushes, deletions and other changes, oldest first
    ///
    /// Each event has a cursor, which means the same on every node. With `--since CURSOR`, a reader continues after an event that it
    /// has, and misses none. Needs `events.enabled` in the configuration.
    Events(events::Events),
    /// Verify the files of the audit log
    #[command(subcommand)]
    Audit(audit::Audit),
    /// Manage the pull-through cache
    #[command(subcommand)]
    Proxy(proxy::Proxy),
    /// Check the metadata for consistency, and compare it with the store
    ///
    /// Exits with 0 if there are no differences, 1 if there are some, and 2 if the verification could not be completed.
    Verify {
        /// Also read all blobs and compare them with their digests
        #[arg(long)]
        hash: bool,
        /// Maximum number of bytes to read per second, like 50MiB
        #[arg(long, value_name = "SIZE", value_parser = verify::size, requires = "hash")]
        rate: Option<u64>,
        #[command(flatten)]
        node: Node,
    },
}

#[derive(Subcommand)]
enum Gc {
    /// Show mode, delays and queues
    Status(Node),
    /// Collect all garbage that is due, without waiting for the workers
    Run(Run),
    /// Show what would be collected now
    DryRun(Run),
    /// Pause garbage collection: delete nothing that clients were able to read
    Pause {
        /// Reason for the pause, shown by `gc status` and in error messages
        reason: String,
        /// Also log what would be deleted without the pause
        #[arg(long)]
        verify: bool,
        #[command(flatten)]
        node: Node,
    },
    /// Resume garbage collection, and allow the deletes that exceeded gc.breaker
    Resume(Node),
}

#[derive(Subcommand)]
enum Repository {
    /// Delete a repository with all its content; this cannot be undone
    Delete {
        /// Name of the repository
        name: String,
        #[command(flatten)]
        node: Node,
    },
}

#[derive(Args)]
struct Run {
    /// Also collect manifests that had no tag for gc.grace, whatever the value of gc.deleteuntagged
    #[arg(long)]
    untagged: bool,
    #[command(flatten)]
    node: Node,
}

/// Address of the node, and format of the output.
#[derive(Args)]
struct Node {
    /// Data directory of the node (cluster.datadir)
    #[arg(long, value_name = "DIR", default_value = "/var/lib/flotilla")]
    data: PathBuf,
    /// Socket of the node, if it is not flotilla.sock in the data directory
    #[arg(long, value_name = "PATH", conflicts_with = "data")]
    socket: Option<PathBuf>,
    /// Cluster port of the node (cluster.advertise), for a connection with mutual TLS
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = ["data", "socket"], requires_all = ["ca", "cert", "key"])]
    address: Option<String>,
    /// CA certificate of the cluster (cluster.tls.ca)
    #[arg(long, value_name = "FILE", requires = "address")]
    ca: Option<PathBuf>,
    /// Client certificate signed by this CA
    #[arg(long, value_name = "FILE", requires = "address")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(long, value_name = "FILE", requires = "address")]
    key: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Node {
    fn open(&self) -> anyhow::Result<admin::Node> {
        let (Some(address), Some(ca), Some(cert), Some(key)) = (&self.address, &self.ca, &self.cert, &self.key) else {
            let socket = self.socket.clone().unwrap_or_else(|| self.data.join(admin::SOCKET));
            return Ok(admin::Node::Socket(socket));
        };
        let read =
            |file: &PathBuf| text::read_bytes(file, text::FILE_BYTES_MAX).with_context(|| file.display().to_string());
        Ok(admin::Node::Port(admin::Port::new(address, &read(ca)?, &read(cert)?, &read(key)?)?))
    }

    /// Prints a response as JSON or as text.
    fn show<T: Serialize>(&self, answer: &T, people: impl FnOnce(&T) -> anyhow::Result<()>) -> anyhow::Result<()> {
        match self.json {
            true => output::page(&serde_json::to_string_pretty(answer).context("answer")?),
            false => people(answer),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    run().await.unwrap_or_else(|error| output::failed(&error, ExitCode::FAILURE))
}

async fn run() -> anyhow::Result<ExitCode> {
    let version =
        flags::version("", git_version::git_version!(args = ["--always", "--abbrev=7", "--exclude=*"], fallback = ""));
    match Arguments::from_arg_matches(&flags::parse(Arguments::command().version(version)))?.command {
        Command::Status { node, hash, check } => {
            let status = node.open()?.ask(GetStatus { hash }).await?;
            node.show(&status, output::status)?;
            if check && status.problem.is_some() {
                return Ok(ExitCode::FAILURE);
            }
        }
        Command::Node(command) => node::members(command).await?,
        Command::Cluster(command) => cluster::run(command).await?,
        Command::Pki(command) => pki::run(command)?,
        Command::Gc(gc) => return collection(gc).await,
        Command::Backup(command) => backup::run(command).await?,
        Command::Store(command) => store::run(command).await?,
        Command::Why { what, node } => {
            let (repository, what) = match what.split_once('@') {
                Some((repository, digest)) => (Some(repository.to_owned()), digest.to_owned()),
                None => (None, what),
            };
            node.show(&node.open()?.ask(Explain { repository, what }).await?, output::why)?;
        }
        Command::Trash { repository, node } => {
            let deleted = node.open()?.ask(GetTrash { repository: repository.clone() }).await?;
            node.show(&deleted, |deleted| output::trash(&repository, deleted))?;
        }
        Command::Undelete { what, node } => {
            let parts = what.split_once('@').or_else(|| what.split_once(':'));
            let (repository, reference) = parts.context("write REPOSITORY:TAG or REPOSITORY@DIGEST")?;
            let undelete = Undelete { repository: repository.to_owned(), reference: reference.to_owned() };
            let undeleted = node.open()?.ask(undelete).await?;
            node.show(&undeleted, |undeleted| {
                let tags = undeleted.tags;
                output::line(&format!(
                    "{what} is restored; {tags} {} to it",
                    if tags == 1 { "tag points" } else { "tags point" }
                ))
            })?;
        }
        Command::Repository(Repository::Delete { name, node }) => {
            node.open()?.ask(DeleteRepository { name: name.clone() }).await?;
            node.show(&serde_json::json!({ "deleted": name }), |_| {
                output::line(&format!("{name} is deleted; its content is removed in the background"))
            })?;
        }
        Command::Events(command) => events::run(command).await?,
        Command::Audit(command) => return Ok(audit::run(command).await),
        Command::Proxy(command) => proxy::run(command).await?,
        Command::Verify { hash, rate, node } => return Ok(verify::run(&node, Verify { hash, rate }).await),
    }
    Ok(ExitCode::SUCCESS)
}

async fn collection(gc: Gc) -> anyhow::Result<ExitCode> {
    match gc {
        Gc::Status(node) => node.show(&node.open()?.ask(GetCollection {}).await?, output::collection)?,
        Gc::Run(run) => return collect(run, false).await,
        Gc::DryRun(run) => return collect(run, true).await,
        Gc::Pause { reason, verify, node } => {
            let mode = if verify { "verify" } else { "paused" }.to_owned();
            node.show(&node.open()?.ask(SetCollection { mode, reason }).await?, output::mode)?;
        }
        Gc::Resume(node) => {
            let resume = SetCollection { mode: "on".to_owned(), reason: String::new() };
            node.show(&node.open()?.ask(resume).await?, output::mode)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn collect(Run { untagged, node }: Run, dry_run: bool) -> anyhow::Result<ExitCode> {
    let collect = Collect { dry_run, delete_untagged: untagged };
    let collected = node.open()?.ask(collect).await?;
    node.show(&collected, |collected| output::collected(collected, dry_run))?;
    // The breaker ended the run before everything was collected.
    Ok(if collected.breaker.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
