//! The start of a node. `conversion` handles data of format 1, `bootstrap` gives the node an id, `admission` checks its disk, and
//! `launch` starts Raft. Read `bootstrap` next.

pub(super) mod addresses;
pub(super) mod admission;
pub(super) mod bootstrap;
mod choice;
mod conversion;
pub(super) mod discovery;
mod launch;
