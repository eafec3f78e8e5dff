//! Requests and responses about upstreams and replication rules.

use super::access::Password;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The keys of an entry of `proxy.upstreams` or `replication.rules`, except for `password`, `passwordfile` and `exec`.
pub type RemoteSettings = BTreeMap<String, Value>;

/// The purpose of a connection to another registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum RemoteKind {
    /// An upstream of the pull-through cache.
    #[default]
    Upstream,
    /// A replication rule.
    Replication,
}

/// Asks for all upstreams and replication rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListRemotes {}

/// Adds or replaces an upstream or a replication rule. All nodes use it within seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetRemote {
    /// Its kind.
    pub kind: RemoteKind,
    /// The keys of an entry of `proxy.upstreams` or `replication.rules`, except for `password`, `passwordfile` and `exec`.
    pub settings: RemoteSettings,
    /// The password for `username`, which is never shown. The present one stays if the URL, the user and the trusted hosts do.
    pub password: Option<Password>,
}

/// Deletes an upstream or a replication rule that was set through the API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteRemote {
    /// Its kind.
    pub kind: RemoteKind,
    /// Its name.
    pub name: String,
}

/// An upstream or a replication rule.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Remote {
    /// Its kind.
    pub kind: RemoteKind,
    /// Its name.
    pub name: String,
    /// Null if it is in the configuration file of the node, and can only be changed there.
    pub settings: Option<RemoteSettings>,
}
