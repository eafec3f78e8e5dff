//! Content of the web page and its API: lists, searches and descriptions of images.
//!
//! All reads use the local state, so call [`Browser::refresh`] first. They run on a few threads that may block. Each
//! text of an image is cut, and each list has a limit. The results are those of `flotilla_proto::browse`.
//!
//! Reads and the rendering of HTML share two threads with a low priority (`registry::threads`). Lists by time use two
//! indexes of the state (`metadata::state::pushes`). A search in a long list uses a copy of its names in memory
//! (`raft::storage::name_cache`).

mod attached;
mod chart;
mod configs;
mod deletion;
mod image;
mod lists;
mod marks;
mod model;
mod names;
mod ranking;
mod raw;
mod report;
mod reported;
mod search;
mod security;
mod selection;
mod sorted;

pub(crate) use raw::{Document, Download};
pub(crate) use report::Filter;
pub(crate) use search::Found;
pub(crate) use selection::Selection;

use crate::{
    auth::{Grant, Pull},
    registry::{Error, Registry, documents, threads::Threads},
};
use configs::Configs;
use flotilla_metadata::{
    self as metadata, View,
    query::{Repository, RepositoryId},
};
use flotilla_proto::{
    browse::{Named, Time},
    oci::{Digest, Reference, RepositoryName},
    trust::ImageState,
};
use std::{sync::Arc, time::Duration};
use tokio::{sync::Semaphore, time::Instant};

/// Largest number of tags, indexes, referrers or other items that are named beside an image.
const NAMED_MAX: usize = 20;

/// Reads the registry for people.
pub(crate) struct Browser {
    registry: Registry,
    threads: Threads,

    configs: Arc<Configs>,
    /// Has a permit for each chart that is in memory.
    charts: Semaphore,
}

impl Browser {
    /// A browser for this registry.
    pub(crate) fn new(registry: Registry) -> Self {
        Self {
            charts: Semaphore::new(chart::READING_MAX),
            threads: Threads::new(),
            configs: Arc::new(Configs::new(registry.clone())),
            registry,
        }
    }

    /// Waits until the local state has every acknowledged change. Without a leader, returns the age of the state, or fails if it is
    /// too old.
    pub(crate) async fn refresh(&self) -> Result<Option<Duration>, Error> {
        let (metadata, settings) = (self.registry.metadata(), self.registry.settings());
        if let Some(degraded) = metadata.degraded() {
            return Ok(Some(degraded.age));
        }
        match (metadata.barrier(Instant::now() + settings.degraded_patience).await, metadata.fresh_age()) {
            (Ok(()), _) => Ok(None),
            (Err(metadata::Error::NoQuorum(_)), Some(age)) if age < settings.degraded_age => Ok(Some(age)),
            (Err(error), _) => Err(error.into()),
        }
    }

    /// Like [`Browser::refresh`], but waits for an election, and fails without a leader.
    pub(crate) async fn confirm(&self) -> Result<(), Error> {
        self.registry.view().await.map(drop)
    }

    /// Runs work that may read many records, when it is its turn.
    pub(crate) async fn in_turn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.threads.in_turn(work).await
    }

    /// Runs the short last step of a read, which needs no turn.
    pub(crate) async fn finish<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.threads.run(work).await
    }

    /// The state of the image with this digest.
    async fn state(&self, grant: &Grant<Pull>, digest: &str, tag: Option<&str>) -> Result<Option<ImageState>, Error> {
        let Ok(digest) = digest.parse() else { return Ok(None) };
        self.registry.trust().image_state(grant, digest, tag).await.map(Some)
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let metadata = self.registry.metadata().clone();
        self.in_turn(move || read(&metadata.view()?)).await?
    }
}

fn repository(view: &View, name: &RepositoryName) -> Result<Repository, Error> {
    view.repository(name)?.ok_or_else(|| Error::NameUnknown(name.clone()))
}

/// Digest that a reference means.
fn resolve(view: &View, id: RepositoryId, reference: &Reference) -> Result<Digest, Error> {
    match reference {
        Reference::Digest(digest) => Ok(*digest),
        Reference::Tag(tag) => Ok(view.tag(id, tag)?.ok_or_else(|| Error::ManifestUnknown(reference.clone()))?.digest),
    }
}

fn last_pull(pulled_wall: u64) -> Option<Time> {
    (pulled_wall > 0).then_some(Time(pulled_wall))
}

fn tags_of(view: &View, id: RepositoryId, digest: &Digest, limit: usize) -> Result<Vec<String>, Error> {
    Ok(view.tags_of(id, digest, None, limit)?.iter().map(ToString::to_string).collect())
}

fn named(view: &View, id: RepositoryId, digest: &Digest) -> Result<Named, Error> {
    Ok(Named { digest: digest.to_string(), tag: tags_of(view, id, digest, 1)?.pop() })
}

/// An index that lists a manifest, and that the reader may find; one with a tag, if possible.
fn index_of(view: &View, id: RepositoryId, digest: &Digest, sees_former_images: bool) -> Result<Option<Named>, Error> {
    Ok(visible_indexes(view, id, digest, sees_former_images)?.into_iter().min_by_key(|index| index.tag.is_none()))
}

/// An overwritten index may share a platform with the present one.
fn visible_indexes(
    view: &View,
    id: RepositoryId,
    digest: &Digest,
    sees_former_images: bool,
) -> Result<Vec<Named>, Error> {
    let mut visible = Vec::new();
    for index in view.parents(id, digest, NAMED_MAX)? {
        if sees_former_images || view.is_reachable_by_tag(id, &index)? {
            visible.push(named(view, id, &index)?);
        }
    }
    Ok(visible)
}

/// Some of the indexes that list a manifest.
fn indexes_of(view: &View, id: RepositoryId, digest: &Digest, limit: usize) -> Result<Vec<Named>, Error> {
    view.parents(id, digest, limit)?.iter().map(|index| named(view, id, index)).collect()
}
