//! Lists that are read and printed page by page: the commands `tags` and `repository list`.

use crate::{
    Node,
    output::{self, Table, short, size, stamp},
    repository,
};
use anyhow::Context;
use clap::{Args, ValueEnum};
use flotilla_proto::{
    admin::requests::{ListImages, ListRepositories, Wanted},
    browse::{Order, Repository, Summary},
    oci::RepositoryName,
};
use serde::Serialize;
use std::cell::Cell;

/// Number of platforms that a row names.
const PLATFORMS_MAX: usize = 3;

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Sort {
    Name,
    Pushed,
    Version,
    Size,
    Pulled,
}

/// List a repository's tags with their digests, sizes and signatures
#[derive(Args)]
#[command(after_help = "flotillactl tags team/app\n\
    flotillactl tags team/app v1. --order name\n\
    flotillactl tags team/app --untagged")]
pub(crate) struct Tags {
    /// Repository name
    #[arg(value_parser = repository::name)]
    repository: RepositoryName,
    /// List only tags that contain this text
    text: Option<String>,
    /// Sort order; times and sizes are sorted in descending order. Above 10,000 tags, version, size and pulled fall
    /// back to name
    #[arg(long, default_value = "pushed")]
    order: Sort,
    /// Also list cosign tags (sha256-….sig), which are otherwise shown with their images
    #[arg(long)]
    all: bool,
    /// List untagged images that are not part of another image
    #[arg(long, conflicts_with_all = ["text", "order", "all"])]
    untagged: bool,
}

pub(crate) async fn tags(node: &Node, Tags { repository, text, order, all, untagged }: Tags) -> anyhow::Result<()> {
    let (asked, table) =
        (node.open()?, Table::new(["TAG", "DIGEST", "PLATFORMS", "SIZE", "PUSHED", "ATTACHED", "STATE"]));
    let unknown = Cell::new(0);
    let read = async |page| {
        let list =
            asked.ask(ListImages { repository: repository.to_string(), signatures: all, untagged, page }).await?;
        unknown.set(unknown.get() + list.images.iter().filter(|image| image.platform_unknown).count() as u64);
        Ok((list.images, list.next))
    };
    let row = |image: Summary| {
        let mut platforms = image.platforms[..image.platforms.len().min(PLATFORMS_MAX)].join(",");
        platforms += if image.platforms.len() > PLATFORMS_MAX { ",…" } else { "" };
        platforms += if image.platform_unknown { "?" } else { "" };
        [
            image.tag.unwrap_or_else(|| "-".to_owned()),
            short(&image.digest).to_owned(),
            if platforms.is_empty() { format!("({})", image.kind) } else { platforms },
            image.size.map_or_else(|| "-".to_owned(), size),
            stamp(&image.pushed),
            image.attached.join(","),
            image.state.map(|state| state.to_string()).unwrap_or_default(),
        ]
    };
    let nothing = match &text {
        _ if untagged => format!("{repository} has no untagged images"),
        Some(text) => format!("no tag of {repository} contains {text:?}"),
        None => format!("{repository} has no tags; try --untagged, or `flotillactl trash {repository}`"),
    };
    list(node, wanted(text, order), read, (table, row), &nothing).await?;

    if unknown.get() > 0 {
        output::complain(&format!(
            "warning: the platform of {} is unknown, because the blob store has not delivered the config",
            output::count(unknown.get(), "image")
        ));
    }
    Ok(())
}

pub(crate) async fn repositories(node: &Node, text: Option<String>, order: Sort) -> anyhow::Result<()> {
    let (asked, table) = (node.open()?, Table::new(["NAME", "TAGS", "SIZE", "LAST PUSH"]));
    let read = async |page| {
        let list = asked.ask(ListRepositories { page }).await?;
        Ok((list.repositories, list.next))
    };
    let row = |found: Repository| [found.name, found.tags.to_string(), size(found.size), stamp(&found.pushed)];
    let nothing = match &text {
        Some(text) => format!("the name of no repository contains {text:?}"),
        None => "there are no repositories; the first push creates one".to_owned(),
    };
    list(node, wanted(text, order), read, (table, row), &nothing).await
}

fn wanted(text: Option<String>, sort: Sort) -> Wanted {
    let order = match sort {
        Sort::Name => Order::Name,
        Sort::Pushed => Order::Pushed,
        Sort::Version => Order::Version,
        Sort::Size => Order::Size,
        Sort::Pulled => Order::Pulled,
    };
    Wanted { text: text.unwrap_or_default(), order, cursor: String::new() }
}

/// Prints all pages as one table, or as one array of JSON. Only one page is in memory.
async fn list<T: Serialize, const N: usize>(
    node: &Node,
    mut page: Wanted,
    read: impl AsyncFn(Wanted) -> anyhow::Result<(Vec<T>, Option<String>)>,
    (mut table, row): (Table<N>, impl Fn(T) -> [String; N]),
    nothing: &str,
) -> anyhow::Result<()> {
    // An item of JSON waits for the next one, which decides about its comma.
    let (mut is_empty, mut last) = (true, None);
    loop {
        let (items, next) = read(page.clone()).await?;
        is_empty &= items.is_empty();
        if node.json {
            for item in items {
                let before = last.replace(serde_json::to_string(&item).context("answer")?);
                output::line(&before.map_or_else(|| "[".to_owned(), |before| format!("  {before},")))?;
            }
        } else {
            table.print(items.into_iter().map(&row))?;
        }
        let Some(cursor) = next else { break };
        page.cursor = cursor;
    }
    if node.json {
        return output::page(&last.map_or_else(|| "[]".to_owned(), |last| format!("  {last}\n]")));
    }
    if is_empty {
        output::complain(nothing);
    }
    Ok(())
}
