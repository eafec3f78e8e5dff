//! The pages of a namespace. `sections` describes the forms for the lists of its document, and `form` turns what was typed into
//! the next document. `records` shows all that is not in the document, and `table` lists the namespaces.

mod form;
mod presets;
mod records;
mod rename_form;
mod sections;
pub(crate) mod table;
pub(super) mod tag_list;
mod webhook_form;

pub(crate) use form::{Form, preview};
pub(crate) use rename_form::RenameForm;
pub(crate) use webhook_form::WebhookForm;

use super::{
    Frame,
    admin::Section,
    frame::{alert, quota_warning, tab},
    words::{ago, quota_size, usage_size},
};
use crate::ui::form_id;
use crate::ui::words::managed_notice;
use flotilla_proto::admin::{
    access::Robot,
    accounts::AccessList,
    namespaces::{Activity, GetActivity, Settings, Webhook},
    retention::{DeletedRepository, Retention},
};
use maud::{Markup, html};

/// Path of the list, after `/ui/`.
pub(crate) const PATH: &str = "-/namespaces";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tab {
    Members,
    Visibility,
    Robots,
    Retention,
    Immutable,
    Trust,
    Webhooks,
    Activity,
}

/// Each tab with the end of its path, and its title.
const TABS: [(Tab, &str, &str); 8] = [
    (Tab::Members, "members", "Members"),
    (Tab::Visibility, "visibility", "Visibility"),
    (Tab::Robots, "robots", "Robots"),
    (Tab::Retention, "retention", "Retention"),
    (Tab::Immutable, "immutable", "Immutable tags"),
    (Tab::Trust, "trust", "Trust"),
    (Tab::Webhooks, "webhooks", "Webhooks"),
    (Tab::Activity, "activity", "Activity"),
];

impl Tab {
    pub(crate) fn named(name: &str) -> Option<Self> {
        TABS.into_iter().find(|(_, path, _)| name.is_empty() || *path == name).map(|(tab, ..)| tab)
    }

    pub(crate) fn path(self, namespace: &str) -> String {
        format!("{PATH}/{namespace}/{}", TABS[self as usize].1)
    }
}

/// In the forms of a namespace, a name or pattern without a slash is relative to it.
pub(super) fn full_pattern(namespace: &str, typed: &str) -> String {
    if typed.contains('/') { typed.to_owned() } else { format!("{namespace}/{typed}") }
}

/// The page of a name that is not in use. `may_create` is true for an admin.
pub(crate) fn missing(frame: &Frame, settings: &Settings, may_create: bool) -> Markup {
    let name = &settings.namespace;
    let content = html! {
        div.card.question {
            h1 { "No such namespace" }
            p { "No namespace is named " b { (name) } ": it has no repositories, settings, robot accounts or webhooks." }
            @if let Some(new) = &settings.renamed_to { p { "It was renamed to " a href=(frame.path(&Tab::Members.path(new))) { (new) } "." } }
            div.buttons {
                a.btn href=(frame.path(PATH)) { "All namespaces" }
                @if may_create && settings.renamed_to.is_none() {
                    a.btn.main href={ (frame.query(PATH, &[("namespace", name)])) "#create" } { "Create " (name) }
                }
            }
        }
    };
    frame.page("No such namespace", &content)
}

/// What a tab shows beside the document.
pub(crate) enum Content {
    Nothing,
    Robots(Vec<Robot>),
    Removed(Retention, Vec<DeletedRepository>),
    Webhooks(Vec<Webhook>, WebhookForm),
    Members(AccessList),
    /// The same list, of which only the entries for everybody are shown.
    OpenedByPolicy(AccessList),
    Activity(GetActivity, Activity),
}

/// One tab of a namespace.
pub(crate) struct Page<'a> {
    pub(crate) frame: &'a Frame,
    pub(crate) settings: &'a Settings,
    pub(crate) tab: Tab,
    /// The form that could not be applied, or that edits an item.
    pub(crate) form: &'a Form,
    /// False for a reader who can change nothing.
    pub(crate) edits: bool,
    pub(crate) is_admin: bool,
}

impl Page<'_> {
    pub(crate) fn write(&self, content: &Content, failure: Option<&str>) -> Markup {
        let Self { frame, settings, .. } = self;
        let name = &settings.namespace;
        let title = format!("Settings for {name}");
        let has_forms = self.edits && sections::ALL.iter().any(|section| section.tab == self.tab);
        let content = html! {
            div.head {
                div {
                    h1 { (title) }
                    p.facts {
                        "Storage used " b { (usage_size(settings.used, settings.quota)) }
                        @if let Some(quota) = settings.quota { " · Quota " b { (quota_size(quota)) } }
                        @if let Some(applied) = settings.applied { " · version " (settings.version) ", updated " (ago(applied)) }
                    }
                }
                a.btn href=(frame.path(&format!("{name}/"))) { "View repositories" }
            }
            nav.tabs aria-label="Settings" { @for (one, _, text) in TABS { (tab(text, &frame.path(&one.path(name)), one == self.tab)) } }
            (alert(frame, failure))
            @if let Some(suspension) = &settings.suspension { p.note.warn { (super::sentences::message(frame, suspension)) } }
            (managed_notice(settings.managed_in.as_deref()))
            (quota_warning(settings.used, settings.quota))
            @if has_forms && settings.text.lines().any(|line| line.trim_start().starts_with('#') || line.contains(" # ")) {
                p.note.warn { "These settings were applied from a file with comments. Saving changes here removes the comments." }
            }
            div.stack {
                @for section in sections::ALL.iter().filter(|section| section.tab == self.tab) { (self.section(section)) }
                @match content {
                    Content::Nothing => {}
                    Content::Robots(robots) => (self.robots(robots)),
                    Content::Removed(retention, deleted) => (self.removed(retention, deleted)),
                    Content::Webhooks(webhooks, form) => (self.webhooks(webhooks, form)),
                    Content::OpenedByPolicy(members) => (records::opened_by_policy(members)),
                    Content::Members(members) => (self.members(members)),
                    Content::Activity(filter, activity) => (self.activity(filter, activity)),
                }
                @if self.tab == Tab::Members && self.edits { (self.contact_form()) (self.administration()) }
            }
        };
        frame.page(&title, &content)
    }

    fn contact_form(&self) -> Markup {
        let was_refused = self.form.get("action") == "contact";
        let stored = self.settings.document["contact"].as_str().unwrap_or_default();
        html! {
            form.card id="contact" method="post" action=(self.path()) {
                (form_id::field())
                h2 { "Contact" }
                div.text {
                    input type="hidden" name="action" value="contact";
                    input type="hidden" name="version" value=(self.settings.version);
                    label {
                        "Email address, chat channel or URL"
                        input type="text" name="contact" value=(if was_refused { self.form.get("contact") } else { stored });
                        small { "Shown in error messages and in the web UI to everyone with pull access." }
                    }
                    div.buttons { button.btn { "Update contact" } }
                }
            }
        }
    }

    /// Points to the changes that only admins can make.
    fn administration(&self) -> Markup {
        let name = &self.settings.namespace;
        html! {
            section.card {
                h2 { "Name, owners and quota" }
                div.text {
                    p { "Only an admin can rename, transfer or delete this namespace, or change its quota." }
                    @if self.is_admin { div.buttons {
                        a.btn href=(self.frame.path(&RenameForm::path(name))) { "Rename" }
                        a.btn href=(self.frame.query(&Section::Ownership.path(), &[("namespace", name)])) { "Manage" }
                    } }
                }
            }
        }
    }

    fn path(&self) -> String {
        self.frame.path(&self.tab.path(&self.settings.namespace))
    }

    /// A form that is only a button. `about` names its row for screen readers.
    fn button(&self, text: &str, about: &str, fields: &[(&str, &str)]) -> Markup {
        self.form_with(fields, &html! { button.btn aria-label={ (text) ": " (about) } { (text) } })
    }

    /// A form that consists of hidden fields and a button.
    fn form_with(&self, fields: &[(&str, &str)], button: &Markup) -> Markup {
        html! {
            @if self.edits {
                form method="post" action=(self.path()) {
                    (form_id::field())
                    @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
                    (button)
                }
            }
        }
    }
}
