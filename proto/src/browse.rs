//! Lists and descriptions of images: one type for each page. It is sent as JSON, or shown as HTML or by `flotillactl`. Sizes are in
//! bytes. Fields that the JSON lacks are only for the page.

#![expect(missing_docs, reason = "docs/openapi.yaml describes the types and their fields")]

use crate::time;
use crate::trust::{Counts, ImageState, Trust};
use crate::wire::metadata::{Actor, ActorKind};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::collections::BTreeMap;

/// Order of a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Order {
    /// By the last push, newest first.
    #[default]
    Pushed,
    /// By name, in byte order.
    Name,
    /// By name, with numbers by their value: `1.2.0` before `1.10.0`.
    Version,
    /// By size, largest first.
    Size,
    /// By the last pull, newest first.
    Pulled,
}

impl Order {
    /// All orders.
    pub const ALL: &[Self] = &[Self::Pushed, Self::Name, Self::Version, Self::Size, Self::Pulled];

    /// Its name in queries and in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pushed => "pushed",
            Self::Name => "name",
            Self::Version => "version",
            Self::Size => "size",
            Self::Pulled => "pulled",
        }
    }
}

/// Position of a page in its list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// Number of items before the page.
    pub before: usize,
    /// Number of all items, as far as they were counted.
    pub total: usize,
    /// True if there may be more.
    pub more: bool,
    /// Cursor of the page before; empty if that is the first.
    pub previous: Option<String>,
}

/// Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub u64);

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&time::rfc3339(self.0))
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        time::parse(&String::deserialize(deserializer)?).map(Self).ok_or_else(|| D::Error::custom("not a time"))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Stamp {
    pub at: Time,
    pub by: Option<String>,
    /// The name that the OpenID provider shows for the account that is called `by` now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    /// True if `by` is a login name.
    #[serde(skip)]
    pub is_user: bool,
}

impl Stamp {
    pub fn new(at_wall: u64, by: Option<Actor>) -> Self {
        let is_user = by.as_ref().is_some_and(|actor| actor.kind() == ActorKind::User && !actor.name.is_empty());
        let by = by.and_then(|actor| match actor.kind() {
            ActorKind::Unknown => None,
            ActorKind::User if !actor.name.is_empty() => Some(actor.name),
            ActorKind::User | ActorKind::Anonymous => Some("anonymous".to_owned()),
            ActorKind::Operator => Some("an operator".to_owned()),
            ActorKind::Collection => Some("garbage collection".to_owned()),
            ActorKind::Adoption => Some("a client of registry:2".to_owned()),
            ActorKind::Retention => Some("retention".to_owned()),
            ActorKind::Cache => Some("the pull-through cache".to_owned()),
        });
        Self { at: Time(at_wall), by, display_name: None, is_user }
    }

    /// The author for people to read: `by`, with the display name if there is one.
    pub fn author(&self) -> Option<String> {
        Some(with_display_name(self.by.as_ref()?, self.display_name.as_deref()))
    }
}

/// For example `oidc:4711 (Ann Lee)`. Users can choose their display name, so it never stands alone.
pub fn with_display_name(name: &str, display_name: Option<&str>) -> String {
    display_name.map_or_else(|| name.to_owned(), |shown| format!("{name} ({shown})"))
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Named {
    pub digest: String,
    pub tag: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Repositories {
    pub totals: Option<Totals>,
    pub namespace: Option<Namespace>,
    pub folders: Vec<Folder>,
    pub more_folders: bool,
    pub repositories: Vec<Repository>,
    pub order: Order,
    pub next: Option<String>,
    #[serde(skip)]
    pub place: Option<Place>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Totals {
    pub repositories: u64,
    pub size: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Namespace {
    pub used: u64,
    pub quota: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Folder {
    pub name: String,
    pub repositories: usize,
    pub more: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Repository {
    pub name: String,
    pub tags: u64,
    pub size: u64,
    pub used: Option<u64>,
    pub created: Time,
    pub pushed: Stamp,
    pub pulled: Option<Time>,
    #[serde(default)]
    pub pulls: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marks: Option<Marks>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Marks {
    pub public: bool,
    pub cached: bool,
    pub description: String,
    pub newest_tag: Option<String>,
    pub kind: Option<String>,
    pub state: Option<ImageState>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Images {
    pub repository: Repository,
    pub images: Vec<Summary>,
    /// The client for the image with the tag `latest`.
    #[serde(skip)]
    pub latest: Option<Client>,
    pub order: Order,
    pub next: Option<String>,
    #[serde(skip)]
    pub place: Option<Place>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Summary {
    pub tag: Option<String>,
    pub digest: String,
    pub same_as: Option<String>,
    pub kind: String,
    pub platforms: Vec<String>,
    /// True if `platforms` is empty only because the blob store has not delivered the image's config in time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub platform_unknown: bool,
    #[serde(skip)]
    pub client: Client,
    pub size: Option<u64>,
    pub attached: Vec<String>,
    pub pushed: Stamp,
    pub pulled: Option<Time>,
    pub findings: Option<Counts>,
    pub state: Option<ImageState>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Trash {
    pub repository: Repository,
    pub items: Vec<Trashed>,
    pub next: Option<String>,
    #[serde(skip)]
    pub place: Option<Place>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Trashed {
    pub tag: Option<String>,
    pub digest: String,
    pub deleted: Stamp,
    pub until: Time,
    /// The first of the tags that were deleted with an image and return with it. Only the page shows them.
    #[serde(skip)]
    pub image_tags: Vec<String>,
    /// Those that do not return, because they exist again.
    #[serde(skip)]
    pub reused_tags: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Holders {
    pub images: Vec<Holder>,
    pub more: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Holder {
    pub repository: String,
    pub image: Named,
    pub index: Option<Named>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
    pub pulled: Option<Time>,
    #[serde(default)]
    pub runs: Vec<String>,
    pub kept: Option<Kept>,
    #[serde(default)]
    pub history: Vec<Former>,
    #[serde(default)]
    pub former_images: BTreeMap<String, FormerImage>,
    pub trust: Option<Trust>,
    pub state: Option<ImageState>,
}

impl Image {
    /// True if `blocked` names it, so that it has no `content`.
    pub fn is_quarantined(&self) -> bool {
        self.trust
            .iter()
            .flat_map(|trust| &trust.rules)
            .any(|ruling| ruling.rule == crate::trust::Ruling::BLOCKED_DIGEST)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Kept {
    pub immutable: bool,
    pub until: Option<Time>,
    pub reason: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Former {
    pub digest: String,
    pub set: Stamp,
    pub exists: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FormerImage {
    pub tags: Vec<String>,
    pub state: Option<ImageState>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Platform {
    pub name: String,
    pub digest: String,
    pub state: Option<ImageState>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Content {
    pub digest: String,
    pub kind: String,
    pub artifact_type: String,
    pub size: u64,
    pub layers: Vec<Layer>,
    pub layer_count: usize,
    pub config_digest: Option<String>,
    pub config: Option<Config>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<Model>,
    #[serde(skip)]
    pub client: Client,
}

/// The program that fetches the content of a manifest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Client {
    #[default]
    Docker,
    DockerModel,
    Helm,
    Modctl,
    Ollama,
    Oras,
    /// `oras pull` skips layers without a file name, so these can only be copied as they are.
    OrasCopy,
}

/// What a machine learning model states about itself. What it does not state is empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Model {
    pub format: String,
    pub architecture: String,
    pub parameters: String,
    pub quantization: String,
    pub license: String,
    /// The beginning of its model card, in Markdown.
    #[serde(skip)]
    pub card: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Layer {
    pub digest: String,
    pub size: u64,
    pub description: String,
    /// The name under which a download is saved, if the manifest has one.
    #[serde(skip)]
    pub file_name: Option<String>,
    pub other_repositories: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Config {
    pub command: Vec<String>,
    pub user: String,
    pub directory: String,
    pub ports: Vec<String>,
    pub environment: Vec<String>,
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Attached {
    pub kind: String,
    pub artifact_type: String,
    pub digest: String,
    pub sbom: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Deletion {
    pub images: Vec<Doomed>,
    pub freed: u64,
    pub freed_at: Option<Time>,
    pub until: Time,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Doomed {
    pub digest: String,
    pub selected_tags: Vec<String>,
    pub other_tags: Vec<String>,
    pub other_tag_count: u64,
    #[serde(default)]
    pub tags_version: String,
    #[serde(default)]
    pub immutable_tags: Vec<String>,
    #[serde(default)]
    pub runs: Vec<String>,
    pub indexes: Vec<Named>,
}
