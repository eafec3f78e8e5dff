//! The webhooks in the file of a team. A file has only the origin of a URL, because its path often is a secret.

use crate::webhooks::namespace as webhooks;
use flotilla_proto::{
    admin::{
        access::Password,
        namespaces::{AddWebhook, HarborFormat},
    },
    wire::metadata as wire,
};
use serde::{Deserialize, Serialize};
use url::Url;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a map like {origin: \"https://ci.example.com\"}")]
pub(super) struct DeclaredWebhook {
    pub(super) origin: String,
    #[serde(default)]
    format: Format,
    /// Empty for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    events: Vec<String>,
    /// True if it sends the header `Authorization`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) authorization: bool,
}

/// The values of `flotillactl webhook add --format`.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    #[default]
    Events,
    Chat,
    Harbor,
    CloudEvents,
}

impl DeclaredWebhook {
    pub(super) fn of(target: &wire::WebhookTarget) -> Self {
        let format = match target.harbor_format.map(|_| target.harbor_format()) {
            Some(wire::HarborFormat::Default) => Format::Harbor,
            Some(wire::HarborFormat::CloudEvents) => Format::CloudEvents,
            None if target.chat => Format::Chat,
            None => Format::Events,
        };
        let authorization = !target.authorization.is_empty();
        Self { origin: target.origin.clone(), format, events: target.events.clone(), authorization }
    }

    /// Writes its origin and its events as they are stored. Fails with the problem.
    pub(super) fn checked(self, name: &str) -> Result<Self, String> {
        let origin = Url::parse(&self.origin).ok().and_then(|url| {
            let origin = url.origin().ascii_serialization();
            (url.as_str().strip_suffix('/') == Some(&origin)).then_some(origin)
        });
        let origin = origin
            .ok_or("write only scheme and host, like https://ci.example.com, and pass the whole URL as a secret")?;
        let events = webhooks::payload(&self.request(name, String::new(), None))?.events;
        Ok(Self { origin, events, ..self })
    }

    pub(super) fn request(&self, name: &str, url: String, authorization: Option<String>) -> AddWebhook {
        AddWebhook {
            name: name.to_owned(),
            url: Password(url),
            authorization: authorization.map(Password),
            chat: self.format == Format::Chat,
            format: match self.format {
                Format::Harbor => Some(HarborFormat::Default),
                Format::CloudEvents => Some(HarborFormat::CloudEvents),
                Format::Events | Format::Chat => None,
            },
            events: self.events.clone(),
            ..AddWebhook::default()
        }
    }

    /// The line of a plan.
    pub(super) fn describe(&self, name: &str) -> String {
        format!("webhook {name}: {}", serde_json::to_string(self).unwrap_or_default())
    }
}
