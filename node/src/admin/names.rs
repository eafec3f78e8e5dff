//! Repositories and images that operators name, and refusals that say what to try.

use super::error::{Error, Result};
use flotilla_metadata::{View, query::RepositoryId};
use flotilla_proto::{
    admin::Refused,
    oci::{Digest, DigestPrefix, ImageName, RepositoryName, Selector},
    refuse,
};
use std::{collections::BTreeSet, fmt::Display, str::FromStr};

/// Number of repositories in which the beginning of a digest is completed.
const SEARCHED_MAX: usize = 100;

/// Parses a text that should be `what`.
pub(super) fn parse<T: FromStr<Err: Display>>(text: &str, what: &str) -> Result<T> {
    text.parse().map_err(|error| Error::Refused(Refused::Invalid(format!("{text:?} is not a valid {what}: {error}"))))
}

pub(super) fn repository_name(name: &str) -> Result<RepositoryName> {
    parse(name, "repository name")
}

pub(super) fn namespace(namespace: &str) -> Result<&str> {
    if namespace.contains('/') || repository_name(namespace).is_err() {
        refuse!(
            Invalid,
            "{namespace:?} is not a namespace: write the part of a repository's name before its first slash, in lower case"
        );
    }
    Ok(namespace)
}

/// The id of a repository that must exist.
pub(super) fn repository(view: &View, name: &RepositoryName) -> Result<RepositoryId> {
    if let Some(found) = view.repository(name)? {
        return Ok(found.id);
    }
    // A host is not dropped by itself: `ghcr.io/org/app` must never delete `org/app`.
    let shorter = name.as_str().split_once('/').and_then(|(_, rest)| rest.parse::<RepositoryName>().ok());
    let advice = match shorter {
        _ if !view.trashed_repositories(Some(name), 1)?.is_empty() => {
            format!("`flotillactl repository undelete {name}` restores it")
        }
        Some(shorter) if view.repository(&shorter)?.is_some() => format!("did you mean {shorter}?"),
        _ => "`flotillactl repository list` shows all".to_owned(),
    };
    Err(Error::NoRepository { name: name.clone(), advice: Some(advice) })
}

/// The digest of an image that must exist.
pub(super) fn image(view: &View, image: &ImageName) -> Result<Digest> {
    let (name, id) = (&image.repository, repository(view, &image.repository)?);
    let (found, is_deleted) = match &image.selector {
        Selector::Tag(tag) => (view.tag(id, tag)?.map(|tagged| tagged.digest), view.deleted_tag(id, tag)?.is_some()),
        Selector::Digest(prefix) => {
            (only(prefix, view.manifests_like(id, prefix)?)?, !view.deleted_like(id, prefix)?.is_empty())
        }
    };
    match found {
        Some(digest) => Ok(digest),
        None if is_deleted => refuse!(
            NoImage,
            "{image} is deleted; `flotillactl undelete {image}` restores it, and `flotillactl trash {name}` shows its digest"
        ),
        None => Err(no_image(image)),
    }
}

/// Like [`image`] for the beginning of a digest. Neither the result nor a refusal depends on images that no tag leads to.
pub(super) fn reachable_image(view: &View, image: &ImageName, prefix: &DigestPrefix) -> Result<Digest> {
    let id = repository(view, &image.repository)?;
    let mut reachable = Vec::new();
    for digest in view.manifests_like(id, prefix)? {
        reachable.extend(view.is_reachable_by_tag(id, &digest)?.then_some(digest));
    }
    only(prefix, reachable)?.ok_or_else(|| no_image(image))
}

fn no_image(image: &ImageName) -> Error {
    Error::Refused(Refused::NoImage(format!(
        "there is no image {image}; `flotillactl tags {}` shows the tags",
        image.repository
    )))
}

/// Like [`image`], but the digest may also be that of a blob or of a deleted image.
pub(super) fn content(view: &View, name: &ImageName) -> Result<Digest> {
    let id = repository(view, &name.repository)?;
    let found = match &name.selector {
        Selector::Tag(tag) if view.tag(id, tag)?.is_none() => view.deleted_tag(id, tag)?,
        Selector::Tag(_) => None,
        Selector::Digest(prefix) => only(prefix, view.digests_like(id, prefix)?)?,
    };
    found.map_or_else(|| image(view, name), Ok)
}

/// The manifest or blob of any repository whose digest begins like this.
pub(super) fn anywhere(view: &View, prefix: &DigestPrefix) -> Result<Option<Digest>> {
    let mut found = Vec::new();
    for name in view.repositories_with(prefix, SEARCHED_MAX, &|_| true)? {
        found.extend(view.digests_like(repository(view, &name)?, prefix)?);
    }
    only(prefix, found)
}

fn only(prefix: &DigestPrefix, found: Vec<Digest>) -> Result<Option<Digest>> {
    let mut found = BTreeSet::from_iter(found);
    if found.len() > 1 {
        refuse!(Invalid, "several digests begin with {prefix}: write more of its digits");
    }
    Ok(found.pop_first())
}
