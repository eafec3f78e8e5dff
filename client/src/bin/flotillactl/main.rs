//! `flotillactl`, the command line tool for operators and developers.
//!
//! Each group of commands has a file with its arguments, examples and output. A command gets the [`Node`] that `connection` has
//! found, asks it, and prints the answer with [`Node::show`]. `manual` writes `docs/flotillactl.md` from the arguments.

mod access;
mod account;
mod adopt;
mod air_gap;
mod audit;
mod backup;
mod broken;
mod certificate;
mod cluster;
mod config;
mod connection;
mod copy;
mod doctor;
mod endpoint;
mod events;
mod gc;
mod help;
mod history;
mod images;
mod inspect;
mod job;
mod kubelet;
mod lists;
mod login;
#[cfg(test)]
mod manual;
mod migrate;
mod named_host;
mod namespace;
mod node;
mod output;
mod ownership;
mod pki;
mod pod;
mod policy;
mod prepare;
mod proxy;
mod pullers;
mod purge;
mod replication;
mod replication_plan;
mod repository;
mod retention;
mod robot;
mod robot_api;
mod running;
mod scan;
mod status;
mod storage;
mod store;
mod tag;
mod top;
mod trivy;
mod trust;
mod usage;
mod user;
mod verify;
mod webhook;
mod why;
mod workers;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use connection::Node;
use flotilla_client::{common_commands, flags, platform};
use std::{env, ffi::OsString, process::ExitCode};

/// Manage Flotilla clusters and their images
///
/// flotillactl connects to one node, which serves requests for the whole cluster. By default, this is the node on this
/// machine or a running `flotilla dev`. With --registry, or an image name that includes a host, it connects to the
/// public port with your stored credentials.
#[derive(Parser)]
#[command(name = "flotillactl", arg_required_else_help = true)]
#[command(after_help = "flotillactl status\n\
    flotillactl repository list\n\
    flotillactl tags team/app\n\
    flotillactl why team/app:v1\n\
    flotillactl delete team/app:v1\n\
    flotillactl undelete team/app:v1")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    node: Node,
}

#[derive(Subcommand)]
enum Command {
    Status(status::Arguments),
    Workers(workers::Arguments),
    Top(top::Arguments),
    /// List, describe, rename, delete and restore repositories
    #[command(subcommand, aliases = ["repositories", "repo", "repos"])]
    Repository(repository::Repository),
    Tags(lists::Tags),
    Inspect(inspect::Arguments),
    Why(why::Arguments),
    Pullers(pullers::Arguments),
    #[command(alias = "rm")]
    Delete(images::Delete),
    Trash(images::Trash),
    Undelete(images::Undelete),
    History(history::History),
    Rollback(history::Rollback),
    Tag(tag::Arguments),
    Usage(usage::Arguments),
    /// Show and undo deletions made by retention rules
    #[command(subcommand)]
    Retention(retention::Retention),
    /// Protect images running in Kubernetes or on hosts from deletion
    #[command(subcommand)]
    Running(running::Running),
    Events(events::Events),
    Copy(copy::Copy),
    Export(air_gap::Export),
    Import(air_gap::Import),
    Inventory(air_gap::Inventory),
    /// Monitor and control replication, and fail over to a standby site
    #[command(subcommand)]
    Replication(replication::Replication),
    /// Show and change the policy: access control, retention, immutable tags, quotas and trust rules
    #[command(subcommand)]
    Policy(policy::Policy),
    /// Manage the policy, teams, robot accounts, upstreams and replication rules as files in Git
    #[command(subcommand)]
    Config(config::Config),
    /// Manage team namespaces, their members and their rules
    #[command(subcommand, alias = "namespaces")]
    Namespace(namespace::Namespace),
    /// Manage a namespace's webhooks
    #[command(subcommand, alias = "webhooks")]
    Webhook(webhook::Webhook),
    /// Show why an image is blocked, and find images with a vulnerability
    #[command(subcommand)]
    Trust(trust::Trust),
    Scan(scan::Arguments),
    /// Check permissions, and test single sign-on
    #[command(subcommand)]
    Access(access::Access),
    /// Manage robot accounts for CI jobs and other machines
    #[command(subcommand, alias = "robots")]
    Robot(robot::Robot),
    /// Manage local users, whose passwords are stored in the cluster
    #[command(subcommand, alias = "users")]
    User(user::User),
    /// Show and block user accounts (offboarding), and release their names
    #[command(subcommand, alias = "accounts")]
    Account(account::Account),
    #[command(alias = "logins")]
    Login(login::Arguments),
    Logout(login::Logout),
    Doctor(doctor::Arguments),
    CredentialProvider(kubelet::Arguments),
    Storage(storage::Arguments),
    /// Manage garbage collection
    #[command(subcommand)]
    Gc(gc::Gc),
    Verify(verify::Arguments),
    Broken(broken::Arguments),
    /// Manage cluster members
    #[command(subcommand, alias = "nodes")]
    Node(node::Members),
    /// Prepare a new cluster, or change the settings of a running cluster
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Create and renew mTLS certificates for the cluster port
    #[command(subcommand)]
    Pki(pki::Pki),
    /// Manage the Let's Encrypt TLS certificate
    #[command(subcommand)]
    Certificate(certificate::Certificate),
    /// Show the metadata backup status; use `flotilla restore` to restore
    #[command(subcommand)]
    Backup(backup::Backup),
    /// Manage the blob store: status, switchover, replacement and ownership
    #[command(subcommand)]
    Store(store::Store),
    /// Complete a migration from registry:2
    #[command(subcommand)]
    Adopt(adopt::Adopt),
    /// Migrate projects, robot accounts and rules from Harbor
    #[command(subcommand)]
    Migrate(migrate::Migrate),
    /// Verify the integrity of the audit log
    #[command(subcommand)]
    Audit(audit::Audit),
    /// Manage the pull-through cache
    #[command(subcommand)]
    Proxy(proxy::Proxy),
}

fn main() -> ExitCode {
    platform::with_large_stack(run_to_end).unwrap_or_else(|error| output::failed(&error.into(), ExitCode::FAILURE))
}

#[tokio::main(flavor = "current_thread")]
async fn run_to_end() -> ExitCode {
    run().await.unwrap_or_else(|error| output::failed(&error, ExitCode::FAILURE))
}

async fn run() -> anyhow::Result<ExitCode> {
    let version =
        flags::version("", git_version::git_version!(args = ["--always", "--abbrev=7", "--exclude=*"], fallback = ""));
    let program = help::grouped(Arguments::command().version(version));
    let matches = common_commands::parse(program.clone());
    let Arguments { mut command, mut node } = Arguments::from_arg_matches(&matches)?;
    if node.json {
        output::use_json_for_errors();
    }
    // A stored login that cannot be read must not prevent a new one.
    let logs_in = matches!(
        &command,
        Command::Login(login::Arguments { command: None, .. })
            | Command::Logout(_)
            | Command::Doctor(_)
            | Command::User(user::User::Passwd(_))
    );
    match if logs_in { Ok(None) } else { named_host::connect(&mut node, &program, &matches).await } {
        Ok(None) => {}
        Ok(Some(host)) => {
            let without_host = |word: OsString| {
                word.to_str().and_then(|word| word.strip_prefix(&host)).map(OsString::from).unwrap_or(word)
            };
            command =
                Arguments::from_arg_matches(&flags::try_parse(program, env::args_os().map(without_host))?)?.command;
        }
        Err(error) => {
            // For `access`, 1 would mean that the caller lacks the right.
            let code = if matches!(command, Command::Access(_)) { access::UNDECIDED } else { 1 };
            return Ok(output::failed(&error, code.into()));
        }
    }
    let node = &node;
    match command {
        Command::Status(command) => return status::run(node, command).await,
        Command::Top(command) => top::run(node, command).await?,
        Command::Workers(command) => workers::run(node, command).await?,
        Command::Repository(command) => repository::run(node, command).await?,
        Command::Tags(command) => lists::tags(node, command).await?,
        Command::Inspect(command) => inspect::run(node, command).await?,
        Command::Why(command) => why::run(node, command).await?,
        Command::Pullers(command) => pullers::run(node, command).await?,
        Command::Config(command) => return config::run(node, command).await,
        Command::Delete(command) => return images::delete(node, command).await,
        Command::Trash(command) => images::trash(node, command).await?,
        Command::Undelete(command) => images::undelete(node, command).await?,
        Command::History(command) => history::show(node, command).await?,
        Command::Rollback(command) => history::rollback(node, command).await?,
        Command::Usage(command) => usage::run(node, command).await?,
        Command::Retention(command) => return retention::run(node, command).await,
        Command::Running(command) => running::run(node, command).await?,
        Command::Events(command) => events::run(node, command).await?,
        Command::Copy(command) => return copy::copy(node, command).await,
        Command::Export(command) => return air_gap::export(node, command).await,
        Command::Import(command) => return air_gap::import(node, command).await,
        Command::Inventory(command) => return air_gap::inventory(node, command).await,
        Command::Replication(command) => return replication::run(node, command).await,
        Command::Policy(command) => return policy::run(node, command).await,
        Command::Namespace(command) => return namespace::run(node, command).await,
        Command::Webhook(command) => return webhook::run(node, command).await,
        Command::Tag(command) => tag::run(node, command).await?,
        Command::Logout(command) => login::log_out(command).await?,
        Command::Trust(command) => return trust::run(node, command).await,
        Command::Scan(command) => return scan::run(node, command).await,
        Command::Access(command) => return Ok(access::run(node, command).await),
        Command::Robot(command) => robot::run(node, command).await?,
        Command::Account(command) => account::run(node, command).await?,
        Command::User(command) => return user::run(node, command).await,
        Command::Doctor(command) => return doctor::run(node, command).await,
        Command::Login(command) => login::run(node, command).await?,
        Command::CredentialProvider(_) => kubelet::run()?,
        Command::Gc(command) => return gc::run(node, command).await,
        Command::Verify(command) => return Ok(verify::run(node, command).await),
        Command::Broken(_) => return Ok(broken::run(node).await),
        Command::Certificate(command) => certificate::run(node, command).await?,
        Command::Node(command) => node::members(node, command).await?,
        Command::Cluster(command) => cluster::run(node, command).await?,
        Command::Pki(command) => pki::run(command).await?,
        Command::Backup(command) => backup::run(node, command).await?,
        Command::Storage(command) => storage::run(node, command).await?,
        Command::Store(command) => store::run(node, command).await?,
        Command::Adopt(command) => adopt::run(node, command).await?,
        Command::Migrate(command) => return migrate::run(node, command).await,
        Command::Audit(command) => return Ok(audit::run(node, command).await),
        Command::Proxy(command) => proxy::run(node, command).await?,
    }
    Ok(ExitCode::SUCCESS)
}
