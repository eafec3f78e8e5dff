//! The form for a new webhook. It is shown from, and read into, one value, so no field can be left out on the way.

use crate::ui::form_id;
use flotilla_proto::admin::{
    access::Password,
    namespaces::{AddWebhook, EVENTS, HarborFormat},
};
use maud::{Markup, html};

/// Each format with its value in the form, and its label.
const FORMATS: [(Format, &str, &str); 4] = [
    (Format::Events, "events", "JSON events"),
    (Format::Chat, "chat", "Chat message"),
    (Format::Harbor(HarborFormat::Default), "harbor", "Harbor"),
    (Format::Harbor(HarborFormat::CloudEvents), "cloudevents", "Harbor (CloudEvents)"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Events,
    Chat,
    Harbor(HarborFormat),
}

pub(crate) struct WebhookForm {
    name: String,
    url: String,
    /// It is not shown again after a refusal.
    authorization: String,
    format: Format,
    events: Vec<String>,
}

impl Default for WebhookForm {
    fn default() -> Self {
        Self::read(|_| String::new(), EVENTS.iter().map(ToString::to_string).collect())
    }
}

impl WebhookForm {
    /// The value of the field `action`.
    pub(crate) const ACTION: &str = "add-webhook";

    pub(crate) fn read(field: impl Fn(&str) -> String, events: Vec<String>) -> Self {
        let chosen = FORMATS.into_iter().find(|(_, value, _)| *value == field("format"));
        let format = chosen.map_or(Format::Events, |(format, ..)| format);
        Self { name: field("name"), url: field("url"), authorization: field("authorization"), format, events }
    }

    /// Fails with the mistake.
    pub(crate) fn request(self, namespace: String) -> Result<AddWebhook, &'static str> {
        let Self { name, url, authorization, format, mut events } = self;
        if events.is_empty() {
            return Err("select at least one event");
        }

        // The form begins with all events selected, so those that Harbor's formats lack are dropped.
        let harbor_format = if let Format::Harbor(format) = format { Some(format) } else { None };
        events.retain(|event| harbor_format.is_none() || HarborFormat::EVENTS.contains(&event.as_str()));
        if events.is_empty() {
            return Err("select push or delete: the Harbor formats support no other events");
        }

        let (url, authorization) = (Password(url), Some(Password(authorization)));
        Ok(AddWebhook {
            namespace,
            name,
            url,
            authorization,
            chat: format == Format::Chat,
            format: harbor_format,
            events,
        })
    }

    /// `page` is the full path that gets the form, and `hosts` are those that the policy allows.
    pub(super) fn write(&self, page: &str, hosts: &[String]) -> Markup {
        let Self { name, url, authorization, format, events } = self;
        html! {
            form.card id="webhook" method="post" action=(page) {
                (form_id::field())
                h2 { "New webhook" }
                div.text {
                    input type="hidden" name="action" value=(Self::ACTION);
                    label { "Name" input type="text" name="name" value=(name) spellcheck="false" required; }
                    label {
                        "URL"
                        input type="text" name="url" value=(url) autocomplete="off" spellcheck="false" required;
                        small { "The URL is hidden after saving. Allowed hosts: " (hosts.join(", ")) }
                    }
                    label {
                        "Authorization header"
                        input type="password" name="authorization" autocomplete="new-password";
                        small { @if authorization.is_empty() { "Optional." } @else { "Enter it again." } }
                    }
                    label {
                        "Payload format"
                        select name="format" {
                            @for (one, value, label) in FORMATS { option value=(value) selected[one == *format] { (label) } }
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
                    button.btn.main { "Add" }
                }
            }
        }
    }
}
