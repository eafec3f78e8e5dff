//! Client for Flotilla and any other registry that implements the OCI distribution specification.
//!
//! * [`registry`]: push and pull; read this first.
//! * [`http`]: the HTTP client; knows nothing about registries.
//! * [`retry`]: retries after temporary errors.
//! * [`admin`]: the operator API of a Flotilla node.
//! * [`error`]: the error type.
//! * [`text`]: text files, and text for terminals.
//! * `flags`: command lines of the programs.

pub mod admin;
pub mod error;
#[cfg(feature = "cli")]
pub mod flags;
pub mod http;
pub mod registry;
pub mod retry;
pub mod text;

pub use error::{Error, OciError};
pub use registry::Registry;
