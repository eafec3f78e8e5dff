//! Pages about robots.

use super::{
    Frame, confirmation,
    frame::command,
    words::{ago, sentence, until},
};
use crate::ui::form_id;
use flotilla_client::words::shell_word;
use flotilla_proto::admin::access::{CreateRobot, Credentials, LIFE, OVERLAP, Robot, Robots};
use maud::{Markup, html};

/// Path of the list, after `/ui/`.
pub(crate) const PATH: &str = "-/robots";
/// Number of managed patterns that the form names.
const PATTERNS_MAX: usize = 10;
/// The rights in the form. Only admins are offered more than the first few.
const RIGHTS: [&str; 5] = ["pull", "push", "delete", "scan", "report"];
const RIGHTS_OF_TEAMS: usize = 3;
/// Number of warnings about expiring secrets that a page shows.
const WARNINGS_MAX: usize = 10;

/// The reader's robots, and the form for a new one. `typed` and `failure` are from the last attempt, and `expiring` has the
/// warnings about secrets.
pub(crate) fn page(
    frame: &Frame,
    list: &Robots,
    managed: &[String],
    typed: &CreateRobot,
    failure: Option<&str>,
    expiring: &[String],
) -> Markup {
    let content = html! {
        div.head { div { h1 { "Robot accounts" } p.facts { "Use robot accounts for CI jobs and other automation." @if !managed.is_empty() { " A robot account that you create never has more permissions than your team." } } } }
        @if let Some(failure) = failure { p.note.bad role="alert" { "The change failed: " (failure) "." } }
        (expiry_warnings(frame, expiring))
        div.two {
            ul.card.plain {
                @for robot in &list.robots { (row(frame, robot)) }
                @if list.robots.is_empty() { li { "Your repositories have no robot accounts yet." } }
            }
            (creation(frame, managed, typed))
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

pub(crate) fn edit_form(frame: &Frame, name: &str, allow: &[String], failure: Option<&str>) -> Markup {
    let title = format!("Permissions for {name}");
    let content = html! {
        form.card.question method="post" action=(frame.path(&format!("{PATH}/edit"))) {
            (form_id::field())
            h1 { (title) }
            @if let Some(failure) = failure { p.note.bad role="alert" { "The change failed: " (failure) "." } }
            input type="hidden" name="name" value=(name);
            label {
                "One entry per line"
                textarea name="allow" rows="6" spellcheck="false" required { (allow.join("\n")) }
                small { "For example, " code { "pay/**:pull,push" } " or " code { "base/**:pull" } ". The secret does not change." }
            }
            div.buttons { a.btn href=(frame.path(PATH)) { "Cancel" } button.btn.main { "Save" } }
        }
    };
    frame.page(&title, &content)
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

/// The form for a new robot. `managed` is empty for an admin.
pub(super) fn creation(frame: &Frame, managed: &[String], typed: &CreateRobot) -> Markup {
    // The first entry has the ticked rights. Entries with others come from the field for pulls.
    let entries: Vec<(&str, &str)> = typed.allow.iter().filter_map(|entry| entry.split_once(':')).collect();
    let ticked = entries.first().map_or("pull", |(_, rights)| rights);
    let patterns_with = |has_ticked: bool| {
        let chosen = entries.iter().filter(|(_, rights)| (*rights == ticked) == has_ticked);
        chosen.map(|(pattern, _)| *pattern).collect::<Vec<_>>().join(" ")
    };
    let is_admin = managed.is_empty();
    let rights = if is_admin { &RIGHTS[..] } else { &RIGHTS[..RIGHTS_OF_TEAMS] };

    html! {
        form.card method="post" action=(frame.path(PATH)) {
            (form_id::field())
            h2 { "New robot account" }
            div.text {
                label { "Name" input type="text" name="name" value=(typed.name) placeholder="ci" spellcheck="false" required; }
                label {
                    "Repositories"
                    input type="text" name="repositories" value=(patterns_with(true))
                        placeholder=(managed.first().map_or("team/**", String::as_str)) spellcheck="false" required;
                    small {
                        "Names or patterns, separated by spaces."
                        @if !is_admin {
                            " You manage " (managed[..managed.len().min(PATTERNS_MAX)].join(", "))
                            @if managed.len() > PATTERNS_MAX { " and more" } "."
                        }
                    }
                }
                fieldset.links {
                    legend { "Permissions" }
                    @for right in rights { label {
                        input type="checkbox" name="right" value=(right) checked[ticked.split(',').any(|own| own == *right)];
                        " " (right)
                    } }
                }
                label {
                    "Additional pull access"
                    input type="text" name="pulls" value=(patterns_with(false)) spellcheck="false";
                    small { "Optional. A team robot account with push permission can also pull whatever all users can pull." }
                }
                label {
                    "Secret expires after"
                    input type="text" name="life" value=[&typed.life];
                    small { "For example, 12h, 30d or never. Defaults to " (LIFE) ", or less if the policy limits it." }
                }
                button.btn.main { "Create" }
            }
        }
    }
}

pub(super) fn row(frame: &Frame, robot: &Robot) -> Markup {
    html! { li {
        div {
            b { (robot.full_name()) } @if robot.expired { " " span.tag.bad { "expired" } }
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
            a.btn href=(frame.query(&format!("{PATH}/edit"), &[("name", &robot.full_name())])) aria-label={ "Edit: " (robot.name) } { "Edit" }
        }
        @for (action, text) in [("rotate", "Rotate secret"), ("delete", "Delete")].into_iter().filter(|_| frame.manages) {
            form method="post" action=(frame.path(&format!("{PATH}/{action}"))) {
                (form_id::field())
                button.btn.remove[action == "delete"] name="name" value=(robot.full_name()) aria-label={ (text) ": " (robot.name) } { (text) }
            }
        }
    } }
}

/// Asks how long the present secret is to work.
pub(crate) fn rotation(frame: &Frame, robot: &Robot) -> Markup {
    let name = &robot.full_name();
    let choices = html! {
        input type="hidden" name="replaces" value=(robot.secret_id);
        label.choice {
            input type="radio" name="overlap" value=(OVERLAP) checked;
            span { "Keep the current secret valid for one more day" }
            small { "Gives you time to update all clients." }
        }
        label.choice {
            input type="radio" name="overlap" value="0";
            span { "Revoke the current secret immediately" }
            small { "Use this if the secret has leaked." }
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
