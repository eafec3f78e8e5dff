//! The text of a search. People paste several ids from an advisory, so each word is searched by itself.

use crate::{
    registry::{Error, trust::report_cache::Entry},
    trust::report::{has_term, term},
};

const WORDS_MAX: usize = 20;
/// Wildcards and quotes are among them: taken literally, they would find nothing.
const SEPARATORS: &str = ",;*\"'`";

/// Its words in lower case. Without any, it matches everything.
pub(super) struct SearchText {
    /// Whole ids. `CVE-2024-3094` must not find `CVE-2024-30940`.
    cves: Vec<String>,
    /// Parts of ids or of package names.
    parts: Vec<String>,
}

/// True for a whole id like `cve-2024-3094`.
fn is_cve(text: &str) -> bool {
    let is_number = |part: &str| part.len() >= 4 && part.bytes().all(|byte| byte.is_ascii_digit());
    let parts = text.strip_prefix("cve-").and_then(|rest| rest.split_once('-'));
    parts.is_some_and(|(year, number)| is_number(year) && is_number(number))
}

impl SearchText {
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        // Web pages and word processors have their own hyphens.
        let text = text.to_lowercase().replace(|letter| matches!(letter, '\u{2010}'..='\u{2015}' | '\u{2212}'), "-");
        let words = text
            .split(|letter: char| letter.is_whitespace() || SEPARATORS.contains(letter))
            .filter(|word| !word.is_empty());
        if words.clone().count() > WORDS_MAX {
            return Err(Error::Invalid("a search can have at most 20 ids or names"));
        }
        let (cves, parts) = words.map(str::to_owned).partition(|word| is_cve(word));
        Ok(Self { cves, parts })
    }

    pub(super) fn matches(&self, entry: &Entry) -> bool {
        self.cves.is_empty() && self.parts.is_empty()
            || self.cves.iter().any(|cve| entry.finding.id.eq_ignore_ascii_case(cve))
            || self.parts.iter().any(|part| entry.search_text.contains(part))
    }

    /// Then the hashed terms of a report can rule it out.
    pub(super) fn has_only_cves(&self) -> bool {
        !self.cves.is_empty() && self.parts.is_empty()
    }

    pub(super) fn has_cve_among(&self, terms: &[u8]) -> bool {
        self.cves.iter().any(|cve| has_term(terms, term(cve)))
    }
}
