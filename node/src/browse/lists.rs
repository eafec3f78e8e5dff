//! Lists of repositories, tags, untagged manifests and deleted items. No result depends on repositories that the caller may not see.

use super::{
    Browser, Error, NAMED_MAX, Selection,
    attached::{self, belongs_to_image},
    documents::{Descriptor, Manifests},
    last_pull,
    names::Names,
    repository,
    selection::{Page, Part},
    tags_of,
};
use crate::auth::{Grant, Listing, Pull};
use flotilla_metadata::{
    View, clock,
    query::{Deleted, Listed, Repository, RepositoryId, TrashRows},
};
use flotilla_proto::{
    admin::repositories::Description,
    browse::{self, Images, Namespace, Order, Repositories, Stamp, Summary, Time, Totals, Trash, Trashed},
    oci::{Digest, RepositoryName, content::Kind},
};
use futures_util::future::try_join_all;
use std::collections::{BTreeSet, HashMap, hash_map::Entry};

/// Number of manifests among which one page looks for untagged ones.
const EXAMINED_MAX: usize = 5_000;
/// Number of tags of one manifest that a filter by its digest finds.
const SAME_MAX: usize = 1_000;

impl Browser {
    /// Repositories in and below a folder, which is empty or ends with a slash.
    pub(crate) async fn repositories(
        &self,
        listing: &Listing,
        folder: String,
        selection: Selection,
    ) -> Result<Repositories, Error> {
        let (scope, sees_all) = (listing.scope(), listing.everything().is_some());
        let registry = self.registry.clone();
        self.read(move |view| {
            let names = Names { view: &view.searching(&selection.text), scope: &scope };
            let order = selection.order(view)?;
            let wanted = |name: &str| selection.matches(name);
            let bytes = |name: usize| 2 * name;
            let number = |name: &str| match name.parse() {
                Ok(name) if order == Order::Size => Ok(repository(view, &name)?.bytes),
                _ => Ok(view.usage(name)?.pulled_wall),
            };
            let (page, order) = match selection.sorted_page(
                order,
                &bytes,
                |limit| names.by_name(&folder, &[], limit, &wanted),
                number,
            )? {
                Some(page) => (page, order),
                None => {
                    let list = if order == Order::Pushed { Names::by_time } else { Names::by_name };
                    (
                        selection
                            .page(&bytes, &|after, limit| Ok(list(&names, &folder, after, limit, &wanted)?.into()))?,
                        indexed(order),
                    )
                }
            };
            let mut repositories = Vec::new();
            for name in page.names.iter().flat_map(|name| name.parse()) {
                repositories.push(describe(view, &name, repository(view, &name)?)?);
            }
            let is_start = selection.text.is_empty() && selection.cursor.is_empty();
            let (folders, more_folders) = if is_start { names.folders(&folder)? } else { Default::default() };
            let (cluster, Page { next, place, .. }) = (view.cluster()?, page);
            let totals = sees_all.then_some(Totals { repositories: cluster.repositories, size: cluster.blob_bytes });
            let mut namespace = None;
            if let Some(path) = folder.strip_suffix('/').filter(|_| scope.contains_all(&folder))
                && view.has_usage()?
            {
                let usage = view.usage(path)?;
                let quota = registry.rules(view, &folder)?.quota(path);
                // The namespace also has the repository with its own name, which may be hidden from the caller.
                let hidden_bytes = if scope.contains(path) { 0 } else { usage.own_bytes };
                namespace = Some(Namespace { used: usage.bytes.saturating_sub(hidden_bytes), quota });
            }
            Ok(Repositories { totals, namespace, folders, more_folders, repositories, order, next, place })
        })
        .await
    }

    /// A repository and its description.
    pub(crate) async fn about(&self, grant: &Grant<Pull>) -> Result<(browse::Repository, Description), Error> {
        let name = grant.repository().clone();
        self.read(move |view| {
            let found = repository(view, &name)?;
            let stored = view.description(found.id)?;
            Ok((describe(view, &name, found)?, Description { version: stored.version, text: stored.text }))
        })
        .await
    }

    /// Tags of a repository.
    pub(crate) async fn tags(&self, grant: &Grant<Pull>, selection: Selection) -> Result<Images, Error> {
        let name_bytes = grant.repository().as_str().len();
        self.images(grant, selection.is_page, move |view, id| {
            let (order, mut by_digest) = (selection.order(view)?, BTreeSet::new());
            if let Some(prefix) = selection.text.parse().ok().filter(|_| selection.is_page) {
                for digest in view.manifests_like(id, &prefix)? {
                    by_digest.extend(tags_of(view, id, &digest, SAME_MAX)?);
                }
            }
            let matches_only_names = by_digest.is_empty();
            let view = if matches_only_names { &view.searching(&selection.text) } else { view };

            let folds = selection.folds && !selection.text.starts_with("sha256-");
            let wanted = |tag: &str| {
                (selection.matches(tag) || by_digest.contains(tag)) && !(folds && belongs_to_image(view, id, tag))
            };
            let bytes = |tag: usize| name_bytes + 6 * tag;
            let first = |limit| Ok(view.list_tags(Order::Name, id, &[], limit, &wanted)?);
            let mut known = HashMap::new();
            let number = |tag: &str| {
                let digest = view.tag_record(id, tag)?.unwrap_or_default().digest;
                Ok(match known.entry(Digest::from_bytes(&digest)) {
                    Entry::Occupied(entry) => *entry.get(),
                    Entry::Vacant(entry) => {
                        let number = entry.key().map_or(Ok(0), |digest| size_or_pull(view, id, digest, order))?;
                        *entry.insert(number)
                    }
                })
            };
            if let Some(page) = selection.sorted_page(order, &bytes, first, number)? {
                return Ok((page, order));
            }
            let list = |after: &[u8], limit| Ok(view.list_tags(order, id, after, limit, &wanted)?.into());
            Ok((selection.page(&bytes, &list)?, indexed(order)))
        })
        .await
    }

    /// Manifests that have no tag and belong to no other manifest, by digest. A page may be short although more follow.
    pub(crate) async fn untagged(&self, grant: &Grant<Pull>, selection: Selection) -> Result<Images, Error> {
        self.images(grant, selection.is_page, move |view, id| {
            Ok((selection.page(&|_| 0, &|after, limit| untagged(view, id, after, limit))?, Order::Name))
        })
        .await
    }

    /// Describes the tags or digests that `list` returns with their order.
    async fn images<F>(&self, grant: &Grant<Pull>, is_page: bool, list: F) -> Result<Images, Error>
    where
        F: FnOnce(&View, RepositoryId) -> Result<(Page, Order), Error> + Send + 'static,
    {
        let name = grant.repository().clone();
        let read = self.read(move |view| {
            let found = repository(view, &name)?;
            let (id, mut manifests) = (found.id, Manifests::new(view, found.id));
            let (Page { names, next, place }, order) = list(view, id)?;
            let latest = "latest".parse().ok().map(|tag| view.tag(id, &tag)).transpose()?.flatten();
            let latest = manifests.read(latest.map(|tagged| tagged.digest))?.map(|image| image.client());
            let (mut images, mut configs, mut known) = (Vec::new(), Vec::new(), HashMap::new());
            for name in names {
                let Some((tag, digest, pushed)) = row(view, id, name)? else { continue };
                let (summary, config) = match known.remove(&digest) {
                    Some(same) => same,
                    None => summarize(&mut manifests, digest, &pushed)?,
                };
                let same_as = tags_of(view, id, &digest, 1)?.pop().filter(|first| Some(first) != tag.as_ref());
                images.push(Summary { tag, same_as, pushed, ..summary.clone() });
                configs.push(config);
                known.insert(digest, (summary, config));
            }
            Ok((Images { repository: describe(view, &name, found)?, images, latest, order, next, place }, configs))
        });
        let (mut page, configs) = read.await?;
        for (image, platform) in page.images.iter_mut().zip(self.configs.platforms(grant, &configs, is_page).await) {
            image.platform_unknown = platform.is_err();
            image.platforms.extend(platform.unwrap_or_default());
        }
        let states =
            try_join_all(page.images.iter().map(|image| self.state(grant, &image.digest, image.tag.as_deref())))
                .await?;
        for (image, state) in page.images.iter_mut().zip(states) {
            image.findings = state.as_ref().and_then(|state| state.findings);
            image.state = state;
        }
        Ok(page)
    }

    /// Deleted tags by name, and then deleted manifests by digest.
    pub(crate) async fn trash(&self, grant: &Grant<Pull>, selection: Selection) -> Result<Trash, Error> {
        let name = grant.repository().clone();
        self.read(move |view| {
            let found = repository(view, &name)?;
            let rows = if selection.is_page { TrashRows::OnePerRestore } else { TrashRows::All };
            let listed = |item: Trashed| {
                let name = item.tag.unwrap_or(item.digest);
                Listed { cursor: name.clone().into(), name }
            };
            let Page { names, next, place } = selection.page(&|_| 0, &|after, limit| {
                Ok(deleted(view, found.id, rows, after, limit)?.into_iter().map(listed).collect::<Vec<_>>().into())
            })?;
            let mut items = deleted(view, found.id, rows, &selection.cursor, names.len())?;
            for image in items.iter_mut().filter(|item| item.tag.is_none()) {
                let Ok(digest) = image.digest.parse() else { continue };
                for tag in view.tags_deleted_with(found.id, &digest, NAMED_MAX)? {
                    let present = tag.parse().ok().map(|tag| view.tag(found.id, &tag)).transpose()?.flatten();
                    if present.is_some() { &mut image.reused_tags } else { &mut image.image_tags }.push(tag);
                }
            }
            Ok(Trash { repository: describe(view, &name, found)?, items, next, place })
        })
        .await
    }
}

/// The order in which the state lists names if `wanted` is asked for.
fn indexed(wanted: Order) -> Order {
    if wanted == Order::Pushed { wanted } else { Order::Name }
}

/// The number by which an image is sorted, as its row shows it.
fn size_or_pull(view: &View, id: RepositoryId, digest: Digest, order: Order) -> Result<u64, Error> {
    if order == Order::Pulled {
        return Ok(view.manifest(id, &digest)?.map_or(0, |record| record.pulled_wall));
    }
    let mut manifests = Manifests::new(view, id);
    let top = manifests.read(Some(digest))?.unwrap_or_default();
    Ok(manifests.first(top.platforms())?.map_or_else(|| top.size(), |(_, platform)| platform.size()))
}

fn describe(view: &View, name: &RepositoryName, found: Repository) -> Result<browse::Repository, Error> {
    let usage = view.usage(name.as_str())?;
    let (used, pulled) = (view.has_usage()?.then_some(usage.own_bytes), last_pull(usage.pulled_wall));
    let (created, pushed) = (Time(found.created_wall), view.stamp(found.pushed_wall, found.pushed_by));
    Ok(browse::Repository {
        name: name.to_string(),
        tags: found.tags,
        size: found.bytes,
        used,
        created,
        pushed,
        pulled,
        pulls: view.pull_count(name.as_str())?,
        marks: None,
    })
}

fn untagged(view: &View, id: RepositoryId, after: &[u8], limit: usize) -> Result<Part, Error> {
    let digests = view.manifests(id, Digest::from_bytes(after).as_ref(), EXAMINED_MAX + 1)?;
    let (mut items, mut work) = (Vec::new(), 0);
    for (number, digest) in digests.iter().enumerate() {
        if items.len() >= limit || work >= EXAMINED_MAX {
            return Ok(Part { items, stop: Some(digests[number - 1].to_bytes()) });
        }
        let manifest = view.manifest(id, digest)?.unwrap_or_default();
        work += 1 + (manifest.blobs.len() + manifest.children.len()) / 100;
        if manifest.tags > 0 || !view.parents(id, digest, 1)?.is_empty() {
            continue;
        }
        let subject = manifest.subject.as_deref().and_then(Digest::from_bytes);
        if subject.map(|subject| view.manifest(id, &subject)).transpose()?.flatten().is_none() {
            items.push(Listed { name: digest.to_string(), cursor: digest.to_bytes() });
        }
    }
    Ok(items.into())
}

/// At most `limit` deleted items after a tag or a digest.
fn deleted(view: &View, id: RepositoryId, rows: TrashRows, after: &[u8], limit: usize) -> Result<Vec<Trashed>, Error> {
    fn item<T>(view: &View, tag: Option<String>, deleted: Deleted<T>, mono: u64) -> Trashed {
        let until = Time(clock::wall_ms().saturating_add(deleted.until.saturating_sub(mono)));
        let digest = deleted.digest.to_string();
        let deleted = view.stamp(deleted.at_wall, deleted.by);
        Trashed { tag, digest, deleted, until, image_tags: Vec::new(), reused_tags: Vec::new() }
    }
    let (mono, last) = (view.mono()?, String::from_utf8_lossy(after));
    let digest = last.parse::<Digest>().ok();
    let tags = view.deleted_tags(id, rows, Some(&last), if digest.is_some() { 0 } else { limit })?;
    let manifests = view.deleted_manifests(id, rows, digest.as_ref(), limit - tags.len())?;
    let tags = tags.into_iter().map(|tag| item(view, Some(tag.item.to_string()), tag, mono));
    Ok(tags.chain(manifests.into_iter().map(|manifest| item(view, None, manifest, mono))).collect())
}

/// Tag, digest and push of the image that a tag or a digest names.
fn row(view: &View, id: RepositoryId, name: String) -> Result<Option<(Option<String>, Digest, Stamp)>, Error> {
    if let Ok(digest) = name.parse() {
        return Ok(view.manifest(id, &digest)?.map(|found| (None, digest, view.stamp(found.created_wall, found.by))));
    }
    let tagged = name.parse().ok().map(|tag| view.tag(id, &tag)).transpose()?.flatten();
    Ok(tagged.map(|tagged| (Some(name), tagged.digest, view.stamp(tagged.at_wall, tagged.by))))
}

/// The row of a manifest without its tag. For a single image also its config, which has the platform.
fn summarize(
    manifests: &mut Manifests<'_>,
    digest: Digest,
    pushed: &Stamp,
) -> Result<(Summary, Option<Digest>), Error> {
    let (view, id) = manifests.source();
    let mut summary = Summary {
        pulled: view.manifest(id, &digest)?.and_then(|record| last_pull(record.pulled_wall)),
        tag: None,
        digest: digest.to_string(),
        same_as: None,
        kind: "unknown".to_owned(),
        platforms: Vec::new(),
        platform_unknown: false,
        client: browse::Client::default(),
        size: None,
        attached: attached::kinds(manifests, &digest)?,
        pushed: pushed.clone(),
        findings: None,
        state: None,
    };
    let Some(manifest) = manifests.read(Some(digest))? else { return Ok((summary, None)) };
    manifest.kind().clone_into(&mut summary.kind);
    summary.client = manifest.client();

    let listed = manifest.manifests.items.iter().filter_map(Descriptor::listed_artifact);
    summary.attached.extend(listed.map(|artifact| Kind::of_type(artifact.artifact_type).as_str().to_owned()));
    summary.attached.sort_unstable();
    summary.attached.dedup();

    summary.platforms =
        manifest.platforms().filter_map(|child| child.platform.as_ref()?.name()).take(NAMED_MAX).collect();
    summary.size = match summary.platforms.is_empty() {
        true => Some(manifest.size()),
        false => manifests.first(manifest.platforms())?.map(|(_, child)| child.size()),
    };
    let (view, id) = manifests.source();
    let config = manifest.config.filter(|_| summary.kind == "image").and_then(|config| config.digest());
    let link = config.map(|config| view.link(id, &config)).transpose()?.flatten();
    Ok((summary, link.and(config)))
}
