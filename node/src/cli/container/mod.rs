//! Parts of the container image besides the node: its entry point (`entry`), which chooses the user of the registry, and its
//! health check (`ready`).

mod entry;
mod folders;
mod ready;
mod rights;

pub(crate) use entry::enter;
pub(crate) use ready::ready;

/// Variables of this process, as the configuration reads them.
fn env() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
}
