//! The commands `delete`, `trash` and `undelete`.

use crate::{
    Node,
    output::{self, duration, line},
    ownership::Confirmation,
    purge, repository,
};
use anyhow::{Context, bail, ensure};
use clap::Args;
use flotilla_client::admin;
use flotilla_proto::{
    admin::{
        Deleted,
        purge::PurgeImage,
        requests::{self, DeleteImage, GetTrash, Inspect},
    },
    oci::{Digest, DigestPrefix, ImageName, Selector},
};
use std::process::ExitCode;

/// Delete a tag, or an image and all its tags; use `undelete` to restore it
///
/// Given a tag, deletes only that tag; the image can still be pulled by digest. Given a digest or --image, deletes the
/// image with all its tags and signatures. --purge deletes the image permanently, including from the trash. It shows its plan first, and
/// prints `Purged` only if no copy remains. With --everywhere, it exits with 3 if one does.
#[derive(Args)]
#[command(after_help = "flotillactl delete team/app:v1\n\
    flotillactl delete --image team/app:v1\n\
    flotillactl delete team/app@sha256:75de3463cef1\n\
    flotillactl delete --purge team/app:leaked\n\
    flotillactl delete --purge --everywhere --reason INC-42 team/app:leaked")]
pub(crate) struct Delete {
    /// REPOSITORY:TAG or REPOSITORY@DIGEST; with --everywhere, also the whole digest of an image or a layer
    #[arg(value_name = "IMAGE")]
    what: String,
    /// Delete the image that the tag points to, including all its tags
    #[arg(long)]
    image: bool,
    /// Delete the image permanently and free its layers immediately; admins and operators only
    #[arg(long)]
    purge: bool,
    /// With --purge: purge the digest, and all images that contain it, in every repository and in the second store, even if
    /// their tags are immutable
    #[arg(long, requires = "purge")]
    everywhere: bool,
    /// With --purge: the reason, for the audit log; required with --everywhere
    #[arg(long, requires = "purge", value_name = "TEXT")]
    reason: Option<String>,
    /// With --purge: show what would be freed and lost, without deleting anything
    #[arg(long, requires = "purge")]
    dry_run: bool,
    /// With --purge: skip the confirmation prompt; required in scripts
    #[arg(long, short, requires = "purge")]
    yes: bool,
}

/// List a repository's deleted images and tags that can be restored
#[derive(Args)]
#[command(after_help = "flotillactl trash team/app")]
pub(crate) struct Trash {
    /// Repository name
    repository: String,
}

/// Restore an image or tag from the trash
///
/// Deleted items are kept for the policy's `undo` period, and for at least gc.grace (one day by default). Restoring a
/// tag also restores its image. Restoring an image also restores the tags and signatures that were deleted with it.
#[derive(Args)]
#[command(after_help = "flotillactl undelete team/app:v1\nflotillactl undelete team/app@sha256:75de3463cef1")]
pub(crate) struct Undelete {
    /// REPOSITORY:TAG or REPOSITORY@DIGEST
    #[arg(value_name = "IMAGE")]
    what: String,
}

/// Parses the name of an image that is to be changed. It has no default tag.
pub(crate) fn exact(text: &str) -> anyhow::Result<ImageName> {
    let image = text.parse().with_context(|| format!("{text:?} is not a valid image"))?;
    ensure!(
        ImageName::without_host(text).contains([':', '@']),
        "write REPOSITORY:TAG or REPOSITORY@DIGEST, like {image}"
    );
    let tagged = ImageName::without_host(text).split_once('@').is_some_and(|(name, _)| name.contains(':'));
    ensure!(!tagged, "{text} has a tag and a digest: write only the tag, or {image} for the image with all its tags");
    Ok(image)
}

pub(crate) async fn delete(node: &Node, arguments: Delete) -> anyhow::Result<ExitCode> {
    let Delete { what, image, purge, everywhere, reason, dry_run, yes } = arguments;
    if !purge {
        return move_to_trash(node, what, image).await.map(|()| ExitCode::SUCCESS);
    }

    ensure!(!everywhere || dry_run || reason.is_some(), "--everywhere needs --reason, for the audit log");
    let image = if what.parse::<Digest>().is_ok() { what } else { exact(&what)?.to_string() };
    let request = PurgeImage { image, everywhere, reason, ..PurgeImage::default() };
    purge::image(node, request, &Confirmation { dry_run, yes }).await
}

/// Without `image`, a tag is deleted alone.
async fn move_to_trash(node: &Node, what: String, image: bool) -> anyhow::Result<()> {
    let (name, asked) = (exact(&what)?, node.open()?);
    let found = asked.ask(Inspect { image: name.to_string(), platform: None }).await?;
    let (repository, tag) = (found.repository, found.tag.filter(|_| !image));
    let reference = tag.clone().unwrap_or_else(|| found.digest.clone());
    asked.ask(DeleteImage { repository: repository.clone(), reference, tags_version: None }).await?;
    if !found.runs.is_empty() {
        output::complain(&format!("warning: the image runs in {}", found.runs.join(", ")));
    }
    let whole = format!("{repository}@{}", output::short(&found.digest));
    let others: Vec<_> = found.tags.into_iter().filter(|other| Some(other) != tag.as_ref()).collect();
    let more = if found.tag_count > others.len() as u64 + u64::from(tag.is_some()) { " and more" } else { "" };
    let others = Some(others.join(", ") + more).filter(|others| !others.is_empty());
    let text = match (&tag, others) {
        (Some(_), Some(others)) => format!("the tag {name} is deleted; its image stays, with the tags {others}"),
        (Some(_), None) => {
            format!("the tag {name} is deleted; its image stays without a tag, until `flotillactl delete {whole}`")
        }
        (None, Some(tags)) => format!("the image {whole} is deleted, with the tags {tags}"),
        (None, None) => format!("the image {whole} is deleted"),
    };
    let deleted = serde_json::json!({ "repository": repository, "tag": tag, "digest": found.digest });
    node.show(&deleted, |_| output::page(&format!("{text}\nto restore it: flotillactl undelete {name}")))
}

pub(crate) async fn trash(node: &Node, Trash { repository }: Trash) -> anyhow::Result<()> {
    let repository = repository::name(&repository)?.to_string();
    let deleted = node.open()?.ask(GetTrash { repository: repository.clone() }).await?;
    node.show(&deleted, |deleted| list(&repository, deleted))
}

/// Prints everything that can be undeleted, in the notation that `undelete` accepts.
fn list(repository: &str, deleted: &Deleted) -> anyhow::Result<()> {
    let left = |ms: u64| match ms {
        0 => "while garbage collection is not on".to_owned(),
        ms => format!("for {}", duration(ms)),
    };
    for manifest in &deleted.manifests {
        let tags = match manifest.trash.tags.is_empty() {
            true => String::new(),
            false => format!(", with tags {}", manifest.trash.tags.join(", ")),
        };
        line(&format!("{repository}@{}  {}{tags}", manifest.digest, left(manifest.trash.left_ms)))?;
    }
    for tag in &deleted.tags {
        line(&format!("{repository}:{}  {}, to {}", tag.tag, left(tag.left_ms), tag.digest))?;
    }
    match deleted.more {
        true => line("the list is incomplete"),
        false if deleted.manifests.is_empty() && deleted.tags.is_empty() => line("nothing can be undeleted"),
        false => Ok(()),
    }
}

pub(crate) async fn undelete(node: &Node, Undelete { what }: Undelete) -> anyhow::Result<()> {
    let (name, asked) = (exact(&what)?, node.open()?);
    let repository = name.repository.to_string();
    let reference = match &name.selector {
        Selector::Tag(tag) => tag.to_string(),
        Selector::Digest(prefix) => whole(&asked, &repository, prefix).await?,
    };
    let undeleted = asked.ask(requests::Undelete { repository, reference }).await?;
    node.show(&undeleted, |undeleted| {
        let tags = undeleted.tags;
        line(&format!("{name} is restored; {tags} {} to it", if tags == 1 { "tag points" } else { "tags point" }))
    })
}

/// The digest of the deleted image that begins with `prefix`.
async fn whole(node: &admin::Node, repository: &str, prefix: &DigestPrefix) -> anyhow::Result<String> {
    if let Some(digest) = prefix.whole() {
        return Ok(digest.to_string());
    }
    let Deleted { mut manifests, more, .. } = node.ask(GetTrash { repository: repository.to_owned() }).await?;
    manifests.retain(|deleted| deleted.digest.parse().is_ok_and(|digest| prefix.matches(&digest)));
    match manifests.as_slice() {
        [only] => Ok(only.digest.clone()),
        [] if !more => bail!("no deleted image begins with {prefix}; `flotillactl trash {repository}` shows them"),
        _ => bail!("{prefix} may mean several deleted images: write the whole digest"),
    }
}
