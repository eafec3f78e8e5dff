//! Finds the images that a restore could not serve, and the newest moment without any.

use crate::{
    backup::{
        drill::Temporary,
        read::{self, Moment, Point},
        restore::Source,
    },
    integrity::{
        listing::{Comparison, unlisted_blobs},
        transfer::{self, COPIES},
    },
    registry::broken,
};
use bytes::Bytes;
use flotilla_base::rate::Rate;
use flotilla_blobstore::BlobStore;
use flotilla_client::{
    progress::{Done, Progress},
    words,
};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::stores::BrokenImage,
    oci::Digest,
    wire::metadata::{MergeBlob, command::Kind},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Largest number of names in a list.
const NAMED_MAX: usize = 1_000;
/// Number of earlier moments that are restored in the search for a whole one.
const TRIES: usize = 3;

/// The blobs that a store lacks, although the state does not know that yet, and their images.
pub(super) struct Damage {
    pub(super) blobs: BTreeSet<Digest>,
    /// The images that need one of these blobs.
    pub(super) images: Vec<BrokenImage>,
    /// The other images that the state itself has as broken.
    known: Vec<BrokenImage>,
}

impl Damage {
    /// Compares the state with the listing of the store.
    pub(super) async fn find(view: &View, store: &dyn BlobStore, progress: &Progress) -> anyhow::Result<Self> {
        let all = view.cluster()?.blob_bytes;
        let show_progress =
            |at: &Comparison| progress.set("looking for the blobs", Done::Bytes(at.passed_bytes.min(all), all));
        let blobs = unlisted_blobs(|| Ok(view.clone()), store, show_progress).await?;
        Self::of(view, blobs.into_iter().collect())
    }

    pub(super) fn of(view: &View, blobs: BTreeSet<Digest>) -> anyhow::Result<Self> {
        let mut damage = Self { blobs, images: Vec::new(), known: Vec::new() };
        let mut cursor = Some(String::new());
        while let Some(at) = cursor {
            let page = broken::page(view, &at, &damage.blobs)?;
            for image in page.images {
                match damage.lost_blobs(view, &image)?.is_empty() {
                    true => damage.known.push(image),
                    false => damage.images.push(image),
                }
            }
            cursor = page.next;
        }
        Ok(damage)
    }

    /// Those of the lost blobs that an image needs.
    fn lost_blobs(&self, view: &View, image: &BrokenImage) -> anyhow::Result<Vec<Digest>> {
        let Some(repository) = view.repository(&image.repository.parse()?)? else { return Ok(Vec::new()) };
        let needed = view.lost_blobs(repository.id, &image.digest.parse()?, &self.blobs)?;
        Ok(needed.intersection(&self.blobs).copied().collect())
    }

    /// Lines with the names of the images.
    pub(super) fn describe(&self) -> String {
        name_all(&self.images, "cannot be pulled") + &name_all(&self.known, "had lost a blob before")
    }

    /// Lines that tell how to repair a second store with these losses.
    pub(super) fn advise_repair(&self, view: &View) -> anyhow::Result<String> {
        if self.blobs.is_empty() {
            return Ok(String::new());
        }
        let mut text = "If the first store is intact, `flotillactl verify --hash` repairs these objects:\n".to_owned();
        for digest in self.blobs.iter().take(NAMED_MAX) {
            let Some(blob) = view.blob_anywhere(digest)? else { continue };
            let segments = view.segments(&blob.segment_list, blob.segments)?;
            text.extend(segments.iter().map(|segment| format!("  {}\n", segment.key)));
        }
        Ok(text)
    }

    /// A line that names the newest moment before `reached` at which all images are whole. `view` is the state at `reached`.
    pub(super) async fn advise(
        &self,
        view: &View,
        store: &Arc<dyn BlobStore>,
        source: &Source,
        reached: Point,
    ) -> anyhow::Result<String> {
        if self.images.is_empty() {
            return Ok(String::new());
        }
        source.progress.set("looking for the newest whole moment", Done::Unknown);
        let mut candidate = self.last_index_before(view, source, reached).await?;
        for _ in 0..TRIES {
            let Some(index) = candidate else { break };
            let Some(earlier) = Source::find(store, source.archive.place.clone(), Moment::Index(index)).await? else {
                break;
            };
            let dir = Temporary::new()?;
            let Ok(loaded) = earlier.load(dir.path()).await else { break };
            let view = loaded.state.view()?;
            let damage = Self::find(&view, &**store, &Progress::default()).await?;
            if damage.images.is_empty() {
                return Ok(format!("The newest whole moment is {}: add --at {index}.\n", loaded.reached));
            }
            candidate = damage.last_index_before(&view, &earlier, loaded.reached).await?;
        }
        Ok("No whole moment was found in the last part of the archive.\n".to_owned())
    }

    /// The index before the first entry that has broken an image: it has stored the image, or new bytes for one of its blobs. Only
    /// the log since the last but one snapshot is read. `None` if an image was broken before.
    async fn last_index_before(&self, view: &View, source: &Source, reached: Point) -> anyhow::Result<Option<u64>> {
        let spans = source.archive.spans().await?;
        let Some(span) = spans.iter().rfind(|span| span.from.index <= reached.index) else { return Ok(None) };
        let snapshots = source.archive.snapshots.iter().rev().map(|snapshot| snapshot.name.index);
        let start = snapshots.filter(|index| *index <= reached.index).nth(1).unwrap_or(0).max(span.from.index);

        // The first index at which each broken manifest was stored, and each segment list of a lost blob.
        let mut manifests: BTreeMap<(String, String), u64> = BTreeMap::new();
        let mut lists: BTreeMap<Bytes, u64> = BTreeMap::new();
        let broken: BTreeSet<&str> = self.images.iter().map(|image| image.digest.as_str()).collect();
        let mut entries = source.archive.entries(start);
        while let Some(Ok(read)) = entries.next().await
            && read.point.index <= reached.index
        {
            for command in read::operations(&read.entry).into_iter().filter_map(|it| it.command?.kind) {
                match command {
                    Kind::PutManifest(put) => {
                        let digest = Digest::from_bytes(&put.digest).map(|digest| digest.to_string());
                        if let Some(digest) = digest.filter(|digest| broken.contains(digest.as_str())) {
                            manifests.entry((put.repository, digest)).or_insert(read.point.index);
                        }
                    }
                    Kind::CommitBlob(commit) | Kind::MergeBlob(MergeBlob { commit: Some(commit) })
                        if Digest::from_bytes(&commit.digest).is_some_and(|it| self.blobs.contains(&it)) =>
                    {
                        lists.entry(commit.session_id).or_insert(read.point.index);
                    }
                    _ => {}
                }
            }
        }
        let mut first = u64::MAX;
        for image in &self.images {
            let mut lost_since = u64::MAX;
            for digest in self.lost_blobs(view, image)? {
                let list = view.blob_anywhere(&digest)?.map(|blob| blob.segment_list).unwrap_or_default();
                lost_since = lost_since.min(lists.get(&list).copied().unwrap_or(0));
            }
            let stored = manifests.get(&(image.repository.clone(), image.digest.clone())).copied().unwrap_or(0);
            first = first.min(stored.max(lost_since));
        }
        Ok(first.checked_sub(1))
    }
}

fn name_all(images: &[BrokenImage], state: &str) -> String {
    let names: Vec<String> = images.iter().flat_map(BrokenImage::names).collect();
    name_list(&format!("{} {state}", words::count(images.len() as u64, "image")), &names)
}

/// Copies the objects of `view` that `to` lacks, except those that `from` has lost or damaged.
pub(super) async fn copy_blobs(
    view: &View,
    from: &Arc<dyn BlobStore>,
    to: &Arc<dyn BlobStore>,
    progress: &Progress,
) -> anyhow::Result<()> {
    let mut comparison = Comparison::new(view)?;
    let rate = Rate::new(None);
    while let Some(page) = comparison.page(view.clone(), &**to).await? {
        let paid = rate.paid();
        let copies = page.missing.iter().map(|object| transfer::copy(from, to, &object.segment, &rate));
        let mut copies = stream::iter(copies).buffer_unordered(COPIES);
        while copies.try_next().await?.is_some() {
            progress.set("copying the blobs", bytes_of(view, comparison.passed_bytes + rate.paid() - paid)?);
        }
        drop(copies);
        comparison.pass(page);
    }
    Ok(())
}

fn bytes_of(view: &View, done: u64) -> anyhow::Result<Done> {
    let all = view.cluster()?.blob_bytes;
    Ok(Done::Bytes(done.min(all), all))
}

/// A heading, and a line for each name. Nothing if there are no names.
pub(super) fn name_list(heading: &str, names: &[String]) -> String {
    if names.is_empty() {
        return String::new();
    }
    let mut text = format!("{heading}:\n");
    text.extend(names.iter().take(NAMED_MAX).map(|name| format!("  {name}\n")));
    if names.len() > NAMED_MAX {
        text += &format!("  and {} more\n", names.len() - NAMED_MAX);
    }
    text
}
