//! Parts of a page that are filled in after its template has run.
//!
//! Templates get only their answer and a [`Frame`](super::Frame). That is a released struct which callers build, so it can get no
//! further fields. A template marks a slot with a comment instead. No user can write one, because all their texts are escaped.

use crate::trust::report::is_link;
use maud::{Markup, PreEscaped, html};

/// The contacts of the namespace and of the registry.
pub(super) const CONTACT: PreEscaped<&str> = PreEscaped("<!--contact-->");

/// The content of the slots for one request.
#[derive(Default)]
pub(crate) struct Slots {
    pub(crate) contact_of_namespace: Option<String>,
    pub(crate) contact_of_registry: Option<String>,
}

impl Slots {
    pub(crate) fn fill(&self, page: &str) -> String {
        let contacts = html! {
            @if let Some(contact) = &self.contact_of_namespace { span.contact { "Contact of this namespace: " (address(contact)) } }
            @if let Some(contact) = &self.contact_of_registry { span.contact { "Contact of the registry: " (address(contact)) } }
        };
        page.replace(CONTACT.0, &contacts.0)
    }
}

/// A contact, as a link if it is a URL.
pub(super) fn address(contact: &str) -> Markup {
    html! { @if is_link(contact) { a href=(contact) rel="noreferrer nofollow" { (contact) } } @else { (contact) } }
}
