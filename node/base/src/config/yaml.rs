//! Reads a file that must be one YAML document, and says how to fix one that is not.

use super::value;
use serde_json::Value;

/// The fix for a text that is not valid YAML.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum YamlFix {
    JoinRepeatedKeys,
    RemoveSeparator,
    ReplaceTabs,
    ReplaceNoBreakSpaces,
    RemoveCodeFences,
    QuoteValues,
}

impl YamlFix {
    pub(super) fn for_syntax_error(text: &str, error: &serde_yaml_ng::Error) -> Self {
        let line = error.location().and_then(|at| text.lines().nth(at.line().saturating_sub(1)));
        let has_tab = line.is_some_and(|line| line[..line.len() - line.trim_start().len()].contains('\t'));
        match () {
            () if has_tab => Self::ReplaceTabs,
            () if text.contains('\u{a0}') => Self::ReplaceNoBreakSpaces,
            () if text.lines().any(|line| line.starts_with("```")) => Self::RemoveCodeFences,
            () => Self::QuoteValues,
        }
    }

    pub fn advice(self) -> &'static str {
        match self {
            Self::JoinRepeatedKeys => "join the two",
            Self::RemoveSeparator => "remove this line",
            Self::ReplaceTabs => "indent this line with spaces: YAML does not allow tabs there",
            Self::ReplaceNoBreakSpaces => "the file has no-break spaces (U+00A0): replace them by ordinary ones",
            Self::RemoveCodeFences => "remove the lines that begin with ```",
            Self::QuoteValues => "correct the YAML; values with special characters need quotes",
        }
    }
}

/// Like [`whole_yaml`], for callers that give their own advice.
pub fn read_yaml(text: &str) -> Result<Value, (String, YamlFix)> {
    let document =
        value::document(text).map_err(|error| (error.to_string(), YamlFix::for_syntax_error(text, &error)))?;
    match document.repeated.first() {
        Some(key) => Err((format!("`{key}` is there more than once"), YamlFix::JoinRepeatedKeys)),
        None if document.more => Err(("a line `---` begins a second document".to_owned(), YamlFix::RemoveSeparator)),
        None => Ok(document.value),
    }
}

/// Parses YAML within the limits of a configuration, and refuses parts that would have no effect. Fails with a problem and its fix.
pub fn whole_yaml(text: &str) -> Result<Value, (String, &'static str)> {
    read_yaml(text).map_err(|(problem, fix)| (problem, fix.advice()))
}
