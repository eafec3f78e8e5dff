//! The parts of the breakdown that come from a listing of the store: the backups, and all that the metadata does not record.

use anyhow::{Context as _, Result};
use flotilla_blobstore::{BlobStore, Key, Listed};
use flotilla_client::{text::visible, words::count};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::storage::{Comparison, Remainder},
    metadata::OLD_TREE,
    wire::metadata::object::State,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};
use tokio::task::spawn_blocking;

/// Number of groups of objects from which further foreign folders are no longer named.
const GROUPS_MAX: usize = 20;

/// A cluster id and an incarnation, under which this cluster has written objects.
type Place = (String, String);

/// The folders of this cluster's backups. They include those from before a recovery or a restore.
fn backup_folders(places: &[Place]) -> BTreeSet<String> {
    places.iter().map(|(cluster_id, _)| format!("{}{cluster_id}/", Key::ARCHIVE)).collect()
}

/// Lists one folder, a page at a time.
struct Pages<'a> {
    store: &'a dyn BlobStore,
    folder: &'a str,
    after: Option<String>,
    has_more: bool,
}

impl<'a> Pages<'a> {
    fn new(store: &'a dyn BlobStore, folder: &'a str) -> Self {
        Self { store, folder, after: None, has_more: true }
    }

    async fn next(&mut self) -> Result<Option<Vec<Listed>>> {
        if !self.has_more {
            return Ok(None);
        }
        let page = self.store.list(self.folder, self.after.as_deref()).await.context("cannot list the store")?;
        self.after = page.objects.last().map(|object| object.key.clone());
        self.has_more = page.more && self.after.is_some();
        Ok(Some(page.objects))
    }
}

pub(super) async fn backup_bytes(store: &dyn BlobStore, places: &[Place]) -> Result<u64> {
    let mut bytes = 0;
    for folder in backup_folders(places) {
        let mut pages = Pages::new(store, &folder);
        while let Some(objects) = pages.next().await? {
            bytes += objects.iter().map(|object| object.length).sum::<u64>();
        }
    }
    Ok(bytes)
}

/// The reason why an object is in the store.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Explanation {
    Recorded,
    Backup,
    BeingDeleted,
    Unrecorded,
    OldTree,
    OldTreeGuard,
    /// A file beside the folders, like the marker.
    TopLevel,
    ForeignFolder(String),
    /// A folder in which a node keeps its metadata. A single node does that inside its directory store.
    DataDirectory(String),
    FurtherForeignFolders,
}

impl Explanation {
    fn of(view: &View, places: &[Place], key: &str) -> Result<Self> {
        let is_ours = |id: &str| places.iter().any(|(cluster_id, _)| cluster_id == id);
        let in_archive = key.strip_prefix(Key::ARCHIVE);

        Ok(match (view.object(key)?.and_then(|object| object.state), in_archive.unwrap_or(key).split_once('/')) {
            (Some(State::Live(_)), _) => Self::Recorded,
            (Some(State::Deleting(_)), _) => Self::BeingDeleted,
            _ if key.strip_prefix(OLD_TREE).is_some_and(|path| path.starts_with(Key::OLD_GUARD)) => Self::OldTreeGuard,
            _ if key.starts_with(OLD_TREE) => Self::OldTree,
            (None, Some((id, _))) if is_ours(id) && in_archive.is_some() => Self::Backup,
            (None, Some((id, _))) if is_ours(id) => Self::Unrecorded,
            (None, Some((id, _))) if in_archive.is_some() => Self::ForeignFolder(format!("{}{id}/", Key::ARCHIVE)),
            (None, Some((folder, _))) => Self::ForeignFolder(format!("{folder}/")),
            (None, None) => Self::TopLevel,
        })
    }

    /// `None` if the categories of the breakdown have these objects.
    fn text(&self) -> Option<String> {
        Some(match self {
            Self::Recorded | Self::Backup => return None,
            Self::BeingDeleted => "being deleted now; if this persists, the blob store is rejecting deletes".to_owned(),
            Self::Unrecorded => "uploaded just now, or left by a crash and removed after gc.sweepdelay".to_owned(),
            Self::OldTree => "files of registry:2, which `flotillactl adopt commit` removes".to_owned(),
            Self::OldTreeGuard => "the guard that stops registry:2's garbage-collect: do not remove it".to_owned(),
            Self::TopLevel => "files outside of any folder, such as the marker of this cluster".to_owned(),
            Self::ForeignFolder(folder) => format!("{}, a folder of another cluster or program", visible(folder)),
            Self::DataDirectory(folder) => {
                format!("{}, the data directory of a node: do not remove it", visible(folder))
            }
            Self::FurtherForeignFolders => "more folders of other clusters or programs".to_owned(),
        })
    }
}

/// The objects that were listed so far.
#[derive(Default)]
struct Tally {
    groups: BTreeMap<Explanation, Remainder>,
    /// The foreign folders that contain the identity of a node.
    data_directories: BTreeSet<String>,
}

impl Tally {
    fn add(&mut self, view: &View, objects: &[Listed]) -> Result<()> {
        let places = view.places()?;
        for object in objects {
            let mut explanation = Explanation::of(view, &places, &object.key)?;
            if let Explanation::ForeignFolder(folder) = &explanation
                && object.key.ends_with("/identity.json")
                && self.data_directories.len() < GROUPS_MAX
            {
                self.data_directories.insert(folder.clone());
            }

            let is_new_folder =
                matches!(explanation, Explanation::ForeignFolder(_)) && !self.groups.contains_key(&explanation);
            if is_new_folder && self.groups.len() >= GROUPS_MAX {
                explanation = Explanation::FurtherForeignFolders;
            }

            let group = self.groups.entry(explanation).or_default();
            group.objects += 1;
            group.bytes += object.length;
        }
        Ok(())
    }
}

/// Lists the whole store. `recorded_bytes` is the sum of the breakdown of `view`, without the backups. With a newer view, later
/// pushes would hide lost objects.
pub(super) async fn compare(store: &dyn BlobStore, view: View, recorded_bytes: u64) -> Result<Comparison> {
    let mut tally = Tally::default();
    let mut pages = Pages::new(store, "");
    while let Some(objects) = pages.next().await? {
        let view = view.clone();
        let add = move || tally.add(&view, &objects).map(|()| tally);
        tally = spawn_blocking(add).await.context("the query failed")??;
    }

    let mut comparison = Comparison::default();
    let found_bytes = tally.groups.get(&Explanation::Recorded).map_or(0, |group| group.bytes);
    comparison.missing_bytes = recorded_bytes.saturating_sub(found_bytes);
    for (explanation, mut group) in tally.groups {
        let explanation = match explanation {
            Explanation::ForeignFolder(folder) if tally.data_directories.contains(&folder) => {
                Explanation::DataDirectory(folder)
            }
            other => other,
        };
        comparison.listed_bytes += group.bytes;
        if let Some(text) = explanation.text() {
            group.text = text;
            comparison.remainders.push(group);
        }
    }
    comparison.remainders.sort_by_key(|remainder| Reverse(remainder.bytes));

    let places = view.places()?;
    drop(view);
    comparison.notes = unlisted_space(store, &places).await;
    Ok(comparison)
}

/// Hints at space that the store counts, although no listing shows it. A store may refuse these questions.
async fn unlisted_space(store: &dyn BlobStore, places: &[Place]) -> Vec<String> {
    let mut notes = store.hazards().await.unwrap_or_default();

    let mut unfinished = 0;
    for (cluster_id, incarnation) in places {
        unfinished += store.uploads(&Key::prefix(cluster_id, incarnation)).await.map_or(0, |uploads| uploads.len());
    }
    if unfinished > 0 {
        notes.push(format!("the store also holds the data of {}", count(unfinished as u64, "unfinished write")));
    }
    notes
}
