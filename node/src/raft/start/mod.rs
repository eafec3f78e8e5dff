//! The start of a node: `bootstrap` gives it an id, and `admission` checks its disk before it votes.

pub(super) mod admission;
pub(super) mod bootstrap;
pub(super) mod choice;
