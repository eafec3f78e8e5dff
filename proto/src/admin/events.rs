use crate::wire::metadata::{self as wire, ActorKind};
use serde::{Deserialize, Serialize};

/// Stored events after a cursor, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Events {
    /// Set if events after the cursor were deleted before the reader got them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap: Option<Gap>,
    /// The events.
    pub events: Vec<Event>,
    /// Cursor for the next request. Events of other repositories may be between the last event and this one.
    pub cursor: u64,
    /// True if there are more events now.
    pub more: bool,
}

/// Events that are deleted, because they were too old or needed too much space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Gap {
    /// Cursor of the last one. The next event is the oldest that can be read.
    pub cursor: u64,
    /// Number of these events.
    pub events: u64,
}

/// A change of the registry's content. Fields that do not apply are absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Event {
    /// Cursor after this event.
    pub cursor: u64,
    /// Time in UTC.
    pub time: String,
    /// `push`, `mount`, `untag`, `delete`, `undelete`, `recover`, `finding` or `blocked`.
    pub event: String,
    /// `manifest`, `tag`, `blob`, `repository` or `cluster`.
    pub object: String,
    /// ID, the same as in webhooks.
    pub id: String,
    /// Name of the repository.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub repository: String,
    /// Tag that was set, deleted or restored.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub tag: String,
    /// Digest of the manifest or blob.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub digest: String,
    /// Media type of the manifest.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub media_type: String,
    /// Size of the manifest or blob in bytes; absent for deletions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// Repository from which the blob was mounted.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// Person or component that made the change.
    pub by: Actor,
    /// Address of the client.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub from: String,
    /// HTTP method of the request.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub method: String,
    /// ID of the request, as in the logs.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub request: String,
    /// Start of the header `User-Agent`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub agent: String,
    /// ID of the node that handled the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// The new findings, or the reason for a block.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// Person or component that made a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Actor {
    /// `user`, `anonymous`, `operator`, `collection` (garbage collection), `cache` (the pull-through cache), `retention`,
    /// `adoption` (from registry:2) or `unknown`.
    pub kind: String,
    /// Name of the user, or credentials of the operator.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
}

impl From<wire::Actor> for Actor {
    fn from(actor: wire::Actor) -> Self {
        let kind = match actor.kind() {
            ActorKind::Unknown => "unknown",
            ActorKind::Anonymous => "anonymous",
            ActorKind::User => "user",
            ActorKind::Operator => "operator",
            ActorKind::Collection => "collection",
            ActorKind::Cache => "cache",
            ActorKind::Adoption => "adoption",
            ActorKind::Retention => "retention",
        };
        Self { kind: kind.to_owned(), name: actor.name }
    }
}

/// Who made a change, and when.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Change {
    /// Person or component; `unknown` if events were off.
    pub by: Actor,
    /// Time in UTC.
    pub time: String,
}
