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

pub use adopt::check_adoption;
pub use check::check;
pub use explain::explain;
pub use garbage_collect::{Output, garbage_collect};
pub use recover::{Choices, recover};
pub use repair::repair;
pub use restore::{Allowed, Drilled, Options, Wanted, list, rehearse, restore};
pub use running::check_running;
