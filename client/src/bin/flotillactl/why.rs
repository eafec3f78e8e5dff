//! The command `why`.

use crate::{
    Node,
    output::{change, count, duration, line, lines, size},
};
use clap::Args;
use flotilla_proto::{
    admin::{Holder, ManifestHolders, Object, Why, requests::Explain},
    oci::{ImageName, Selector},
};

/// Show what prevents an image or layer from being garbage collected, and for how long
#[derive(Args)]
#[command(after_help = "flotillactl why team/app:v1\n\
    flotillactl why team/app@sha256:75de3463cef1\n\
    flotillactl why 75de3463cef1")]
pub(crate) struct Arguments {
    /// REPOSITORY:TAG, REPOSITORY@DIGEST, DIGEST (searches all repositories), or an object key in the blob store
    what: String,
}

pub(crate) async fn run(node: &Node, Arguments { what }: Arguments) -> anyhow::Result<()> {
    // This form also finds the content of a deleted repository.
    let exact = what.parse().ok().and_then(|ImageName { repository, selector }| match selector {
        Selector::Digest(prefix) => Some((repository.to_string(), prefix.whole()?.to_string())),
        Selector::Tag(_) => None,
    });
    let (repository, what) = exact.map_or((None, what), |(repository, digest)| (Some(repository), digest));
    node.show(&node.open()?.ask(Explain { repository, what }).await?, why)
}

fn object(key: &str, object: &Object) -> anyhow::Result<()> {
    let state = match object.state.as_str() {
        "blob" => "part of a blob",
        "upload" => "part of a running upload",
        "condemned" => "part of a collected blob",
        "garbage" => "left over from an upload",
        "deleting" => "being deleted",
        "recorded" => "known to the registry",
        "unknown" => "unknown to the registry",
        other => other,
    };
    let age = object.age_ms.map(|age| format!(", for {}", duration(age))).unwrap_or_default();
    let left = match object.left_ms {
        None => String::new(),
        Some(0) => ", due now".to_owned(),
        Some(left) => format!(", due in {}", duration(left)),
    };
    line(&format!("{key}: {state}{age}{left}"))
}

/// Prints everything that keeps a digest or an object.
fn why(why: &Why) -> anyhow::Result<()> {
    if let Some(found) = &why.object {
        return object(&why.asked, found);
    }
    match &why.blob {
        Some(blob) => {
            let suspect = if blob.suspect { ", suspect: missing or damaged, push it again" } else { "" };
            line(&format!(
                "{}: a blob of {}, in {}{suspect}",
                why.asked,
                size(blob.size),
                count(blob.links, "repository")
            ))?;
            lines("  object ", &blob.objects)?;
        }
        None if why.places.is_empty() && why.condemned.is_empty() => {
            line(&format!("{}: not found", why.asked))?;
        }
        None => line(&why.asked)?,
    }
    for gone in &why.condemned {
        let left = match gone.left_ms {
            0 => "can be deleted now".to_owned(),
            left => format!("can be deleted in {}", duration(left)),
        };
        let (bytes, age) = (size(gone.bytes), duration(gone.age_ms));
        line(&format!("  was a blob of {bytes}, collected {age} ago; its data in the store {left}"))?;
        lines("    object ", &gone.objects)?;
    }
    if why.paused && !(why.condemned.is_empty() && why.places.is_empty()) {
        line("  garbage collection is not on: nothing is deleted until it resumes (`flotillactl gc status`)")?;
    }
    for held in &why.places {
        place(held, why.paused)?;
    }
    match why.more {
        true => line("the list is incomplete"),
        false => Ok(()),
    }
}

/// Prints when garbage collection looks at a manifest without a tag.
fn queue(manifest: &ManifestHolders) -> anyhow::Result<()> {
    if let Some(left) = manifest.review_ms.filter(|_| manifest.held_ms.is_none()) {
        line(&format!("    lost its index or subject; checked for deletion in {}", duration(left)))?;
    }
    if let Some(age) = manifest.untagged_ms {
        let left = manifest.untagged_left_ms.map_or_else(
            || "kept until it is deleted (gc.deleteuntagged is off)".to_owned(),
            |left| format!("checked for deletion in {}", duration(left)),
        );
        line(&format!("    without a tag for {}; {left}", duration(age)))?;
    }
    lines("    kept for a rollback or an undo for at least ", manifest.held_ms.map(duration).as_slice())
}

fn place(place: &Holder, paused: bool) -> anyhow::Result<()> {
    line(&format!("{}{}", place.repository, if place.deleted { " (deleted)" } else { "" }))?;
    if let Some(link) = &place.link {
        match link.lease_ms {
            Some(0) => line("  blob: no manifest references it; it may be collected")?,
            Some(left) => line(&format!(
                "  blob: no manifest references it; kept for {}, in case a push needs it",
                duration(left)
            ))?,
            None => line(&format!("  blob: referenced by {}", count(link.references, "manifest")))?,
        }
        lines("    manifest ", &link.manifests)?;
    }
    if let Some(manifest) = &place.manifest {
        line(&format!("  manifest: {}, pushed {}", manifest.media_type, change(&manifest.pushed)))?;
        lines("    runs in ", &manifest.runs)?;
        for holder in &manifest.tags {
            line(&format!("    held by tag {}, set {}", holder.tag, change(&holder.set)))?;
            lines("      ", holder.kept.as_slice())?;
        }
        for parent in &manifest.parents {
            line(&format!("    held by index {parent}, if that index is held"))?;
        }
        if let Some(subject) = &manifest.subject {
            let there = if manifest.subject_there {
                "held by its subject, if that subject is held:"
            } else {
                "its subject does not exist:"
            };
            line(&format!("    {there} {subject}"))?;
        }
        for referrer in &manifest.referrers {
            line(&format!("    attached: {referrer} (does not hold it)"))?;
        }
        match &manifest.kept {
            Some(reason) => line(&format!("    without a tag: {reason}"))?,
            None => queue(manifest)?,
        }
        if let Some(age) = manifest.pulled_ms.filter(|_| manifest.unused_ms.is_none()) {
            line(&format!("    last recorded pull {} ago", duration(age)))?;
        }
        if let Some(age) = manifest.unused_ms {
            line(&format!("    cached from an upstream; last pulled {} ago", duration(age)))?;
        }
    }
    if let Some(trash) = &place.trash {
        let until = match trash.left_ms {
            0 if paused => "while garbage collection is not on".to_owned(),
            left => format!("for {}", duration(left)),
        };
        line(&format!("  manifest in the trash: can be undeleted {until}"))?;
        line(&format!("    deleted {}", change(&trash.deletion)))?;
        lines("    with tag ", &trash.tags)?;
    }
    Ok(())
}
