//! One type for each page. It is sent as JSON or shown as HTML. Sizes are in bytes.

#![expect(missing_docs, reason = "docs/openapi.yaml describes the types and their fields")]

use super::Order;
use crate::clock;
use flotilla_proto::wire::metadata::{Actor, ActorKind};
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;

/// Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Time(pub u64);

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&clock::rfc3339(self.0))
    }
}

#[derive(Serialize)]
pub struct Stamp {
    pub at: Time,
    pub by: Option<String>,
    /// True if `by` is a login name.
    #[serde(skip)]
    is_user: bool,
}

/// An answer. Each must say where it has login names, because anonymous visitors do not see them.
pub trait Answer: Serialize {
    /// All its stamps.
    fn stamps(&mut self) -> Vec<&mut Stamp>;

    /// Replaces the login names by `a user`.
    fn hide_users(&mut self) {
        for stamp in self.stamps().into_iter().filter(|stamp| stamp.is_user) {
            stamp.by = Some("a user".to_owned());
        }
    }
}

impl Answer for Repositories {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        self.repositories.iter_mut().map(|repository| &mut repository.pushed).collect()
    }
}

impl Answer for Images {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        self.images.iter_mut().map(|image| &mut image.pushed).chain([&mut self.repository.pushed]).collect()
    }
}

impl Answer for Trash {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        self.items.iter_mut().map(|item| &mut item.deleted).chain([&mut self.repository.pushed]).collect()
    }
}

impl Answer for Image {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        vec![&mut self.pushed]
    }
}

impl Answer for Holders {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        Vec::new()
    }
}

impl Answer for Deletion {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        Vec::new()
    }
}

impl Stamp {
    pub(super) fn new(at_wall: u64, by: Option<Actor>) -> Self {
        let is_user = by.as_ref().is_some_and(|actor| actor.kind() == ActorKind::User && !actor.name.is_empty());
        let by = by.and_then(|actor| match actor.kind() {
            ActorKind::Unknown => None,
            ActorKind::User if !actor.name.is_empty() => Some(actor.name),
            ActorKind::User | ActorKind::Anonymous => Some("anonymous".to_owned()),
            ActorKind::Operator => Some("an operator".to_owned()),
            ActorKind::Collection => Some("garbage collection".to_owned()),
            ActorKind::Cache => Some("the pull-through cache".to_owned()),
        });
        Self { at: Time(at_wall), by, is_user }
    }
}

#[derive(Serialize)]
pub struct Named {
    pub digest: String,
    pub tag: Option<String>,
}

#[derive(Serialize)]
pub struct Repositories {
    pub totals: Option<Totals>,
    pub folders: Vec<Folder>,
    pub more_folders: bool,
    pub repositories: Vec<Repository>,
    pub order: Order,
    pub next: Option<String>,
}

#[derive(Serialize)]
pub struct Totals {
    pub repositories: u64,
    pub size: u64,
}

#[derive(Serialize)]
pub struct Folder {
    pub name: String,
    pub repositories: usize,
    pub more: bool,
}

#[derive(Serialize)]
pub struct Repository {
    pub name: String,
    pub tags: u64,
    pub size: u64,
    pub created: Time,
    pub pushed: Stamp,
}

#[derive(Serialize)]
pub struct Images {
    pub repository: Repository,
    pub images: Vec<Summary>,
    pub order: Order,
    pub next: Option<String>,
}

#[derive(Serialize)]
pub struct Summary {
    pub tag: Option<String>,
    pub digest: String,
    pub same_as: Option<String>,
    pub kind: &'static str,
    pub platforms: Vec<String>,
    pub size: Option<u64>,
    pub pushed: Stamp,
}

#[derive(Serialize)]
pub struct Trash {
    pub repository: Repository,
    pub items: Vec<Trashed>,
    pub next: Option<String>,
}

#[derive(Serialize)]
pub struct Trashed {
    pub tag: Option<String>,
    pub digest: String,
    pub deleted: Stamp,
    pub until: Time,
}

#[derive(Serialize)]
pub struct Holders {
    pub images: Vec<Holder>,
    pub more: bool,
}

#[derive(Serialize)]
pub struct Holder {
    pub repository: String,
    pub image: Named,
    pub index: Option<Named>,
}

#[derive(Serialize)]
pub struct Image {
    pub repository: String,
    pub tag: Option<String>,
    pub digest: String,
    pub media_type: String,
    pub pushed: Stamp,
    pub platforms: Vec<Platform>,
    pub content: Option<Content>,
    pub annotations: BTreeMap<String, String>,
    pub attached: Vec<Attached>,
    pub tags: Vec<String>,
    pub tag_count: u64,
    pub indexes: Vec<Named>,
    pub subject: Option<Named>,
}

#[derive(Serialize)]
pub struct Platform {
    pub name: String,
    pub digest: String,
}

#[derive(Serialize)]
pub struct Content {
    pub digest: String,
    pub kind: &'static str,
    pub artifact_type: String,
    pub size: u64,
    pub layers: Vec<Layer>,
    pub layer_count: usize,
    pub config: Option<Config>,
}

#[derive(Serialize)]
pub struct Layer {
    pub digest: String,
    pub size: u64,
    pub description: String,
    pub other_repositories: Option<u64>,
}

#[derive(Serialize)]
pub struct Config {
    pub command: Vec<String>,
    pub user: String,
    pub directory: String,
    pub ports: Vec<String>,
    pub environment: Vec<String>,
    pub labels: BTreeMap<String, String>,
}

#[derive(Serialize)]
pub struct Attached {
    pub kind: &'static str,
    pub artifact_type: String,
    pub digest: String,
}

#[derive(Serialize)]
pub struct Deletion {
    pub images: Vec<Doomed>,
    pub freed: u64,
    pub freed_at: Option<Time>,
    pub until: Time,
}

#[derive(Serialize)]
pub struct Doomed {
    pub digest: String,
    pub selected_tags: Vec<String>,
    pub other_tags: Vec<String>,
    pub other_tag_count: u64,
    pub indexes: Vec<Named>,
}
