//! Finds the objects that a store lacks, and copies them.

pub(crate) mod comparison;
pub(crate) mod transfer;
