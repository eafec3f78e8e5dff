//! Body of a request to an endpoint: one event in registry:2's format. Readers may reject fields that registry:2 does not have.

use flotilla_metadata::{self as metadata, clock};
use flotilla_proto::{
    oci::{Digest, RepositoryName},
    wire::metadata as wire,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;
use wire::{ActorKind, EventKind};

/// Media type of all blobs.
pub(crate) const BLOB: &str = "application/octet-stream";

/// Node that handled a request.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Source {
    /// Its cluster address.
    pub addr: String,
    /// Its ID.
    #[serde(rename = "instanceID")]
    pub id: String,
}

/// Content that a manifest references.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Reference {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    media_type: String,
    #[serde(default, skip_serializing_if = "is_zero")]
    size: u64,
    digest: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    urls: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<String, String>,
}

#[derive(Serialize)]
struct Envelope<'a> {
    events: [Event<'a>; 1],
}

#[derive(Serialize)]
struct Event<'a> {
    id: String,
    timestamp: String,
    action: &'static str,
    target: Target<'a>,
    request: Request<'a>,
    actor: Actor<'a>,
    source: Source,
    /// Only for the actions to which an endpoint must subscribe.
    #[serde(skip_serializing_if = "str::is_empty")]
    detail: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Target<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    media_type: &'a str,
    #[serde(skip_serializing_if = "is_zero")]
    size: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
    #[serde(skip_serializing_if = "is_zero")]
    length: u64,
    repository: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    from_repository: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    tag: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    references: Option<&'a [Reference]>,
}

#[derive(Serialize)]
struct Request<'a> {
    id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    addr: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    host: &'a str,
    method: &'a str,
    useragent: &'a str,
}

#[derive(Serialize)]
struct Actor<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
}

fn is_zero(size: &u64) -> bool {
    *size == 0
}

/// Action of an event, and the media type by which an endpoint can ignore it. `None` if no endpoint gets such events.
pub(crate) fn class(event: &wire::Event) -> Option<(&'static str, &str)> {
    let of_manifest = event.media_type.as_str();
    Some(match event.kind() {
        EventKind::ChangeSettings => ("settings", ""),
        EventKind::FillQuota => ("quota", ""),
        EventKind::ApplyRetention => ("retention", ""),
        EventKind::PushManifest | EventKind::RollBack | EventKind::UndeleteManifest | EventKind::UndeleteTag => {
            ("push", of_manifest)
        }
        EventKind::PushBlob => ("push", BLOB),
        EventKind::MountBlob => ("mount", BLOB),
        EventKind::PullManifest => ("pull", of_manifest),
        EventKind::PullBlob => ("pull", BLOB),
        EventKind::NewFinding => ("finding", of_manifest),
        EventKind::BlockImage => ("blocked", of_manifest),
        EventKind::DeleteManifest | EventKind::DeleteTag | EventKind::DeleteBlob | EventKind::DeleteRepository => {
            ("delete", "")
        }
        EventKind::RecoverCluster | EventKind::UndeleteRepository => return None,
    })
}

/// Writes the body for an event; `None` if no endpoint gets such events.
pub(crate) fn body(event: &wire::Event, references: &[Reference], source: Source) -> Option<Vec<u8>> {
    Some(body_as(class(event)?, event, references, source))
}

/// The same for an event of this class.
pub(super) fn body_as(
    (action, media_type): (&'static str, &str),
    event: &wire::Event,
    references: &[Reference],
    source: Source,
) -> Vec<u8> {
    let none = wire::RequestInfo::default();
    let request = event.request.as_ref().unwrap_or(&none);
    let digest = Digest::from_bytes(&event.digest).filter(|_| event.kind() != EventKind::DeleteTag);
    let folder = if media_type == BLOB { "blobs" } else { "manifests" };
    let url = digest.filter(|_| action != "delete" && !request.url.is_empty());
    let url = url.map(|digest| format!("{}/v2/{}/{folder}/{digest}", request.url, event.repository));
    let event = Event {
        id: Uuid::from_slice(&event.id).unwrap_or_default().to_string(),
        timestamp: clock::rfc3339(event.at_wall),
        action,
        target: Target {
            media_type,
            size: event.size,
            digest: digest.map(|digest| digest.to_string()),
            length: event.size,
            repository: &event.repository,
            from_repository: &event.from,
            url,
            tag: &event.tag,
            references: Some(references).filter(|references| !references.is_empty()),
        },
        request: Request {
            id: &request.id,
            addr: &request.address,
            host: &request.host,
            method: &request.method,
            useragent: &request.user_agent,
        },
        actor: Actor { name: request.actor.as_ref().map_or("", name) },
        source,
        detail: &event.detail,
    };
    serde_json::to_vec(&Envelope { events: [event] }).expect("texts and numbers can always be written")
}

pub(super) fn name(actor: &wire::Actor) -> &str {
    match actor.kind() {
        ActorKind::Collection => "garbage collection",
        ActorKind::Adoption => "adoption",
        ActorKind::Retention => "retention",
        ActorKind::Cache => "pull-through cache",
        ActorKind::Unknown | ActorKind::Anonymous | ActorKind::User | ActorKind::Operator => &actor.name,
    }
}

/// Content of a pushed or pulled manifest, in its own order. Empty for other events, and if the manifest has left the trash by now.
pub(crate) fn references(view: &metadata::View, event: &wire::Event) -> Result<Vec<Reference>, metadata::Error> {
    #[derive(Deserialize)]
    struct Manifest {
        config: Option<Reference>,
        layers: Option<Vec<Reference>>,
        manifests: Option<Vec<Reference>>,
    }
    let is_deleted = class(event).is_none_or(|(action, media_type)| action == "delete" || media_type == BLOB);
    let digest = Digest::from_bytes(&event.digest).filter(|_| !is_deleted);
    let (Some(digest), Ok(name)) = (digest, event.repository.parse::<RepositoryName>()) else { return Ok(Vec::new()) };
    let Some(repository) = view.repository(&name)? else { return Ok(Vec::new()) };
    let Some(body) = view.kept_body(repository.id, &digest)? else { return Ok(Vec::new()) };
    let Ok(manifest) = serde_json::from_slice::<Manifest>(&body) else { return Ok(Vec::new()) };
    let lists = [manifest.layers, manifest.manifests].into_iter().flatten().flatten();
    Ok(manifest.config.into_iter().chain(lists).collect())
}
