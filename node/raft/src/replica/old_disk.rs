//! The two rules for a node whose disk may be an old copy, as pure functions. `start::admission` applies them, and
//! `raft/tests/old_disks.rs` checks them for every order of steps.

use crate::types::{LogId, Vote};

/// The vote with which a node starts. It may have given any vote that another node knows.
pub(crate) fn first_vote(mine: Option<Vote>, others: impl IntoIterator<Item = Vote>) -> Option<Vote> {
    others.into_iter().map(Some).fold(mine, |known, vote| if vote > known { vote } else { known })
}

/// The last entry that any node knows to be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Known(Option<LogId>);

impl Known {
    /// Records entries that are committed.
    pub fn note(&mut self, committed: impl IntoIterator<Item = LogId>) {
        self.0 = committed.into_iter().max().max(self.0);
    }

    /// True if a node whose log ends with `last` may campaign, and may get this node's vote.
    pub fn admits(self, last: Option<LogId>) -> bool {
        self.0 <= last
    }

    /// The entry.
    pub fn last(self) -> Option<LogId> {
        self.0
    }
}
