//! Pushes and deletions in the two payload formats of Harbor's webhooks.

use flotilla_metadata::clock;
use flotilla_proto::{
    oci::Digest,
    wire::metadata::{self as wire, EventKind, HarborFormat},
};
use serde_json::{Value, json};
use uuid::Uuid;

/// The facts that Harbor reports beside an event.
pub(super) struct Context<'a> {
    pub(super) namespace: &'a str,
    pub(super) webhook: &'a str,
    /// The login name of whoever has caused the event.
    pub(super) operator: &'a str,
    /// Creation time of the repository, in Unix milliseconds.
    pub(super) created_wall: u64,
    pub(super) is_public: bool,
}

/// The event as Harbor would report it; `None` if it would not. `next` is the event after it in the activity.
///
/// Harbor reports a deleted image once, with one of its tags, and does not report the deletion of a mere tag. Here the tags of a
/// deleted image follow it as events of their own.
pub(super) fn select(mut event: wire::Event, next: Option<&wire::Event>) -> Option<wire::Event> {
    if event.kind() == EventKind::DeleteTag {
        return None;
    }

    let is_its_tag = |next: &&wire::Event| {
        next.kind() == EventKind::DeleteTag && next.repository == event.repository && next.digest == event.digest
    };
    if let Some(untagging) = next.filter(is_its_tag).filter(|_| event.kind() == EventKind::DeleteManifest) {
        event.tag.clone_from(&untagging.tag);
    }
    Some(event)
}

pub(super) fn media_type(format: HarborFormat) -> &'static str {
    match format {
        HarborFormat::Default => "application/json",
        HarborFormat::CloudEvents => "application/cloudevents+json",
    }
}

/// `event` must have the registry's host.
pub(super) fn body(format: HarborFormat, event: &wire::Event, context: &Context<'_>) -> Value {
    let (default_type, cloud_events_type) = match super::class(event) {
        "push" => ("PUSH_ARTIFACT", "harbor.artifact.pushed"),
        "delete" => ("DELETE_ARTIFACT", "harbor.artifact.deleted"),
        // A test must not look like a push, which could start a rollout.
        _ => ("TEST", "flotilla.test"),
    };
    let request = event.request.clone().unwrap_or_default();
    let operator = context.operator;
    let id = Uuid::from_slice(&event.id).unwrap_or_default().to_string();
    let data = json!({
        "resources": Vec::from_iter(resource(event, &request.host)),
        "repository": {
            "date_created": context.created_wall / 1_000,
            "name": event.repository.split_once('/').map_or("", |(_, name)| name),
            "namespace": context.namespace,
            "repo_full_name": event.repository,
            "repo_type": if context.is_public { "public" } else { "private" },
        },
    });

    match format {
        HarborFormat::Default => {
            json!({"type": default_type, "occur_at": event.at_wall / 1_000, "operator": operator, "event_data": data})
        }
        HarborFormat::CloudEvents => json!({
            "specversion": "1.0",
            "id": id,
            "requestid": id,
            "source": format!("/projects/{}/webhook/policies/{}", context.namespace, context.webhook),
            "type": cloud_events_type,
            "datacontenttype": "application/json",
            "time": clock::rfc3339(event.at_wall),
            "operator": operator,
            "data": data,
        }),
    }
}

/// `None` for an event about a whole repository, or a test.
fn resource(event: &wire::Event, host: &str) -> Option<Value> {
    let digest = Digest::from_bytes(&event.digest)?.to_string();
    let repository = &event.repository;

    // Without a tag, Harbor repeats the digest in that field.
    let (tag, url) = match event.tag.as_str() {
        "" => (digest.as_str(), format!("{host}/{repository}@{digest}")),
        tag => (tag, format!("{host}/{repository}:{tag}")),
    };
    Some(json!({"digest": digest, "tag": tag, "resource_url": url}))
}
