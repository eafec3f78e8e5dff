//! Commands of the program that do not run nodes. Each returns its output; the program prints it and chooses the exit code.

mod adopt;
mod check;
mod explain;
mod garbage_collect;
pub(crate) mod recover;
mod repair;
mod restore;
mod running;
mod stores;
mod upgrade_steps;

pub(crate) use adopt::check_adoption;
pub(crate) use check::{Checked, check, verdict};
pub(crate) use explain::explain;
pub(crate) use garbage_collect::{Output, garbage_collect};
pub(crate) use recover::{Choices, recover};
pub(crate) use repair::repair;
pub(crate) use restore::{Allowed, Drilled, Options, Wanted, list, rehearse, restore};
pub(crate) use running::check_running;
