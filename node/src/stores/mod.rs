//! The blob stores of a cluster.

pub mod archive;
pub(crate) mod marker;
pub(crate) mod outage;
pub mod ownership;
pub(crate) mod repair;
pub(crate) mod roles;
pub(crate) mod secondary;
