//! The request for the accounts that have pulled an image.

use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// Asks who has pulled an image, or one of its platforms, within the last 90 days.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListPullers {
    /// The image, like `team/app:v1`. It may be in the trash. After a purge, name it by its whole digest.
    pub image: String,
}

/// The accounts that have downloaded the manifest of an image.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Pullers {
    /// The digest of the image.
    pub digest: String,
    /// The latest 10,000, newest first.
    pub pullers: Vec<Puller>,
    /// Number of all.
    pub count: u64,
}

/// An account that has pulled an image.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Puller {
    /// Its name, like `ann` or `robot:pay/ci`; `$anonymous` for all clients without a login.
    pub account: String,
    /// Its last recorded pull. The actual last one can be up to an hour later.
    pub at: Time,
}
