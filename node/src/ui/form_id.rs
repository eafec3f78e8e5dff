//! The random id that each form carries, so that a second submit of the same form can be told from a new one, and the
//! pages for a form that has not acted.

use super::{Frame, words::sentence};
use maud::{Markup, html};
use uuid::Uuid;

/// Name of the field.
pub(crate) const FIELD: &str = "form_id";

/// A hidden field with a new id. Every form that changes something has one.
pub(super) fn field() -> Markup {
    html! { input type="hidden" name=(FIELD) value=(Uuid::new_v4()); }
}

/// The answer to a second submit.
pub(crate) fn already_sent(frame: &Frame) -> Markup {
    const TITLE: &str = "This form was already sent";
    let content = html! {
        div.card.question {
            h1 { (TITLE) }
            p { "Nothing was changed this time. The first request may or may not have succeeded, so go back to the page and check." }
            p.soft {
                "If it created a password or secret that you did not see, create another one: reset the password, "
                "rotate the secret, or revoke the login and create a new one."
            }
            p { a href=(frame.path(&frame.here)) { "Back to the page" } }
        }
    };
    frame.page(TITLE, &content)
}

/// Holds the `fields` of a form, with its unspent id, while the user signs in. That happens in another tab, because the way through
/// an identity provider cannot carry them.
pub(crate) fn send_again(frame: &Frame, reason: &str, action: &str, fields: &[(String, String)]) -> Markup {
    const TITLE: &str = "Sign in to continue";
    let content = html! {
        form.card.question method="post" action=(frame.path(action)) {
            h1 { (TITLE) }
            p.note.warn role="alert" { (sentence(reason)) " Nothing was changed." }
            p { "This page keeps what you entered. Sign in, return to this tab, and send the form again." }
            @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
            div.buttons {
                a.btn.main href=(frame.sign_in()) target="_blank" { "Sign in (opens a new tab)" }
                button.btn { "Send again" }
            }
        }
    };
    frame.page(TITLE, &content)
}
