//! Generates `docs/policy-reference.md` from `reference.yml`, and checks that file against the parser.

use super::{Document, RIGHTS, policy_keys};
use serde::Deserialize;
use std::{collections::BTreeSet, env, fs, path::Path};

/// Too far from any real key to be taken for a typo, so the parser answers with all the keys that it accepts.
const UNKNOWN_KEY: &str = "zzzzzzzzzz";
const NOTICE: &str = "<!-- Generated from node/src/auth/document/reference.yml. Do not edit this page. -->";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reference {
    introduction: String,
    sections: Vec<Section>,
    syntax: String,
}

/// A top-level key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Section {
    key: String,
    r#type: String,
    default: String,
    /// True if namespace settings may use the key.
    namespace: bool,
    description: String,
    #[serde(default)]
    fields: Vec<Field>,
    example: String,
}

/// A key of the map, or of the items, below a top-level key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Field {
    key: String,
    r#type: String,
    default: String,
    description: String,
}

impl Reference {
    fn load() -> Self {
        serde_yaml_ng::from_str(include_str!("reference.yml")).expect("reference.yml should be valid")
    }

    fn page(&self) -> String {
        let start = ["# Policy reference", NOTICE, self.introduction.trim(), "## Top-level keys"];
        let mut blocks = Vec::from(start.map(str::to_owned));

        let columns = ["Key", "Type", "Default", "In namespace settings"];
        blocks.push(table(columns, self.sections.iter().map(Section::cells)));
        blocks.extend(self.sections.iter().flat_map(Section::blocks));
        blocks.push(self.syntax.trim().to_owned());

        blocks.join("\n\n") + "\n"
    }
}

impl Section {
    fn cells(&self) -> [String; 4] {
        let namespace = if self.namespace { "yes" } else { "no" }.to_owned();
        [format!("`{}`", self.key), self.r#type.clone(), self.default.clone(), namespace]
    }

    fn blocks(&self) -> Vec<String> {
        // Readers arrive here from a search, so the section repeats its row of the overview.
        let [key, kind, default, namespace] = self.cells();
        let facts = format!("Type: {kind}. Default: {default}. In namespace settings: {namespace}.");
        let mut blocks = vec![format!("### {key}"), facts, self.description.trim().to_owned()];

        if !self.fields.is_empty() {
            let columns = ["Key", "Type", "Default", "Description"];
            blocks.push(table(columns, self.fields.iter().map(Field::cells)));
        }

        blocks.push(format!("```yaml\n{}\n```", self.example.trim()));
        blocks
    }
}

impl Field {
    fn cells(&self) -> [String; 4] {
        let description = self.description.trim().to_owned();
        [format!("`{}`", self.key), self.r#type.clone(), self.default.clone(), description]
    }
}

fn table(columns: [&str; 4], rows: impl Iterator<Item = [String; 4]>) -> String {
    let head = [columns.map(str::to_owned), ["---"; 4].map(str::to_owned)];
    let lines: Vec<String> = head.into_iter().chain(rows).map(|cells| format!("| {} |", cells.join(" | "))).collect();
    lines.join("\n")
}

/// The keys that the parser suggests in place of the `UNKNOWN_KEY` in `text`.
fn suggested_keys(namespace: Option<&str>, text: &str) -> BTreeSet<String> {
    let mistakes = Document::read_for(namespace, text).err().unwrap_or_default();
    let quoted_key = format!("`{UNKNOWN_KEY}`");
    let Some(mistake) = mistakes.iter().find(|mistake| mistake.problem.contains(&quoted_key)) else {
        return BTreeSet::new();
    };

    // The advice reads "use a, b, c".
    mistake.fix.split(", ").filter_map(|item| item.split(' ').next_back()).map(str::to_owned).collect()
}

/// The keys that the parser accepts below a top-level key.
fn accepted_fields(key: &str) -> BTreeSet<String> {
    // All shapes are tried, so that a wrong `type` in the reference cannot hide any keys.
    let map = format!("{{{UNKNOWN_KEY}: x}}");
    let shapes = [format!("[{map}]"), format!("{{name: {map}}}"), map];
    shapes.iter().flat_map(|shape| suggested_keys(None, &format!("{key}: {shape}"))).collect()
}

#[test]
fn the_reference_has_the_top_level_keys_of_the_parser() {
    let mut documented: Vec<String> = Reference::load().sections.into_iter().map(|section| section.key).collect();
    let mut accepted = policy_keys();

    documented.sort_unstable();
    accepted.sort_unstable();
    assert_eq!(documented, accepted);
}

#[test]
fn the_reference_has_the_nested_keys_of_the_parser() {
    for section in Reference::load().sections {
        let documented: BTreeSet<String> = section.fields.into_iter().map(|field| field.key).collect();
        assert_eq!(documented, accepted_fields(&section.key), "below `{}`", section.key);
    }
}

#[test]
fn the_reference_marks_the_keys_of_namespace_settings() {
    let allowed = Reference::load().sections.into_iter().filter(|section| section.namespace);
    // The introduction has the keys that the policy lacks.
    let documented: BTreeSet<String> =
        allowed.map(|section| section.key).chain(super::assigned::KEYS.map(str::to_owned)).collect();

    assert_eq!(documented, suggested_keys(Some("pay"), &format!("{UNKNOWN_KEY}: x")));
}

#[test]
fn the_reference_lists_every_permission() {
    let syntax = Reference::load().syntax;
    for permission in RIGHTS {
        assert!(syntax.contains(&format!("\n| `{permission}` |")), "`{permission}` is missing");
    }
}

#[test]
fn the_examples_are_valid() {
    // A trusted root is too long to print. The integration test of the manual fills one in and checks that example.
    for Section { key, example, .. } in Reference::load().sections.iter().filter(|section| section.key != "roots") {
        let required = if key == "rules" { "" } else { "rules: []\n" };
        assert_eq!(Document::read(&format!("{required}{example}")).err(), None, "the example of `{key}`");
    }
}

#[test]
fn the_page_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/policy-reference.md");
    let page = Reference::load().page();
    if env::var_os("FLOTILLA_WRITE_DOCS").is_some() {
        fs::write(&path, &page).unwrap();
    }

    let is_up_to_date = fs::read_to_string(&path).is_ok_and(|written| written == page);
    assert!(is_up_to_date, "docs/policy-reference.md is out of date: run this test with FLOTILLA_WRITE_DOCS=1");
}
