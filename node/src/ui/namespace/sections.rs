//! The lists of a document, each with the form that adds to it. The names of the fields are the keys of the document.

use super::{Page, Tab, presets, tag_list};
use crate::ui::form_id;
use crate::{
    auth::document::Item,
    ui::{confirmation, sentences},
};
use maud::{Markup, html};
use serde_json::Value;

/// Each role with its rights.
pub(super) const ROLES: [(&str, &[&str]); 4] = [
    ("reader", &["pull"]),
    ("developer", &["pull", "push"]),
    ("maintainer", &["pull", "push", "delete", "manage"]),
    ("owner", &["own"]),
];

pub(super) struct Section {
    pub(super) tab: Tab,
    /// Name of its form.
    pub(super) id: &'static str,
    /// Key in the document.
    pub(super) key: &'static str,
    pub(super) title: &'static str,
    /// The sentence below the list.
    note: &'static str,
    form_title: &'static str,
    pub(super) fields: &'static [Field],
}

pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) label: &'static str,
    pub(super) kind: Kind,
    pub(super) is_required: bool,
    hint: &'static str,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// Patterns within the namespace.
    Repositories,
    /// The same, but without a default.
    ExcludedRepositories,
    /// Tag patterns and version ranges.
    Tags,
    /// Words, with spaces or commas between them.
    List,
    Text,
    Lines,
    Number,
    Date,
    /// Values with their labels.
    Choice(&'static [(&'static str, &'static str)]),
}

const fn field(name: &'static str, label: &'static str, kind: Kind, hint: &'static str) -> Field {
    Field { name, label, kind, is_required: false, hint }
}

const fn required(name: &'static str, label: &'static str, kind: Kind, hint: &'static str) -> Field {
    Field { name, label, kind, is_required: true, hint }
}

const REPOSITORIES: Field =
    required("repositories", "Repositories", Kind::Repositories, "Names or patterns. Use ** to match all.");
const EXCEPT_REPOSITORIES: Field = field("exceptrepositories", "Exclude repositories", Kind::ExcludedRepositories, "");
const TAGS: Field = field(
    "tags",
    "Tags",
    Kind::Tags,
    "Patterns such as pr-* or v[0-9]*, or version ranges such as ^1 or >=1.2, <2. Put ; between ranges. Use * to match all.",
);
const EXCEPT: Field = field("except", "Exclude tags", Kind::Tags, "Patterns or version ranges.");

pub(super) const ALL: &[Section] = &[
    Section {
        tab: Tab::Members,
        id: "member",
        key: "rules",
        title: "Members",
        note: "Roles cannot revoke permissions granted by the registry policy. The list below includes both.",
        form_title: "Add member or change role",
        fields: &[
            required("users", "User or group", Kind::Text, "For example, bob, ldap:bob or @ldap:team."),
            required(
                "rights",
                "Role",
                Kind::Choice(&[
                    ("reader", "Reader: pull"),
                    ("developer", "Developer: pull and push"),
                    ("maintainer", "Maintainer: pull, push, delete, manage robots"),
                    ("owner", "Owner: full access, including settings"),
                ]),
                "",
            ),
            REPOSITORIES,
        ],
    },
    Section {
        tab: Tab::Visibility,
        id: "public",
        key: "rules",
        title: "Public and internal repositories",
        note: "All other repositories are private, unless the registry policy grants access to them.",
        form_title: "Grant pull access",
        fields: &[
            REPOSITORIES,
            required(
                "users",
                "Who can pull",
                Kind::Choice(&[
                    ("$authenticated", "All authenticated users"),
                    ("$all", "Everyone, including anonymous users"),
                ]),
                "",
            ),
        ],
    },
    Section {
        tab: Tab::Retention,
        id: "retention",
        key: "retention",
        title: "Retention rules",
        note: "Retention deletes a tag that matches a rule, unless a matching rule keeps it. Immutable tags and running images are never deleted.",
        form_title: "New rule",
        fields: &[
            REPOSITORIES,
            EXCEPT_REPOSITORIES,
            TAGS,
            EXCEPT,
            field("lastimages", "Keep most recent images", Kind::Number, "Number of images. All their tags are kept."),
            field("last", "Keep most recent tags", Kind::Number, "Number of tags."),
            field("lastpulled", "Keep most recently pulled images", Kind::Number, "Number of images."),
            field("pushed", "Keep if pushed within", Kind::Text, "For example, 14d or 12h."),
            field("pulled", "Keep if pulled within", Kind::Text, ""),
            field("wholeimages", "Keep all tags of retained images", Kind::Choice(&[("", "No"), ("true", "Yes")]), ""),
            field("untagged", "Delete untagged images after", Kind::Text, ""),
        ],
    },
    Section {
        tab: Tab::Immutable,
        id: "immutable",
        key: "immutable",
        title: "Immutable tags",
        note: "Immutable tags cannot be overwritten or deleted.",
        form_title: "New rule",
        fields: &[REPOSITORIES, EXCEPT_REPOSITORIES, TAGS, EXCEPT],
    },
    Section {
        tab: Tab::Trust,
        id: "trust",
        key: "trust",
        title: "Trust rules",
        note: "An image must pass all rules to be pulled.",
        form_title: "New rule",
        fields: &[
            REPOSITORIES,
            field(
                "severity",
                "Vulnerability severity threshold",
                Kind::Choice(&[
                    ("critical", "Critical"),
                    ("high", "High or critical"),
                    ("medium", "Medium or higher"),
                    ("", "None"),
                ]),
                "",
            ),
            field("fixable", "Fixable vulnerabilities only", Kind::Choice(&[("", "No"), ("true", "Yes")]), ""),
            field("unscanned", "Unscanned images", Kind::Choice(&[("", "Fail"), ("allow", "Pass")]), ""),
            field("signedby", "Signed by", Kind::List, "Names of signing keys listed below."),
            field(
                "exempt",
                "Exempt accounts",
                Kind::List,
                "Include the account that signs images, for example robot:team/ci.",
            ),
            field("mode", "Action on violation", Kind::Choice(&[("", "Block pulls"), ("warn", "Warn only")]), ""),
        ],
    },
    Section {
        tab: Tab::Trust,
        id: "exception",
        key: "exceptions",
        title: "Exceptions",
        note: "Trust rules ignore a vulnerability until its exception expires.",
        form_title: "New exception",
        fields: &[
            REPOSITORIES,
            required("finding", "Vulnerability ID", Kind::Text, "For example, CVE-2024-3094."),
            required("until", "Expires on", Kind::Date, ""),
            required("reason", "Reason", Kind::Text, ""),
        ],
    },
    Section {
        tab: Tab::Trust,
        id: "key",
        key: "keys",
        title: "Signing keys",
        note: "Trust rules in this namespace can require signatures from these keys.",
        form_title: "New key",
        fields: &[
            required("name", "Name", Kind::Text, ""),
            required("pem", "Public key", Kind::Lines, "Paste the contents of cosign.pub."),
        ],
    },
];

impl Field {
    /// Its value in an item of a document, as the form shows it.
    pub(super) fn text_in(&self, item: &Value) -> String {
        let text = item.get(self.name).map(|value| self.words(value)).unwrap_or_default();
        match self.kind {
            Kind::Date => text.split('T').next().unwrap_or_default().to_owned(),
            _ if self.name == "rights" => role_with(&text).map_or(text, str::to_owned),
            _ => text,
        }
    }

    fn words(&self, value: &Value) -> String {
        match (self.kind, value) {
            (Kind::Tags, Value::Array(patterns)) => tag_list::write(&patterns.iter().map(words).collect::<Vec<_>>()),
            _ => words(value),
        }
    }
}

/// The role that has exactly these rights. Each right includes `pull`.
fn role_with(rights: &str) -> Option<&'static str> {
    let further = rights.trim_start_matches("pull, ");
    ROLES.iter().find(|(_, own)| own.join(", ").trim_start_matches("pull, ") == further).map(|(role, _)| *role)
}

impl Section {
    /// Its items in a document, each after its position or its name.
    fn items<'a>(&self, document: &'a Value) -> Vec<(String, &'a Value)> {
        let is_open =
            |rule: &Value| rule["users"].as_array().into_iter().flatten().any(|user| words(user).starts_with('$'));
        let belongs = |item: &Value| self.key != "rules" || is_open(item) == (self.tab == Tab::Visibility);
        match &document[self.key] {
            Value::Object(items) => items.iter().map(|(name, item)| (name.clone(), item)).collect(),
            Value::Array(items) => items
                .iter()
                .enumerate()
                .filter(|(_, item)| belongs(item))
                .map(|(at, item)| (at.to_string(), item))
                .collect(),
            _ => Vec::new(),
        }
    }

    fn remove_button(&self, title: &str) -> Markup {
        // All other removals are confirmed on their preview.
        if self.tab == Tab::Members {
            return confirmation::button("Remove", &format!("Remove {title}?"), "This role is revoked immediately.");
        }
        html! { button.btn.remove aria-label={ "Remove: " (title) } { "Remove" } }
    }

    /// The fields of an item with their labels, in the order of the form. A file can have further ones.
    fn facts<'a>(&self, item: &'a Value) -> Vec<(&'a str, String)> {
        let mut fields: Vec<_> = item.as_object().into_iter().flatten().collect();
        fields.retain(|(name, value)| self.tab != Tab::Visibility || *name != "rights" || words(value) != "pull");
        fields.sort_by_key(|(name, _)| self.fields.iter().position(|field| field.name == *name).unwrap_or(usize::MAX));
        let fact = |(name, value): (&'a String, &Value)| {
            let Some(field) = self.fields.iter().find(|field| field.name == name) else {
                return (name.as_str(), words(value));
            };
            let text = field.words(value);
            let known = match field.kind {
                _ if name == "rights" => role_with(&text),
                Kind::Choice(choices) => choices.iter().find(|(value, _)| *value == text).map(|(_, label)| *label),
                _ => None,
            };
            (field.label, known.map_or(text, str::to_owned))
        };
        fields.into_iter().map(fact).collect()
    }
}

impl Page<'_> {
    pub(super) fn section(&self, section: &Section) -> Markup {
        let items = section.items(&self.settings.document);
        let version = &self.settings.version.to_string();
        let of_policy = self.settings.policy.iter().map(|line| Item::from_line(line));
        let of_policy = of_policy.filter(|item| item.key() == Some(section.key));
        let edited =
            Some(self.form.get("replace")).filter(|at| !at.is_empty() && self.form.get("action") == section.id);
        let limits = &self.settings.limits;
        // The retention form has too many fields for a side column.
        let is_retention = section.tab == Tab::Retention;
        html! {
            div.two[self.edits && !is_retention].stack[is_retention] {
                section.card { h2 { (section.title) } ul.plain {
                    @for (position, item) in &items { li {
                        @let mut facts = section.facts(item).into_iter();
                        @let title = if section.key == "keys" { position.clone() } else { facts.next().unwrap_or_default().1 };
                        div { b { (title) } @for (label, text) in facts { small { (label) ": " (text) } } }
                        @if self.edits && section.key != "keys" {
                            a.btn href={ (self.path()) "?edit=" (section.id) "&at=" (position) "#" (section.id) }
                                aria-label={ "Edit: " (title) } { "Edit" }
                        }
                        (self.form_with(
                            &[("action", section.id), ("remove", position), ("version", version)],
                            &section.remove_button(&title),
                        ))
                    } }
                    @if items.is_empty() { li { "None configured for this namespace." } }
                    @for item in of_policy { li { div { (sentences::item(&item)) small { "Inherited from the registry policy" } } } }
                    li.soft { span {
                        (section.note)
                        @if section.tab == Tab::Visibility && !limits.public { " The registry policy does not let owners allow anonymous pulls." }
                        @if section.key == "exceptions" && !limits.exceptions { " Exceptions do not apply to rules in the registry policy." }
                    } }
                } }
                @if self.edits {
                    form.card id=(section.id) method="post" action=(self.path()) {
                        (form_id::field())
                        h2 { @if edited.is_some() { "Edit" } @else { (section.form_title) } }
                        @if is_retention && edited.is_none() { (presets::choices(&self.path(), self.form.get("preset"))) }
                        div.text.columns[is_retention] {
                            input type="hidden" name="action" value=(section.id);
                            input type="hidden" name="version" value=(version);
                            @if let Some(position) = edited {
                                input type="hidden" name="replace" value=(position);
                                input type="hidden" name="original" value=(self.form.get("original"));
                            }
                            @for field in section.fields { (self.field(section, field)) }
                            div.buttons {
                                @if edited.is_some() { a.btn href=(self.path()) { "Cancel" } }
                                button.btn.main { @if section.tab == Tab::Members { "Save" } @else { "Preview" } }
                            }
                        }
                    }
                }
            }
        }
    }

    fn field(&self, section: &Section, Field { name, label, kind, is_required, hint }: &Field) -> Markup {
        let typed = if self.form.get("action") == section.id { self.form.get(name) } else { "" };
        // Nobody should open all repositories by accident.
        let has_default = *kind == Kind::Repositories && typed.is_empty() && section.tab != Tab::Visibility;
        let value = if has_default { format!("{}/**", self.settings.namespace) } else { typed.to_owned() };
        // An item from a file may do without a field, as the exception for a digest does.
        let is_required = *is_required && !(self.form.is_edit() && value.is_empty());
        html! {
            label {
                (label)
                @match kind {
                    Kind::Choice(choices) => select name=(name) {
                        @if !value.is_empty() && choices.iter().all(|(choice, _)| *choice != value) {
                            option value=(value) selected { (value) }
                        }
                        @for (choice, text) in *choices {
                            @let is_selected = self.form.get("action") == section.id && *choice == value;
                            option value=(choice) selected[is_selected] disabled[*choice == "$all" && !self.settings.limits.public] { (text) }
                        }
                    },
                    Kind::Lines => textarea name=(name) rows="4" spellcheck="false" required[is_required] { (value) },
                    Kind::Date => { input type="date" name=(name) value=(value) required[is_required]; }
                    _ => {
                        input type="text" name=(name) value=(value) autocapitalize="none" spellcheck="false"
                            required[is_required];
                    }
                }
                @if !hint.is_empty() { small { (hint) } }
            }
        }
    }
}

/// A value, or the items of a list.
fn words(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(words).collect::<Vec<_>>().join(", "),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
