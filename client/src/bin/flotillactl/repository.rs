//! The command `repository`.

use crate::ownership::{Rename, confirm_and_send};
use crate::{
    Node,
    lists::{self, Sort},
    output::{self, Table, count, size},
    policy,
};
use anyhow::{Context, bail, ensure};
use clap::Subcommand;
use flotilla_client::admin;
use flotilla_proto::{
    admin::renames::RenameRepository,
    admin::repositories::{GetDescription, RepositoryContent, SetDescription},
    admin::requests::{DeleteRepository, ListImages},
    admin::retention::{DeletedRepository, ListDeletedRepositories, PurgeRepository, UndeleteRepository},
    browse,
    oci::{ImageName, RepositoryName},
};
use serde_json::json;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::path::PathBuf;

/// Longest answer to a question in bytes.
const ANSWER_MAX: u64 = 1_024;

#[derive(Subcommand)]
pub(crate) enum Repository {
    /// List repositories with their tag counts and sizes
    #[command(
        alias = "ls",
        after_help = "flotillactl repository list\nflotillactl repository list team/ --order pushed"
    )]
    List {
        /// List only repositories whose name contains this text
        text: Option<String>,
        /// Sort order; times and sizes are sorted in descending order. Above 10,000 repositories, the last three orders
        /// fall back to name
        #[arg(long, default_value = "name")]
        order: Sort,
    },
    /// Rename a repository with its history, signatures and trash
    #[command(after_help = "flotillactl repository rename pay/api pay/gateway")]
    Rename(Rename),
    /// Move a repository and all its content to the trash
    ///
    /// The name can be reused immediately. The repository can be restored during the policy's `undo` period, and for at
    /// least gc.grace (one day by default), unless it is a cached repository.
    /// Prompts for confirmation on a terminal. In a script or pipeline, it deletes without prompting.
    #[command(
        after_help = "flotillactl repository delete --dry-run team/old\nflotillactl repository delete --yes team/old"
    )]
    Delete {
        /// Repository name
        name: String,
        /// Show what would be deleted, without deleting anything
        #[arg(long)]
        dry_run: bool,
        /// Skip the confirmation prompt
        #[arg(long, short)]
        yes: bool,
        /// Delete the repository permanently; if no repository has this name, remove it from the trash
        #[arg(long)]
        purge: bool,
        /// With --purge: also if its images are reported as running
        #[arg(long, requires = "purge")]
        force: bool,
    },
    /// Show or set a repository's description
    #[command(
        after_help = "flotillactl repository describe team/app\nflotillactl repository describe team/app README.md"
    )]
    Describe {
        /// Repository name
        name: String,
        /// Markdown file with the new description, or `-` for standard input
        file: Option<PathBuf>,
    },
    /// List deleted repositories that can be restored
    #[command(after_help = "flotillactl repository trash")]
    Trash,
    /// Restore a repository from the trash; if several have the same name, the most recently deleted one
    #[command(
        after_help = "flotillactl repository undelete team/old\nflotillactl repository undelete team/old --as team/rescued"
    )]
    Undelete {
        /// Name of the deleted repository
        name: String,
        /// Restore it under a different name, for example if the original name has been reused
        #[arg(long = "as", value_name = "NAME")]
        new_name: Option<RepositoryName>,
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
        Repository::Delete { name: text, dry_run: true, purge, .. } => {
            let asked = node.open()?;
            let found = content(&asked, name(&text)?.as_str()).await?;
            let how = if purge { " for good" } else { "" };
            node.show(&json!({ "would_delete": found }), |_| {
                output::line(&format!("{} would be deleted{how}", describe(&found)))
            })
        }
        Repository::Delete { name: text, yes, purge, force, .. } => {
            delete(node, name(&text)?.to_string(), yes, purge, force).await
        }
        Repository::Describe { name: text, file } => {
            let asked = node.open()?;
            let repository = name(&text)?.to_string();
            let present = asked.ask(GetDescription { repository: repository.clone() }).await?;
            let Some(file) = file else { return node.show(&present, |present| output::page(&present.text)) };
            asked
                .ask(SetDescription {
                    repository: repository.clone(),
                    text: policy::read(&file)?,
                    replaces: present.version,
                })
                .await?;
            node.show(&json!({ "described": repository }), |_| {
                output::line(&format!("{repository} has the new description"))
            })
        }
        Repository::Rename(Rename { from, to, forward, confirmation }) => {
            let (from, to) = (name(&from)?.to_string(), name(&to)?.to_string());
            let request = |dry_run, plan| RenameRepository {
                from: from.clone(),
                to: to.clone(),
                forward: Some(forward.clone()),
                plan,
                dry_run,
            };
            confirm_and_send(node, request, &confirmation, &format!("{from} is now {to}")).await
        }
        Repository::Trash => {
            node.show(&node.open()?.ask(ListDeletedRepositories::default()).await?, |all| list_trash(all))
        }
        Repository::Undelete { name: text, new_name } => {
            let request =
                UndeleteRepository { name: name(&text)?.to_string(), new_name: new_name.map(|name| name.to_string()) };
            node.open()?.ask(request.clone()).await?;
            let name = request.new_name.unwrap_or(request.name);
            node.show(&json!({ "restored": name }), |_| output::line(&format!("{name} is restored")))
        }
    }
}

async fn content(node: &admin::Node, name: &str) -> Result<browse::Repository, admin::Error> {
    Ok(node.ask(ListImages { repository: name.to_owned(), ..ListImages::default() }).await?.repository)
}

async fn delete(node: &Node, name: String, yes: bool, purge: bool, force: bool) -> anyhow::Result<()> {
    let asked = node.open()?;
    let mut expected = None;
    if !yes && io::stdin().is_terminal() && io::stderr().is_terminal() {
        let what = match content(&asked, &name).await {
            Ok(found) => {
                expected = Some(RepositoryContent::from(&found));
                describe(&found)
            }
            // Nothing describes a repository in the trash.
            Err(admin::Error::Refused { .. }) if purge => {
                format!("{name} with all its content")
            }
            Err(error) => return Err(error.into()),
        };
        let warning = if purge { " This cannot be undone." } else { "" };
        ensure!(agrees(&format!("Delete {what}?{warning}"))?, "nothing was deleted");
    }
    if purge {
        asked.ask(PurgeRepository { name: name.clone(), force }).await?;
    } else {
        asked.ask(DeleteRepository { name: name.clone(), expected }).await?;
    }
    let request = ListDeletedRepositories { name: Some(name.clone()) };
    let trashed = if purge { None } else { asked.ask(request).await?.into_iter().next() };
    if let Some(trashed) = trashed.as_ref().filter(|trashed| !trashed.runs.is_empty()) {
        output::complain(&format!("warning: images of {name} run in {}", trashed.runs.join(", ")));
    }
    let fate = trashed.map_or_else(
        || "its content is removed in the background".to_owned(),
        |trashed| format!("`flotillactl repository undelete {name}` restores it {}", restorable(&trashed)),
    );
    node.show(&json!({ "deleted": name }), |_| output::line(&format!("{name} is deleted; {fate}")))
}

fn restorable(deleted: &DeletedRepository) -> String {
    match deleted.until.0 > output::now() {
        true => format!("for {}", output::left(deleted.until.0)),
        false => "while garbage collection is not on".to_owned(),
    }
}

fn list_trash(all: &[DeletedRepository]) -> anyhow::Result<()> {
    if all.is_empty() {
        return output::line("no repository is in the trash");
    }
    let row = |it: &DeletedRepository| {
        [it.name.clone(), it.tags.to_string(), size(it.size), output::ago(it.deleted.0), restorable(it)]
    };
    Table::new(["NAME", "TAGS", "SIZE", "DELETED", "UNDO"]).print(all.iter().map(row))
}

fn describe(found: &browse::Repository) -> String {
    let (tags, pushed) = (count(found.tags, "tag"), output::ago(found.pushed.at.0));
    format!("{} ({tags}, {}, last push {pushed}) with its trash", found.name, size(found.size))
}

/// Asks a question on the terminal. Everything but yes means no.
pub(crate) fn agrees(question: &str) -> anyhow::Result<bool> {
    let mut answer = Vec::new();
    write!(io::stderr(), "{question} [y/N] ")
        .and_then(|()| io::stdin().lock().take(ANSWER_MAX).read_until(b'\n', &mut answer))
        .context("cannot ask on the terminal: add --yes")?;
    Ok(matches!(answer.trim_ascii().to_ascii_lowercase().as_slice(), b"y" | b"yes"))
}
