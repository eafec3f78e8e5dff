//! The commands `history` and `rollback`.

use crate::{
    Node,
    images::exact,
    output::{self, Table, short, stamp},
    tag::BlockCheck,
};
use anyhow::{Context as _, bail};
use clap::Args;
use flotilla_client::admin;
use flotilla_proto::{
    admin::{requests::Inspect, retention},
    browse::{Former, Stamp},
    oci::{DigestPrefix, ImageName, Selector},
    trust::ImageState,
};
use serde::Serialize;

/// Show a tag's history: the images it has pointed to, who pushed them and when
///
/// The newest entry is listed first. The last 10 changes are kept.
#[derive(Args)]
#[command(after_help = "flotillactl history team/app:latest")]
pub(crate) struct History {
    /// REPOSITORY:TAG; the default tag is latest
    image: ImageName,
}

/// Roll back a tag to its previous image
///
/// A rollback counts as a push: it triggers webhooks, and a second rollback undoes the first.
#[derive(Args)]
#[command(after_help = "flotillactl rollback team/app:latest\nflotillactl rollback team/app:latest --to 75de3463cef1")]
pub(crate) struct Rollback {
    /// REPOSITORY:TAG
    image: String,
    /// Roll back to this image from the tag's history instead of the previous one
    #[arg(long, value_name = "DIGEST")]
    to: Option<DigestPrefix>,
    #[command(flatten)]
    check: BlockCheck,
}

/// An image that a tag points to, or has pointed to.
#[derive(Serialize)]
struct Target {
    digest: String,
    set: Stamp,
    exists: bool,
    /// The tags that it has now.
    tags: Vec<String>,
    state: Option<ImageState>,
}

/// The name of the tag, and its targets from the present one on.
async fn targets(node: &admin::Node, image: &ImageName) -> anyhow::Result<(String, Vec<Target>)> {
    let Selector::Tag(tag) = &image.selector else { bail!("only a tag has a history: write REPOSITORY:TAG") };
    let found = node.ask(Inspect { image: image.to_string(), platform: None }).await?;

    let mut all =
        vec![Target { digest: found.digest, set: found.pushed, exists: true, tags: found.tags, state: found.state }];
    for Former { digest, set, exists } in found.history {
        let known = found.former_images.get(&digest);
        let tags = known.map(|known| known.tags.clone()).unwrap_or_default();
        all.push(Target { digest, set, exists, tags, state: known.and_then(|known| known.state.clone()) });
    }
    Ok((tag.to_string(), all))
}

pub(crate) async fn show(node: &Node, History { image }: History) -> anyhow::Result<()> {
    let row = |(number, target): (usize, &Target)| {
        let marks = [
            (number == 0).then(|| "current".to_owned()),
            (!target.exists).then(|| "deleted".to_owned()),
            target.state.as_ref().map(ToString::to_string),
        ];
        let state = marks.into_iter().flatten().collect::<Vec<_>>().join(", ");
        [short(&target.digest).to_owned(), stamp(&target.set), state, target.tags.join(" ")]
    };
    let (_, all) = targets(&node.open()?, &image).await?;
    node.show(&all, |all| Table::new(["DIGEST", "PUSHED", "STATE", "TAGS"]).print(all.iter().enumerate().map(row)))
}

pub(crate) async fn rollback(node: &Node, Rollback { image, to, check }: Rollback) -> anyhow::Result<()> {
    let (image, asked) = (exact(&image)?, node.open()?);
    let (tag, all) = targets(&asked, &image).await?;
    let is_meant =
        |target: &&Target| to.as_ref().is_none_or(|to| target.digest.parse().is_ok_and(|it| to.matches(&it)));
    let target = all.iter().skip(1).find(is_meant).with_context(|| match &to {
        Some(to) => format!("no earlier image of {image} begins with {to}; see `flotillactl history {image}`"),
        None => format!("{image} has no earlier image"),
    })?;
    let (from, to) = (all[0].digest.clone(), target.digest.clone());
    check.run(&asked, &format!("{}@{to}", image.repository), &image.to_string()).await?;
    let moved = retention::Rollback { repository: image.repository.to_string(), tag, from, to };
    asked.ask(moved.clone()).await?;
    node.show(&moved, |moved| {
        output::line(&format!("{image} points to {} again, in place of {}", short(&moved.to), short(&moved.from)))
    })
}
