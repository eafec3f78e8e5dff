//! History of one tag with several writers. It is linearizable if each request could have taken effect at one moment between
//! its beginning and its end, so that every read returns the newest value.
//!
//! The check follows the history and keeps all states that are possible at each moment (Wing and Gong's search, with the states
//! merged). Its cost depends on the number of concurrent requests, not on the length of the history.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// A request on the tag. Each value is put only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Moves the tag to a value.
    Put(u64),
    /// Deletes the tag.
    Delete,
    /// Reads the tag; `None` if there is none.
    Get(Option<u64>),
}

#[derive(Clone, Copy, Debug)]
struct Operation {
    action: Action,
    begun: u64,
    /// `None` without an answer: the request may take effect at any later time, or never.
    ended: Option<u64>,
}

/// Requests on one tag, recorded by its clients.
#[derive(Default)]
pub struct History(Mutex<Recorded>);

#[derive(Default)]
struct Recorded {
    time: u64,
    operations: Vec<Operation>,
}

impl Recorded {
    fn tick(&mut self) -> u64 {
        self.time += 1;
        self.time
    }
}

impl History {
    /// Call before a request is sent. Returns its number.
    pub fn begin(&self, action: Action) -> usize {
        let mut recorded = self.0.lock();
        let begun = recorded.tick();
        recorded.operations.push(Operation { action, begun, ended: None });
        recorded.operations.len() - 1
    }

    /// Call after the answer, with what it proves. Do not call it if the answer does not tell whether the request took effect.
    pub fn end(&self, number: usize, action: Action) {
        let mut recorded = self.0.lock();
        let ended = Some(recorded.tick());
        let operation = &mut recorded.operations[number];
        (operation.action, operation.ended) = (action, ended);
    }

    /// Number of requests with an answer.
    pub fn answered(&self) -> usize {
        let recorded = self.0.lock();
        recorded.operations.iter().filter(|operation| operation.ended.is_some()).count()
    }

    /// Checks that the history is linearizable.
    ///
    /// # Errors
    /// The first answer that contradicts the earlier ones.
    pub fn check(&self) -> Result<(), String> {
        check(&self.0.lock().operations)
    }
}

/// A possible state: the value, and the open requests that have taken effect.
type State = (Option<u64>, BTreeSet<usize>);
/// Possible states, each with the number of deletes without an answer that it needs. Those are all alike.
type States = BTreeMap<State, usize>;

fn check(operations: &[Operation]) -> Result<(), String> {
    let operations = limited(operations);
    let begins = operations.iter().enumerate().map(|(number, operation)| (operation.begun, number, false));
    let ends = operations.iter().enumerate().filter_map(|(number, operation)| Some((operation.ended?, number, true)));
    let mut events: Vec<_> = begins.chain(ends).collect();
    events.sort_unstable();
    let mut states: States = [((None, BTreeSet::new()), 0)].into();
    let (mut open, mut lost_deletes) = (BTreeSet::new(), 0);
    for (_, number, is_end) in events {
        if !is_end {
            if operations[number].ended.is_some() {
                open.insert(number);
            } else {
                lost_deletes += 1;
            }
            continue;
        }
        let after = effects(&operations, &open, lost_deletes, &states, number);
        if after.is_empty() {
            let values: BTreeSet<_> = states.keys().map(|(value, _)| *value).collect();
            let others: Vec<_> = open.iter().map(|number| operations[*number].action).collect();
            let action = operations[number].action;
            return Err(format!(
                "{action:?} is impossible: the value was one of {values:?}, with {others:?} under way"
            ));
        }
        open.remove(&number);
        states = after;
    }
    Ok(())
}

/// Limits the time of requests without an answer. A read tells nothing then. A put took effect before its value was first read;
/// if it never was, the put does not matter. Only deletes remain without an end.
fn limited(operations: &[Operation]) -> Vec<Operation> {
    let mut seen = BTreeMap::new();
    for operation in operations {
        if let (Action::Get(Some(value)), Some(ended)) = (operation.action, operation.ended) {
            let first = seen.entry(value).or_insert(ended);
            *first = ended.min(*first);
        }
    }
    let limit = |operation: &Operation| match (operation.action, operation.ended) {
        (_, Some(_)) | (Action::Delete, None) => Some(*operation),
        (Action::Put(value), None) => Some(Operation { ended: Some(*seen.get(&value)?), ..*operation }),
        (Action::Get(_), None) => None,
    };
    operations.iter().filter_map(limit).collect()
}

/// The states in which the request `ending` has taken effect, after any of the other open ones.
fn effects(
    operations: &[Operation],
    open: &BTreeSet<usize>,
    lost_deletes: usize,
    states: &States,
    ending: usize,
) -> States {
    let (mut found, mut seen) = (States::new(), States::new());
    let mut waiting: Vec<(State, usize)> = states.iter().map(|(state, used)| (state.clone(), *used)).collect();
    while let Some((state, used)) = waiting.pop() {
        if !improve(&mut seen, state.clone(), used) {
            continue;
        }
        let (value, mut done) = state;
        if done.remove(&ending) {
            improve(&mut found, (value, done), used);
            continue;
        }
        if value.is_some() && used < lost_deletes {
            waiting.push(((None, done.clone()), used + 1));
        }
        for number in open.difference(&done) {
            let next = match operations[*number].action {
                Action::Put(new) => Some(new),
                Action::Delete => None,
                Action::Get(read) if read == value => value,
                Action::Get(_) => continue,
            };
            let mut done = done.clone();
            done.insert(*number);
            waiting.push(((next, done), used));
        }
    }
    found
}

/// Adds a state, unless it is known with as few deletes. Returns true if it was added.
fn improve(states: &mut States, state: State, used: usize) -> bool {
    let is_better = states.get(&state).is_none_or(|known| used < *known);
    if is_better {
        states.insert(state, used);
    }
    is_better
}

#[cfg(test)]
mod tests {
    use super::{Action::*, *};

    /// A history of requests with their begin and end; 0: without an answer.
    fn is_fine(requests: &[(Action, u64, u64)]) -> bool {
        let operation = |(action, begun, ended): &(Action, u64, u64)| Operation {
            action: *action,
            begun: *begun,
            ended: (*ended > 0).then_some(*ended),
        };
        check(&requests.iter().map(operation).collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn concurrent_requests_take_effect_in_any_order() {
        let (one, two) = ((Put(1), 1, 10), (Put(2), 2, 9));
        assert!(is_fine(&[one, two, (Get(Some(1)), 11, 12), (Get(Some(1)), 13, 14)]));
        assert!(is_fine(&[one, two, (Get(Some(2)), 11, 12)]));
        assert!(is_fine(&[one, two, (Get(None), 3, 4), (Get(Some(2)), 5, 6), (Get(Some(1)), 7, 8)]));
        assert!(is_fine(&[one, (Delete, 2, 9), (Get(None), 11, 12)]));
    }

    #[test]
    fn wrong_histories_are_found() {
        let put = |value: u64| (Put(value), value * 10, value * 10 + 1);
        assert!(!is_fine(&[put(1), put(2), (Get(Some(1)), 30, 31)]), "a stale read");
        assert!(!is_fine(&[put(1), (Get(None), 30, 31)]), "a lost write");
        assert!(!is_fine(&[put(1), (Get(Some(7)), 30, 31)]), "a value from nowhere");
        assert!(!is_fine(&[(Get(Some(1)), 1, 2), put(1)]), "a value from the future");
        assert!(!is_fine(&[put(1), (Delete, 20, 21), (Get(Some(1)), 30, 31)]), "a deleted tag came back");
        let both: [(Action, u64, u64); 2] = [(Put(1), 1, 100), (Put(2), 2, 100)];
        let flips = [(Get(Some(1)), 3, 4), (Get(Some(2)), 5, 6), (Get(Some(1)), 7, 8)];
        assert!(!is_fine(&[both.as_slice(), &flips].concat()), "two truths");
    }

    #[test]
    fn a_request_without_an_answer_takes_effect_once_at_any_later_time_or_never() {
        let lost = [(Put(1), 1, 2), (Put(2), 3, 0), (Delete, 4, 0)];
        let then = |reads: &[Option<u64>]| {
            let reads = reads.iter().zip(1..).map(|(read, at)| (Get(*read), at * 10, at * 10 + 1));
            is_fine(&lost.into_iter().chain(reads).collect::<Vec<_>>())
        };
        assert!(then(&[Some(1), Some(1)]), "never");
        assert!(then(&[Some(1), Some(2), Some(2), None, None]), "late");
        assert!(then(&[Some(1), None, Some(2)]), "in the other order");
        assert!(!then(&[Some(2), Some(1)]), "a put that is undone");
        assert!(!then(&[Some(1), None, Some(1)]), "a put that takes effect twice");
        assert!(!then(&[None, Some(2), None]), "a delete that takes effect twice");
    }
}
