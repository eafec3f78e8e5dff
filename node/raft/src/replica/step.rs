//! Chooses the node that takes missing entries from the archive, as a pure function.

use super::backup_log;
use crate::types::{LogId, log_id_from_wire};
use flotilla_proto::wire::cluster as wire;
use std::cmp::Reverse;

/// Next step of a node whose log lacks archived entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Another node has the entries: follow it.
    Follow,
    /// Take the entries from the archive.
    Complete,
    /// Wait for more nodes, or for another one to take the entries.
    Wait,
}

/// Log of a member.
#[derive(Clone, Copy, Debug)]
pub struct Log {
    /// Its node id.
    pub id: u64,
    /// Its last entry.
    pub last: Option<LogId>,
    /// Its role.
    pub role: Role,
}

/// Role of a member, according to its own log. This node may know only an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It has not started Raft, so it can still complete its log.
    Waiting,
    /// It can become the leader.
    Voter,
    /// It cannot.
    Learner,
}

impl Log {
    /// The log of the node that gave `answer`.
    pub fn of(id: u64, answer: &wire::CompareResponse) -> Self {
        let role = match answer.role.as_str() {
            "" => Role::Waiting,
            "learner" => Role::Learner,
            _ => Role::Voter,
        };
        Self { id, last: answer.last_log.as_ref().or(answer.committed.as_ref()).map(log_id_from_wire), role }
    }

    /// True if the node has this role, and may have the entry `end`.
    pub fn has(&self, role: Role, end: LogId) -> bool {
        self.role == role && backup_log::reaches(self.last, end)
    }
}

/// Decides for node `me`, which lacks the archived entry `end`. `logs` are those of the members that answer, also of `me`.
/// `are_enough` is true if the others need not be waited for. One node at a time completes its log, because it invents the secrets
/// that the archive lacks. The entries may take its seat; then the next one does.
pub fn step(me: u64, end: LogId, logs: &[Log], are_enough: bool) -> Step {
    let has_end = |role| logs.iter().any(|log| log.id != me && log.has(role, end));
    let best = logs.iter().filter(|log| log.role == Role::Waiting).max_by_key(|log| (log.last, Reverse(log.id)));
    match () {
        () if has_end(Role::Voter) => Step::Follow,
        () if are_enough && !has_end(Role::Waiting) && best.is_some_and(|best| best.id == me) => Step::Complete,
        () => Step::Wait,
    }
}
