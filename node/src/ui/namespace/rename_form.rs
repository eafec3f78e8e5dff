//! The form with which an admin renames a namespace, and its preview.

use super::{PATH, Tab};
use crate::{
    auth::plan::OwnershipEffects,
    ui::{Frame, form_id, frame::alert, plan},
};
use flotilla_proto::admin::renames::{FORWARD, RenameNamespace};
use maud::{Markup, html};

/// It is shown from, and read into, one value, so no field can be left out on the way.
pub(crate) struct RenameForm {
    from: String,
    pub(crate) to: String,
    forward: String,
    /// The id of the preview that the admin has confirmed.
    plan: String,
}

impl RenameForm {
    /// The end of its path, in the place of a tab.
    pub(crate) const PAGE: &str = "rename";

    pub(super) fn path(namespace: &str) -> String {
        format!("{PATH}/{namespace}/{}", Self::PAGE)
    }

    pub(crate) fn read(namespace: &str, field: impl Fn(&str) -> String) -> Self {
        Self { from: namespace.to_owned(), to: field("to"), forward: field("forward"), plan: field("plan") }
    }

    pub(crate) fn dry_run(&self) -> RenameNamespace {
        let Self { from, to, forward, plan: _ } = self;
        let forward = Some(forward.clone()).filter(|time| !time.is_empty());
        RenameNamespace { from: from.clone(), to: to.clone(), forward, plan: None, dry_run: true }
    }

    /// `None` until the admin has confirmed a preview.
    pub(crate) fn confirmed(&self) -> Option<RenameNamespace> {
        let request = RenameNamespace { plan: Some(self.plan.clone()), dry_run: false, ..self.dry_run() };
        (!self.plan.is_empty()).then_some(request)
    }

    pub(crate) fn page(&self, frame: &Frame, failure: Option<&str>) -> Markup {
        let Self { from, to, forward, plan: _ } = self;
        let title = format!("Rename the namespace {from}");
        let content = html! {
            form.card.question id="rename" method="post" action=(frame.path(&Self::path(from))) {
                (form_id::field())
                h1 { (title) }
                (alert(frame, failure))
                p {
                    "Its repositories, settings, robot accounts, webhooks and activity move with it. "
                    "Update the policy, replication rules and files in Git yourself."
                }
                label { "New name" input type="text" name="to" value=(to) autocapitalize="none" spellcheck="false" required; }
                label {
                    "Forward pulls of the old name for"
                    input type="text" name="forward" value=(forward);
                    small { "For example, 0, 12h or 90d. Defaults to " (FORWARD) "." }
                }
                div.buttons { a.btn href=(frame.path(&Tab::Members.path(from))) { "Cancel" } button.btn.main { "Preview" } }
            }
        };
        frame.page(&title, &content)
    }

    pub(crate) fn preview(&self, frame: &Frame, effects: &OwnershipEffects, failure: Option<&str>) -> Markup {
        let Self { from, to, forward, plan: _ } = self;
        let title = format!("Preview the rename of {from} to {to}");
        let path = Self::path(from);
        let draft = [("to", to.as_str()), ("forward", forward)];
        let content = html! {
            div.head { div { h1 { (title) } p.facts { "No changes have been applied yet." } } }
            (alert(frame, failure))
            form.stack method="post" action=(frame.path(&path)) {
                (form_id::field())
                @for (name, value) in draft { input type="hidden" name=(name) value=(value); }
                input type="hidden" name="plan" value=(effects.id());
                (plan::changes(frame, &effects.changes, &effects.warnings))
                div.buttons { a.btn href=(frame.query(&path, &draft)) { "Cancel" } button.btn.danger { "Rename" } }
            }
        };
        frame.page(&title, &content)
    }
}
