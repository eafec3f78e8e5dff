use serde::{Deserialize, Serialize};

/// The state of the pull-through cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CacheStatus {
    /// The registries whose images are cached.
    pub upstreams: Vec<UpstreamStatus>,
    /// Maximum size of all cached images in bytes; `None` if there is no limit.
    pub size: Option<u64>,
    /// Number of requests that the cache of this node answered since its start.
    pub hits: u64,
    /// Number of requests since then for content that was not in the cache.
    pub misses: u64,
}

/// The state of an upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UpstreamStatus {
    /// Its name, like `docker.io`.
    pub name: String,
    /// Its URL.
    pub url: String,
    /// Error of a request that this node has just sent; `None` if the upstream responds.
    pub problem: Option<String>,
    /// Number of requests that it still permits, if it has said so.
    pub remaining: Option<u64>,
    /// Set while no node sends requests, because the upstream has refused one: time until the next attempt in milliseconds.
    pub paused_ms: Option<u64>,
    /// Number of its repositories in the cache.
    pub repositories: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// The registries that are asked while this one fails, in their order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alternatives: Vec<AlternativeStatus>,
}

/// The state of an alternative of an upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AlternativeStatus {
    /// Its URL.
    pub url: String,
    /// Error of a request that this node has just sent; `None` if the alternative responds.
    pub problem: Option<String>,
}

/// Response to `PurgeProxy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Purged {
    /// Number of removed repositories.
    pub repositories: u64,
    /// Their size in bytes.
    pub bytes: u64,
}
