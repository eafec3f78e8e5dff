//! The page on which a local user chooses a password.

use super::Frame;
use crate::ui::form_id;
use maud::{Markup, html};

/// Its path after `/ui/`.
pub(crate) const PATH: &str = "-/password";

/// `failure` is the reason why the last attempt has failed.
pub(crate) fn form(frame: &Frame, user: &str, failure: Option<&str>) -> Markup {
    let content = html! {
        form.card.question method="post" action=(frame.query(PATH, &[("next", &frame.here)])) {
            (form_id::field())
            h1 { "Choose a new password" }
            @if let Some(failure) = failure { p.note.bad role="alert" { (failure) } }
            label {
                "Username"
                input type="text" name="user" value=(user) autocomplete="username" autocapitalize="none" spellcheck="false" required;
            }
            label {
                "Current or initial password"
                input type="password" name="password" autocomplete="current-password" required autofocus[!user.is_empty()];
            }
            label {
                "New password"
                input type="password" name="new_password" autocomplete="new-password" minlength="8" required;
                small { "At least 8 characters." }
            }
            label { "Confirm new password" input type="password" name="repeated" autocomplete="new-password" required; }
            button.btn.main { "Change password" }
            p.soft { "This signs you out everywhere else. Run " code { "docker login " (frame.host) } " again afterwards." }
        }
    };
    frame.page("Choose a new password", &content)
}
