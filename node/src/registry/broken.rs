//! Finds the images that lack a blob.

use super::{Error, walk::Walk};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::stores::{BrokenImage, BrokenImages},
    oci::Digest,
};
use std::collections::BTreeSet;

/// Number of manifests that are read for one page.
const LOOKS_MAX: usize = 20_000;
/// Largest number of images on a page.
const PAGE: usize = 500;
/// Largest number of tags of one image.
const TAGS_MAX: usize = 100;

/// A page of the images that need a suspect blob, or one of the `lost` ones. Left out are cached images, which the upstream heals,
/// and the platforms of an index that have no tag of their own. Blocks.
pub(crate) fn page(view: &View, cursor: &str, lost: &BTreeSet<Digest>) -> Result<BrokenImages, Error> {
    let mut page = BrokenImages::default();
    if lost.is_empty() && view.cluster()?.suspects == 0 {
        return Ok(page);
    }
    let mut walk = Walk::new(cursor, |_: &str| true)?;
    for _ in 0..LOOKS_MAX {
        let Some((name, id, digest)) = walk.next(view)? else { return Ok(page) };
        if view.lost_blobs(id, &digest, lost)?.is_empty() || view.repository(&name)?.is_some_and(|it| it.cached) {
            continue;
        }
        let tags = view.tags_of(id, &digest, None, TAGS_MAX)?;
        if tags.is_empty() && !view.parents(id, &digest, 1)?.is_empty() {
            continue;
        }
        let image = BrokenImage {
            repository: name.to_string(),
            digest: digest.to_string(),
            tags: tags.iter().map(ToString::to_string).collect(),
        };
        page.images.push(image);
        if page.images.len() == PAGE {
            break;
        }
    }
    page.next = Some(walk.cursor());
    Ok(page)
}
