//! Lists of repositories, tags, untagged manifests and deleted items, and the search for a digest. No result depends on
//! repositories that the caller may not see.

use super::answers::{
    self, Folder, Holder, Holders, Images, Repositories, Stamp, Summary, Time, Totals, Trash, Trashed,
};
use super::{Browser, Error, NAMED_MAX, Order, documents::Manifests, indexes_of, named, repository, tags_of, turn};
use crate::auth::{Grant, Listing, Pull, Scope};
use crate::clock;
use crate::metadata::{
    View,
    query::{Deleted, Listed, Repository, RepositoryId},
};
use flotilla_proto::oci::{Digest, RepositoryName};
use std::{cmp::Reverse, sync::Arc};

/// Number of folders that are shown, and of repositories that are counted in each.
const FOLDERS_MAX: usize = 24;
const COUNTED_MAX: usize = 99;
/// Bytes that names may take in a page, with all their repetitions.
const NAME_BYTES_MAX: usize = 32_000;
/// Up to this number of repositories are sorted by time. Finding so few in the index would pass all others.
const SORTED_MAX: usize = 200;
/// Number of manifests among which one page looks for untagged ones.
const EXAMINED_MAX: usize = 5_000;
/// Number of images that a search for a digest returns, and of blob references that it compares.
const HOLDERS_MAX: usize = 50;
const COMPARED_MAX: usize = 2_000_000;

/// The wanted part of a list.
#[derive(Clone, Debug)]
pub struct Selection {
    /// Only names that contain this text.
    pub text: String,
    /// Order of repositories and tags. It is by name until the cluster has an index by time.
    pub order: Order,
    /// Decoded `next` of the page before; empty for the first page.
    pub cursor: Vec<u8>,
    /// Largest number of items, at least 1.
    pub limit: usize,
}

impl Selection {
    /// The order that is possible. A list continues as it began: cursors by time begin with 0xff.
    fn order(&self, view: &View) -> Result<Order, Error> {
        Ok(match self.cursor.first() {
            Some(0xff) => Order::Pushed,
            None if view.has_push_order()? => self.order,
            Some(_) | None => Order::Name,
        })
    }

    /// Cuts a list to the limit, and returns the cursor of the next page if it was longer.
    /// Long names make it shorter: `bytes` is the size of a name in a page.
    fn cut(&self, listed: &mut Vec<Listed>, bytes: impl Fn(usize) -> usize) -> Option<String> {
        let sums = listed.iter().take(self.limit).scan(0, |sum, listed| {
            *sum += bytes(listed.name.len());
            (*sum <= NAME_BYTES_MAX).then_some(())
        });
        let count = sums.count();
        let more = listed.len() > count;
        listed.truncate(count);
        listed.last().filter(|_| more).map(|last| hex::encode(&last.cursor))
    }
}

impl Browser {
    /// Repositories in and below a folder, which is empty or ends with a slash.
    pub async fn repositories(
        &self,
        listing: &Listing,
        folder: String,
        selection: Selection,
    ) -> Result<Repositories, Error> {
        let (scope, sees_all) = (Arc::new(listing.scope()), listing.everything().is_some());
        self.read(move |view| {
            let (names, order) = (Names { view, scope: &scope }, selection.order(view)?);
            let mut listed = match order {
                Order::Name => names.by_name(&folder, &selection.cursor, selection.limit + 1, &|name| {
                    contains(name, &selection.text)
                })?,
                Order::Pushed => names.by_time(&folder, &selection)?,
            };
            let (next, mut repositories) = (selection.cut(&mut listed, |name| 2 * name), Vec::new());
            for name in listed.iter().flat_map(|listed| listed.name.parse()) {
                repositories.push(describe(&name, repository(view, &name)?));
            }
            let is_start = selection.text.is_empty() && selection.cursor.is_empty();
            let (folders, more_folders) = if is_start { names.folders(&folder)? } else { Default::default() };
            let cluster = view.cluster()?;
            let totals = Totals { repositories: cluster.repositories, size: cluster.blob_bytes };
            Ok(Repositories { totals: sees_all.then_some(totals), folders, more_folders, repositories, order, next })
        })
        .await
    }

    /// Tags of a repository.
    pub async fn tags(&self, grant: &Grant<Pull>, selection: Selection) -> Result<Images, Error> {
        let name_bytes = grant.repository().as_str().len();
        self.images(grant, move |view, id| {
            let (order, mut rows) = (selection.order(view)?, Vec::new());
            let wanted = |tag: &str| contains(tag, &selection.text);
            let mut listed = view.list_tags(order, id, &selection.cursor, selection.limit + 1, &wanted)?;
            let next = selection.cut(&mut listed, |tag| name_bytes + 6 * tag);
            for tag in listed.iter().flat_map(|listed| listed.name.parse()) {
                let tagged = view.tag(id, &tag)?;
                rows.extend(
                    tagged.map(|tagged| (Some(tag.to_string()), tagged.digest, Stamp::new(tagged.at_wall, tagged.by))),
                );
            }
            Ok((rows, order, next))
        })
        .await
    }

    /// Manifests that have no tag and belong to no other manifest, by digest. A page may be short although more follow.
    pub async fn untagged(&self, grant: &Grant<Pull>, selection: Selection) -> Result<Images, Error> {
        self.images(grant, move |view, id| {
            let digests = view.manifests(id, Digest::from_bytes(&selection.cursor).as_ref(), EXAMINED_MAX + 1)?;
            let (mut rows, mut next, mut work) = (Vec::new(), None, 0);
            for (number, digest) in digests.iter().enumerate() {
                if rows.len() >= selection.limit || work >= EXAMINED_MAX {
                    next = Some(hex::encode(digests[number - 1].to_bytes()));
                    break;
                }
                let manifest = view.manifest(id, digest)?.unwrap_or_default();
                work += 1 + (manifest.blobs.len() + manifest.children.len()) / 100;
                if manifest.tags > 0 || !view.parents(id, digest, 1)?.is_empty() {
                    continue;
                }
                let subject = manifest.subject.as_deref().and_then(Digest::from_bytes);
                if subject.map(|subject| view.manifest(id, &subject)).transpose()?.flatten().is_none() {
                    rows.push((None, *digest, Stamp::new(manifest.created_wall, manifest.by)));
                }
            }
            Ok((rows, Order::Name, next))
        })
        .await
    }

    /// Describes the images that `list` returns with their order and the next cursor.
    async fn images<F>(&self, grant: &Grant<Pull>, list: F) -> Result<Images, Error>
    where
        F: FnOnce(&View, RepositoryId) -> Result<(Vec<(Option<String>, Digest, Stamp)>, Order, Option<String>), Error>
            + Clone
            + Send
            + 'static,
    {
        let name = grant.repository().clone();
        let read = self.read(move |view| {
            let found = repository(view, &name)?;
            let (rows, order, next) = list(view, found.id)?;
            let (mut manifests, mut images, mut configs) =
                (Manifests::new(view, found.id), Vec::<Summary>::new(), Vec::new());
            for (tag, digest, pushed) in rows {
                let same_as = tags_of(view, found.id, &digest, 1)?.pop().filter(|first| Some(first) != tag.as_ref());
                let mut summary = Summary {
                    tag,
                    digest: digest.to_string(),
                    same_as,
                    kind: "unknown",
                    platforms: Vec::new(),
                    size: None,
                    pushed,
                };
                let config = match images.iter().zip(&configs).find(|(image, _)| image.digest == summary.digest) {
                    Some((same, config)) => {
                        (summary.kind, summary.platforms, summary.size) =
                            (same.kind, same.platforms.clone(), same.size);
                        *config
                    }
                    None => summarize(&mut manifests, digest, &mut summary)?,
                };
                let link = config.map(|config| view.link(found.id, &config)).transpose()?.flatten();
                configs.push(link.and(config));
                images.push(summary);
            }
            Ok((Images { repository: describe(&name, found), images, order, next }, configs))
        });
        let (mut page, configs) = read.await?;
        for (image, platform) in page.images.iter_mut().zip(self.configs.platforms(grant, &configs).await) {
            image.platforms.extend(platform);
        }
        Ok(page)
    }

    /// Deleted tags by name, and then deleted manifests by digest.
    pub async fn trash(&self, grant: &Grant<Pull>, Selection { cursor, limit, .. }: Selection) -> Result<Trash, Error> {
        fn item<T>(tag: Option<String>, deleted: Deleted<T>, mono: u64) -> Trashed {
            let until = Time(clock::wall_ms().saturating_add(deleted.until.saturating_sub(mono)));
            Trashed { tag, digest: deleted.digest.to_string(), deleted: Stamp::new(deleted.at_wall, deleted.by), until }
        }
        let name = grant.repository().clone();
        self.read(move |view| {
            let (found, mono, last) = (repository(view, &name)?, view.mono()?, String::from_utf8_lossy(&cursor));
            let digest = last.parse::<Digest>().ok();
            let tags = view.deleted_tags(found.id, Some(&last), if digest.is_some() { 0 } else { limit + 1 })?;
            let manifests = view.deleted_manifests(found.id, digest.as_ref(), limit + 1 - tags.len())?;
            let tags = tags.into_iter().map(|tag| item(Some(tag.item.to_string()), tag, mono));
            let mut items: Vec<_> =
                tags.chain(manifests.into_iter().map(|manifest| item(None, manifest, mono))).collect();
            let more = items.len() > limit;
            items.truncate(limit);
            let next = items.last().filter(|_| more).map(|last| hex::encode(last.tag.as_ref().unwrap_or(&last.digest)));
            Ok(Trash { repository: describe(&name, found), items, next })
        })
        .await
    }

    /// Images that have this digest, or a layer or config with it. Looks at each repository that the caller may see.
    pub async fn holders(&self, listing: &Listing, digest: Digest) -> Result<Holders, Error> {
        let (scope, turn) = (listing.scope(), turn(&self.searches).await?);
        self.read(move |view| {
            let (_until_done, wanted) = (turn, |name: &str| scope.contains(name));
            let (mut images, mut budget) = (Vec::new(), COMPARED_MAX);
            for name in view.repositories_with(&digest, HOLDERS_MAX + 1, &wanted)? {
                let id = repository(view, &name)?.id;
                for holder in holders_in(view, id, &digest, &mut budget)? {
                    if images.len() == HOLDERS_MAX {
                        return Ok(Holders { images, more: true });
                    }
                    let (image, index) = (named(view, id, &holder)?, indexes_of(view, id, &holder, 1)?.pop());
                    images.push(Holder { repository: name.to_string(), image, index });
                }
            }
            Ok(Holders { images, more: budget == 0 })
        })
        .await
    }
}

/// Names of the repositories that a caller may see.
struct Names<'a> {
    view: &'a View,
    scope: &'a Scope,
}

impl Names<'_> {
    fn by_name(
        &self,
        folder: &str,
        after: &[u8],
        limit: usize,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Listed>, Error> {
        let (mut listed, wanted) = (Vec::new(), |name: &str| wanted(name) && self.scope.contains(name));
        for start in self.scope.starts(folder) {
            listed.extend(self.view.list_repositories(Order::Name, start, after, limit - listed.len(), &wanted)?);
        }
        Ok(listed)
    }

    fn by_time(&self, folder: &str, Selection { text, cursor, limit, .. }: &Selection) -> Result<Vec<Listed>, Error> {
        let few = self.by_name(folder, &[], SORTED_MAX + 1, &|_| true)?;
        if few.len() > SORTED_MAX {
            let wanted = |name: &str| contains(name, text) && self.scope.contains(name);
            return Ok(self.view.list_repositories(Order::Pushed, folder, cursor, limit + 1, &wanted)?);
        }
        let mut timed = Vec::new();
        for name in few.iter().filter(|listed| contains(&listed.name, text)).flat_map(|listed| listed.name.parse()) {
            timed.push((Reverse(repository(self.view, &name)?.pushed_wall), name));
        }
        timed.sort();
        let listed = timed.iter().map(|(at, name)| Listed::pushed(name.as_str(), at.0));
        Ok(listed.filter(|listed| listed.cursor > *cursor).collect())
    }

    /// The first folders in a folder, and true if there are more.
    fn folders(&self, parent: &str) -> Result<(Vec<Folder>, bool), Error> {
        let end = |name: &str| Some(parent.len() + name.get(parent.len()..)?.find('/')?);
        let (mut folders, mut after) = (Vec::new(), Vec::new());
        while let Some(Listed { mut name, .. }) = self.by_name(parent, &after, 1, &|name| end(name).is_some())?.pop() {
            if folders.len() == FOLDERS_MAX {
                return Ok((folders, true));
            }
            name.truncate(end(&name).unwrap_or_default() + 1);
            let count = self.by_name(&name, &[], COUNTED_MAX + 1, &|_| true)?.len();
            after = [name.as_bytes(), &[0xff]].concat();
            folders.push(Folder { name, repositories: count.min(COUNTED_MAX), more: count > COUNTED_MAX });
        }
        Ok((folders, false))
    }
}

/// Faster than `str::contains`, which calls `memcmp` at every position of a short name.
fn contains(name: &str, text: &str) -> bool {
    let text = text.as_bytes();
    text.is_empty() || name.as_bytes().windows(text.len()).any(|part| part[0] == text[0] && part == text)
}

fn describe(name: &RepositoryName, found: Repository) -> answers::Repository {
    let (created, pushed) = (Time(found.created_wall), Stamp::new(found.pushed_wall, found.pushed_by));
    answers::Repository { name: name.to_string(), tags: found.tags, size: found.bytes, created, pushed }
}

/// Fills in kind, size and platforms. Returns the config of a single image, which has its platform.
fn summarize(manifests: &mut Manifests<'_>, digest: Digest, summary: &mut Summary) -> Result<Option<Digest>, Error> {
    let Some(manifest) = manifests.read(Some(digest))? else { return Ok(None) };
    summary.kind = manifest.kind();
    summary.platforms =
        manifest.platforms().filter_map(|child| child.platform.as_ref()?.name()).take(NAMED_MAX).collect();
    summary.size = match summary.platforms.is_empty() {
        true => Some(manifest.size()),
        false => manifests.first(manifest.platforms())?.map(|(_, child)| child.size()),
    };
    Ok(manifest.config.filter(|_| summary.kind == "image").and_then(|config| config.digest()))
}

/// Manifests of a repository that have a digest or reference it as a blob. Each compared reference uses up some `budget`.
fn holders_in(view: &View, id: RepositoryId, digest: &Digest, budget: &mut usize) -> Result<Vec<Digest>, Error> {
    let mut found = Vec::from_iter(view.manifest(id, digest)?.map(|_| *digest));
    let (stored, mut last) = (digest.to_bytes(), None);
    let mut left = view.references(id, digest)?.unwrap_or_default().min(HOLDERS_MAX as u64 + 1);
    loop {
        let page = view.manifests(id, last.as_ref(), 1_000)?;
        for manifest in &page {
            if left == 0 || *budget == 0 {
                return Ok(found);
            }
            let blobs = view.manifest(id, manifest)?.unwrap_or_default().blobs;
            *budget = budget.saturating_sub(5 + blobs.len());
            if blobs.iter().any(|blob| *blob == stored) {
                found.push(*manifest);
                left -= 1;
            }
        }
        last = page.last().copied();
        if last.is_none() {
            return Ok(found);
        }
    }
}
