//! The start of a node. `conversion` handles data of format 1, `bootstrap` gives the node an id, `disk_check` checks its disk, and
//! `launch` starts Raft. Read `bootstrap` next.

pub(super) mod addresses;
pub(super) mod bootstrap;
mod choice;
mod conversion;
pub(super) mod discovery;
pub(super) mod disk_check;
mod launch;
