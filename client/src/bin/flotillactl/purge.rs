//! Permanent deletion: `delete --purge`, `gc purge` and `store purge`. Each shows its dry run first, and asks for confirmation.

use crate::{
    Node,
    output::{self, count, line, lines, short, size},
    ownership::Confirmation,
    repository::agrees,
};
use anyhow::ensure;
use flotilla_proto::admin::purge::{EmptyTrash, KeptLayer, Names, Purge, PurgeImage, PurgeSecondStore};
use std::io::{self, IsTerminal as _};

/// Number of the holders of a layer that are printed. `--json` has more.
const HOLDERS_SHOWN: usize = 5;
const RUNNING: &str = "These stay in the trash, because they are running:";

pub(crate) async fn image(node: &Node, image: String, confirmation: &Confirmation) -> anyhow::Result<()> {
    let connection = node.open()?;
    let mut request = PurgeImage { image, dry_run: true };
    let preview = connection.ask(request.clone()).await?;
    if !confirm(node, &preview, confirmation)? {
        return Ok(());
    }

    // The tag may have moved to another image since the preview.
    request.image = preview.image.unwrap_or(request.image);
    request.dry_run = false;
    node.show(&connection.ask(request).await?, conclude)
}

pub(crate) async fn trash(node: &Node, confirmation: &Confirmation) -> anyhow::Result<()> {
    let connection = node.open()?;
    let mut request = EmptyTrash { dry_run: true, ..Default::default() };
    let preview = connection.ask(request.clone()).await?;
    if !confirm(node, &preview, confirmation)? {
        return Ok(());
    }

    // Whatever is deleted while the operator reads the preview can still be undeleted.
    request.deleted_until = preview.deleted_until;
    request.dry_run = false;
    node.show(&connection.ask(request).await?, conclude)
}

pub(crate) async fn second_store(node: &Node, confirmation: &Confirmation) -> anyhow::Result<()> {
    let connection = node.open()?;
    let mut request = PurgeSecondStore { dry_run: true, ..Default::default() };
    let preview = connection.ask(request.clone()).await?;
    if !confirm(node, &preview, confirmation)? {
        return Ok(());
    }

    // Whatever an admin purges while the operator reads the preview keeps its last copy.
    request.last_purge = preview.last_purge;
    request.dry_run = false;
    node.show(&connection.ask(request).await?, conclude)
}

/// Shows the preview. Returns false after a dry run, and fails if the operator does not agree.
fn confirm(node: &Node, preview: &Purge, confirmation: &Confirmation) -> anyhow::Result<bool> {
    // A script gets one JSON document: the result.
    if confirmation.dry_run || !(confirmation.yes && node.json) {
        node.show(preview, describe)?;
    }
    if confirmation.dry_run {
        return Ok(false);
    }

    if !confirmation.yes {
        ensure!(io::stdin().is_terminal(), "nothing was purged: add --yes to confirm");
        ensure!(agrees("Purge? This cannot be undone.")?, "nothing was purged");
    }
    Ok(true)
}

fn describe(preview: &Purge) -> anyhow::Result<()> {
    match &preview.image {
        Some(image) => line(&format!("Purging {image} frees {}.", size(preview.bytes)))?,
        None => line(&format!("The purge frees {}.", size(preview.bytes)))?,
    }
    let is_empty_trash = preview.deleted_until.is_some() && preview.bytes == 0 && preview.lost.count == 0;
    if is_empty_trash {
        line("There is nothing to purge. `flotillactl storage` shows what uses the space, such as untagged images.")?;
        return print_names(RUNNING, &preview.running);
    }

    print_names("These can never be undeleted:", &preview.lost)?;
    print_names(RUNNING, &preview.running)?;

    if !preview.kept_layers.is_empty() {
        line("These layers stay, and can still be pulled from the images that hold them:")?;
        preview.kept_layers.iter().try_for_each(print_layer)?;
    }
    lines("", &preview.notes)
}

fn print_names(heading: &str, names: &Names) -> anyhow::Result<()> {
    if names.count == 0 {
        return Ok(());
    }
    line(heading)?;
    lines("  ", &names.first)?;
    match names.count - names.first.len() as u64 {
        0 => Ok(()),
        more => line(&format!("  and {more} more")),
    }
}

fn print_layer(layer: &KeptLayer) -> anyhow::Result<()> {
    let shown = &layer.holders.first[..layer.holders.first.len().min(HOLDERS_SHOWN)];
    let more = match layer.holders.count - shown.len() as u64 {
        _ if layer.more_holders => " and possibly others".to_owned(),
        0 => String::new(),
        more => format!(" and {}", count(more, "other")),
    };
    line(&format!("  {} ({}): {}{more}", short(&layer.digest), size(layer.bytes), shown.join(", ")))
}

fn conclude(result: &Purge) -> anyhow::Result<()> {
    line(&format!("Purged. The store is freeing {}.", size(result.bytes - result.waiting_bytes)))?;
    if result.waiting_bytes > 0 {
        line(&format!(
            "A push in progress may need another {}. These layers cannot be pulled, and are freed once their repository has had \
             no push, and no node has restarted, for a minute.",
            size(result.waiting_bytes)
        ))?;
    }
    if result.more {
        output::complain("the trash has more than one purge handles: run the command again");
    }
    Ok(())
}
