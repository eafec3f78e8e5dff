//! The webhooks of a project.

use super::Report;
use crate::harbor::settings::Project;
use flotilla_proto::admin::access::Password;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use url::Url;

/// The limit for a namespace.
const WEBHOOKS_MAX: usize = 10;

/// The arguments of `flotillactl webhook add`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    pub name: String,
    pub url: Password,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization: Option<Password>,
    pub chat: bool,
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

pub(super) fn translate(project: &Project, report: &mut Report) -> Vec<Webhook> {
    let mut webhooks = Vec::new();
    for policy in project.details.webhooks.iter().filter(|policy| policy.enabled) {
        let about = format!("{} ({})", project.name, policy.name);
        let mut events = BTreeSet::new();
        for kind in &policy.event_types {
            match event(kind) {
                Some(event) => _ = events.insert(event.to_owned()),
                None => report.note(&about, format!("Webhooks get no event like {kind}")),
            }
        }
        if events.contains("finding") {
            report.note(&about, "Webhooks hear of a scan only if it has new findings");
        }

        // A webhook without a list would get all events.
        for (number, target) in (1..).zip(&policy.targets).filter(|_| !events.is_empty()) {
            let webhook = Webhook {
                name: format!("harbor-{}-{number}", policy.id),
                url: Password(target.address.clone()),
                authorization: Some(target.auth_header.clone()).filter(|value| !value.is_empty()).map(Password),
                chat: target.kind == "slack",
                events: events.iter().cloned().collect(),
            };
            if webhook.origin().is_none() || webhooks.len() == WEBHOOKS_MAX {
                report.note(&about, "Webhooks with an unusual URL, or beyond the tenth of a project, are left out");
                continue;
            }

            if !webhook.chat {
                report.note(&about, "Webhooks send the format of registry:2, so these receivers must change");
            }
            if target.skip_cert_verify {
                report.note(&about, "Webhooks always verify the certificate of their receiver");
            }
            webhooks.push(webhook);
        }
    }
    webhooks
}
