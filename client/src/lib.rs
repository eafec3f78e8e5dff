//! Client for Flotilla and any other registry that implements the OCI distribution specification.
//!
//! * [`registry`]: push and pull; read this first.
//! * [`transfer`]: copies of images between registries and OCI layouts.
//! * [`http`]: the HTTP client; knows nothing about registries.
//! * [`parallel`]: reads of a large blob over several connections.
//! * [`retry`]: retries after temporary errors.
//! * [`admin`]: the operator API of a Flotilla node.
//! * [`config_files`]: reads the directory of `flotillactl config`.
//! * [`error`]: the error type.
//! * [`findings`]: the result of a search for vulnerabilities, in words and as CSV.
//! * [`text`]: text files, and text for terminals.
//! * [`words`]: numbers, sizes and times for people.
//! * `harbor`: Harbor's API, and the translation of its settings.
//! * `platform`: what differs between operating systems.
//! * `flags`, `common_commands`, `progress`: command lines of the programs, the commands that all of them have, and progress bars.

pub mod admin;
#[cfg(feature = "cli")]
pub mod common_commands;
pub mod config_files;
pub mod error;
pub mod findings;
#[cfg(feature = "cli")]
pub mod flags;
pub mod harbor;
pub mod http;
pub mod parallel;
pub mod platform;
#[cfg(feature = "cli")]
pub mod progress;
pub mod registry;
pub mod retry;
pub mod text;
pub mod transfer;
pub mod words;

pub use error::{Error, OciError};
pub use registry::Registry;
