//! The command `gc`, for garbage collection.

use crate::{
    Node,
    output::{Table, count, duration, line, lines, size},
    ownership::Confirmation,
    purge,
};
use clap::{Args, Subcommand};
use flotilla_proto::admin::{
    Collect, Collected, Collection,
    requests::{GetCollection, SetCollection},
};
use std::process::ExitCode;

#[derive(Subcommand)]
pub(crate) enum Gc {
    /// Show the garbage collection mode, delays and queues
    #[command(after_help = "flotillactl gc status")]
    Status,
    /// Run garbage collection now, without waiting for the background workers
    #[command(after_help = "flotillactl gc run")]
    Run(Run),
    /// Show what garbage collection would delete now
    #[command(after_help = "flotillactl gc dry-run --untagged")]
    DryRun(Run),
    /// Empty the trash and immediately free the layers of all deleted images; this cannot be undone
    ///
    /// Running images are kept. So are untagged images, which have not been deleted yet; `flotillactl storage` shows
    /// their size.
    #[command(after_help = "flotillactl gc purge --dry-run\nflotillactl gc purge")]
    Purge(Confirmation),
    /// Pause garbage collection, so that no data that clients could read is deleted
    #[command(after_help = "flotillactl gc pause TICKET-42")]
    Pause {
        /// Reason for the pause, shown by `gc status` and in error messages
        reason: String,
        /// Also log what would be deleted if garbage collection were not paused
        #[arg(long)]
        verify: bool,
    },
    /// Resume garbage collection, and allow the deletions that exceeded gc.breaker
    #[command(after_help = "flotillactl gc resume")]
    Resume,
}

#[derive(Args)]
pub(crate) struct Run {
    /// Also delete manifests that have been untagged for gc.grace, regardless of gc.deleteuntagged
    #[arg(long)]
    untagged: bool,
}

pub(crate) async fn run(node: &Node, gc: Gc) -> anyhow::Result<ExitCode> {
    match gc {
        Gc::Status => node.show(&node.open()?.ask(GetCollection {}).await?, collection)?,
        Gc::Run(run) => return collect(node, run, false).await,
        Gc::DryRun(run) => return collect(node, run, true).await,
        Gc::Purge(confirmation) => purge::trash(node, &confirmation).await?,
        Gc::Pause { reason, verify } => {
            let pause = SetCollection {
                mode: if verify { "verify" } else { "paused" }.to_owned(),
                reason,
                expected_since_wall: None,
            };
            node.show(&node.open()?.ask(pause).await?, mode)?;
        }
        Gc::Resume => {
            let resume = SetCollection { mode: "on".to_owned(), reason: String::new(), expected_since_wall: None };
            node.show(&node.open()?.ask(resume).await?, mode)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn collect(node: &Node, Run { untagged }: Run, dry_run: bool) -> anyhow::Result<ExitCode> {
    let answer = node.open()?.ask(Collect { dry_run, delete_untagged: untagged }).await?;
    node.show(&answer, |answer| collected(answer, dry_run))?;
    // The breaker ended the run before everything was collected.
    Ok(if answer.breaker.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Prints the state of garbage collection.
fn collection(collection: &Collection) -> anyhow::Result<()> {
    mode(collection)?;
    let delays = collection.delays;
    let untagged = if delays.untagged_ms == 0 { "off".to_owned() } else { duration(delays.untagged_ms) };
    line(&format!(
        "delays: grace {} · promise {} · delete {} · sweep {} · untagged {untagged}",
        duration(delays.grace_ms),
        duration(delays.promise_ms),
        duration(delays.delete_ms),
        duration(delays.sweep_ms)
    ))?;
    let limit = match collection.day_bytes_max {
        u64::MAX => String::new(),
        limit => format!("; pauses itself at {} (gc.breaker)", size(limit)),
    };
    line(&format!("counted by the circuit breaker in 24 hours: {}{limit}", size(collection.day_bytes)))?;
    line(&format!("suspect blobs: {}", collection.suspects))?;
    line("")?;
    Table::new(["QUEUE", "WAITING", "DUE", "LATE"]).print(collection.queues.iter().map(|queue| {
        [
            queue.description().unwrap_or(&queue.name).to_owned(),
            format!("{}{}", queue.waiting, if queue.more { "+" } else { "" }),
            queue.due.to_string(),
            queue.oldest_due_ms.map_or_else(|| "-".to_owned(), duration),
        ]
    }))
}

/// Prints the mode of garbage collection.
fn mode(collection: &Collection) -> anyhow::Result<()> {
    let by = if collection.breaker { "by the breaker, " } else { "" };
    match collection.mode.as_str() {
        "on" => line("garbage collection is on"),
        "verify" => line(&format!("garbage collection is in mode verify: {}", collection.reason)),
        mode => line(&format!("garbage collection is {mode}: {by}{}", collection.reason)),
    }
}

/// Prints the result of a collection or a dry run.
fn collected(collected: &Collected, dry_run: bool) -> anyhow::Result<()> {
    lines("manifest ", &collected.manifests)?;
    lines("blob ", &collected.blobs)?;
    let verb = if dry_run { "would be collected" } else { "collected" };
    line(&format!(
        "{} and {} ({}) {verb}; {} kept",
        count(collected.manifests.len() as u64, "manifest"),
        count(collected.blobs.len() as u64, "blob"),
        size(collected.bytes),
        count(collected.marked, "blob"),
    ))?;
    let verb = if dry_run { "would be deleted" } else { "is being deleted" };
    if collected.lists > 0 {
        let earlier = count(collected.lists, "earlier upload");
        line(&format!("the unused data of {earlier} ({}) {verb} from the store", size(collected.list_bytes)))?;
    }
    if let Some(reason) = &collected.breaker {
        line(&format!(
            "garbage collection has paused itself: {reason}; if these deletes are intended, run `flotillactl gc resume`"
        ))?;
    }
    match collected.more {
        true => line("more garbage is due than shown here"),
        false => Ok(()),
    }
}
