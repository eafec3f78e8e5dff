//! Harbor's own API, which has what the distribution specification lacks: times, members, robots and rules.

mod api;
mod artifacts;

pub use api::{Api, unless_refused};
pub use artifacts::{Artifact, TagTimes};

/// Harbor's name in its challenges. It cannot be configured.
pub(crate) const TOKEN_SERVICE: &str = "harbor-registry";
