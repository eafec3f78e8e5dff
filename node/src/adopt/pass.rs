//! One pass over the links of the old tree. They come in byte order: those of a repository together, its manifests before its tags.
//! A pass remembers little, and begins anew after an interruption; it skips the manifests that the target has.

use super::examine::{self, Failure, Found};
use super::findings::Findings;
use super::layout::{self, Entry, REPOSITORIES};
use super::target::{Change, Item, Target};
use anyhow::{Context as _, Result};
use flotilla_blobstore::{BlobStore, Key, OldFile};
use flotilla_proto::admin::adoption::Kind;
use flotilla_proto::oci::{Digest, RepositoryName, Tag};
use flotilla_proto::wire::metadata as wire;
use futures_util::{StreamExt as _, TryStreamExt as _};
use std::{
    collections::{HashMap, HashSet},
    future::ready,
    mem::take,
    time::Duration,
};
use tokio::time::Instant;

/// Number of links that are read at the same time. In a directory, each read takes a thread, and each thread keeps memory.
const READS_BUCKET: usize = 48;
const READS_DIRECTORY: usize = 6;
/// A batch ends with this number of items, or of references, or with this size of manifests.
const ITEMS_MAX: usize = 500;
const REFERENCES_MAX: usize = 1_500;
const BYTES_MAX: usize = 512 << 10;
/// Time between two reports of the progress.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// Maximum number of deletes that a pass takes over, and the number up to which their share does not matter.
const GONE_MAX: usize = 100_000;
const GONE_FEW: usize = 100;
/// Maximum number of manifests that a pass reads for one tag.
const BELOW_MAX: usize = 1_000;

/// The content that a file links to.
enum Read {
    Nothing,
    Manifest(Result<Box<Found>, Failure>),
    Tag(Result<Digest, Failure>),
}

/// The repository whose files are being read.
#[derive(Default)]
struct Current {
    folder: String,
    /// `None` if it is not adopted.
    name: Option<RepositoryName>,
    has_manifests: bool,
    has_content: bool,
    /// The last tag that had a link.
    tag: Option<Tag>,
    /// Manifests that are left behind, each with the position of its finding.
    left: HashMap<Digest, Option<usize>>,
    /// Adopted manifests that the target lacks. A new tag can still bring them back.
    deleted: HashSet<Digest>,
}

/// The items that are proposed together.
#[derive(Default)]
struct Batch {
    items: Vec<Item>,
    /// The links of its manifests, and the number of their references and bytes.
    links: HashSet<String>,
    references: usize,
    bytes: usize,
}

impl Batch {
    fn add(&mut self, item: Item) {
        if let Change::Manifest(found) = &item.change {
            self.links.insert(item.link.clone());
            self.references += found.blobs.len() + found.manifest.children.len();
            self.bytes += found.body.len();
        }
        self.items.push(item);
    }

    fn is_full(&self) -> bool {
        self.items.len() >= ITEMS_MAX || self.references >= REFERENCES_MAX || self.bytes >= BYTES_MAX
    }
}

pub(super) struct Pass<'a> {
    store: &'a dyn BlobStore,
    target: &'a dyn Target,
    report: wire::AdoptionReport,
    findings: Findings,
    current: Current,
    batch: Batch,
    /// The last link, and those of earlier passes that are missing before it.
    last_link: String,
    gone: Vec<String>,
    /// False if a folder could not be read, so that missing links prove nothing.
    is_complete: bool,
}

impl<'a> Pass<'a> {
    /// A pass whose report lists at most `findings_max` findings.
    pub(super) fn new(store: &'a dyn BlobStore, target: &'a dyn Target, findings_max: usize) -> Self {
        Self {
            store,
            target,
            report: wire::AdoptionReport::default(),
            findings: Findings::new(findings_max),
            current: Current::default(),
            batch: Batch::default(),
            last_link: String::new(),
            gone: Vec::new(),
            is_complete: true,
        }
    }

    /// Runs to the end. With `deletes`, links that have vanished since the last pass are deleted in the target.
    pub(super) async fn run(mut self, deletes: bool) -> Result<wire::AdoptionReport> {
        let (store, target, mut reported) = (self.store, self.target, Instant::now());
        let files =
            store.old_files(REPOSITORIES).try_filter(|file| ready(!file.path.starts_with(Key::OLD_GUARD))).boxed();
        let files = files.map(|file| file.context("cannot list the files of registry:2"));
        let reads = if store.links() { READS_DIRECTORY } else { READS_BUCKET };
        let mut files = files.map(|file| async move { read(store, target, file?).await }).buffered(reads).boxed();
        while let Some((file, read)) = files.try_next().await? {
            self.visit(file, read).await?;
            if reported.elapsed() >= REPORT_EVERY {
                target.progress(self.findings.count(self.report.clone())).await?;
                reported = Instant::now();
            }
        }
        self.leave();
        self.flush().await?;
        self.notice_gone(None)?;
        self.take_deletes(deletes).await?;
        Ok(self.findings.finish(self.report)?)
    }

    /// Ends the present repository.
    fn leave(&mut self) {
        let before = take(&mut self.current);
        self.report.repositories += u64::from(before.has_content);
        if before.name.is_some() && !before.has_manifests {
            self.findings.add(
                Kind::Note,
                &before.folder,
                "the repository has no manifests, so the catalog does not list it",
            );
        }
        let mut deleted = Vec::from_iter(before.deleted.iter().map(|digest| format!("{}@{digest}", before.folder)));
        deleted.sort_unstable();
        for name in deleted {
            self.findings.add(Kind::ChangedHere, &name, "the manifest was deleted here");
        }
    }

    /// Begins the repository in this folder.
    fn enter(&mut self, folder: &str) {
        let name = folder.parse::<RepositoryName>().ok();
        if name.is_none() {
            self.findings.add(Kind::Left, folder, "its name is not valid for a repository");
        } else if name.as_ref().is_some_and(|name| self.target.is_cached(name)) {
            let problem = "the pull-through cache has this name; if the images are your own, add it to proxy.local";
            self.findings.add(Kind::Left, folder, problem);
        }
        let name = name.filter(|name| !self.target.is_cached(name));
        self.current = Current { folder: folder.to_owned(), name, ..Current::default() };
    }

    async fn visit(&mut self, file: OldFile, read: Read) -> Result<()> {
        let link = &file.path[REPOSITORIES.len()..];
        if let Some(flaw) = &file.flaw {
            self.is_complete = false;
            self.findings.add(Kind::Left, &file.path, flaw);
            self.current.has_manifests |= link.starts_with(&self.current.folder);
            return Ok(());
        }
        let parsed = layout::parse(link);
        if let Some((folder, _)) = parsed.as_ref().filter(|(folder, _)| *folder != self.current.folder) {
            self.leave();
            self.enter(folder);
        }
        let entry = parsed.map_or(
            if link.ends_with('/') || link.is_empty() { Entry::Unneeded } else { Entry::Unknown },
            |(_, entry)| entry,
        );
        if matches!(entry, Entry::Revision(_) | Entry::Current(_)) {
            self.notice_gone(Some(link))?;
            self.current.has_manifests = true;
        }
        let at_wall = file.modified_ms.min(flotilla_metadata::clock::wall_ms());
        let item = |repository, change| Item { repository, link: link.to_owned(), at_wall, change };
        match (entry, self.current.name.clone(), read) {
            (Entry::Unknown, ..) => _ = self.findings.add(Kind::Note, &file.path, "registry:2 does not use this file"),
            (Entry::Revision(_) | Entry::Current(_), None, _) => {
                self.findings.cover(link, &file.modified_ms.to_string())
            }
            (_, None, _) | (Entry::Unneeded, ..) => {}
            (Entry::Misnamed(flaw), ..) => _ = self.findings.add(Kind::Left, &file.path, flaw),
            (Entry::Layer(digest), Some(name), _) if file.length == 0 => {
                self.findings.add(
                    Kind::Note,
                    &format!("{name}@{digest}"),
                    "the link of this blob is empty, which does no harm",
                );
            }
            (Entry::Former(tag), Some(name), _) if self.current.tag.as_ref() != Some(&tag) => {
                self.findings.add(Kind::Left, &format!("{name}:{tag}"), "the tag has no link to its target");
                self.current.tag = Some(tag);
            }
            (Entry::Revision(digest), Some(name), Read::Manifest(found)) => {
                if let Some(found) = self.accept(&name, digest, found)? {
                    self.count_manifest();
                    self.add(item(name, Change::Manifest(found))).await?;
                }
            }
            (Entry::Revision(digest), Some(name), _) => {
                self.count_manifest();
                if !self.target.has_manifest(&name, &digest)? {
                    self.current.deleted.insert(digest);
                }
            }
            (Entry::Current(tag), Some(name), Read::Tag(target)) => {
                self.current.tag = Some(tag.clone());
                match target {
                    Ok(digest) => self.tag(item(name, Change::Tag(tag.clone(), digest)), &tag, digest).await?,
                    Err(Failure::Flaw(flaw)) => _ = self.findings.add(Kind::Left, &format!("{name}:{tag}"), &flaw),
                    Err(Failure::Gone) => {}
                    Err(Failure::Stop(error)) => return Err(error),
                }
            }
            (Entry::Layer(_) | Entry::Former(_) | Entry::Current(_), ..) => {}
        }
        Ok(())
    }

    fn count_manifest(&mut self) {
        self.report.manifests += 1;
        self.current.has_content = true;
    }

    /// Reports what is wrong with a manifest, and returns it if it can be adopted.
    fn accept(
        &mut self,
        name: &RepositoryName,
        digest: Digest,
        found: Result<Box<Found>, Failure>,
    ) -> Result<Option<Box<Found>>> {
        match found {
            Ok(found) => {
                if let Some(child) = found.lacks.first() {
                    self.findings.add(
                        Kind::Note,
                        &format!("{name}@{digest}"),
                        &format!("the index is adopted, but lacks its manifest {child}"),
                    );
                }
                return Ok(Some(found));
            }
            Err(Failure::Flaw(flaw)) => {
                let position = self.findings.add(Kind::Left, &format!("{name}@{digest}"), &flaw);
                self.current.left.insert(digest, position);
            }
            Err(Failure::Gone) => {}
            Err(Failure::Stop(error)) => return Err(error),
        }
        Ok(None)
    }

    async fn tag(&mut self, item: Item, tag: &Tag, digest: Digest) -> Result<()> {
        let name = &item.repository;
        if self.target.adopted(&item.link)? == Some(digest) {
            self.report.tags += 1;
            let here = self.target.tag(name, tag)?;
            if here != Some(digest) {
                // Without the digest here, so that further pushes do not change the hash of the list.
                let change = if here.is_some() { "changed" } else { "deleted" };
                let problem = format!("the tag was {change} here; registry:2 has {digest}");
                self.findings.add(Kind::ChangedHere, &item.name(), &problem);
            }
            return Ok(());
        }
        let is_there = self.ensure(name, digest, item.at_wall).await?;
        match self.current.left.get(&digest) {
            Some(position) => {
                self.findings.name_tag(*position, tag);
                self.findings.cover(&item.link, &digest.to_string());
            }
            None if is_there => {
                self.report.tags += 1;
                self.add(item).await?;
            }
            None => {
                _ = self.findings.add(
                    Kind::Left,
                    &item.name(),
                    &format!("its manifest {digest} is not in the repository"),
                )
            }
        }
        Ok(())
    }

    /// Adds the manifest of a new tag with all that it lists, where the target lacks them: they are newer than the listing, or were
    /// deleted here. Returns false if the target will not have the manifest.
    async fn ensure(&mut self, name: &RepositoryName, top: Digest, at_wall: u64) -> Result<bool> {
        let (target, mut wanted) = (self.target, vec![top]);
        let has = |this: &Self, digest: &Digest| {
            anyhow::Ok(this.batch.links.contains(&layout::revision(name, digest)) || target.has_manifest(name, digest)?)
        };
        for _ in 0..BELOW_MAX {
            let Some(digest) = wanted.pop() else { break };
            if self.current.left.contains_key(&digest) || has(self, &digest)? {
                continue;
            }
            let found = examine::manifest(self.store, name, digest, &|blob| target.has_blob(blob)).await;
            if let Some(found) = self.accept(name, digest, found.map(Box::new))? {
                self.current.deleted.remove(&digest);
                wanted.extend(found.manifest.children.iter().map(|child| child.digest));
                let (repository, link) = (name.clone(), layout::revision(name, &digest));
                self.add(Item { repository, link, at_wall, change: Change::Manifest(found) }).await?;
            }
        }
        has(self, &top)
    }

    async fn add(&mut self, item: Item) -> Result<()> {
        self.batch.add(item);
        if self.batch.is_full() { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Result<()> {
        let batch = take(&mut self.batch).items;
        let mut refusals = if batch.is_empty() { HashMap::new() } else { self.target.take(&batch).await? };
        for (position, item) in batch.iter().enumerate() {
            let refusal = refusals.remove(&position);
            self.report.changed += u64::from(refusal.is_none());
            match (refusal, &item.change) {
                (Some((problem, kind)), _) => _ = self.findings.add(kind, &item.name(), &problem),
                (None, Change::GoneTag(_) | Change::GoneManifest(_)) => {
                    self.findings.add(Kind::Note, &item.name(), "it is gone there, and was moved to the trash here");
                }
                (None, Change::Manifest(_) | Change::Tag(..)) => {}
            }
        }
        Ok(())
    }

    /// Remembers the links of earlier passes that should have come before `link`, or before the end.
    fn notice_gone(&mut self, link: Option<&str>) -> Result<()> {
        let room = (GONE_MAX + 1).saturating_sub(self.gone.len());
        self.gone.extend(self.target.adopted_between(&self.last_link, link, room)?);
        link.unwrap_or_default().clone_into(&mut self.last_link);
        Ok(())
    }

    /// Deletes what was deleted in the old registry. Many missing links rather mean that somebody is removing its tree.
    async fn take_deletes(&mut self, deletes: bool) -> Result<()> {
        let (gone, seen) = (take(&mut self.gone), self.report.manifests + self.report.tags);
        let is_plausible =
            seen > 0 && gone.len() <= GONE_MAX && (gone.len() <= GONE_FEW || gone.len() as u64 * 10 <= seen);
        if !(deletes && is_plausible && self.is_complete) {
            if !gone.is_empty() {
                let problem = format!("{} adopted tags and manifests are gone there; they stay here", gone.len());
                self.findings.add(Kind::Note, REPOSITORIES, &problem);
            }
            return Ok(());
        }
        // Backwards, so that tags go before their manifests.
        for link in gone.into_iter().rev() {
            let Some((repository, entry)) = layout::parse(&link) else { continue };
            let change = match entry {
                Entry::Current(tag) => Change::GoneTag(tag),
                Entry::Revision(digest) => Change::GoneManifest(digest),
                _ => continue,
            };
            self.add(Item {
                repository: repository.parse()?,
                link,
                at_wall: flotilla_metadata::clock::wall_ms(),
                change,
            })
            .await?;
        }
        self.flush().await
    }
}

/// Reads what a file links to. Several of these run at once, ahead of the pass.
async fn read(store: &dyn BlobStore, target: &dyn Target, file: OldFile) -> Result<(OldFile, Read)> {
    let link = &file.path[REPOSITORIES.len()..];
    let parsed = layout::parse(link)
        .filter(|(_, entry)| file.flaw.is_none() && matches!(entry, Entry::Revision(_) | Entry::Current(_)));
    let parsed =
        parsed.and_then(|(folder, entry)| Some((folder.parse().ok().filter(|name| !target.is_cached(name))?, entry)));
    let read = match parsed {
        Some((name, Entry::Revision(digest))) if target.adopted(link)?.is_none() => {
            Read::Manifest(examine::manifest(store, &name, digest, &|blob| target.has_blob(blob)).await.map(Box::new))
        }
        Some((_, Entry::Current(_))) => Read::Tag(examine::target(store, link).await),
        _ => Read::Nothing,
    };
    Ok((file, read))
}
