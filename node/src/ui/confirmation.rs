//! The confirmation of destructive actions. They all start with a red outlined button, and lead to a question with “Cancel” and a
//! solid red button.
//!
//! A form needs no handler of its own for this. [`button`] adds a field with the question. A request with that field is answered
//! with [`page`], which sends the other fields again. This guards against slips, and is no permission check: a request without
//! the field acts at once.

use super::Frame;
use crate::ui::form_id;
use maud::{Markup, html};

/// Name of the field. Its lines are the label of the button, the question, and the consequences.
pub(crate) const FIELD: &str = "question";

/// A submit button that asks first. In the question, `{name}` stands for what the user has typed into the field `name`.
pub(super) fn button(label: &str, question: &str, consequences: &str) -> Markup {
    html! {
        button.btn.remove name=(FIELD) value={ (label) "\n" (question) "\n" (consequences) } aria-label={ (label) ": " (question) } {
            (label)
        }
    }
}

/// The two buttons below a question. `back` is a full path.
pub(super) fn buttons(back: &str, label: &str) -> Markup {
    html! { div.buttons { a.btn href=(back) data-close { "Cancel" } button.btn.danger { (label) } } }
}

/// Asks the question of a form that was sent to `action`.
pub(crate) fn page(frame: &Frame, action: &str, question: &str, fields: &[(String, String)]) -> Markup {
    let mut lines = question.lines();
    let label = lines.next().unwrap_or_default();
    let fields = fields.iter().filter(|(name, _)| name != FIELD && name != form_id::FIELD);
    let mut title = lines.next().unwrap_or_default().to_owned();
    if let Some((name, value)) = fields.clone().find(|(name, _)| title.contains(&format!("{{{name}}}"))) {
        title = title.replacen(&format!("{{{name}}}"), value, 1);
    }

    let content = html! {
        form.card.question method="post" action=(frame.path(action)) {
            (form_id::field())
            h1 { (title) }
            @for line in lines { p { (line) } }
            @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
            (buttons(&frame.path(&frame.here), label))
        }
    };
    frame.page(&title, &content)
}
