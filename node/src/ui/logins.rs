//! Pages about a person's own logins.

use super::{
    Frame, confirmation,
    frame::command,
    words::{ago, duration, until},
};
use crate::ui::form_id;
use flotilla_client::words::shell_word;
use flotilla_proto::admin::access::{Login, LoginKind, Logins};
use maud::{Markup, html};
use std::time::Duration;

/// Path of the list, after `/ui/`.
pub(crate) const PATH: &str = "-/logins";

/// The reader's logins and groups. `own` is the id of the login that this page is read with.
pub(crate) fn page(frame: &Frame, list: &Logins, groups: &[String], own: Option<&str>) -> Markup {
    let content = html! {
        div.head { div { h1 { "Your logins" } p.facts { "Each login has your permissions. Revoke any that you no longer need." } } }
        div.two {
            ul.card.plain { @for login in &list.logins { (row(frame, login, own == Some(&login.id))) } }
            div.stack {
                form.card method="post" action=(frame.path(PATH)) {
                    (form_id::field())
                    h2 { "CLI login" }
                    div.text {
                        p { "Generate a login command for docker, podman or skopeo. No password is required." }
                        button.btn.main { "New login" }
                    }
                }
                @if frame.manages && frame.has_api {
                    form.card method="post" action=(frame.path(PATH)) {
                        (form_id::field())
                        h2 { "API access" }
                        div.text {
                            p { "Generate a password that scripts can use to manage your robot accounts. It expires in one hour." }
                            button.btn name="for" value="api" { "Generate API password" }
                        }
                    }
                }
                section.card {
                    h2 { "Your groups" }
                    div.text {
                        @if groups.is_empty() { p { "You are not a member of any group." } }
                        p { @for group in groups { code { (group) } br; } }
                    }
                }
            }
        }
    };
    frame.page("Your logins", &content)
}

fn row(frame: &Frame, login: &Login, is_own: bool) -> Markup {
    let (kind, id) = (if login.kind == LoginKind::Page { "Web UI" } else { "Client" }, &login.id[..8]);
    html! { li {
        div {
            b { (kind) } " " code { (id) } @if is_own { " " span.tag { "this browser" } }
            small { "created " (ago(login.began)) "; expires in " (until(login.expires)) }
        }
        @if !is_own {
            form method="post" action=(frame.path(&format!("{PATH}/end"))) {
                (form_id::field())
                input type="hidden" name="id" value=(login.id);
                (confirmation::button("Revoke", &format!("Revoke the login {id}?"), "Any client that uses it must log in again."))
            }
        }
    } }
}

/// Shows the secret of a new login, for the only time.
pub(crate) fn secret(frame: &Frame, name: &str, secret: &str, life: Duration) -> Markup {
    // The secret alone says whose login it is. A client would take a colon in the name for its end.
    let user = name.split_once(':').map(|(_, user)| user).filter(|user| !user.contains(':') && !user.starts_with('-'));
    let user = shell_word(user.unwrap_or("user"));
    let content = html! {
        div.card.question {
            h1 { "Your new login" }
            p.note.warn { "Copy and run this command now. It will not be shown again." }
            (command(&format!("echo {secret} | docker login -u {user} --password-stdin {}", shell_word(&frame.host))))
            p.soft {
                "podman, skopeo and flotillactl accept the same arguments. The login expires in " (duration(life.as_secs() * 1_000)) "."
            }
            p { a href=(frame.path(PATH)) { "Back to logins" } }
        }
    };
    frame.page("Your new login", &content)
}

/// The same for a login for the API.
pub(crate) fn api_secret(frame: &Frame, secret: &str, life: Duration) -> Markup {
    let content = html! {
        div.card.question {
            h1 { "Your API password" }
            p.note.warn { "Copy this password now. It will not be shown again." }
            (command(secret))
            p.soft { "Use it with any username. It expires in " (duration(life.as_secs() * 1_000)) "." }
            p { a href=(frame.path(PATH)) { "Back to logins" } }
        }
    };
    frame.page("Your API password", &content)
}
