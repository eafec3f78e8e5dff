//! The policy: its text, the plan of a change, and its earlier versions.

use super::AdminPage;
use crate::ui::words::managed_notice;
use crate::{
    auth::plan::DocumentPlan,
    ui::{plan, sentences, words::ago},
};
use flotilla_client::text::visible;
use flotilla_proto::admin::{access::ValidationError, overview::PolicyVersion};
use maud::{Markup, html};

/// The text in the editor.
pub(crate) struct Draft {
    pub(crate) text: String,
    /// The version that it would replace.
    pub(crate) replaces: u64,
    /// Set if the text is that of an earlier version.
    pub(crate) copy_of: Option<u64>,
    pub(crate) mistakes: Vec<ValidationError>,
    /// The place of the file from which the policy is managed.
    pub(crate) managed_in: Option<String>,
}

impl AdminPage<'_> {
    pub(crate) fn policy(&self, draft: &Draft, history: &[PolicyVersion]) -> Markup {
        // Browsers drop the first line break of a text area.
        let editor = html! {
            label { span.away { "Policy" } textarea.code name="text" rows="28" spellcheck="false" { "\n" (draft.text) } }
            div.buttons { button.btn.main name="action" value="plan" { "Preview changes" } }
        };
        let content = html! {
            @for ValidationError { place, problem, fix } in &draft.mistakes {
                p.note.bad role="alert" { (sentences::message(self.frame, &format!("{place}: {problem}; {fix}"))) }
            }
            (managed_notice(draft.managed_in.as_deref()))
            @if let Some(version) = draft.copy_of { p.note.warn { "You are viewing version " (version) ", which is not the active policy." } }
            div.two {
                (self.form("card text", &[("version", &draft.replaces.to_string())], &editor))
                @if !self.edits { pre.card { code { (draft.text) } } }
                section.card { h2 { "History" } ul.plain {
                    @for PolicyVersion { version, applied, by, .. } in history { li { div {
                        a href=(self.link(&[("version", &version.to_string())])) { "Version " (version) }
                        small { (ago(*applied)) @if let Some(by) = by { " by " (visible(by)) } }
                    } } }
                    li.soft { "To roll back, open an earlier version, preview the changes and apply them." }
                } }
            }
        };
        self.write(
            "Policy",
            "If you manage the policy in Git, edit it there. The next apply from a file overwrites changes made here.",
            &content,
        )
    }

    pub(crate) fn policy_plan(&self, text: &str, planned: &DocumentPlan) -> Markup {
        let content = html! {
            (plan::effects(self.frame, planned))
            div.buttons {
                button.btn name="action" value="edit" { "Back" }
                button.btn.main name="action" value="apply" { "Apply" }
            }
        };
        let form = self.form("stack", &[("version", &planned.version.to_string()), ("text", text)], &content);
        self.write("Preview policy changes", "No changes have been applied yet.", &form)
    }
}
