//! Requests about the certificate from Let's Encrypt.

use serde::{Deserialize, Serialize};

/// Ends the pause before the next order of a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RetryCertificate {}
