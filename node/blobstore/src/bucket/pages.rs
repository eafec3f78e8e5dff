//! Listings of a bucket.

use super::Bucket;
use crate::{Error, Listed, OldFile, Page};
use flotilla_proto::metadata::OLD_TREE;
use futures_util::{StreamExt as _, TryStreamExt as _, stream, stream::BoxStream};
use std::sync::Arc;

/// Maximum number of objects or uploads per page.
pub(crate) const PAGE: u16 = 1_000;
/// Maximum number of pages in a row without an object. A store sends them while it passes the markers of deleted versions.
const EMPTY_PAGES: usize = 10_000;

/// A page as the store sends it.
pub(crate) struct Listing {
    pub entries: Vec<Entry>,
    /// True if the store announces more objects.
    pub more: bool,
    /// Leads to the next page.
    pub token: Option<String>,
}

/// An object in a [`Listing`].
pub(crate) struct Entry {
    pub path: String,
    pub length: u64,
    /// Time of its last change in Unix milliseconds.
    pub modified_ms: u64,
}

/// The first page after the key `after` that has an object, or the last one.
pub(crate) async fn list(bucket: &dyn Bucket, prefix: &str, after: Option<&str>) -> Result<Page, Error> {
    let (objects, more) = list_with_times(bucket, prefix, after).await?;
    Ok(Page { objects: objects.into_iter().map(|(object, _)| object).collect(), more })
}

/// The files of registry:2 below a folder of its tree.
pub(crate) fn old_files(bucket: Arc<dyn Bucket>, folder: &str) -> BoxStream<'static, Result<OldFile, Error>> {
    let first = Some((bucket, format!("{OLD_TREE}{folder}"), None::<String>));
    let pages = stream::try_unfold(first, async |next| {
        let Some((bucket, prefix, after)) = next else { return Ok::<_, Error>(None) };
        let (objects, more) = list_with_times(&*bucket, &prefix, after.as_deref()).await?;
        let next = more.then(|| (bucket, prefix, objects.last().map(|(last, _)| last.key.clone())));
        let file = |(Listed { key, length }, modified_ms)| {
            Ok(OldFile { path: key[OLD_TREE.len()..].to_owned(), length, modified_ms, flaw: None })
        };
        Ok(Some((stream::iter(objects.into_iter().map(file)), next)))
    });
    pages.try_flatten().boxed()
}

/// Like [`list`], with the time of each object in Unix milliseconds.
async fn list_with_times(
    bucket: &dyn Bucket,
    prefix: &str,
    after: Option<&str>,
) -> Result<(Vec<(Listed, u64)>, bool), Error> {
    let root = &bucket.base().prefix;
    let (under, start, mut token) =
        (format!("{root}{prefix}"), after.map(|after| format!("{root}{after}")), None::<String>);
    for _ in 0..EMPTY_PAGES {
        let page = bucket.page(&under, start.as_deref(), token.as_deref()).await?;
        let objects = in_order(&page.entries, root, prefix, after)?;
        if !page.more || !objects.is_empty() {
            return Ok((objects, page.more));
        }
        if page.token.is_none() || page.token == token {
            break;
        }
        token = page.token;
    }
    Err(Error::unavailable(format!("LIST {under}: the store announces more objects, but lists none")))
}

/// The objects of a page, without repeated ones: with versioning, SeaweedFS also lists the key `after`.
fn in_order(page: &[Entry], root: &str, prefix: &str, after: Option<&str>) -> Result<Vec<(Listed, u64)>, Error> {
    let mut objects: Vec<(Listed, u64)> = Vec::with_capacity(page.len());
    for entry in page {
        let key = entry.path.strip_prefix(root).unwrap_or_default();
        let before = objects.last().map(|(last, _)| last.key.as_str()).or(after);
        // The next page starts after the last key, so objects out of order would be skipped.
        if before.is_some_and(|before| key < before) || !key.starts_with(prefix) {
            return Err(Error::refused(format!("LIST {root}{prefix}: the store lists {key} out of order")));
        }
        if before != Some(key) {
            objects.push((Listed { key: key.to_owned(), length: entry.length }, entry.modified_ms));
        }
    }
    Ok(objects)
}
