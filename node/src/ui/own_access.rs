//! The page with the reader's own groups and rights.

use super::{Frame, frame::contact_link, words::number};
use flotilla_client::text::visible;
use flotilla_proto::admin::own_access::OwnAccess;
use maud::{Markup, html};

/// Its path after `/ui/`.
pub(crate) const PATH: &str = "-/me";

/// `has_password` is true for a local user.
pub(crate) fn page(frame: &Frame, access: &OwnAccess, has_password: bool) -> Markup {
    let content = html! {
        div.head { div {
            h1 { "Your access" }
            p.facts {
                @if let Some(name) = &access.name { "Access rules identify you as " b { (visible(name)) } "." } @else { "You are not signed in." }
                @if let Some(role) = &access.role { " You are an " b { (role) } " of the registry." }
            }
        }
            @if let Some(name) = access.name.as_deref().filter(|_| has_password) {
                a.btn href=(frame.query(super::password::PATH, &[("user", name)])) { "Change password" }
            }
        }
        div.two {
            section.card { h2 { "Permissions" } ul.plain {
                @for entry in &access.rights { li { div {
                    code { (entry.repositories) } @for right in &entry.rights { " " span.tag { (right) } }
                    small { "Granted by " (visible(&entry.source)) }
                    @if let Some(contact) = &entry.contact { small { "Contact: " (contact_link(contact)) } }
                } } }
                @if access.rights.is_empty() { li { "You do not have access to any repository." } }
                @if access.more > 0 { li.soft { "and " (number(access.more as u64)) " more" } }
            } }
            section.card { h2 { "Groups" } ul.plain {
                @for group in &access.groups { li { "@" (visible(group)) } }
                @if access.groups.is_empty() { li { "You are not a member of any group." } }
            } }
        }
    };
    frame.page("Your access", &content)
}
