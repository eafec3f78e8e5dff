//! Compares the forms that the pages have shown with those that the steps have submitted.

use regex_lite::Regex;
use serde::Deserialize;
use std::{collections::BTreeSet, path::Path};

/// The forms that need no `form_id`. The first only opens a confirmation, and the others only change the browser's session.
const WITHOUT_ID: [&str; 3] = ["deletion", "sign-in", "sign-out"];

/// The forms of one page.
#[derive(Deserialize)]
pub(super) struct Survey {
    /// Those with the method `POST`.
    forms: Vec<ShownForm>,
    /// Names of the fields of all forms.
    names: Vec<String>,
    /// Texts of all buttons.
    labels: Vec<String>,
}

#[derive(Deserialize)]
struct ShownForm {
    #[serde(flatten)]
    controls: Controls,
    has_id: bool,
}

/// Buttons and visible fields of the form with this key.
#[derive(Deserialize)]
pub(super) struct Controls {
    key: String,
    controls: Vec<String>,
}

impl Controls {
    fn names(&self) -> impl Iterator<Item = String> {
        self.controls.iter().map(|control| format!("{control} of the form `{}`", self.key))
    }
}

#[derive(Default)]
pub(super) struct Coverage {
    shown: BTreeSet<String>,
    used: BTreeSet<String>,
    without_id: BTreeSet<String>,
    field_names: BTreeSet<String>,
    button_labels: BTreeSet<String>,
}

impl Coverage {
    pub(super) fn add_shown(&mut self, page: Survey) {
        for ShownForm { controls, has_id } in page.forms {
            self.shown.extend(controls.names());
            if !has_id && !WITHOUT_ID.contains(&controls.key.as_str()) {
                self.without_id.insert(controls.key);
            }
        }
        self.field_names.extend(page.names);
        self.button_labels.extend(page.labels);
    }

    pub(super) fn add_used(&mut self, controls: &Controls) {
        self.used.extend(controls.names());
    }

    /// Describes everything that the test has left out.
    pub(super) fn gaps(&self) -> Vec<String> {
        let unused = self.shown.difference(&self.used).map(|control| format!("no step uses the {control}"));
        let without_id = self.without_id.iter().map(|key| format!("the form `{key}` has no form_id"));
        let templates = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../node/src/ui"));
        unused.chain(without_id).chain(self.never_shown(templates)).collect()
    }

    /// Finds fields and buttons in the templates that were on no page, because they need a state that no step creates.
    /// It only sees names and labels that are literals.
    fn never_shown(&self, path: &Path) -> Vec<String> {
        if path.is_dir() {
            return path.read_dir().unwrap().flat_map(|entry| self.never_shown(&entry.unwrap().path())).collect();
        }
        if path.extension().is_none_or(|extension| extension != "rs") {
            return Vec::new();
        }

        let source = std::fs::read_to_string(path).unwrap();
        let templates = source.split("#[cfg(test)]").next().unwrap();
        let literals = |pattern: &str| -> Vec<String> {
            Regex::new(pattern).unwrap().captures_iter(templates).map(|found| found[1].to_owned()).collect()
        };
        let mut missing = literals(
            r#"\b(?:input type="(?:text|password|date|number|checkbox|radio)"|select|textarea|button)[^{;\n]* name="(\w+)""#,
        );
        missing.retain(|name| !self.field_names.contains(name));
        let mut labels = literals(r#"\bbutton\.btn[^{};\n]* \{ "([^"]+)""#);
        labels.retain(|label| !self.button_labels.iter().any(|shown| shown.starts_with(label)));
        missing.extend(labels);

        missing.iter().map(|literal| format!("no page has shown {literal:?} of {}", path.display())).collect()
    }
}
