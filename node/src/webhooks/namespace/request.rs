//! One request to a receiver. Its host is compared with the policy before each request, and after each redirect. Owners learn the
//! status of the response, and nothing else of it.

use super::{harbor, words};
use crate::{
    auth::{Access, Caller, Pull, allows_origin},
    registry::new_id,
    webhooks::{
        RegistryUrl, envelope,
        sender::{Message, Redirects, Response, SendError, Sender},
    },
};
use bytes::Bytes;
use flotilla_metadata::{self as metadata, View, clock};
use flotilla_proto::{
    admin::namespaces::HarborFormat,
    admin::namespaces::{AddWebhook, EVENTS},
    metadata::secret::is_erased,
    oci::RepositoryName,
    oci::Tag,
    wire::metadata as wire,
};
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use url::Url;

/// Longest time for a request with its redirects.
const LIMIT: Duration = Duration::from_secs(10);
/// Longest URL, and longest header `Authorization`, in bytes.
const SECRET_BYTES_MAX: usize = 2_048;
/// Longest text in the record of a delivery, in characters.
const TEXT_MAX: usize = 200;

/// `owners.webhooks` of the policy.
pub(crate) fn allowed_hosts(view: &View) -> Result<Vec<String>, metadata::Error> {
    Ok(view.policy()?.and_then(|policy| policy.owners).unwrap_or_default().webhooks)
}

/// No message repeats more of the URL than its origin.
fn allowed_url(text: &str, hosts: &[String]) -> Result<Url, String> {
    let is_usable = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.as_str().len() <= SECRET_BYTES_MAX
            && url.username().is_empty()
            && url.password().is_none()
    };
    let url = Url::parse(text.trim())
        .ok()
        .filter(is_usable)
        .ok_or("expected a URL like https://hooks.example.com/path, without a user, of at most 2 KiB")?;
    if !allows_origin(hosts, &url) {
        return Err(format!(
            "the policy allows no webhook to {}: ask an operator to add it to `owners.webhooks`",
            url.origin().ascii_serialization()
        ));
    }
    Ok(url)
}

/// The record of a new webhook, or the reason why there can be none.
pub(crate) fn target(asked: &AddWebhook, added_by: String, hosts: &[String]) -> Result<wire::WebhookTarget, String> {
    let url = allowed_url(&asked.url.0, hosts)?;
    let authorization = asked.authorization.as_ref().map_or("", |value| value.0.trim());
    if authorization.len() > SECRET_BYTES_MAX || HeaderValue::from_str(authorization).is_err() {
        return Err("the value of Authorization must be one line of at most 2 KiB".to_owned());
    }
    Ok(wire::WebhookTarget {
        id: new_id(),
        origin: url.origin().ascii_serialization(),
        url: String::from(url).into(),
        authorization: authorization.to_owned().into(),
        added_by,
        ..payload(asked)?
    })
}

/// Checks the name of a webhook, and returns a record that has only its format and its events.
pub(crate) fn payload(asked: &AddWebhook) -> Result<wire::WebhookTarget, String> {
    if asked.name.parse::<Tag>().is_err() {
        return Err("the name of a webhook has up to 128 letters, digits and `._-`, like team-chat".to_owned());
    }
    let mut events = BTreeSet::from_iter(asked.events.iter().map(String::as_str));
    if asked.format.is_some() {
        if asked.chat {
            return Err("a webhook sends either chat messages or one of Harbor's formats".to_owned());
        }
        if !events.iter().all(|event| HarborFormat::EVENTS.contains(event)) {
            return Err("Harbor's formats support only the events push and delete".to_owned());
        }
        if events.is_empty() {
            events.extend(HarborFormat::EVENTS);
        }
    }
    if !events.iter().all(|event| EVENTS.contains(event)) {
        return Err(format!("the events are {}", EVENTS.join(", ")));
    }

    let harbor_format = asked.format.map(|format| match format {
        HarborFormat::Default => wire::HarborFormat::Default.into(),
        HarborFormat::CloudEvents => wire::HarborFormat::CloudEvents.into(),
    });
    let events = events.into_iter().map(str::to_owned).collect();
    Ok(wire::WebhookTarget { chat: asked.chat, harbor_format, events, ..Default::default() })
}

/// True if the record has the URL and the header `Authorization` of the request.
pub(crate) fn has_secrets_of(target: &wire::WebhookTarget, asked: &AddWebhook) -> bool {
    let authorization = asked.authorization.as_ref().map_or("", |value| value.0.trim());
    Url::parse(asked.url.0.trim()).is_ok_and(|url| target.url == url.as_str()) && target.authorization == authorization
}

/// True after a restore, because the archive has no secrets.
pub(crate) fn has_lost_secrets(target: &wire::WebhookTarget) -> bool {
    is_erased(&target.url)
}

/// The URL of a webhook, or the reason why it cannot send.
pub(crate) fn usable_url(target: &wire::WebhookTarget, hosts: &[String]) -> Result<Url, String> {
    if has_lost_secrets(target) {
        return Err("a restore has erased its URL: add it again under the same name".to_owned());
    }
    allowed_url(&String::from_utf8_lossy(&target.url), hosts)
}

/// Result of a request.
pub(super) struct Sent {
    pub(super) record: wire::Delivery,
    /// True if the same request should not be sent again.
    pub(super) is_final: bool,
    /// The pause that the receiver has asked for.
    pub(super) retry_after: Option<Duration>,
}

/// Builds and sends the requests of the webhooks of all namespaces.
pub(crate) struct Notifier {
    sender: Sender,
    access: Arc<Access>,
    registry_url: RegistryUrl,
}

/// A webhook with its names.
#[derive(Clone, Copy)]
pub(crate) struct Receiver<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    pub(crate) target: &'a wire::WebhookTarget,
}

struct Payload {
    media_type: &'static str,
    body: Bytes,
}

impl Notifier {
    pub(crate) fn new(access: Arc<Access>, registry_url: RegistryUrl) -> anyhow::Result<Self> {
        Ok(Self { sender: Sender::new()?, access, registry_url })
    }

    /// Sends an event once.
    pub(super) async fn send(
        &self,
        view: View,
        receiver: Receiver<'_>,
        event: wire::Event,
    ) -> Result<Sent, metadata::Error> {
        let hosts = allowed_hosts(&view)?;
        let event = self.registry_url.complete(event);
        let payload = self.payload(&view, receiver, &event)?;
        drop(view);

        let answer = self.post(&hosts, receiver.target, payload).await;
        let retry_after = answer.as_ref().ok().and_then(|response| response.retry_after);
        let answer = answer.map(|response| response.status);
        let accepted = answer.as_ref().is_ok_and(StatusCode::is_success);
        // These statuses are about this one event.
        let is_final = accepted || answer.as_ref().is_ok_and(|status| matches!(status.as_u16(), 400 | 413 | 422));
        let cut = |text: String| text.lines().next().unwrap_or_default().chars().take(TEXT_MAX).collect();
        let result = cut(answer.map_or_else(|reason| reason, |status| status.to_string()));
        Ok(Sent {
            record: wire::Delivery { at_wall: clock::wall_ms(), event: cut(words::sentence(&event)), accepted, result },
            is_final,
            retry_after,
        })
    }

    pub(crate) async fn send_test(
        &self,
        view: View,
        receiver: Receiver<'_>,
        actor: Option<wire::Actor>,
    ) -> Result<wire::Delivery, metadata::Error> {
        let newest = view.activity(receiver.namespace, u64::MAX, 1)?.pop();
        let url = newest.and_then(|(_, event)| event.request).unwrap_or_default().url;
        let event = wire::Event {
            id: new_id(),
            kind: wire::EventKind::ChangeSettings.into(),
            at_wall: clock::wall_ms(),
            detail: "sent a test".to_owned(),
            request: Some(wire::RequestInfo { actor, url, ..Default::default() }),
            ..Default::default()
        };
        Ok(self.send(view, receiver, event).await?.record)
    }

    fn payload(&self, view: &View, receiver: Receiver<'_>, event: &wire::Event) -> Result<Payload, metadata::Error> {
        let Receiver { namespace, name, target } = receiver;
        if target.harbor_format.is_none() {
            let body = words::body(view, namespace, event, target.chat).into();
            return Ok(Payload { media_type: "application/json", body });
        }

        let actor = event.request.as_ref().and_then(|request| request.actor.as_ref());
        let operator = self.access.login_name(actor.map_or("", envelope::name));
        let mut context = harbor::Context { namespace, webhook: name, operator, created_wall: 0, is_public: false };
        if let Ok(repository) = event.repository.parse::<RepositoryName>() {
            context.created_wall = view.repository(&repository)?.map_or(0, |record| record.created_wall);
            context.is_public = self.access.policy().grant::<Pull>(&Caller::Anonymous, &repository).is_ok();
        }
        let format = target.harbor_format();
        Ok(Payload {
            media_type: harbor::media_type(format),
            body: harbor::body(format, event, &context).to_string().into(),
        })
    }

    /// The error is for the owners of the namespace, who must learn nothing about the network.
    async fn post(&self, hosts: &[String], target: &wire::WebhookTarget, payload: Payload) -> Result<Response, String> {
        let to_uri = |url: Url| url.as_str().parse::<Uri>().map_err(|_| "the URL is not valid".to_owned());
        let authorization = HeaderValue::from_bytes(&target.authorization).ok().filter(|value| !value.is_empty());
        let message = Message {
            url: to_uri(usable_url(target, hosts)?)?,
            media_type: payload.media_type,
            secret_headers: &HeaderMap::from_iter(authorization.map(|value| (header::AUTHORIZATION, value))),
            body: payload.body,
            timeout: LIMIT,
            redirects: Redirects::Checked(&|next| to_uri(allowed_url(&next.to_string(), hosts)?)),
        };
        self.sender.send(message).await.map_err(|error| match error {
            SendError::Timeout(limit) => format!("no response within {} s", limit.as_secs()),
            SendError::Connection(error) if error.is_distrust() => {
                "the certificate of the receiver is not trusted".to_owned()
            }
            SendError::Connection(_) => "the receiver cannot be reached".to_owned(),
            SendError::ForbiddenRedirect(_) | SendError::TooManyRedirects(_) => error.to_string(),
        })
    }
}
