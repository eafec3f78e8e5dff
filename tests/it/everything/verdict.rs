//! The result of a story: its violations by kind, and how often it has exercised each promise.

use super::image::{Cause, Form, Reason};
use std::{collections::BTreeMap, fmt};

/// Number of violations of one kind that are printed.
const EXAMPLES: usize = 3;

/// A promise that depends on chance and timing to be exercised. The checks that every story makes are not listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// An image had only this reason to stay, and outlasted a comparable one.
    Keeps(Form, Reason),
    /// An image was removed, undeleted, and pulled completely.
    Undoes(Cause),
    /// Retention removed more bytes than `gc.breaker` allows.
    RetentionPassesBreaker,
}

const REQUIRED: &[Promise] = &[
    Promise::Keeps(Form::Tagged, Reason::Pulled),
    Promise::Keeps(Form::Tagged, Reason::PulledWithScanRight),
    Promise::Keeps(Form::Tagged, Reason::Running),
    Promise::Keeps(Form::Tagged, Reason::Immutable),
    Promise::Keeps(Form::Tagged, Reason::AmongLast),
    Promise::Keeps(Form::Tagged, Reason::Undeleted),
    Promise::Keeps(Form::Tagged, Reason::Adopted),
    Promise::Keeps(Form::Tagged, Reason::Cached),
    Promise::Keeps(Form::Untagged, Reason::Pulled),
    Promise::Keeps(Form::Untagged, Reason::Running),
    Promise::Keeps(Form::Untagged, Reason::Adopted),
    Promise::Undoes(Cause::Retention),
    Promise::Undoes(Cause::UntaggedCollection),
    Promise::Undoes(Cause::TagDelete),
    Promise::Undoes(Cause::ImageDelete),
    Promise::Undoes(Cause::RepositoryDelete),
    Promise::RetentionPassesBreaker,
];

#[derive(Default)]
pub struct Verdict {
    violations: BTreeMap<String, Vec<String>>,
    exercised: BTreeMap<Promise, usize>,
}

impl Verdict {
    pub fn add_violation(&mut self, kind: &str, detail: String) {
        self.violations.entry(kind.to_owned()).or_default().push(detail);
    }

    pub fn has_violations(&self) -> bool {
        !self.violations.is_empty()
    }

    pub fn exercise(&mut self, promise: Promise) {
        *self.exercised.entry(promise).or_default() += 1;
    }

    pub fn is_exercised(&self, promise: Promise) -> bool {
        self.exercised.contains_key(&promise)
    }

    pub fn unexercised(&self) -> Vec<Promise> {
        REQUIRED.iter().copied().filter(|promise| !self.is_exercised(*promise)).collect()
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (promise, count) in &self.exercised {
            writeln!(f, "exercised: {promise:?} ({count})")?;
        }
        for promise in self.unexercised() {
            writeln!(f, "NOT EXERCISED: {promise:?}")?;
        }
        for (kind, details) in &self.violations {
            writeln!(f, "VIOLATED: {kind} ({})", details.len())?;
            for detail in details.iter().take(EXAMPLES) {
                writeln!(f, "    {detail}")?;
            }
        }
        Ok(())
    }
}
