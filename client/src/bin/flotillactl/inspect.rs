//! The command `inspect`.

use crate::{
    Node,
    output::{Table, ago, count, line, lines, short, size, stamp},
};
use anyhow::Context;
use clap::Args;
use flotilla_client::words::command_line;
use flotilla_proto::{
    admin::requests::Inspect,
    browse::{Content, Image, Named},
    oci::ImageName,
};
use std::collections::BTreeMap;

/// Show an image's digest, tags, platforms, signatures, configuration and layers
///
/// Long values and lists are truncated, as in the web UI.
#[derive(Args)]
#[command(after_help = "flotillactl inspect team/app:v1\n\
    flotillactl inspect team/app:v1 --platform linux/arm64\n\
    flotillactl inspect team/app:v1 --json | jq -r .digest")]
pub(crate) struct Arguments {
    /// REPOSITORY:TAG or REPOSITORY@DIGEST; the default tag is latest
    image: ImageName,
    /// Platform to show the configuration and layers for [default: the first platform]
    #[arg(long, value_name = "OS/ARCH")]
    platform: Option<String>,
}

pub(crate) async fn run(node: &Node, Arguments { image, platform }: Arguments) -> anyhow::Result<()> {
    let asked = node.open()?;
    let mut found = asked.ask(Inspect { image: image.to_string(), platform: None }).await?;
    if let Some(name) = platform {
        let all = || found.platforms.iter();
        // The name may leave out the variant, or all or the end of the OS version.
        let is_continued =
            |known: &str| known.strip_prefix(name.as_str()).is_some_and(|rest| rest.starts_with(['/', ':', '.']));
        let chosen = all().find(|known| known.name == name).or_else(|| all().find(|known| is_continued(&known.name)));
        let names = all().map(|known| known.name.as_str()).collect::<Vec<_>>().join(", ");
        let chosen = chosen.with_context(|| format!("{image} has no platform {name}; it has: {names}"))?;
        found = asked.ask(Inspect { image: image.to_string(), platform: Some(chosen.digest.clone()) }).await?;
    }
    node.show(&found, print)
}

/// Prints a name with its values, one in each line; nothing if there are none.
fn field(name: &str, values: impl IntoIterator<Item = String>) -> anyhow::Result<()> {
    let mut values = values.into_iter().filter(|value| !value.is_empty()).enumerate();
    values.try_for_each(|(number, value)| line(&format!("{:12} {value}", if number == 0 { name } else { "" })))
}

fn pairs(pairs: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    pairs.iter().map(|(name, value)| format!("{name}={value}"))
}

fn print(image: &Image) -> anyhow::Result<()> {
    let (repository, shown) = (&image.repository, image.content.as_ref());
    let named = |Named { digest, tag }: &Named| match tag {
        Some(tag) => format!("{repository}:{tag}"),
        None => format!("{repository}@{}", short(digest)),
    };
    field(shown.map_or("image", |shown| &shown.kind), [format!("{repository}@{}", image.digest)])?;
    let hidden = image.tag_count.saturating_sub(image.tags.len() as u64);
    let hidden = if hidden > 0 { format!(" and {}", count(hidden, "more tag")) } else { String::new() };
    field("tags", [image.tags.join(", ") + &hidden])?;
    field("state", image.state.iter().flat_map(|state| [state.to_string(), state.reason.clone().unwrap_or_default()]))?;
    field("pushed", [stamp(&image.pushed)])?;
    field("pulled", image.pulled.map(|pulled| ago(pulled.0)))?;
    field("runs in", [image.runs.join(", ")])?;
    field("policy", image.kept.iter().map(|kept| kept.reason.clone()))?;
    field(
        "type",
        [shown.filter(|shown| shown.kind != "image").map_or(&image.media_type, |it| &it.artifact_type).clone()],
    )?;
    let platforms = image.platforms.iter().map(|platform| {
        let is_shown = image.platforms.len() > 1 && shown.is_some_and(|shown| shown.digest == platform.digest);
        let state = platform.state.as_ref().filter(|state| image.platforms.len() > 1 && **state != Default::default());
        let state = state.map(|state| format!(": {state}")).unwrap_or_default();
        format!("{} {}{}{state}", short(&platform.digest), platform.name, if is_shown { " (shown below)" } else { "" })
    });
    field("platforms", platforms)?;
    field("part of", image.indexes.iter().map(named))?;
    field("attached to", image.subject.iter().map(named))?;
    field(
        "attached",
        image.attached.iter().map(|item| format!("{} {} ({})", short(&item.digest), item.kind, item.artifact_type)),
    )?;
    field("annotations", pairs(&image.annotations))?;
    match shown {
        Some(shown) => content(shown),
        None if image.is_quarantined() => line("its layers and configuration are hidden while its digest is blocked"),
        None => line("the registry does not have this platform, or cannot show its manifest"),
    }
}

fn content(content: &Content) -> anyhow::Result<()> {
    field(
        "size",
        [format!("{}, for the configuration and {}", size(content.size), count(content.layer_count as u64, "layer"))],
    )?;
    if let Some(config) = &content.config {
        field("command", [command_line(&config.command)])?;
        field("user", [config.user.clone()])?;
        field("directory", [config.directory.clone()])?;
        field("ports", [config.ports.join(", ")])?;
        field("environment", config.environment.clone())?;
        field("labels", pairs(&config.labels))?;
    }
    if !content.layers.is_empty() {
        line("")?;
    }
    let layers = content
        .layers
        .iter()
        .map(|layer| [short(&layer.digest).to_owned(), size(layer.size), layer.description.clone()]);
    Table::new(["LAYER", "SIZE", "CONTENT"]).print(layers)?;
    let hidden = content.layer_count.saturating_sub(content.layers.len()) as u64;
    lines("and ", (hidden > 0).then(|| count(hidden, "more layer")).as_slice())
}
