//! What was typed into a form, the document that follows from it, and its preview.

use super::{
    Tab, full_pattern, presets,
    sections::{self, Field, Kind, ROLES, Section},
    tag_list,
};
use crate::ui::form_id;
use crate::{
    auth::{
        document::{CONTACT_BYTES_MAX, NAME_BYTES_MAX},
        plan::DocumentPlan,
    },
    ui::Frame,
    warning::Warning,
};
use flotilla_client::text::visible;
use flotilla_proto::{admin::access::ValidationError, time};
use maud::{Markup, html};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const INCOMPLETE: &str = "the form is incomplete; reload the page and try again";

/// The fields of a form that are no secrets. Besides those of its section, `remove` or `replace` has the position of an item, and
/// `original` the item that the editor was opened with.
#[derive(Clone, Default)]
pub(crate) struct Form(BTreeMap<&'static str, String>);

impl Form {
    pub(crate) fn read(field: impl Fn(&str) -> String) -> Self {
        let names = sections::ALL.iter().flat_map(|section| section.fields).map(|field| field.name);
        Self(
            names
                .chain(["action", "version", "remove", "replace", "original", "contact"])
                .map(|name| (name, field(name)))
                .filter(|(_, value)| !value.is_empty())
                .collect(),
        )
    }

    /// The form that edits the item at a position of a section, with its present values. It is empty if there is no such item.
    pub(crate) fn editing(document: &Value, section_id: &str, position: &str) -> Self {
        let Some(section) = sections::ALL.iter().find(|section| section.id == section_id) else {
            return Self::default();
        };
        let Some(item) = position.parse().ok().and_then(|at: usize| document[section.key].get(at)) else {
            return Self::default();
        };
        let values = section.fields.iter().map(|field| (field.name, field.text_in(item)));
        let hidden =
            [("action", section.id.to_owned()), ("replace", position.to_owned()), ("original", item.to_string())];
        Self(values.chain(hidden).collect())
    }

    /// The draft to show again for the present `document`. Positions change with the document, so an edit follows its item. If
    /// that is gone or was changed, the draft is for a new item.
    pub(crate) fn into_draft(mut self, document: &Value, version: u64) -> Self {
        if !self.get("remove").is_empty() {
            return Self::default();
        }

        if self.is_edit() && self.get("version") != version.to_string() {
            let original = serde_json::from_str::<Value>(self.get("original")).ok();
            let items = self.section().and_then(|section| document[section.key].as_array());
            match items.into_iter().flatten().position(|item| Some(item) == original.as_ref()) {
                Some(position) => self.0.insert("replace", position.to_string()),
                None => self.0.remove("replace"),
            };
        }
        self
    }

    /// The form for a new retention rule with the values of a preset.
    pub(crate) fn of_preset(id: &str) -> Option<Self> {
        let preset = presets::ALL.iter().find(|preset| preset.id == id)?;
        let values = preset.values.iter().copied().chain([("action", "retention"), ("preset", preset.id)]);
        Some(Self(values.map(|(name, value)| (name, value.to_owned())).collect()))
    }

    /// A mistake of the document in the words of the form. Those whose advice is YAML do not get here: see [`Form::value`].
    pub(crate) fn explain(&self, ValidationError { problem, fix, .. }: &ValidationError) -> String {
        self.with_labels(format!("{problem}; {fix}"))
    }

    /// Messages put the keys of a document in backticks. This replaces them by the labels and titles of the page.
    fn with_labels(&self, text: String) -> String {
        let Some(own) = self.section() else { return text };
        let labels = own.fields.iter().map(|field| (field.name, field.label));
        let titles =
            sections::ALL.iter().filter(|section| section.tab == own.tab).map(|section| (section.key, section.title));
        labels.chain(titles).fold(text, |text, (key, label)| text.replace(&format!("`{key}`"), &format!("“{label}”")))
    }

    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// One name can have commas. But a rule from a file can have several users, which its editor shows in one field.
    fn users(&self) -> Vec<&str> {
        if self.is_edit() { self.get("users").split(", ").collect() } else { vec![self.get("users")] }
    }

    pub(crate) fn is_edit(&self) -> bool {
        !self.get("replace").is_empty()
    }

    fn section(&self) -> Option<&'static Section> {
        sections::ALL.iter().find(|section| section.id == self.get("action"))
    }

    /// The document with one item added, changed or removed. Fails with the mistake in a single field. Its plan finds the others.
    pub(crate) fn apply(&self, namespace: &str, mut document: Value) -> Result<Value, String> {
        if self.get("action") == "contact" {
            let contact = self.get("contact");
            if contact.len() > CONTACT_BYTES_MAX || visible(contact) != contact {
                return Err(format!("the contact must be one line of at most {CONTACT_BYTES_MAX} bytes"));
            }
            document["contact"] = contact.into();
            return Ok(document);
        }

        let section = self.section().ok_or(INCOMPLETE)?;
        let empty = if section.key == "keys" { json!({}) } else { json!([]) };
        match (document.as_object_mut().ok_or(INCOMPLETE)?.entry(section.key).or_insert(empty), self.get("remove")) {
            (Value::Object(keys), "") => {
                let key = self.item(namespace, section)?;
                if keys.insert(self.get("name").to_owned(), key["pem"].clone()).is_some() {
                    return Err("enter a unique name for the key".to_owned());
                }
            }
            (Value::Object(keys), name) => _ = keys.remove(name),
            (Value::Array(_), "")
                if section.tab == Tab::Members && self.users().iter().any(|user| user.starts_with('$')) =>
            {
                return Err("to give everyone access to repositories, use the Visibility tab".to_owned());
            }
            (Value::Array(items), "") if self.is_edit() => {
                let item =
                    self.get("replace").parse().ok().and_then(|at: usize| items.get_mut(at)).ok_or(INCOMPLETE)?;
                self.change_item(namespace, section, item)?;
            }
            (Value::Array(items), "") => {
                let item = self.item(namespace, section)?;
                if section.tab == Tab::Members {
                    withdraw_role(items, &item);
                }
                items.retain(|other| *other != item);
                items.push(item);
            }
            (Value::Array(items), position) => {
                _ = items.remove(position.parse().ok().filter(|at| *at < items.len()).ok_or(INCOMPLETE)?)
            }
            _ => return Err(INCOMPLETE.to_owned()),
        }
        Ok(document)
    }

    /// Only the fields that the user has changed are replaced. A file can have values and keys that the form cannot express.
    fn change_item(&self, namespace: &str, section: &Section, item: &mut Value) -> Result<(), String> {
        for field in section.fields {
            let is_changed = self.get(field.name) != field.text_in(item);
            let Some(keys) = item.as_object_mut().filter(|_| is_changed) else { continue };
            match self.value(namespace, field)? {
                Some(value) => keys.insert(field.name.to_owned(), value),
                None => keys.remove(field.name),
            };
        }
        Ok(())
    }

    fn item(&self, namespace: &str, section: &Section) -> Result<Value, String> {
        let mut item = Map::new();
        if section.tab == Tab::Visibility {
            item.insert("rights".to_owned(), json!(["pull"]));
        }
        for field in section.fields {
            item.extend(self.value(namespace, field)?.map(|value| (field.name.to_owned(), value)));
        }
        Ok(item.into())
    }

    /// The value of a field for the document; `None` if it is empty. This finds the mistakes for which the reader of documents
    /// would advise how to write YAML.
    fn value(&self, namespace: &str, field: &Field) -> Result<Option<Value>, String> {
        let Field { name, label, kind, is_required, .. } = *field;
        let text = self.get(name);
        if text.trim_matches([' ', ',']).is_empty() {
            return if is_required { Err(format!("“{label}” is required")) } else { Ok(None) };
        }

        let words = text.split([' ', ',']).filter(|word| !word.is_empty());
        let value = match (name, kind) {
            ("rights", _) => json!(ROLES.iter().find(|(role, _)| *role == text).ok_or(INCOMPLETE)?.1),
            ("users", _) => json!(self.users()),
            (_, Kind::Repositories | Kind::ExcludedRepositories) => {
                words.map(|word| full_pattern(namespace, word)).collect()
            }
            (_, Kind::Tags) => json!(tag_list::read(text)),
            (_, Kind::List) => words.collect(),
            (_, Kind::Number) => match text.parse::<u64>() {
                Ok(number @ 1..) => json!(number),
                _ => return Err(format!("“{label}” must be a number above 0, or empty")),
            },
            (_, Kind::Date) if time::parse(text).is_none() => {
                return Err(format!("“{label}” must be a date, such as 2027-03-01"));
            }
            (_, Kind::Text | Kind::Lines | Kind::Date | Kind::Choice(_)) => json!(text),
        };

        let is_valid = |name: &str| name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control);
        if !value.as_array().into_iter().flatten().filter_map(Value::as_str).all(is_valid) {
            return Err(format!("each entry in “{label}” must be one line of at most {NAME_BYTES_MAX} bytes"));
        }
        Ok(Some(value))
    }

    /// Reduces a plan to what this form causes. Returns false if a member is added or removed without a warning.
    pub(crate) fn needs_preview(&self, plan: &mut DocumentPlan) -> bool {
        if self.get("action") == "contact" {
            return false;
        }

        let tab = self.section().map(|section| section.tab);
        if !matches!(tab, Some(Tab::Retention | Tab::Immutable)) {
            plan.removals = None;
        }

        let is_about_access = matches!(tab, Some(Tab::Members | Tab::Visibility));
        plan.warnings.retain(|warning| match warning {
            Warning::Name { name, .. } => !is_about_access || self.users().contains(&name.as_str()),
            Warning::RobotLosesRights { .. } => true,
            Warning::UntaggedImagesStay => false,
            Warning::Other(_) => !is_about_access,
        });
        for warning in &mut plan.warnings {
            *warning = self.with_labels(warning.to_string()).into();
        }
        tab != Some(Tab::Members) || self.is_edit() || !plan.warnings.is_empty()
    }
}

/// Takes the user of a new rule out of the other rules for the same repositories.
fn withdraw_role(rules: &mut Vec<Value>, new: &Value) {
    rules.retain_mut(|rule| {
        let is_same_place = rule["repositories"] == new["repositories"];
        let Some(users) = rule["users"].as_array_mut().filter(|_| is_same_place) else { return true };
        users.retain(|user| *user != new["users"][0]);
        !users.is_empty()
    });
}

/// Shows what a form would do, and sends it again with the confirmation.
pub(crate) fn preview(frame: &Frame, page: &str, form: &Form, plan: &DocumentPlan) -> Markup {
    let deletes_images = plan.removals.is_some() && plan.caused_removals.now() > 0;
    let is_destructive = deletes_images || !form.get("remove").is_empty();
    let draft: Vec<(&str, &str)> = form.0.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let content = html! {
        div.head { div { h1 { "Preview" } p.facts { "No changes have been applied yet." } } }
        @if form.users().contains(&"$all") { p.note.warn { "Everyone who can reach the registry will be able to pull these images." } }
        form.stack method="post" action=(frame.path(page)) {
            (form_id::field())
            (crate::ui::plan::effects(frame, plan))
            @for (name, value) in &draft { input type="hidden" name=(name) value=(value); }
            div.buttons {
                a.btn href={ (frame.query(page, &draft)) "#" (form.get("action")) } { "Cancel" }
                button.btn.main[!is_destructive].danger[is_destructive] name="confirmed" { "Apply" }
            }
        }
    };
    frame.page("Preview", &content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_member_needs_a_preview_only_for_warnings_that_it_causes() {
        let fields = [("action", sections::ALL[0].id.to_owned()), ("users", "ann".to_owned())];
        let form = Form(fields.into());
        for (warning, is_shown) in [
            (Warning::about_name("ann", "has any wording"), true),
            (Warning::RobotLosesRights { name: "pay/ci".to_owned(), loss: "has any wording".to_owned() }, true),
            (Warning::about_name("bob", "means nobody"), false),
            (Warning::UntaggedImagesStay, false),
            ("`ann` only looks like a warning about a name".into(), false),
        ] {
            let mut plan = DocumentPlan { warnings: vec![warning.clone()], ..DocumentPlan::default() };
            assert_eq!(form.needs_preview(&mut plan), is_shown, "{warning}");
        }
    }
}
