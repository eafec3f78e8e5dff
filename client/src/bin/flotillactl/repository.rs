//! The command `repository`.

use crate::{
    Node,
    lists::{self, Sort},
    output::{self, count, size},
};
use anyhow::{Context, bail, ensure};
use clap::Subcommand;
use flotilla_client::admin;
use flotilla_proto::{
    admin::ask::{DeleteRepository, ListImages},
    browse,
    oci::{ImageName, RepositoryName},
};
use serde_json::json;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

/// Longest answer to a question in bytes.
const ANSWER_MAX: u64 = 1_024;

#[derive(Subcommand)]
pub(crate) enum Repository {
    /// List the repositories, with their numbers of tags and their sizes
    #[command(
        alias = "ls",
        after_help = "flotillactl repository list\nflotillactl repository list team/ --order pushed"
    )]
    List {
        /// Only names that contain this text
        text: Option<String>,
        /// Order of the repositories: by name, or the last push first
        #[arg(long, default_value = "name")]
        order: Sort,
    },
    /// Delete a repository with all its content; this cannot be undone
    ///
    /// Its trash goes with it, also while garbage collection is paused. On a terminal, it asks first. In a script or after a pipe, it
    /// deletes without asking.
    #[command(
        after_help = "flotillactl repository delete --dry-run team/old\nflotillactl repository delete --yes team/old"
    )]
    Delete {
        /// Name of the repository
        name: String,
        /// Only show what would be deleted
        #[arg(long)]
        dry_run: bool,
        /// Do not ask on a terminal
        #[arg(long, short)]
        yes: bool,
    },
}

/// Parses the name of a repository, also after `host:port/`.
pub(crate) fn name(text: &str) -> anyhow::Result<RepositoryName> {
    match (ImageName::without_host(text).parse(), text.parse::<ImageName>()) {
        (Ok(name), _) => Ok(name),
        (Err(_), Ok(image)) => bail!("{text:?} is an image; its repository is {}", image.repository),
        (Err(error), Err(_)) => bail!("{text:?} is not a valid repository name: {error}"),
    }
}

pub(crate) async fn run(node: &Node, command: Repository) -> anyhow::Result<()> {
    match command {
        Repository::List { text, order } => lists::repositories(node, text, order).await,
        Repository::Delete { name: text, dry_run, yes } => delete(node, name(&text)?.to_string(), dry_run, yes).await,
    }
}

async fn delete(node: &Node, name: String, dry_run: bool, yes: bool) -> anyhow::Result<()> {
    let asked = node.open()?;
    let content = async || asked.ask(ListImages { repository: name.clone(), ..ListImages::default() }).await;
    if dry_run {
        let found = content().await?.repository;
        let text = format!("{} would be deleted", describe(&found));
        return node.show(&json!({ "would_delete": found }), |_| output::line(&text));
    }
    if !yes && io::stdin().is_terminal() && io::stderr().is_terminal() {
        let what = match content().await {
            Ok(list) => describe(&list.repository),
            // An older node cannot tell.
            Err(admin::Error::Refused { status: 501, .. }) => format!("{name} with all its content"),
            Err(error) => return Err(error.into()),
        };
        ensure!(agrees(&format!("Delete {what}? This cannot be undone."))?, "nothing was deleted");
    }
    asked.ask(DeleteRepository { name: name.clone() }).await?;
    node.show(&json!({ "deleted": name }), |_| {
        output::line(&format!("{name} is deleted; its content is removed in the background"))
    })
}

fn describe(found: &browse::Repository) -> String {
    let (tags, pushed) = (count(found.tags, "tag"), output::ago(found.pushed.at.0));
    format!("{} ({tags}, {}, last push {pushed}) with its trash", found.name, size(found.size))
}

/// Asks a question on the terminal. Everything but yes means no.
fn agrees(question: &str) -> anyhow::Result<bool> {
    let mut answer = Vec::new();
    write!(io::stderr(), "{question} [y/N] ")
        .and_then(|()| io::stdin().lock().take(ANSWER_MAX).read_until(b'\n', &mut answer))
        .context("cannot ask on the terminal: add --yes")?;
    Ok(matches!(answer.trim_ascii().to_ascii_lowercase().as_slice(), b"y" | b"yes"))
}
