//! Pages about robots.

mod forms;

pub(crate) use forms::{PermissionsForm, RobotForm};

use super::{
    Frame, confirmation,
    frame::{alert, command},
    namespace::Tab,
    words::{ago, sentence, until},
};
use crate::ui::form_id;
use flotilla_client::words::shell_word;
use flotilla_proto::admin::access::{Credentials, OVERLAP, Robot, Robots};
use maud::{Markup, html};

/// Path of the list, after `/ui/`.
pub(crate) const PATH: &str = "-/robots";
/// Number of warnings about expiring secrets that a page shows.
const WARNINGS_MAX: usize = 10;

/// The reader's robots, and the form for a new one. `typed` and `failure` are from the last attempt, and `expiring` has the
/// warnings about secrets.
pub(crate) fn page(
    frame: &Frame,
    list: &Robots,
    managed: &[String],
    typed: &RobotForm,
    failure: Option<&str>,
    expiring: &[String],
) -> Markup {
    let content = html! {
        div.head { div { h1 { "Robot accounts" } p.facts { "Use robot accounts for CI jobs and other automation." @if !managed.is_empty() { " A robot account that you create never has more permissions than your team." } } } }
        (alert(frame, failure))
        (expiry_warnings(frame, expiring))
        div.two {
            ul.card.plain {
                @for robot in &list.robots { (row(frame, robot, None)) }
                @if list.robots.is_empty() { li { "Your repositories have no robot accounts yet." } }
            }
            (typed.write(frame, managed))
        }
    };
    frame.page("Robot accounts", &content)
}

pub(super) fn expiry_warnings(frame: &Frame, warnings: &[String]) -> Markup {
    html! {
        @for warning in warnings.iter().take(WARNINGS_MAX) {
            p.note.warn { (sentence(warning)) " " a href=(frame.path(PATH)) { "Rotate its secret" } "." }
        }
        @if warnings.len() > WARNINGS_MAX { p.note.warn { (warnings.len() - WARNINGS_MAX) " more robot accounts need their secrets rotated." } }
    }
}

/// Path after `/ui/` of the robots of a namespace, or else of all the reader's robots.
fn list_path(namespace: Option<&str>) -> String {
    namespace.map_or_else(|| PATH.to_owned(), |name| Tab::Robots.path(name))
}

/// Confirms an edit whose patterns may be mistakes.
pub(crate) fn edited(frame: &Frame, name: &str, warnings: &[String]) -> Markup {
    let title = format!("Permissions saved for {name}");
    let content = html! {
        div.card.question {
            h1 { (title) }
            @for warning in warnings { p.note.warn { (super::sentences::message(frame, warning)) } }
            p { a href=(frame.path(PATH)) { "Back to robot accounts" } }
        }
    };
    frame.page(&title, &content)
}

/// `namespace` is set in the list of a namespace.
pub(super) fn row(frame: &Frame, robot: &Robot, namespace: Option<&str>) -> Markup {
    let full_name = robot.full_name();
    html! { li {
        div {
            b { (full_name) } @if robot.expired { " " span.tag.bad { "expired" } }
            @if robot.lost_permissions.is_some() { " " span.tag.bad { "permissions lost" } }
            @for entry in &robot.allow { small { code { (entry) } } }
            @if let Some(reason) = &robot.lost_permissions { small { (sentence(reason)) } }
            small { "created by " (robot.created_by.as_deref().unwrap_or("an operator")) ", " (ago(robot.created)) }
            @if let Some(user) = &robot.received_by { small { "secret issued to " (user) } }
            small {
                @if let Some(day) = &robot.last_used { "last used on " (day) } @else { "never used" }
                @if let Some(end) = robot.expires.filter(|_| !robot.expired) { "; expires in " (until(end)) }
                @if let Some(end) = robot.former_expires { "; previous secret expires in " (until(end)) }
            }
        }
        @if frame.manages {
            @let query = [("name", full_name.as_str()), ("namespace", namespace.unwrap_or_default())];
            a.btn href=(frame.query(&format!("{PATH}/edit"), &query)) aria-label={ "Edit: " (robot.name) } { "Edit" }
        }
        @for (action, text) in [("rotate", "Rotate secret"), ("delete", "Delete")].into_iter().filter(|_| frame.manages) {
            form method="post" action=(frame.path(&format!("{PATH}/{action}"))) {
                (form_id::field())
                button.btn.remove[action == "delete"] name="name" value=(full_name) aria-label={ (text) ": " (robot.name) } { (text) }
            }
        }
    } }
}

/// The answer to [`rotation`] that replaces only the newest secret.
pub(crate) const KEEP_PREVIOUS: &str = "keep-previous";

/// Asks how long the present secret is to work. While an earlier one still works, clients may use either, so no answer is preselected.
pub(crate) fn rotation(frame: &Frame, robot: &Robot) -> Markup {
    let name = &robot.full_name();
    let choices = html! {
        input type="hidden" name="replaces" value=(robot.secret_id);
        @let has_previous = robot.former_expires.is_some();
        @if let Some(end) = robot.former_expires {
            label.choice {
                input type="radio" name="overlap" value=(KEEP_PREVIOUS) required;
                span { "Revoke the current secret, and keep the previous one" }
                small { "Use this if you did not see the result of the last rotation. The previous secret expires in " (until(end)) "." }
            }
        }
        label.choice {
            input type="radio" name="overlap" value=(OVERLAP) checked[!has_previous];
            span { "Keep the current secret valid for one more day" }
            small { "Gives you time to update all clients." @if has_previous { " Revokes the previous secret immediately." } }
        }
        label.choice {
            input type="radio" name="overlap" value="0";
            span { "Revoke the current secret immediately" }
            small { "Use this if the secret has leaked." @if has_previous { " Also revokes the previous secret." } }
        }
    };
    question(frame, &format!("Rotate the secret for {name}?"), ("rotate", "Rotate secret"), name, &choices)
}

/// Asks before a robot is deleted.
pub(crate) fn deletion(frame: &Frame, name: &str) -> Markup {
    let effect = html! {
        p { "Its secret and tokens are revoked immediately. This cannot be undone." }
        input type="hidden" name="sure" value="yes";
    };
    question(frame, &format!("Delete the robot account {name}?"), ("delete", "Delete"), name, &effect)
}

fn question(frame: &Frame, title: &str, (action, button): (&str, &str), name: &str, fields: &Markup) -> Markup {
    let content = html! {
        form.card.question method="post" action=(frame.path(&format!("{PATH}/{action}"))) {
            (form_id::field())
            h1 { (title) }
            input type="hidden" name="name" value=(name);
            (fields)
            (confirmation::buttons(&frame.path(PATH), button))
        }
    };
    frame.page(title, &content)
}

/// Shows a new secret, for the only time.
pub(crate) fn secret(frame: &Frame, credentials: &Credentials, warnings: &[String]) -> Markup {
    let Credentials { robot, secret, warning } = credentials;
    let title = format!("Secret for {}", robot.name);
    let content = html! {
        div.card.question {
            h1 { (title) }
            p.note.warn { "Copy this secret now. It will not be shown again." }
            (command(secret))
            p { "Use it as the password for:" }
            (command(&format!("docker login -u {} {}", shell_word(&robot.name), shell_word(&frame.host))))
            @if let Some(end) = robot.expires { p.soft { "The secret expires in " (until(end)) "." } }
            @for warning in warning.iter().chain(warnings) { p.note.warn { (super::sentences::message(frame, warning)) } }
            p { a href=(frame.path(PATH)) { "Back to robot accounts" } }
        }
    };
    frame.page(&title, &content)
}
