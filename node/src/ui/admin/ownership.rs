//! The quota of a namespace, its transfer and its deletion.

use super::AdminPage;
use crate::{
    auth::plan::OwnershipEffects,
    ui::{
        namespace::{self, table::owners_field},
        plan,
        words::{quota_size, usage_size},
    },
};
use flotilla_proto::admin::namespaces::Settings;
use maud::{Markup, html};

impl AdminPage<'_> {
    pub(crate) fn ownership(&self, settings: &Settings) -> Markup {
        let form = |action: &str, title: &str, fields: Markup| {
            let hidden = [("action", action), ("namespace", &settings.namespace)];
            self.form("card", &hidden, &html! { h2 { (title) } div.text { (fields) } })
        };
        let quota = html! {
            label {
                "New quota"
                input type="text" name="quota" value=(self.typed("quota")) required;
                small { "For example, 50GiB. Enter “default” to use the policy default." }
            }
            button.btn.main { "Set quota" }
        };
        let transfer = html! {
            (owners_field(self.typed("owners")))
            label { (self.checkbox("keep_team")) " Keep members, robot accounts and webhooks" }
            button.btn { "Preview transfer" }
        };
        let deletion = html! {
            p { "Moves all images to the trash, and deletes the settings, robot accounts and webhooks." }
            label { (self.checkbox("force")) " Delete even if images are running" }
            button.btn.remove { "Preview deletion" }
        };

        let content = html! {
            @if let Some(suspension) = &settings.suspension { p.note.warn { (suspension) } }
            div.three { (form("quota", "Quota", quota)) (form("transfer", "Transfer", transfer)) (form("delete", "Delete", deletion)) }
        };
        let owners = if settings.owners.is_empty() { "none".to_owned() } else { settings.owners.join(", ") };
        let limit = settings.quota.map(|quota| format!(" of {}", quota_size(quota))).unwrap_or_default();
        let about = format!("Owners: {owners} · Storage used {}{limit}", usage_size(settings.used, settings.quota));
        self.write(&format!("Manage {}", settings.namespace), &about, &content)
    }

    /// Shows what a form would do, and sends its `fields` again with the confirmation.
    pub(crate) fn confirm_ownership(&self, name: &str, fields: &[(&str, String)], change: &OwnershipEffects) -> Markup {
        let hidden: Vec<(&str, &str)> = fields.iter().map(|(field, value)| (*field, value.as_str())).collect();
        let is_deletion = hidden.contains(&("action", "delete"));
        let content = html! {
            input type="hidden" name="plan" value=(change.id());
            @if is_deletion {
                p.note.bad {
                    "The namespace " (name) " will be deleted with its settings, robot accounts, webhooks and activity. "
                    "Its repositories will be moved to the trash."
                }
            }
            (plan::changes(self.frame, &change.changes, &change.warnings))
            div.buttons {
                a.btn href=(self.link(&hidden)) { "Cancel" }
                button.btn.danger name="confirmed" value="yes" { "Apply" }
            }
        };
        let action = if is_deletion { "deletion" } else { "transfer" };
        self.write(
            &format!("Preview the {action} of the namespace {name}"),
            "No changes have been applied yet.",
            &self.form("stack", &hidden, &content),
        )
    }

    /// Shows a change that was made, with its warnings.
    pub(crate) fn changed_ownership(&self, name: &str, change: &OwnershipEffects) -> Markup {
        let content = html! {
            (plan::changes(self.frame, &change.changes, &change.warnings))
            div.buttons { a.btn.main href=(self.frame.path(namespace::PATH)) { "All namespaces" } }
        };
        self.write(&format!("Changes applied to {name}"), "The following changes are now in effect.", &content)
    }
}
