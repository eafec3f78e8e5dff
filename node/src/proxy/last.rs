//! The last answers of upstreams that the registry cannot store: that a tag does not exist, and the referrers of a manifest. They
//! are served during an outage. Each node keeps those that it has received, until it stops.

use super::{Image, Proxy, lists::memory_of};
use crate::registry::Referrer;
use flotilla_proto::oci::{Algorithm, Digest};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::{collections::HashMap, mem::take, sync::Arc};

/// Memory of one generation of answers in bytes, and of the largest one that is kept.
const GENERATION_MAX: usize = 16 << 20;
const ANSWER_MAX: usize = 256 << 10;
/// Approximate memory of an answer without its referrers.
const ENTRY_BYTES: usize = 160;

/// Referrers. Empty for "there is none", also for a tag.
pub(super) type Answer = Arc<[Referrer]>;

/// Answers by their question.
#[derive(Default)]
pub(super) struct Last(Mutex<Generations>);

/// Two generations of answers. A full new one replaces the old one.
#[derive(Default)]
struct Generations {
    new: HashMap<Digest, Answer>,
    old: HashMap<Digest, Answer>,
    /// Memory of `new`.
    bytes: usize,
}

/// The question for a tag, or for the referrers of a digest.
pub(super) fn question(image: &Image, about: &impl std::fmt::Display) -> Digest {
    Digest::of(Algorithm::Sha256, format!("{} {about}", image.repository()).as_bytes())
}

fn bytes_of(answer: &[Referrer]) -> usize {
    ENTRY_BYTES + answer.iter().map(memory_of).sum::<usize>()
}

impl Last {
    pub(super) fn get(&self, question: &Digest) -> Option<Answer> {
        let answers = self.0.lock();
        answers.new.get(question).or_else(|| answers.old.get(question)).cloned()
    }

    /// Replaces the answer. `None` forgets it.
    pub(super) fn set(&self, question: Digest, answer: Option<&[Referrer]>) {
        let answer = answer.filter(|answer| bytes_of(answer) <= ANSWER_MAX).map(Answer::from);
        let mut answers = self.0.lock();
        answers.old.remove(&question);
        answers.bytes -= answers.new.remove(&question).map_or(0, |before| bytes_of(&before));
        let Some(answer) = answer else { return };
        if answers.bytes + bytes_of(&answer) > GENERATION_MAX {
            (answers.old, answers.bytes) = (take(&mut answers.new), 0);
        }
        answers.bytes += bytes_of(&answer);
        answers.new.insert(question, answer);
    }

    /// True if the last answer was "there is none".
    pub(super) fn is_none(&self, question: &Digest) -> bool {
        self.get(question).is_some_and(|answer| answer.is_empty())
    }
}

impl Proxy {
    /// True if the last answer that this node or another one has received was "there is none".
    pub(super) async fn was_none(&self, image: &Image, question: &Digest) -> bool {
        if let Some(answer) = self.0.last.get(question) {
            return answer.is_empty();
        }
        let others = self.0.parts.nodes.find_live().await.map(|(_, others)| others).unwrap_or_default();
        join_all(others.into_iter().map(|node| self.is_none_at(node, image, question))).await.contains(&true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_answers_make_room() {
        let (last, count) = (Last::default(), GENERATION_MAX / ENTRY_BYTES);
        let question = |number: usize| Digest::from_bytes(&[&[1; 25][..], &number.to_be_bytes()].concat()).unwrap();
        (0..=2 * count).for_each(|number| last.set(question(number), Some(&[])));
        assert_eq!([0, count, 2 * count].map(|number| last.is_none(&question(number))), [false, true, true]);
        last.set(question(count), None);
        assert!(!last.is_none(&question(count)));
    }
}
