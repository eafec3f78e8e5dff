//! The list of a node's problems. Features register a function that finds theirs, and the supervisor records the results of
//! workers (`workers`). Nodes send their lists to each other, and `admin::status` merges them.
//!
//! This module does not know the features. `kinds` has the severity, the next step and the usual remedies of each kind of problem.

pub mod kinds;
mod workers;

pub use workers::Record;

use flotilla_proto::admin::{Problem, Remedy, Severity, Workers};
use parking_lot::Mutex;
use std::sync::Arc;

/// Largest number of problems that one registered function reports.
const FOUND_MAX: usize = 64;
/// Longest text of a problem, in characters.
const TEXT_MAX: usize = 1_000;

/// A kind of problem.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    pub source: &'static str,
    pub severity: Severity,
    next_step: &'static str,
    /// For a finding that has none of its own.
    remedies: &'static [Remedy],
}

/// The text of a problem, and the remedies that depend on its cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub text: String,
    pub remedies: Vec<Remedy>,
}

impl Finding {
    pub fn new(text: String, remedies: impl Into<Vec<Remedy>>) -> Self {
        Self { text, remedies: remedies.into() }
    }
}

impl From<String> for Finding {
    fn from(text: String) -> Self {
        Self::new(text, [])
    }
}

impl Kind {
    /// A problem of this kind.
    pub fn problem(self, finding: impl Into<Finding>) -> Problem {
        let Finding { text, remedies } = finding.into();
        let mut problem = Problem::new(self.source, self.severity, shortened(text), self.next_step);
        problem.remedies = if remedies.is_empty() { self.remedies.to_vec() } else { remedies };
        problem
    }

    /// One problem of this kind for each finding.
    pub fn each(self, findings: impl IntoIterator<Item: Into<Finding>>) -> impl Iterator<Item = Problem> {
        findings.into_iter().take(FOUND_MAX).map(move |finding| self.problem(finding))
    }
}

fn shortened(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(TEXT_MAX) {
        text.replace_range(end.., "…");
    }
    text
}

/// Marks entries that are removed together.
type Group = uuid::Uuid;

type Finder = Arc<dyn Fn() -> Vec<Problem> + Send + Sync>;

/// The problems of a node. Clones share them.
#[derive(Clone, Default)]
pub struct Problems {
    finders: Arc<Mutex<Vec<(Group, Finder)>>>,
    workers: Arc<Mutex<Vec<(Group, Record)>>>,
    /// The group to which this clone adds.
    group: Group,
}

impl Problems {
    /// A clone that adds to a new group.
    pub fn group(&self) -> Self {
        Self { group: Group::new_v4(), ..self.clone() }
    }

    pub(crate) fn remove_group(&self) {
        self.finders.lock().retain(|(group, _)| *group != self.group);
        self.workers.lock().retain(|(group, _)| *group != self.group);
    }

    /// Adds a function that returns the current problems. It is called several times a second, and must not wait.
    pub fn register<T>(&self, kind: Kind, find: impl Fn() -> T + Send + Sync + 'static)
    where
        T: IntoIterator<Item: Into<Finding>>,
    {
        self.finders.lock().push((self.group, Arc::new(move || kind.each(find()).collect())));
    }

    /// Adds a worker, and returns the record for its results.
    pub(crate) fn add_worker(&self, name: &str) -> Record {
        let record = Record::new(name);
        self.workers.lock().push((self.group, record.clone()));
        record
    }

    /// The same for a worker whose owner reports its failures as a problem of another kind.
    pub fn add_unreported_worker(&self, name: &str) -> Record {
        let record = Record::unreported(name);
        self.workers.lock().push((self.group, record.clone()));
        record
    }

    /// The current problems: the critical ones first, then in the order of their registration.
    pub fn list(&self) -> Vec<Problem> {
        let finders = self.finders.lock().clone();
        let mut problems: Vec<Problem> = finders.iter().flat_map(|(_, find)| find()).collect();
        problems.extend(kinds::WORKERS.each(self.workers.lock().iter().filter_map(|(_, record)| record.problem())));
        problems.sort_by_key(|problem| problem.severity);
        problems
    }

    /// The results of all workers.
    pub fn workers(&self) -> Workers {
        let mut all = Workers::default();
        all.workers.extend(self.workers.lock().iter().map(|(_, record)| record.results()));
        all.workers.sort_by(|left, right| left.name.cmp(&right.name));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_problems_are_listed_with_the_critical_ones_first() {
        let problems = Problems::default();
        problems.register(kinds::REPLICATION, || ["rule a".to_owned(), "rule b".to_owned()]);
        problems.register(kinds::FILES, || None::<String>);
        problems.register(kinds::STORE, || Some("away".to_owned()));
        let texts: Vec<_> = problems.list().into_iter().map(|problem| problem.text).collect();
        assert_eq!(texts, ["away", "rule a", "rule b"]);
    }

    #[test]
    fn the_number_and_the_length_of_problems_are_limited() {
        let problems = Problems::default();
        problems.register(kinds::STORE, || std::iter::repeat("ä".repeat(5_000)));
        let list = problems.list();
        assert_eq!(list.len(), FOUND_MAX);
        assert_eq!(list[0].text, "ä".repeat(TEXT_MAX) + "…");
    }
}
