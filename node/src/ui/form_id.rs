//! The random id that each form carries, so that a second submit of the same form can be told from a new one.

use maud::{Markup, html};
use uuid::Uuid;

/// Name of the field.
pub(crate) const FIELD: &str = "form_id";

/// A hidden field with a new id. Every form that changes something has one.
pub(super) fn field() -> Markup {
    html! { input type="hidden" name=(FIELD) value=(Uuid::new_v4()); }
}
