//! The webhooks of a project.

use super::Report;
use crate::harbor::settings::{Project, WebhookTarget};
use flotilla_proto::admin::{access::Password, namespaces::HarborFormat};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use url::Url;

/// The limit for a namespace.
const WEBHOOKS_MAX: usize = 10;

/// The arguments of `flotillactl webhook add`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    /// `harbor-<policy id>-<target number>`, with targets counted from 1.
    pub name: String,
    /// The receiver. It is treated as a secret, because a URL may contain a token.
    pub url: Password,
    /// The value of the `Authorization` header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization: Option<Password>,
    /// True if the events are sent as chat messages, as for Harbor's target type `slack`.
    pub chat: bool,
    /// Without it and without `chat`, the format is that of registry:2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub harbor_format: Option<HarborFormat>,
    /// Event types by their names here, like `push`. An empty list would subscribe to all.
    pub events: Vec<String>,
}

impl Webhook {
    /// Its entry in `owners.webhooks`, like `https://hooks.slack.com`; `None` if the URL cannot be used.
    pub fn origin(&self) -> Option<String> {
        let url = Url::parse(&self.url.0).ok()?;
        let is_usable =
            matches!(url.scheme(), "http" | "https") && url.username().is_empty() && !url.host_str()?.contains('*');
        is_usable.then(|| url.origin().ascii_serialization())
    }
}

fn event(at_harbor: &str) -> Option<&'static str> {
    match at_harbor {
        "PUSH_ARTIFACT" => Some("push"),
        "DELETE_ARTIFACT" => Some("delete"),
        "SCANNING_COMPLETED" => Some("finding"),
        "QUOTA_EXCEED" | "QUOTA_WARNING" => Some("quota"),
        "TAG_RETENTION" => Some("retention"),
        _ => None,
    }
}

/// `None` for a chat.
fn format_of(target: &WebhookTarget) -> Option<HarborFormat> {
    match (target.kind.as_str(), target.payload_format.as_str()) {
        ("slack", _) => None,
        (_, "CloudEvents") => Some(HarborFormat::CloudEvents),
        _ => Some(HarborFormat::Default),
    }
}

/// The events here for Harbor's event types.
fn events(kinds: &[String], is_chat: bool, about: &str, report: &mut Report) -> Vec<String> {
    let mut events = BTreeSet::new();
    for kind in kinds {
        match event(kind).filter(|event| is_chat || HarborFormat::EVENTS.contains(event)) {
            Some(event) => _ = events.insert(event.to_owned()),
            None => report.loss(about, &format!("webhook events of the type {kind}")),
        }
    }
    if events.contains("finding") {
        report.note(about, "Webhooks hear of a scan only if it has new findings");
    }
    events.into_iter().collect()
}

pub(super) fn translate(project: &Project, report: &mut Report) -> Vec<Webhook> {
    let mut webhooks = Vec::new();
    for policy in project.details.webhooks.iter().filter(|policy| policy.enabled) {
        let about = format!("{} ({})", project.name, policy.name);
        for (number, target) in (1..).zip(&policy.targets) {
            let harbor_format = format_of(target);
            let webhook = Webhook {
                name: format!("harbor-{}-{number}", policy.id),
                url: Password(target.address.clone()),
                authorization: Some(target.auth_header.clone()).filter(|value| !value.is_empty()).map(Password),
                chat: harbor_format.is_none(),
                harbor_format,
                events: events(&policy.event_types, harbor_format.is_none(), &about, report),
            };
            // A webhook without a list would get all events.
            if webhook.events.is_empty() {
                continue;
            }
            if webhook.origin().is_none() || webhooks.len() == WEBHOOKS_MAX {
                report.loss(&about, "webhooks with an unusual URL, or beyond the tenth of a project");
                continue;
            }

            if target.skip_cert_verify {
                report.warn(&about, "webhooks always verify the certificate of their receiver");
            }
            webhooks.push(webhook);
        }
    }
    webhooks
}
