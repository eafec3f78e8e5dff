//! The command `adopt`.

use crate::{
    Node,
    output::{count, duration, line, lines},
    verify,
};
use anyhow::{anyhow, bail};
use clap::Subcommand;
use flotilla_client::{
    admin,
    progress::{Done, Progress},
};
use flotilla_proto::admin::{
    Verify,
    adoption::{Adoption, CommitAdoption, GetAdoption, Kind, List, Report, ResolveAdoption, RunAdoption, Side},
};
use std::time::Duration;

/// Time between two requests for the progress.
const POLL: Duration = Duration::from_millis(200);

#[derive(Subcommand)]
pub(crate) enum Adopt {
    /// Show the progress or result of the last import pass, and what a commit would discard
    #[command(after_help = "flotillactl adopt status")]
    Status,
    /// Import the changes made in registry:2 since the last pass
    ///
    /// Content deleted in registry:2 is moved to the trash in Flotilla. Tags changed in Flotilla are kept.
    #[command(after_help = "flotillactl adopt run")]
    Run,
    /// Re-import a repository or tag from registry:2
    ///
    /// Content deleted in Flotilla is restored, and conflicts are resolved in favor of registry:2. A tag that was only
    /// moved in Flotilla is reset only if you specify that tag.
    #[command(after_help = "flotillactl adopt again team/app")]
    Again {
        /// REPOSITORY or REPOSITORY:TAG, without a host
        name: String,
    },
    /// Resolve the conflicts in a repository or tag in favor of Flotilla
    #[command(after_help = "flotillactl adopt keep team/app:latest")]
    Keep {
        /// REPOSITORY or REPOSITORY:TAG, without a host
        name: String,
    },
    /// Finalize the migration; with a bucket, you cannot roll back to registry:2 afterwards
    ///
    /// First runs an import pass that deletes nothing, and aborts if it finds new content. Then verifies that the blob
    /// store still contains all blobs. Unresolved conflicts abort the commit. Any other content that Flotilla does not
    /// serve is listed, and you must accept its loss.
    #[command(after_help = "flotillactl adopt commit")]
    Commit {
        /// Accept the loss of the listed content; HASH identifies the list
        #[arg(long, value_name = "HASH", conflicts_with = "accept_loss")]
        accept: Option<String>,
        /// Accept the loss of the listed content if the list is unchanged since an earlier command showed it on this
        /// node
        #[arg(long)]
        accept_loss: bool,
    },
}

pub(crate) async fn run(node: &Node, command: Adopt) -> anyhow::Result<()> {
    let asked = node.open()?;
    let mut adoption = asked.ask(GetAdoption::default()).await?;
    match command {
        Adopt::Status => {}
        Adopt::Run => adoption = pass(&asked, true).await?,
        Adopt::Again { name } => {
            adoption = resolve(&asked, &name, Side::There).await?;
            let is_named = |found: &str| {
                found.strip_prefix(&name).is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '@']))
            };
            if let Some(refused) =
                adoption.report.findings.iter().find(|it| it.kind != Kind::Note && is_named(&it.name))
            {
                let error = anyhow!("{} was not adopted: {}", refused.name, refused.problem);
                return show(node, &asked, adoption).await.and(Err(error));
            }
        }
        Adopt::Keep { name } => adoption = resolve(&asked, &name, Side::Here).await?,
        Adopt::Commit { .. } if adoption.committed => {}
        Adopt::Commit { accept, accept_loss } => {
            let last = check(node, &asked).await?;
            adoption = match asked.ask(CommitAdoption { accept, accept_loss }).await {
                Ok(committed) => committed,
                Err(error) => return show(node, &asked, last).await.and(Err(error.into())),
            };
        }
    }
    show(node, &asked, adoption).await
}

/// Brings the list up to date for a commit.
async fn check(node: &Node, asked: &admin::Node) -> anyhow::Result<Adoption> {
    let first = pass(asked, false).await?;
    if first.report.changed > 0 {
        show(node, asked, first.clone()).await?;
        bail!(
            "nothing was committed: the last pass has adopted {}, so registry:2 may still be written to: stop it, and \
             repeat this",
            count(first.report.changed, "change")
        );
    }
    // Marks the blobs that the collection of registry:2 has deleted meanwhile.
    if let Some(error) = verify::wait(node, Verify { hash: false, rate: None }).await?.error {
        bail!("nothing was committed: the blobs could not be checked: {error}");
    }
    // That can take long, and either side may have changed since.
    pass(asked, false).await
}

/// Chooses a side for a repository or a tag, and waits for the pass.
async fn resolve(node: &admin::Node, name: &str, side: Side) -> anyhow::Result<Adoption> {
    let request = match name.split_once(':') {
        Some((repository, tag)) => ResolveAdoption::new(repository.to_owned(), Some(tag.to_owned()), side),
        None => ResolveAdoption::new(name.to_owned(), None, side),
    };
    wait(node, node.ask(request).await?.wanted).await
}

/// Runs a pass, and waits for its end.
async fn pass(node: &admin::Node, deletes: bool) -> anyhow::Result<Adoption> {
    wait(node, node.ask(RunAdoption { deletes }).await?.wanted).await
}

/// Waits for the end of the pass with the number `wanted`.
async fn wait(node: &admin::Node, wanted: u64) -> anyhow::Result<Adoption> {
    let progress = Progress::shown();
    loop {
        let adoption = node.ask(GetAdoption::default()).await?;
        let Report { pass, problem, manifests, tags, .. } = &adoption.report;
        match problem {
            _ if adoption.done >= wanted => return Ok(adoption),
            Some(problem) if *pass >= wanted => {
                bail!("the pass has failed, and is tried again in the background: {problem}")
            }
            _ if *pass > adoption.done => progress.set("reading links", Done::Items(manifests + tags, 0, "link")),
            _ => {}
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Shows the adoption with its list.
async fn show(node: &Node, asked: &admin::Node, mut adoption: Adoption) -> anyhow::Result<()> {
    if !adoption.committed {
        adoption = asked.ask(GetAdoption { review: true }).await?;
    }
    node.show(&adoption, print)
}

fn print(adoption: &Adoption) -> anyhow::Result<()> {
    let Report { pass, problem, repositories, manifests, tags, changed, left, .. } = &adoption.report;
    lines("", &adoption.report.lines())?;
    if let Some(list) = adoption.list.as_ref().filter(|list| list.entries > 0) {
        print_list(list)?;
    }
    let counts = [count(*repositories, "repository"), count(*tags, "tag"), count(*manifests, "manifest")].join(", ");
    line(&match problem {
        Some(problem) => format!("pass {pass} has failed, and is tried again: {problem}"),
        None if *pass > adoption.done => format!("pass {pass} is running: {counts} so far"),
        None if *pass == 0 => "the first pass is about to begin".to_owned(),
        None => format!("pass {pass}: {counts}; {} taken over, {left} left behind", count(*changed, "change")),
    })?;
    line(&match (adoption.committed, adoption.cleans_in_ms) {
        (false, _) => "not committed: Flotilla changes no file of registry:2".to_owned(),
        (true, Some(0)) => {
            "committed: the garbage collection deletes the unused files of the old tree, unless it is paused".to_owned()
        }
        (true, Some(ms)) => {
            format!("committed: the unused files of the old tree are deleted in {}", duration(ms))
        }
        (true, None) => {
            "committed: in a directory, you can delete docker/registry; in a bucket, it has only blobs in use"
                .to_owned()
        }
    })
}

fn print_list(list: &List) -> anyhow::Result<()> {
    for digest in &list.lost_blobs {
        line(&format!("lost: {digest}: the blob is missing or damaged"))?;
    }
    let unnamed = list.lost.saturating_sub(list.lost_blobs.len() as u64);
    if unnamed > 0 {
        line(&format!("and {unnamed} more lost blobs, which are in the log"))?;
    }
    line(&format!("list {}: the commit gives up {}", list.hash, count(list.entries, "entry")))
}
