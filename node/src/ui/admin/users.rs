//! The local users, and the forms that add and change them.

use super::{AdminPage, Section, accounts::left_behind};
use crate::ui::{
    confirmation,
    frame::command,
    password, sentences,
    words::{ago, count},
};
use flotilla_client::text::visible;
use flotilla_proto::admin::{
    accounts::Details,
    users::{User, UserCredentials},
};
use maud::{Markup, html};

const ROWS_MAX: usize = 200;
const TITLE: &str = "Local users";
const ABOUT: &str = "Users whose passwords are stored in the registry. Permissions are granted by the policy.";

impl AdminPage<'_> {
    /// `users` is the reason if there can be none.
    pub(crate) fn users(&self, filter: &str, users: &Result<Vec<User>, String>) -> Markup {
        let users = match users {
            Ok(users) => users,
            Err(reason) => {
                return self.write(TITLE, ABOUT, &html! { p.card.text { (sentences::message(self.frame, reason)) } });
            }
        };
        let lower_filter = filter.to_lowercase();
        let found: Vec<&User> = users.iter().filter(|user| user.name.to_lowercase().contains(&lower_filter)).collect();
        let hidden = found.len().saturating_sub(ROWS_MAX) as u64;

        let content = html! {
            div.two[self.edits] {
                div.card {
                    form.bar.filter action=(self.link(&[])) {
                        input type="text" name="text" value=(filter) aria-label="Filter by name" placeholder="Filter by name";
                        button.btn { "Filter" }
                    }
                    ul.plain {
                        @for user in found.iter().take(ROWS_MAX) { (self.user_row(user)) }
                        @if found.is_empty() { li { "No users found." } }
                        @if hidden > 0 { li.soft { "Use the filter to find " (count(hidden, "more user")) "." } }
                    }
                }
                (self.for_action("add").add_user_form())
            }
        };
        self.write(TITLE, ABOUT, &content)
    }

    fn user_row(&self, user: &User) -> Markup {
        let button = |action: &str, text: &str| {
            let button = html! { button.btn.remove[action == "remove"] aria-label={ (text) ": " (visible(&user.name)) } { (text) } };
            self.form("", &[("action", action), ("name", &user.name)], &button)
        };
        html! { li {
            div {
                a href=(self.frame.query(&Section::Accounts.path(), &[("account", &user.name)])) { (visible(&user.name)) }
                @if user.disabled { " " span.tag.bad { "disabled" } }
                @if user.must_change_password { " " span.tag.warn { "initial password" } }
                small { @match user.password_changed {
                    Some(time) => { "password set " (ago(time)) }
                    None => { "imported " (ago(user.created)) }
                } }
            }
            (button("reset", "Reset password"))
            @if user.disabled { (button("enable", "Enable")) } @else { (button("disable", "Disable")) }
            (button("remove", "Remove"))
        } }
    }

    fn add_user_form(&self) -> Markup {
        let fields = html! {
            h2 { "New user" }
            div.text {
                label {
                    "Name"
                    input type="text" name="name" value=(self.typed("name")) autocapitalize="none" spellcheck="false" required;
                    small { "An initial password is generated. The user must change it at first sign-in." }
                }
                label { (self.checkbox("force")) " Add even if this name exists in htpasswd, LDAP or OIDC" }
                button.btn.main { "Add user" }
            }
        };
        self.form("card", &[("action", "add")], &fields)
    }

    /// Asks before the account `to_remove` is removed, or without one before the user's password is reset.
    pub(crate) fn confirm_user_change(&self, name: &str, to_remove: Option<&Details>) -> Markup {
        let is_removal = to_remove.is_some();
        let (action, button) = if is_removal { ("remove", "Remove") } else { ("reset", "Reset password") };
        let fields = html! {
            @if is_removal {
                h2 { "Remove " (visible(name)) "?" }
                p { "The user is signed out everywhere and the password is deleted. The username stays blocked until you release it." }
                label {
                    (self.checkbox("ends_secrets")) " Also revoke the robot secrets issued to this user"
                    small { "Jobs that use these secrets will fail until they are given new ones." }
                }
            } @else {
                h2 { "Reset the password for " (visible(name)) "?" }
                p { "The current password stops working, and the user is signed out everywhere." }
            }
            (confirmation::buttons(&self.link(&[]), button))
        };
        let form = self.form("card question", &[("action", action), ("name", name), ("confirmed", "yes")], &fields);
        let content = html! { (form) @if let Some(details) = to_remove { (left_behind(self.frame, details)) } };
        self.write(TITLE, ABOUT, &content)
    }

    pub(crate) fn initial_password(&self, credentials: &UserCredentials) -> Markup {
        let name = &credentials.user.name;
        let content = html! {
            div.card.question {
                h2 { "Initial password for " (visible(name)) }
                p.note.warn { "Copy this password and send it to the user. It will not be shown again." }
                @if let Some(password) = &credentials.password { (command(&password.0)) }
                @if let Some(warning) = &credentials.warning { p.note.warn { (crate::ui::sentences::message(self.frame, warning)) } }
                p {
                    "The user must change it at first sign-in or on "
                    a href=(self.frame.query(password::PATH, &[("user", name)])) { "the password page" } "."
                }
                p { a href=(self.link(&[])) { "Back to users" } }
            }
        };
        self.write(TITLE, ABOUT, &content)
    }
}
