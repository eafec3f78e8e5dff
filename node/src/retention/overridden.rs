//! Finds the tags that the retention rules of a namespace would remove, and that a rule of the policy keeps.

use super::{RetentionDecision, Rules};
use flotilla_client::words::count;
use flotilla_metadata::{Error, View, query::Repository};
use std::collections::{BTreeMap, HashMap};

pub(super) struct Overridden {
    /// The rules of the namespace, without the retention rules of the policy.
    alone: Rules,
    /// By the number of the policy's rule; `None` for an `except`.
    kept: BTreeMap<Option<usize>, KeptTags>,
}

struct KeptTags {
    number: u64,
    example: String,
}

impl Overridden {
    /// `None` unless both the policy and a document have retention rules.
    pub(super) fn new(rules: &Rules) -> Option<Self> {
        let mut alone = rules.clone();
        // The rules of the policy come first, and this is their number.
        let of_policy = std::mem::take(&mut alone.document.as_mut()?.retention_before);
        alone.retention.drain(..of_policy);
        (of_policy > 0 && !alone.retention.is_empty()).then_some(Self { alone, kept: BTreeMap::new() })
    }

    /// `decisions` are those under all rules. The policy's come first, so their numbers are those in its file.
    pub(super) fn add(
        &mut self,
        view: &View,
        repository: (&str, &Repository),
        decisions: &[RetentionDecision],
    ) -> Result<(), Error> {
        let mono = view.mono()?;
        let actual: HashMap<&str, &RetentionDecision> =
            decisions.iter().map(|decision| (decision.tag.name.as_str(), decision)).collect();
        for wanted in
            self.alone.decisions(view, repository, &|_| true)?.iter().filter(|decision| decision.is_outranked())
        {
            let rule = match actual.get(wanted.tag.name.as_str()) {
                // A tag in the `except` of the policy has no fate.
                None => None,
                Some(RetentionDecision { among_last: Some(rank), .. }) => Some(rank.rule),
                Some(decision) if decision.until_mono > wanted.until_mono.max(mono) => Some(decision.rule),
                Some(_) => continue,
            };
            let first = || KeptTags { number: 0, example: format!("{}:{}", repository.0, wanted.tag.name) };
            self.kept.entry(rule).or_insert_with(first).number += 1;
        }
        Ok(())
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        self.kept.iter().map(|(rule, KeptTags { number, example })| {
            let tags = count(*number, "tag");
            let rule = rule.map_or_else(|| "an exception in a retention rule".to_owned(), |number| format!("retention rule {number}"));
            format!("{rule} of the policy keeps {tags} longer than the rules here ask for, like {example}: only an operator or an admin can change that")
        })
    }
}
