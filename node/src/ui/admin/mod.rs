//! The pages from which an admin runs the registry. Auditors see them without their forms.

mod accounts;
mod ownership;
mod policy;
mod remotes;
mod running;
mod services;
mod storage;
mod users;

pub(crate) use policy::Draft;
pub(crate) use remotes::Remotes;
pub(crate) use services::EventSearch;

use super::{
    Frame,
    frame::{alert, tab},
    sentences,
    words::sentence,
};
use crate::ui::form_id;
use maud::{Markup, html};
use std::collections::HashMap;

/// Start of their paths after `/ui/`.
pub(super) const PATH: &str = "-/admin";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Accounts,
    Users,
    Policy,
    Cache,
    Replication,
    Storage,
    Collection,
    Running,
    Events,
    Git,
    /// The owners and the quota of one namespace. The table of namespaces leads there, and no tab.
    Ownership,
}

/// Each section with the end of its path, and its title.
const SECTIONS: [(Section, &str, &str); 11] = [
    (Section::Accounts, "accounts", "Accounts"),
    (Section::Users, "users", "Local users"),
    (Section::Policy, "policy", "Policy"),
    (Section::Cache, "cache", "Cache"),
    (Section::Replication, "replication", "Replication"),
    (Section::Storage, "storage", "Storage"),
    (Section::Collection, "collection", "Garbage collection"),
    (Section::Running, "running", "Running images"),
    (Section::Events, "events", "Events"),
    (Section::Git, "git", "Git"),
    (Section::Ownership, "ownership", "Ownership"),
];

impl Section {
    /// An empty name means the first one.
    pub(crate) fn named(name: &str) -> Option<Self> {
        SECTIONS.into_iter().find(|(_, path, _)| name.is_empty() || *path == name).map(|(section, ..)| section)
    }

    pub(crate) fn path(self) -> String {
        format!("{PATH}/{}", SECTIONS[self as usize].1)
    }
}

/// One of these pages.
pub(crate) struct AdminPage<'a> {
    pub(crate) frame: &'a Frame,
    pub(crate) section: Section,
    /// False for an auditor.
    pub(crate) edits: bool,
    /// True if the request was meant to change something.
    pub(crate) is_change: bool,
    /// The reason why the request has failed.
    pub(crate) failure: Option<&'a str>,
    /// The fields of the request, so that a refused form keeps its input.
    pub(crate) sent: HashMap<String, String>,
}

impl AdminPage<'_> {
    fn write(&self, title: &str, about: &str, content: &Markup) -> Markup {
        let tabs = SECTIONS.into_iter().filter(|(section, ..)| *section != Section::Ownership);
        let content = html! {
            div.head { div { h1 { (title) } p.facts { (about) } } }
            nav.tabs aria-label="Administration" {
                @for (section, _, text) in tabs { (tab(text, &self.frame.path(&section.path()), section == self.section)) }
            }
            @if self.is_change {
                (alert(self.frame, self.failure))
            } @else if let Some(failure) = self.failure {
                p.note.bad role="alert" { (sentences::message(self.frame, &sentence(failure))) }
            }
            div.stack { (content) }
        };
        self.frame.page(title, &content)
    }

    fn typed(&self, field: &str) -> &str {
        self.sent.get(field).map_or("", String::as_str)
    }

    /// The same page for a form that shows the sent fields only if it was the one that sent them.
    fn for_action(&self, action: &str) -> Self {
        let sent = if self.typed("action") == action { self.sent.clone() } else { HashMap::new() };
        Self { sent, ..*self }
    }

    fn checkbox(&self, field: &str) -> Markup {
        html! { input type="checkbox" name=(field) checked[!self.typed(field).is_empty()]; }
    }

    /// The path of this page, with a query.
    fn link(&self, query: &[(&str, &str)]) -> String {
        self.frame.query(&self.section.path(), query)
    }

    /// A form that changes something, with its hidden fields.
    fn form(&self, class: &str, hidden: &[(&str, &str)], content: &Markup) -> Markup {
        html! { @if self.edits {
            form class=(class) method="post" action=(self.link(&[])) {
                (form_id::field())
                @for (name, value) in hidden { input type="hidden" name=(name) value=(value); }
                (content)
            }
        } }
    }
}
