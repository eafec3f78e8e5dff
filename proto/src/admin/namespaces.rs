//! Requests and responses about a namespace: its document, its activity and its webhooks.

use super::access::Password;
use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// Largest document of a namespace in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 64 << 10;
/// In the `quotas` of the policy, this stands for each namespace that has no other quota.
pub const EACH_NAMESPACE: &str = "*";
/// The kinds of events to which a webhook can subscribe.
pub const EVENTS: [&str; 7] = ["push", "delete", "finding", "blocked", "quota", "retention", "settings"];

/// The namespace of a repository: the part of its name before the first slash.
pub fn namespace_of(repository: &str) -> Option<&str> {
    repository.split_once('/').map(|(namespace, _)| namespace)
}

/// The words after the number of a rule that name its document. A rule of the policy has none.
pub fn of_document(namespace: Option<&str>) -> String {
    namespace.map(|name| format!(" of the namespace {name}")).unwrap_or_default()
}

/// Asks for the names of the first 10,000 namespaces that the caller owns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListNamespaces {}

/// Asks for the document of a namespace, and for what the policy says about it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetNamespace {
    /// Name of the namespace.
    pub namespace: String,
}

/// The settings of a namespace.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Settings {
    /// Name of the namespace.
    pub namespace: String,
    /// False if it has no settings, repositories, robots or webhooks. Null from a node of release 0.4.0.
    pub exists: Option<bool>,
    /// Its new name, if it was renamed and pulls of this name are still forwarded.
    #[serde(default)]
    pub renamed_to: Option<String>,
    /// Number of changes of its document.
    pub version: u64,
    /// Time of the last one.
    pub applied: Option<Time>,
    /// The document as YAML.
    pub text: String,
    /// The same as JSON.
    pub document: serde_json::Value,
    /// The rules of the policy about tags, bytes and trust that can apply here, one line each.
    pub policy: Vec<String>,
    /// What the policy allows to owners.
    pub limits: OwnerLimits,
    /// Size of its images in bytes.
    pub used: u64,
    /// Limit of that size.
    pub quota: Option<u64>,
    /// The users and groups whom the policy or an admin has made its owners. Its document can name further ones.
    #[serde(default)]
    pub owners: Vec<String>,
    /// If it is suspended, an explanation of that.
    pub suspension: Option<String>,
    /// Set if `flotillactl config apply` manages it: the place of its file. The next apply discards other changes.
    #[serde(default)]
    pub managed_in: Option<String>,
}

/// The key `owners` of the policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OwnerLimits {
    /// True if owners may allow anonymous pulls.
    pub public: bool,
    /// True if their exceptions for findings also apply to the trust rules of the policy.
    pub exceptions: bool,
    /// The hosts that their webhooks may reach.
    pub webhooks: Vec<String>,
}

/// Asks what a document would change in a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PlanNamespace {
    /// Name of the namespace.
    pub namespace: String,
    /// The document as YAML or JSON.
    pub text: String,
    /// Users and `robot:NAME` accounts that the caller is about to create. The plan does not warn that they are unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub new_accounts: Vec<String>,
}

/// Replaces the document of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ApplyNamespace {
    /// Name of the namespace.
    pub namespace: String,
    /// The document as YAML or JSON.
    pub text: String,
    /// The version that it replaces. If another one is in force, nothing changes.
    pub replaces: u64,
    /// `removals.number` of the plan, if it has one.
    pub removes: Option<u64>,
}

/// Asks for 100 events of a namespace, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetActivity {
    /// Name of the namespace.
    pub namespace: String,
    /// Only this kind, like `push`; empty for all.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub event: String,
    /// Only events whose author or text contains this, in any letter case.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub text: String,
    /// `next` of the page before.
    pub cursor: Option<u64>,
}

/// Who did what in a namespace.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Activity {
    /// The newest first.
    pub entries: Vec<Entry>,
    /// Cursor of the next page, if there is one.
    pub next: Option<u64>,
}

/// An event of a namespace.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Entry {
    /// Its time.
    pub at: Time,
    /// The user or component that caused it.
    pub by: String,
    /// Its kind, as for webhooks.
    pub event: String,
    /// What happened, in words.
    pub text: String,
}

/// Asks for the webhooks of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListWebhooks {
    /// Name of the namespace.
    pub namespace: String,
}

/// Adds a webhook, or replaces one that has lost its URL in a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddWebhook {
    /// Name of the namespace.
    pub namespace: String,
    /// Name of the webhook.
    pub name: String,
    /// Address of the receiver. Only its host is ever shown.
    pub url: Password,
    /// Value of the header `Authorization`. It is never shown.
    pub authorization: Option<Password>,
    /// Send chat messages in place of events.
    #[serde(default)]
    pub chat: bool,
    /// Send events in one of Harbor's formats, which have only `push` and `delete`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<HarborFormat>,
    /// Some of `push`, `delete`, `finding`, `blocked`, `quota`, `retention` and `settings`; empty for all.
    #[serde(default)]
    pub events: Vec<String>,
}

/// The payload formats of Harbor's webhooks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum HarborFormat {
    /// Events like `PUSH_ARTIFACT`.
    #[default]
    Default,
    /// Events like `harbor.artifact.pushed`.
    CloudEvents,
}

impl HarborFormat {
    /// The events that these formats have.
    pub const EVENTS: [&str; 2] = ["push", "delete"];
}

/// Changes a webhook. It keeps what the request leaves out, and the events that it has not delivered yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct EditWebhook {
    /// Name of the namespace.
    pub namespace: String,
    /// Name of the webhook.
    pub name: String,
    /// New address of the receiver. For another host, a webhook with an `Authorization` header also needs `authorization`.
    pub url: Option<Password>,
    /// New value of the header `Authorization`; empty to remove it.
    pub authorization: Option<Password>,
    /// New payload format.
    pub format: Option<WebhookFormat>,
    /// All its events from now on; empty for all that its format has.
    pub events: Option<Vec<String>>,
    /// The `version` that the caller has read. If the webhook has changed since, the request is refused with the difference.
    pub replaces: Option<String>,
}

/// The payload formats of a webhook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum WebhookFormat {
    /// Notifications in the format of registry:2.
    #[default]
    Events,
    /// Chat messages.
    Chat,
    /// Harbor's default format.
    Harbor,
    /// Harbor's CloudEvents format.
    CloudEvents,
}

impl WebhookFormat {
    /// The format that these two fields of [`AddWebhook`] or [`Webhook`] select.
    pub fn of(chat: bool, harbor_format: Option<HarborFormat>) -> Self {
        match harbor_format {
            Some(HarborFormat::Default) => Self::Harbor,
            Some(HarborFormat::CloudEvents) => Self::CloudEvents,
            None if chat => Self::Chat,
            None => Self::Events,
        }
    }

    /// `None` unless it is one of Harbor's.
    pub fn harbor(self) -> Option<HarborFormat> {
        match self {
            Self::Events | Self::Chat => None,
            Self::Harbor => Some(HarborFormat::Default),
            Self::CloudEvents => Some(HarborFormat::CloudEvents),
        }
    }

    /// Its name for people.
    pub fn title(self) -> &'static str {
        match self {
            Self::Events => "JSON events",
            Self::Chat => "Chat message",
            Self::Harbor => "Harbor",
            Self::CloudEvents => "Harbor (CloudEvents)",
        }
    }
}

/// Deletes a webhook.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteWebhook {
    /// Name of the namespace.
    pub namespace: String,
    /// Name of the webhook.
    pub name: String,
}

/// Makes the caller responsible for a webhook. That resumes one which is paused because the user who added it has lost their access.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfirmWebhook {
    /// Name of the namespace.
    pub namespace: String,
    /// Name of the webhook.
    pub name: String,
}

/// Sends a test message to a webhook.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TestWebhook {
    /// Name of the namespace.
    pub namespace: String,
    /// Name of the webhook.
    pub name: String,
}

/// A webhook of a namespace.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Webhook {
    /// Name of the webhook.
    pub name: String,
    /// Scheme, host and port of its receiver.
    pub origin: String,
    /// An opaque value that changes with its URL, its `Authorization` header, its format and its events.
    #[serde(default)]
    pub version: String,
    /// True if it sends an `Authorization` header.
    #[serde(default)]
    pub has_authorization: bool,
    /// The user who last added it, confirmed it or changed its URL.
    pub added_by: String,
    /// True if that user has lost their access. It then sends nothing until an owner confirms it.
    #[serde(default)]
    pub paused: bool,
    /// True if it sends chat messages.
    pub chat: bool,
    /// Set if it sends the events of Harbor.
    #[serde(default)]
    pub harbor_format: Option<HarborFormat>,
    /// The events that it gets; empty for all.
    pub events: Vec<String>,
    /// The reason why it cannot send.
    pub problem: Option<String>,
    /// Its last attempts, the newest first.
    pub deliveries: Vec<Delivery>,
}

/// An attempt to send an event.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Delivery {
    /// Its time.
    pub at: Time,
    /// The event, in words.
    pub event: String,
    /// True if the receiver has accepted it.
    pub accepted: bool,
    /// The status of the response, or the cause of the failure.
    pub result: String,
}
