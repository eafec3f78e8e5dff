//! Permanent deletion: `delete --purge`, `gc purge` and `store purge`. Each shows its dry run first, and asks for confirmation.

use crate::{
    Node,
    output::{count, line, lines, size},
    ownership::Confirmation,
    repository::agrees,
};
use anyhow::ensure;
use flotilla_proto::{
    admin::purge::{EmptyTrash, KeptLayer, Names, Purge, PurgeImage, PurgeSecondStore, PurgedManifest},
    time::rfc3339,
};
use std::{
    io::{self, IsTerminal as _},
    process::ExitCode,
};

/// Number of the holders of a layer that are printed. `--json` has more.
const HOLDERS_SHOWN: usize = 5;
const RUNNING: &str = "These stay in the trash, because they are running:";
/// Exit code of a purge with `--everywhere` that has run, but has left copies.
const INCOMPLETE: u8 = 3;

pub(crate) async fn image(node: &Node, request: PurgeImage, confirmation: &Confirmation) -> anyhow::Result<ExitCode> {
    let connection = node.open()?;
    let preview = connection.ask(PurgeImage { dry_run: true, ..request.clone() }).await?;
    if !confirm(node, &preview, confirmation)? {
        return Ok(ExitCode::SUCCESS);
    }

    // The tag may have moved since the preview, and the image may have new tags or parts.
    let is_everywhere = request.everywhere;
    let image = preview.image.unwrap_or(request.image);
    let result = connection.ask(PurgeImage { image, plan: preview.plan, dry_run: false, ..request }).await?;
    node.show(&result, conclude)?;
    Ok(if is_everywhere && !result.complete { ExitCode::from(INCOMPLETE) } else { ExitCode::SUCCESS })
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
        // With --yes, the result follows at once, and names the places that really have copies.
        node.show(preview, |preview| describe(preview, confirmation.dry_run || !confirmation.yes))?;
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

fn describe(preview: &Purge, shows_remainders: bool) -> anyhow::Result<()> {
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
    print_list("These manifests go:", preview.manifests.iter().map(manifest_line))?;
    let layers = preview.layers.iter().map(|layer| match layer.bytes {
        0 => format!("{} (no longer in the first store)", layer.digest),
        bytes => format!("{} ({})", layer.digest, size(bytes)),
    });
    print_list("These layers go:", layers)?;

    let kept = preview.kept_manifests.iter().map(|kept| match kept.lost_tags.as_slice() {
        [] => format!("{}: {}", kept.image, kept.reason),
        tags => format!("{}: {} (it loses the tag {})", kept.image, kept.reason, tags.join(", ")),
    });
    print_list("These platforms and attachments stay:", kept)?;
    let heading = "These layers stay, and can still be pulled from the images that hold them:";
    print_list(heading, preview.kept_layers.iter().map(kept_layer_line))?;

    if shows_remainders && !preview.remaining.is_empty() {
        line("Copies will remain:")?;
        print_remainders(preview)?;
    }
    lines("", &preview.notes)
}

/// Prints nothing if there are no items.
fn print_list(heading: &str, items: impl Iterator<Item = String>) -> anyhow::Result<()> {
    let items = Vec::from_iter(items);
    if !items.is_empty() {
        line(heading)?;
    }
    lines("  ", &items)
}

fn manifest_line(PurgedManifest { image, tags, pushed, deleted }: &PurgedManifest) -> String {
    let state = if *deleted { "in the trash" } else { "live" };
    let tags = match tags.count - tags.first.len() as u64 {
        _ if tags.count == 0 => String::new(),
        0 => format!(", tagged {}", tags.first.join(", ")),
        more => format!(", tagged {} and {more} more", tags.first.join(", ")),
    };
    format!("{image} ({state}, pushed {}{tags})", rfc3339(pushed.0))
}

fn print_remainders(purge: &Purge) -> anyhow::Result<()> {
    for remainder in &purge.remaining {
        line(&format!("  - {}", remainder.detail))?;
        // Nobody would read the keys of a whole trash. `--json` has them.
        if purge.deleted_until.is_none() {
            lines("      ", &remainder.keys)?;
        }
    }
    Ok(())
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

fn kept_layer_line(layer: &KeptLayer) -> String {
    let shown = &layer.holders.first[..layer.holders.first.len().min(HOLDERS_SHOWN)];
    let more = match layer.holders.count - shown.len() as u64 {
        _ if layer.more_holders => " and possibly others".to_owned(),
        0 => String::new(),
        more => format!(" and {}", count(more, "other")),
    };
    format!("{} ({}): {}{more}", layer.digest, size(layer.bytes), shown.join(", "))
}

/// Only a complete purge prints the word `Purged`, which scripts look for.
fn conclude(result: &Purge) -> anyhow::Result<()> {
    match result.complete {
        true => line("Purged. No copy is known to remain."),
        false => {
            line("The plan was carried out, but copies remain:")?;
            print_remainders(result)
        }
    }
}
