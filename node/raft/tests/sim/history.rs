//! Changes and reads of the tags, and a check that the answers are linearizable: one order of the operations must explain all
//! answers, and keep the order of operations that did not overlap. A change without an answer may take effect at any later time,
//! or never.

use std::collections::{BTreeMap, HashSet};

/// Content of a tag: the number of a push. `None` if the tag does not exist.
pub type Value = Option<u64>;

/// A change or a read of a tag. Times count the events of the simulation.
#[derive(Clone, Copy, Debug)]
struct Operation {
    /// True if it set the tag to `value`, false if it read `value`.
    writes: bool,
    value: Value,
    began: u64,
    /// Time of the answer; `u64::MAX` if there was none.
    ended: u64,
}

/// All operations of a simulation.
#[derive(Default)]
pub struct History {
    events: u64,
    tags: BTreeMap<String, Vec<Operation>>,
}

impl History {
    /// Number of a new event: the time at which a read begins, or the number of a push.
    pub fn now(&mut self) -> u64 {
        self.events += 1;
        self.events
    }

    /// Adds a change that begins now. Returns its place for [`History::end`].
    pub fn begin(&mut self, tag: &str, value: Value) -> usize {
        let began = self.now();
        let operations = self.tags.entry(tag.to_owned()).or_default();
        operations.push(Operation { writes: true, value, began, ended: u64::MAX });
        operations.len() - 1
    }

    /// Records the answer to a change.
    pub fn end(&mut self, tag: &str, place: usize) {
        let ended = self.now();
        self.tags.get_mut(tag).unwrap()[place].ended = ended;
    }

    /// Adds a read that began at `began` and has returned `value` now.
    pub fn read(&mut self, tag: &str, began: u64, value: Value) {
        let read = Operation { writes: false, value, began, ended: self.now() };
        self.tags.entry(tag.to_owned()).or_default().push(read);
    }

    /// Numbers of the acknowledged pushes.
    pub fn pushed(&self) -> Vec<u64> {
        let answered = self.tags.values().flatten().filter(|it| it.writes && it.ended != u64::MAX);
        answered.filter_map(|it| it.value).collect()
    }

    /// Panics if the answers for a tag are not linearizable.
    pub fn check(&self) {
        for (tag, operations) in &self.tags {
            assert!(is_linearizable(operations), "wrong answers for tag {tag}: {operations:#?}");
        }
    }
}

fn is_linearizable(operations: &[Operation]) -> bool {
    let seen: HashSet<Value> = operations.iter().filter(|it| !it.writes).map(|it| it.value).collect();
    // A change without an answer that nobody has seen can be left out.
    let matters = |it: &&Operation| it.ended != u64::MAX || seen.contains(&it.value);
    let operations: Vec<Operation> = operations.iter().filter(matters).copied().collect();
    search(&operations, vec![false; operations.len()], None, &mut HashSet::new())
}

/// Searches an order for the operations that are not `done`. `value` is the current content of the tag. `failed` contains the
/// arguments for which there is no such order.
fn search(
    operations: &[Operation],
    mut done: Vec<bool>,
    value: Value,
    failed: &mut HashSet<(Vec<bool>, Value)>,
) -> bool {
    loop {
        let left = operations.iter().copied().enumerate().filter(|(place, _)| !done[*place]);
        let left: Vec<(usize, Operation)> = left.collect();
        let first_end = left.iter().map(|(_, it)| it.ended).min().unwrap_or(u64::MAX);
        if first_end == u64::MAX {
            return true;
        }
        // The others began after an operation had ended, so they come after it.
        let next: Vec<_> = left.into_iter().filter(|(_, it)| it.began < first_end).collect();
        // A read that fits can come first, because it changes nothing.
        if let Some((read, _)) = next.iter().find(|(_, it)| !it.writes && it.value == value) {
            done[*read] = true;
            continue;
        }
        if failed.contains(&(done.clone(), value)) {
            return false;
        }
        for (place, change) in next.iter().filter(|(_, it)| it.writes) {
            let mut done = done.clone();
            done[*place] = true;
            if search(operations, done, change.value, failed) {
                return true;
            }
        }
        failed.insert((done, value));
        return false;
    }
}

/// A history from `(kind, value, began, ended)`; 0 as the end means that there was no answer.
fn history(operations: &[(char, Value, u64, u64)]) -> Vec<Operation> {
    let operation = |(kind, value, began, ended): &(char, Value, u64, u64)| Operation {
        writes: *kind == 'w',
        value: *value,
        began: *began,
        ended: if *ended == 0 { u64::MAX } else { *ended },
    };
    operations.iter().map(operation).collect()
}

#[test]
fn answers_that_one_order_explains_are_right() {
    for right in [
        history(&[('r', None, 1, 2), ('w', Some(1), 3, 4), ('r', Some(1), 5, 6)]),
        // Two changes at once, seen in either order.
        history(&[('w', Some(1), 1, 4), ('w', Some(2), 2, 3), ('r', Some(1), 5, 6)]),
        history(&[('w', Some(1), 1, 4), ('w', Some(2), 2, 3), ('r', Some(2), 5, 6)]),
        // A change without an answer takes effect late, or never.
        history(&[('w', Some(1), 1, 0), ('w', Some(2), 2, 3), ('r', Some(2), 4, 5), ('r', Some(1), 6, 7)]),
        history(&[('w', Some(1), 1, 0), ('r', None, 2, 3), ('r', None, 4, 5)]),
        history(&[('w', Some(1), 1, 2), ('w', None, 3, 4), ('r', None, 5, 6), ('w', Some(2), 7, 0)]),
    ] {
        assert!(is_linearizable(&right), "{right:?}");
    }
}

#[test]
fn answers_that_no_order_explains_are_found() {
    for wrong in [
        // A stale read, a lost change, and a value from nowhere.
        history(&[('w', Some(1), 1, 2), ('w', Some(2), 3, 4), ('r', Some(1), 5, 6)]),
        history(&[('w', Some(1), 1, 2), ('r', None, 3, 4)]),
        history(&[('r', Some(3), 1, 2)]),
        // An old value returns.
        history(&[('w', Some(1), 1, 0), ('r', Some(1), 2, 3), ('w', Some(2), 4, 5), ('r', Some(1), 8, 9)]),
        // Two readers see two changes in different orders.
        history(&[
            ('w', Some(1), 1, 0),
            ('w', Some(2), 2, 0),
            ('r', Some(1), 3, 4),
            ('r', Some(2), 5, 6),
            ('r', Some(1), 7, 8),
        ]),
    ] {
        assert!(!is_linearizable(&wrong), "{wrong:?}");
    }
}
