//! What was typed into a form, the document that follows from it, and its preview.

use super::{
    Tab, presets,
    sections::{self, Kind, ROLES, Section},
};
use crate::ui::form_id;
use crate::{auth::plan::DocumentPlan, ui::Frame, warning::Warning};
use flotilla_proto::admin::access::ValidationError;
use maud::{Markup, html};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const INCOMPLETE: &str = "the form is incomplete; reload the page and try again";

/// The fields of a form that are no secrets.
#[derive(Clone, Default)]
pub(crate) struct Form(BTreeMap<&'static str, String>);

impl Form {
    pub(crate) fn read(field: impl Fn(&str) -> String) -> Self {
        let names = sections::ALL.iter().flat_map(|section| section.fields).map(|field| field.name);
        Self(
            names
                .chain(["action", "version", "remove", "replace", "contact"])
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
        Self(values.chain([("action", section.id.to_owned()), ("replace", position.to_owned())]).collect())
    }

    /// The form for a new retention rule with the values of a preset.
    pub(crate) fn of_preset(id: &str) -> Option<Self> {
        let preset = presets::ALL.iter().find(|preset| preset.id == id)?;
        let values = preset.values.iter().copied().chain([("action", "retention"), ("preset", preset.id)]);
        Some(Self(values.map(|(name, value)| (name, value.to_owned())).collect()))
    }

    /// A mistake in the words of the form. Advice on how to write YAML is left out.
    pub(crate) fn explain(&self, ValidationError { problem, fix, .. }: &ValidationError) -> String {
        let is_about_yaml = fix.contains('{');
        self.with_labels(if is_about_yaml { problem.clone() } else { format!("{problem}; {fix}") })
    }

    fn with_labels(&self, mut text: String) -> String {
        for field in self.section().into_iter().flat_map(|section| section.fields) {
            text = text.replace(&format!("`{}`", field.name), &format!("“{}”", field.label));
            text = text.replace(&format!("`{}: ", field.name), "`");
        }
        text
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

    /// The document with one item added, changed or removed. Its plan finds the mistakes.
    pub(crate) fn apply(&self, namespace: &str, mut document: Value) -> Result<Value, &'static str> {
        if self.get("action") == "contact" {
            document["contact"] = self.get("contact").into();
            return Ok(document);
        }

        let section = self.section().ok_or(INCOMPLETE)?;
        let empty = if section.key == "keys" { json!({}) } else { json!([]) };
        match (document.as_object_mut().ok_or(INCOMPLETE)?.entry(section.key).or_insert(empty), self.get("remove")) {
            (Value::Object(keys), "") => {
                if self.get("name").is_empty()
                    || keys.insert(self.get("name").to_owned(), self.get("pem").into()).is_some()
                {
                    return Err("enter a unique name for the key");
                }
            }
            (Value::Object(keys), name) => _ = keys.remove(name),
            (Value::Array(_), "")
                if section.tab == Tab::Members && self.users().iter().any(|user| user.starts_with('$')) =>
            {
                return Err("to give everyone access to repositories, use the Visibility tab");
            }
            (Value::Array(items), "") if self.is_edit() => {
                let item =
                    self.get("replace").parse().ok().and_then(|at: usize| items.get_mut(at)).ok_or(INCOMPLETE)?;
                self.change_item(namespace, section, item);
            }
            (Value::Array(items), "") => {
                let item = self.item(namespace, section);
                if section.tab == Tab::Members {
                    withdraw_role(items, &item);
                }
                items.retain(|other| *other != item);
                items.push(item);
            }
            (Value::Array(items), position) => {
                _ = items.remove(position.parse().ok().filter(|at| *at < items.len()).ok_or(INCOMPLETE)?)
            }
            _ => return Err(INCOMPLETE),
        }
        Ok(document)
    }

    /// Only the fields that the user has changed are replaced. A file can have values and keys that the form cannot express.
    fn change_item(&self, namespace: &str, section: &Section, item: &mut Value) {
        let typed = self.item(namespace, section);
        for field in section.fields {
            let is_changed = self.get(field.name) != field.text_in(item);
            let Some(keys) = item.as_object_mut().filter(|_| is_changed) else { continue };
            match typed.get(field.name) {
                Some(value) => keys.insert(field.name.to_owned(), value.clone()),
                None => keys.remove(field.name),
            };
        }
    }

    fn item(&self, namespace: &str, section: &Section) -> Value {
        let mut item = Map::new();
        if section.tab == Tab::Visibility {
            item.insert("rights".to_owned(), json!(["pull"]));
        }
        for field in section.fields {
            let Some(text) = self.0.get(field.name) else { continue };
            let words = text.split([' ', ',']).filter(|word| !word.is_empty());
            let within = |word: &str| if word.contains('/') { word.to_owned() } else { format!("{namespace}/{word}") };
            let value = match (field.name, field.kind) {
                ("rights", _) => json!(ROLES.iter().find(|(role, _)| role == text).map(|(_, rights)| rights)),
                ("users", _) => json!(self.users()),
                (_, Kind::Repositories | Kind::ExcludedRepositories) => words.map(within).collect(),
                (_, Kind::List) => words.collect(),
                (_, Kind::Number) => text.parse::<u64>().map_or_else(|_| json!(text), Value::from),
                _ => json!(text),
            };
            item.insert(field.name.to_owned(), value);
        }
        item.into()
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
    let deletes_images = plan.removals.as_ref().is_some_and(|removals| removals.now() > 0);
    let is_destructive = deletes_images || !form.get("remove").is_empty();
    let content = html! {
        div.head { div { h1 { "Preview" } p.facts { "No changes have been applied yet." } } }
        @if form.users().contains(&"$all") { p.note.warn { "Everyone who can reach the registry will be able to pull these images." } }
        form.stack method="post" action=(frame.path(page)) {
            (form_id::field())
            (crate::ui::plan::effects(frame, plan))
            @for (name, value) in &form.0 { input type="hidden" name=(name) value=(value); }
            div.buttons {
                a.btn href=(frame.path(page)) { "Cancel" }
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
