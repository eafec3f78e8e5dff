//! The addresses at which clients reach a node.

use serde::{Deserialize, Serialize};

/// A request to the public port with any value in this header gets the ID of the cluster in the same header.
pub const CLUSTER_HEADER: &str = "flotilla-cluster";

/// Asks for the public addresses of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetAddresses {}

/// The public addresses in the configuration of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Addresses {
    /// `http.addr`
    pub listen: String,
    /// `http.host`, without its path.
    pub url: Option<String>,
}
