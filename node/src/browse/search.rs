//! The search: for digests, and for images as people write them. No result depends on repositories that the caller may not see.

use super::{Browser, Error, attached::belongs_to_image, index_of, named, names::Names, repository};
use crate::auth::Listing;
use flotilla_metadata::{View, query::RepositoryId};
use flotilla_proto::browse::{Holder, Holders, Named};
use flotilla_proto::oci::{Digest, DigestPrefix, ImageName};

/// Number of images that a search returns, and of blob references that it compares.
const HOLDERS_MAX: usize = 50;
const COMPARED_MAX: usize = 2_000_000;

/// Meaning of a searched text.
pub(crate) enum Found {
    /// A digest, with the images that have it.
    Digest(DigestPrefix, Holders),
    /// A name with a tag, and the images that match both.
    Tags(Holders),
    /// A part of the names of repositories.
    Names(String),
}

impl Browser {
    /// Searches for `1a2b3c4d5e6f`, `team/app:v1` or `team/app`, also with a host, and inside a pull command.
    pub(crate) async fn search(&self, listing: &Listing, text: &str) -> Result<Found, Error> {
        let text = text.split_once(" pull ").and_then(|(_, rest)| rest.split_whitespace().next()).unwrap_or(text);
        let text = text.split_once("://").map_or(text, |(_, rest)| rest);
        let digest = text.rsplit('@').next().unwrap_or(text);
        if let Ok(prefix) = digest.to_ascii_lowercase().parse::<DigestPrefix>() {
            let holders = self.holders(listing, prefix.clone()).await?;
            // Digits alone may also be a part of a name.
            if !holders.images.is_empty() || text.contains(['@', ':']) || prefix.whole().is_some() {
                return Ok(Found::Digest(prefix, holders));
            }
        }
        let text = ImageName::without_host(text);
        let (name, tag) = text.split_once(':').map_or((text, None), |(name, tag)| (name, Some(tag.to_owned())));
        let (scope, mut name) = (listing.scope(), name.to_ascii_lowercase());
        self.read(move |view| {
            let names = Names { view, scope: &scope };
            // The repositories of the pull-through cache begin with a host.
            if let Some((host, rest)) = name.split_once('/')
                && (host.contains('.') || host == "localhost")
                && names.containing(&name, 1)?.is_empty()
            {
                name = rest.to_owned();
            }
            tag.map_or_else(|| Ok(Found::Names(name.clone())), |tag| tagged(&names, &name, &tag).map(Found::Tags))
        })
        .await
    }

    /// Images that have such a digest, or a layer or config with one.
    pub(crate) async fn holders(&self, listing: &Listing, prefix: DigestPrefix) -> Result<Holders, Error> {
        let (scope, listing) = (listing.scope(), listing.clone());
        self.read(move |view| {
            let wanted = |name: &str| scope.contains(name);
            let (mut images, mut budget) = (Vec::new(), COMPARED_MAX);
            let names = view.repositories_with(&prefix, HOLDERS_MAX + 1, &wanted)?;
            for name in &names {
                let id = repository(view, name)?.id;
                let sees_former_images = listing.sees_former_images(name);
                // Otherwise the digest of a base layer would reveal all overwritten images.
                let is_visible = |manifest: &Digest| {
                    Ok(sees_former_images
                        || prefix.whole() == Some(*manifest)
                        || view.is_reachable_by_tag(id, manifest)?)
                };
                for digest in view.digests_like(id, &prefix)? {
                    for holder in holders_in(view, id, &digest, &mut budget, is_visible)? {
                        if images.len() == HOLDERS_MAX {
                            return Ok(Holders { images, more: true });
                        }
                        let (image, index) =
                            (named(view, id, &holder)?, index_of(view, id, &holder, sees_former_images)?);
                        images.push(Holder { repository: name.to_string(), image, index });
                    }
                }
            }
            Ok(Holders { images, more: budget == 0 || names.len() > HOLDERS_MAX })
        })
        .await
    }
}

/// Tags that begin with `start` in the repositories whose names contain `text`. The exact name comes first.
fn tagged(names: &Names<'_>, text: &str, start: &str) -> Result<Holders, Error> {
    let (view, mut images) = (names.view, Vec::new());
    let mut listed = names.by_name(text, &[], 1, &|_| true)?;
    listed.retain(|exact| exact.name == text);
    listed.extend(names.containing(text, HOLDERS_MAX + 1)?.into_iter().filter(|other| other.name != text));
    for name in listed.iter().flat_map(|listed| listed.name.parse()) {
        let id = repository(view, &name)?.id;
        let wanted = |tag: &str| start.starts_with("sha256-") || !belongs_to_image(view, id, tag);
        for tag in view.tags_with(id, start, HOLDERS_MAX + 1, &wanted)?.iter().flat_map(|tag| tag.name.parse()) {
            if images.len() == HOLDERS_MAX {
                return Ok(Holders { images, more: true });
            }
            let image =
                view.tag(id, &tag)?.map(|to| Named { digest: to.digest.to_string(), tag: Some(tag.to_string()) });
            images.extend(image.map(|image| Holder { repository: name.to_string(), image, index: None }));
        }
    }
    Ok(Holders { images, more: listed.len() > HOLDERS_MAX })
}

/// Visible manifests of a repository that have a digest or reference it as a blob. Each compared reference uses up some `budget`.
fn holders_in(
    view: &View,
    id: RepositoryId,
    digest: &Digest,
    budget: &mut usize,
    is_visible: impl Fn(&Digest) -> Result<bool, Error>,
) -> Result<Vec<Digest>, Error> {
    let mut found = Vec::from_iter((view.manifest(id, digest)?.is_some() && is_visible(digest)?).then_some(*digest));
    let (stored, mut last) = (digest.to_bytes(), None);
    let mut left = view.references(id, digest)?.unwrap_or_default();
    loop {
        let page = view.manifests(id, last.as_ref(), 1_000)?;
        for manifest in &page {
            if left == 0 || found.len() > HOLDERS_MAX || *budget == 0 {
                return Ok(found);
            }
            let blobs = view.manifest(id, manifest)?.unwrap_or_default().blobs;
            *budget = budget.saturating_sub(5 + blobs.len());
            if blobs.iter().any(|blob| *blob == stored) {
                found.extend(is_visible(manifest)?.then_some(*manifest));
                left -= 1;
            }
        }
        last = page.last().copied();
        if last.is_none() {
            return Ok(found);
        }
    }
}
