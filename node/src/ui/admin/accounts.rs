//! The accounts of people, what each has left behind, and the forms that offboard one.

use super::AdminPage;
use crate::ui::{
    Frame, confirmation, sentences,
    words::{ago, count, until},
};
use flotilla_client::text::visible;
use flotilla_proto::{
    admin::accounts::{Account, Accounts, Details},
    browse::with_display_name,
};
use maud::{Markup, html};

const ROWS_MAX: usize = 200;
/// The hidden field with which a refused form returns to the page of its account, and not to the list.
const ON_ACCOUNT_PAGE: (&str, &str) = ("on_account_page", "yes");

fn name(account: &Account) -> String {
    visible(&with_display_name(&account.name, account.display_name.as_deref())).into_owned()
}

/// A name can have passed to another account, but an id cannot.
fn key(account: &Account) -> &str {
    account.id.as_deref().unwrap_or(&account.name)
}

fn state(account: &Account) -> Markup {
    html! { span.tag.good[account.state == "active"].bad[account.blocked.is_some()] { (account.state) } }
}

impl AdminPage<'_> {
    pub(crate) fn accounts(&self, filter: &str, list: &Accounts) -> Markup {
        let hidden = list.count.saturating_sub(ROWS_MAX as u64);
        let content = html! {
            div.two[self.edits] {
                div.card {
                    form.bar.filter action=(self.link(&[])) {
                        input type="text" name="text" value=(filter) aria-label="Filter by name" placeholder="Filter by name";
                        button.btn { "Filter" }
                    }
                    ul.plain {
                        @for account in list.accounts.iter().take(ROWS_MAX) { li {
                            div {
                                a href=(self.link(&[("account", key(account))])) { (name(account)) }
                                @if let Some(reason) = &account.reason { small { (visible(reason)) } }
                            }
                            (state(account))
                        } }
                        @if list.accounts.is_empty() { li { "No accounts found." } }
                        @if hidden > 0 { li.soft { "Use the filter to find " (count(hidden, "more account")) "." } }
                    }
                }
                (self.for_action("block").block_form(None))
            }
        };
        self.write("Accounts", "Local users, htpasswd users, and external users who have signed in.", &content)
    }

    pub(crate) fn account(&self, details: &Details) -> Markup {
        let account = &details.account;
        let content = html! {
            div.two[self.edits] {
                div.stack {
                    section.card { h2 { "Account " (state(account)) } dl {
                        @if let Some(time) = account.blocked { dt { "Blocked" } dd { (ago(time)) } }
                        @if let Some(reason) = &account.reason { dt { "Reason" } dd { (visible(reason)) } }
                        dt { "Groups" } dd { @if details.groups.is_empty() { "none" } @else { (visible(&details.groups.join(", "))) } }
                        dt { "Active logins" } dd { (details.logins.len()) }
                        @for note in &details.notes { dt { "Note" } dd { (sentences::message(self.frame, note)) } }
                    } }
                    (left_behind(self.frame, details))
                }
                div.stack {
                    @if account.blocked.is_none() { (self.block_form(Some(account))) } @else { (self.forms_after_block(details)) }
                }
            }
        };
        self.write(&name(account), "Blocking an account immediately revokes all its logins and tokens.", &content)
    }

    /// The remaining steps for a blocked account or a removed user.
    fn forms_after_block(&self, details: &Details) -> Markup {
        let (account, name) = (("account", key(&details.account)), name(&details.account));
        let revocation = html! {
            h2 { "Robot secrets" }
            div.text {
                p { "The robot secrets issued to this account can still pull until they are revoked." }
                (confirmation::button(
                    "Revoke secrets",
                    &format!("Revoke the robot secrets issued to {name}?"),
                    "Jobs that use these secrets will fail until they are given new ones.",
                ))
            }
        };
        let release = html! {
            h2 { "Removed user" }
            div.text {
                p { "The name stays blocked until you release it, so that a new user inherits nothing." }
                @if details.can_release {
                    (confirmation::button("Release name", &format!("Release the name {name}?"), "It can then be given to a new user."))
                } @else {
                    p { "To release it, first remove everything that this page lists." }
                }
            }
        };
        let unblock = html! { button.btn name="action" value="unblock" { "Unblock" } };

        html! {
            @if details.secrets.iter().any(|secret| !secret.expired) {
                (self.form("card", &[("action", "block"), account, ("ends_secrets", "yes"), ON_ACCOUNT_PAGE], &revocation))
            }
            @if details.is_removed {
                (self.form("card", &[("action", "release"), account, ON_ACCOUNT_PAGE], &release))
            } @else {
                (self.form("buttons", &[account, ON_ACCOUNT_PAGE], &unblock))
            }
        }
    }

    /// Without an account, it asks for a name: somebody of the directory may never have logged in.
    fn block_form(&self, account: Option<&Account>) -> Markup {
        let question =
            account.map_or_else(|| "Block {account}?".to_owned(), |account| format!("Block {}?", name(account)));
        let fields = html! {
            h2 { "Block account" }
            div.text {
                @if let Some(account) = account {
                    input type="hidden" name="account" value=(key(account));
                    input type="hidden" name=(ON_ACCOUNT_PAGE.0) value=(ON_ACCOUNT_PAGE.1);
                } @else {
                    label { "Name" input type="text" name="account" value=(self.typed("account")) placeholder="ldap:bob" autocapitalize="none" spellcheck="false" required; }
                    label { (self.checkbox("force")) " Block even if the account does not exist yet" }
                }
                label { "Reason" input type="text" name="reason" value=(self.typed("reason")); }
                label {
                    (self.checkbox("ends_secrets")) " Revoke the robot secrets issued to this account immediately"
                    small { "Otherwise they can only pull from now on, and are revoked after seven days." }
                }
                (confirmation::button("Block", &question, "All its logins and tokens are revoked immediately."))
            }
        };
        self.form("card", &[("action", "block")], &fields)
    }
}

pub(super) fn left_behind(frame: &Frame, details: &Details) -> Markup {
    html! {
        section.card { h2 { "Robot secrets issued to this account" } ul.plain {
            @for secret in &details.secrets { li {
                div {
                    b { (secret.robot) } @if secret.is_former { " (previous secret)" }
                    small {
                        (secret.allow.join(" "))
                        @if let Some(end) = secret.expires.filter(|_| !secret.expired) { "; expires in " (until(end)) }
                    }
                }
                @if secret.expired {
                    span.tag { "inactive" }
                } @else if details.account.blocked.is_some() {
                    span.tag.warn { "pull only" }
                } @else {
                    span.tag.warn { "active" }
                }
            } }
            @if details.secrets.is_empty() { li.soft { "No robot secrets." } }
        } }
        section.card { h2 { "Items to review when offboarding" } ul.plain {
            @for item in &details.left_behind { li { span { (sentences::message(frame, item)) } } }
            @if details.left_behind.is_empty() { li.soft { "Nothing to review." } }
        } }
    }
}
