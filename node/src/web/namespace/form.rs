//! What was typed into a form, the document that follows from it, and its preview.

use super::{
    Tab,
    sections::{self, Kind, ROLES, Section},
};
use crate::web::{
    Frame,
    words::{ago, count, short, size, until},
};
use flotilla_proto::admin::{
    access::Plan,
    keeping::{Removal, Removals},
};
use maud::{Markup, html};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Number of items in each list of a preview.
const SHOWN_MAX: usize = 200;
const INCOMPLETE: &str = "the form is not complete: load the page again";

/// The fields of a form that are no secrets.
#[derive(Clone, Default)]
pub(crate) struct Form(BTreeMap<&'static str, String>);

impl Form {
    pub(crate) fn read(field: impl Fn(&str) -> String) -> Self {
        let names = sections::ALL.iter().flat_map(|section| section.fields).map(|field| field.name);
        Self(
            names
                .chain(["action", "version", "remove", "contact"])
                .map(|name| (name, field(name)))
                .filter(|(_, value)| !value.is_empty())
                .collect(),
        )
    }

    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn section(&self) -> Option<&'static Section> {
        sections::ALL.iter().find(|section| section.id == self.get("action"))
    }

    /// The document with one item more or less. Its plan finds the mistakes.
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
                    return Err("give the key a name that no other one has");
                }
            }
            (Value::Object(keys), name) => _ = keys.remove(name),
            (Value::Array(items), "") => {
                let item = self.item(namespace, section);
                if section.tab == Tab::Members {
                    if self.get("users").starts_with('$') {
                        return Err("to open repositories for everybody, use the tab “Public or private”");
                    }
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
                ("users", _) => json!([text]),
                (_, Kind::Repositories) => words.map(within).collect(),
                (_, Kind::List) => words.collect(),
                (_, Kind::Number) => text.parse::<u64>().map_or_else(|_| json!(text), Value::from),
                _ => json!(text),
            };
            item.insert(field.name.to_owned(), value);
        }
        item.into()
    }

    /// Reduces a plan to what this form causes. Returns false for a change of the members that has no warning.
    pub(crate) fn needs_preview(&self, plan: &mut Plan) -> bool {
        if self.get("action") == "contact" {
            return false;
        }

        let tab = self.section().map(|section| section.tab);
        if !matches!(tab, Some(Tab::Retention | Tab::Immutable)) {
            plan.removals = None;
        }
        if matches!(tab, Some(Tab::Members | Tab::Visibility)) {
            let about_user = format!("`{}`", self.get("users"));
            plan.warnings.retain(|warning| warning.starts_with(&about_user) || warning.starts_with("robot:"));
        }
        tab != Some(Tab::Members) || !plan.warnings.is_empty()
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
pub(crate) fn preview(frame: &Frame, page: &str, form: &Form, plan: &Plan) -> Markup {
    let content = html! {
        div.head { div { h1 { "Preview" } p.facts { "Nothing has changed yet." } } }
        @for warning in &plan.warnings { p.note.warn { (warning) } }
        @if form.get("users") == "$all" { p.note.warn { "Everybody who reaches the registry will be able to pull these images." } }
        form.stack method="post" action=(frame.path(page)) {
            section.card { h2 { "Changes" } ul.plain {
                @for change in &plan.changes { li { code { (change) } } }
                @if plan.changes.is_empty() { li { "The settings have this already." } }
            } }
            @if let Some(removals) = &plan.removals { (removed(removals)) }
            @if let Some(blocks) = &plan.blocks {
                section.card {
                    h2 { "Blocks " @if !blocks.is_complete { "at least " } (count(blocks.count, "further image")) }
                    @if blocks.count > 0 { ul.plain { @for image in blocks.listed.iter().take(SHOWN_MAX) { li { (image) } } } }
                }
            }
            @for (name, value) in &form.0 { input type="hidden" name=(name) value=(value); }
            div.buttons { a.btn href=(frame.path(page)) { "Back" } button.btn.main name="confirmed" { "Apply" } }
        }
    };
    frame.page("Preview", &content)
}

fn removed(removals: &Removals) -> Markup {
    let now = format!(
        "Removes {} of {} and {} now, with {}",
        removals.tags,
        count(removals.all_tags, "tag"),
        count(removals.untagged, "untagged image"),
        size(removals.bytes)
    );
    let later = format!("Removes {} later, unless they are pushed or kept by then", removals.later);
    html! {
        @if let Some(number) = removals.number { input type="hidden" name="removes" value=(number); }
        @if removals.recently_pulled > 0 { p.note.bad { (removals.recently_pulled) " of these were pulled within two days, and may be in use." } }
        @for name in &removals.emptied { p.note.bad { "This empties " (name) "." } }
        @for name in &removals.emptied_later { p.note.warn { "Without new pushes, this later empties " (name) "." } }
        (list(&now, removals.listed.iter().chain(&removals.listed_untagged), removals.now()))
        (list(&later, removals.listed_later.iter(), removals.later))
    }
}

fn list<'a>(title: &str, listed: impl Iterator<Item = &'a Removal>, all: u64) -> Markup {
    html! {
        section.card { h2 { (title) } ul.plain {
            @for removal in listed.take(SHOWN_MAX) { li { div {
                (removal.repository) @if removal.tag.is_empty() { "@" (short(&removal.digest)) } @else { ":" (removal.tag) }
                small {
                    "by rule " (removal.rule) @if removal.namespace.is_none() { " of the policy" }
                    @if let Some(at) = removal.at { ", in " (until(at)) }
                    @if let Some(pulled) = removal.pulled { "; last pulled " (ago(pulled)) }
                }
            } } }
            @if all == 0 { li.soft { "Nothing." } }
            @if all > SHOWN_MAX as u64 { li.soft { "and " (all - SHOWN_MAX as u64) " more" } }
        } }
    }
}
