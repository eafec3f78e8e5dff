//! Background workers for uploads and pulls.

pub(crate) mod blocked_images;
pub(crate) mod merge;
pub(crate) mod pulls;
pub(crate) mod upload_reaper;
