//! Resolves the name in a request for a purge, and explains why a target is refused.

use crate::{
    admin::{
        error::{Error, Result},
        names,
    },
    registry,
};
use flotilla_metadata::{
    View,
    inspect::{ImageRefusal, PurgeTarget, TagTarget, TargetState},
    state::sites,
};
use flotilla_proto::{
    admin::{Refused, purge::PurgeImage},
    oci::{Digest, DigestPrefix, ImageName, Selector, Tag},
    refuse,
    time::rfc3339,
};

pub(super) fn resolve(view: &View, request: &PurgeImage) -> Result<PurgeTarget> {
    if let Ok(digest) = request.image.parse::<Digest>() {
        let advice = "write REPOSITORY@DIGEST, or add --everywhere to purge the digest in every repository";
        return if request.everywhere { Ok(PurgeTarget::Everywhere(digest)) } else { refuse!(Invalid, "{advice}") };
    }

    if request.image.parse::<DigestPrefix>().is_ok() {
        refuse!(Invalid, "write the whole digest, including `sha256:`, in place of {}", request.image);
    }

    let image: ImageName = names::parse(&request.image, "image")?;
    let digest = match &image.selector {
        Selector::Tag(tag) => only_target(view, &image, tag)?,
        // A whole digest also finds an image that is gone from the repository.
        Selector::Digest(prefix) => prefix.whole().map_or_else(|| names::content(view, &image), Ok)?,
    };
    Ok(if request.everywhere { PurgeTarget::Everywhere(digest) } else { PurgeTarget::Image(image.repository, digest) })
}

/// Fails unless the tag can only mean one image.
fn only_target(view: &View, image: &ImageName, tag: &Tag) -> Result<Digest> {
    let name = &image.repository;
    let targets = view.tag_targets(name, tag)?;
    let describe = |TagTarget { digest, pushed, state }: &TagTarget| {
        let state = match state {
            TargetState::Tagged => "has the tag now",
            TargetState::Untagged => "no longer has the tag",
            TargetState::Deleted => "in the trash",
            TargetState::Collected => "already collected",
        };
        format!("{name}@{digest} (pushed {}, {state})", rfc3339(pushed.0))
    };
    match targets.as_slice() {
        [only] => Ok(only.digest),
        [] => refuse!(
            NoImage,
            "there is no image {image}; if it was deleted or purged before, name it by its whole digest, which the audit log has"
        ),
        several => {
            let list = Vec::from_iter(several.iter().map(describe)).join("; ");
            refuse!(Invalid, "{image} has pointed to several images, so name the one to purge by its digest: {list}")
        }
    }
}

/// For a failed check of the image's tags.
pub(super) fn explain_tags(error: registry::Error) -> Error {
    let error = Error::from(error);
    match error.refusal() {
        Some(refusal @ (Refused::Denied(_) | Refused::Immutable(_))) => {
            let advice = format!("{refusal}. To purge the image nevertheless, in every repository, add --everywhere");
            refusal.saying(advice).into()
        }
        _ => error,
    }
}

pub(super) fn explain(request: &PurgeImage, reason: ImageRefusal) -> Refused {
    let asked = &request.image;
    let refusal = if matches!(reason, ImageRefusal::Unknown) { Refused::NoImage } else { Refused::Conflict };
    refusal(match reason {
        ImageRefusal::Unknown if request.everywhere => format!(
            "no repository has {asked}, and there is no record of it. If it was collected long ago, or pushed after the point to \
             which the registry was restored, its copies in the stores expire by themselves"
        ),
        ImageRefusal::Unknown => format!(
            "there is no image {asked}, and no record of one. With --everywhere, a purge also finds layers, and the images of \
             deleted repositories"
        ),
        ImageRefusal::ListedBy(index) => {
            format!("{asked} is a platform of {index}, which is live or in the trash: purge that image first")
        }
        ImageRefusal::Runs(image, sources) if sources.iter().all(|source| source.starts_with(sites::SOURCE_PREFIX)) => {
            format!(
                "another site uses {image} ({}): purge it there first, and wait for that site's next report",
                sources.join(", ")
            )
        }
        ImageRefusal::Runs(image, sources) => format!(
            "{image} is running in {}: stop it there, and wait for the next report (`flotillactl running list`)",
            sources.join(", ")
        ),
        ImageRefusal::TooManyImages(limit) => {
            format!("more than {limit} images contain {asked}: check the digest, or delete whole repositories first")
        }
        ImageRefusal::NeedsUpgrade(part) => format!(
            "at feature level 7, the purge would also remove {part}, which is in use: run `flotillactl cluster upgrade` first"
        ),
    })
}
