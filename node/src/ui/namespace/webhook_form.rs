//! The form that adds or edits a webhook. It is shown from, and read into, one value, so no field can be left out on the way.

use crate::ui::form_id;
use flotilla_proto::admin::{
    access::Password,
    namespaces::{AddWebhook, EVENTS, EditWebhook, HarborFormat, Webhook, WebhookFormat},
};
use maud::{Markup, html};

/// Each format with its value in the form.
const FORMATS: [(WebhookFormat, &str); 4] = [
    (WebhookFormat::Events, "events"),
    (WebhookFormat::Chat, "chat"),
    (WebhookFormat::Harbor, "harbor"),
    (WebhookFormat::CloudEvents, "cloudevents"),
];

pub(crate) struct WebhookForm {
    /// The version of the webhook that is edited; `None` for a new one.
    replaces: Option<String>,
    name: String,
    url: String,
    /// It is not shown again after a refusal.
    authorization: String,
    removes_authorization: bool,
    format: WebhookFormat,
    events: Vec<String>,
}

impl Default for WebhookForm {
    fn default() -> Self {
        Self::read(|_| String::new(), EVENTS.iter().map(ToString::to_string).collect())
    }
}

impl WebhookForm {
    /// The values of the field `action`.
    pub(crate) const ADD: &str = "add-webhook";
    pub(crate) const EDIT: &str = "edit-webhook";

    pub(crate) fn read(field: impl Fn(&str) -> String, events: Vec<String>) -> Self {
        let chosen = FORMATS.into_iter().find(|(_, value)| *value == field("format"));
        Self {
            replaces: (field("action") == Self::EDIT).then(|| field("replaces")),
            name: field("name"),
            url: field("url"),
            authorization: field("authorization"),
            removes_authorization: !field("remove_authorization").is_empty(),
            format: chosen.map(|(format, _)| format).unwrap_or_default(),
            events,
        }
    }

    /// The form with the present settings of a webhook, except for its secrets.
    pub(crate) fn editing(webhook: &Webhook) -> Self {
        let blank = Self::default();
        Self {
            replaces: Some(webhook.version.clone()),
            name: webhook.name.clone(),
            format: WebhookFormat::of(webhook.chat, webhook.harbor_format),
            events: if webhook.events.is_empty() { blank.events.clone() } else { webhook.events.clone() },
            ..blank
        }
    }

    /// Lets the next submit replace the present version. For a page that tells the user how that differs.
    pub(crate) fn rebase(&mut self, all: &[Webhook]) {
        if let Some(webhook) = self.edited(all) {
            self.replaces = Some(webhook.version.clone());
        }
    }

    /// `None` for a new webhook. The draft for one that was deleted meanwhile is shown as a new one, too.
    fn edited<'a>(&self, all: &'a [Webhook]) -> Option<&'a Webhook> {
        all.iter().find(|webhook| self.replaces.is_some() && webhook.name == self.name)
    }

    /// Fails with the mistake.
    pub(crate) fn addition(self, namespace: String) -> Result<AddWebhook, &'static str> {
        let Self { name, url, authorization, format, events, replaces: _, removes_authorization: _ } = self;
        Ok(AddWebhook {
            namespace,
            name,
            url: Password(url),
            authorization: Some(Password(authorization)),
            chat: format == WebhookFormat::Chat,
            format: format.harbor(),
            events: supported_events(format, events)?,
        })
    }

    /// Fails with the mistake.
    pub(crate) fn edit(self, namespace: String) -> Result<EditWebhook, &'static str> {
        let Self { replaces, name, url, authorization, removes_authorization, format, events } = self;
        if removes_authorization && !authorization.is_empty() {
            return Err("either enter an “Authorization header” or select “Remove the Authorization header”");
        }

        let changes_authorization = removes_authorization || !authorization.is_empty();
        Ok(EditWebhook {
            namespace,
            name,
            url: (!url.is_empty()).then_some(Password(url)),
            authorization: changes_authorization.then_some(Password(authorization)),
            format: Some(format),
            events: Some(supported_events(format, events)?),
            replaces,
        })
    }

    /// `page` is the full path that gets the form, and `hosts` are those that the policy allows.
    pub(super) fn write(&self, page: &str, hosts: &[String], all: &[Webhook]) -> Markup {
        let Self { replaces, name, url, authorization, removes_authorization, format, events } = self;
        let edited = self.edited(all);
        let has_authorization = edited.is_some_and(|webhook| webhook.has_authorization);
        html! {
            form.card id="webhook" method="post" action=(page) {
                (form_id::field())
                h2 { @if edited.is_some() { "Edit " (name) } @else { "New webhook" } }
                div.text {
                    @if edited.is_some() {
                        input type="hidden" name="action" value=(Self::EDIT);
                        input type="hidden" name="name" value=(name);
                        input type="hidden" name="replaces" value=[replaces];
                    } @else {
                        input type="hidden" name="action" value=(Self::ADD);
                        label { "Name" input type="text" name="name" value=(name) spellcheck="false" required; }
                    }
                    label {
                        "URL"
                        input type="text" name="url" value=(url) autocomplete="off" spellcheck="false" required[edited.is_none()];
                        small {
                            @if let Some(webhook) = edited {
                                "Leave empty to keep the current URL at " (webhook.origin) "."
                            } @else {
                                "The URL is hidden after saving."
                            }
                            " Allowed hosts: " (hosts.join(", "))
                        }
                    }
                    label {
                        "Authorization header"
                        input type="password" name="authorization" autocomplete="new-password";
                        small {
                            @if !authorization.is_empty() {
                                "Enter it again."
                            } @else if has_authorization {
                                "Leave empty to keep the current header."
                            } @else {
                                "Optional."
                            }
                        }
                    }
                    @if has_authorization { label {
                        input type="checkbox" name="remove_authorization" checked[*removes_authorization];
                        " Remove the Authorization header"
                    } }
                    label {
                        "Payload format"
                        select name="format" {
                            @for (one, value) in FORMATS { option value=(value) selected[one == *format] { (one.title()) } }
                        }
                        small { "Use the Harbor format for Argo CD Image Updater, Flux, Kargo or Keel. It supports only push and delete events." }
                    }
                    fieldset.links {
                        legend { "Events" }
                        @for event in EVENTS { label {
                            input type="checkbox" name="event" value=(event) checked[events.iter().any(|own| own == event)];
                            " " (event)
                        } }
                    }
                    @if edited.is_some() {
                        div.buttons { a.btn href=(page) { "Cancel" } button.btn.main { "Save" } }
                    } @else {
                        button.btn.main { "Add" }
                    }
                }
            }
        }
    }
}

/// The form begins with all events selected, so those that Harbor's formats lack are dropped.
fn supported_events(format: WebhookFormat, mut events: Vec<String>) -> Result<Vec<String>, &'static str> {
    if events.is_empty() {
        return Err("select at least one event");
    }

    events.retain(|event| format.harbor().is_none() || HarborFormat::EVENTS.contains(&event.as_str()));
    if events.is_empty() {
        return Err("select push or delete: the Harbor formats support no other events");
    }
    Ok(events)
}
