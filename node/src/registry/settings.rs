//! Settings of the registry's operations.

use super::{LayerUrls, Upstreams};
use flotilla_base::config::{Config, Network};
use flotilla_blobstore::blobcache::BlobCache;
use flotilla_client::parallel::SpareMemory;
use std::{net::IpAddr, sync::Arc, time::Duration};

/// A signature rounds its start down to a whole second, so a very short-lived URL could expire before the client follows it.
const URL_LIFE_MIN: Duration = Duration::from_secs(10);
/// For `storage.redirect.above`.
const REDIRECT_ABOVE_DEFAULT: u64 = 256 << 10;

/// Options set by the operator, and time limits.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// True if clients may change nothing.
    pub read_only: bool,
    /// Names that clients may not change, because they belong to other registries.
    pub upstreams: Option<Arc<dyn Upstreams>>,
    /// Copies of blobs on this node, if the store is slower than its disk.
    pub blob_cache: Option<Arc<BlobCache>>,
    /// For the further connections of large transfers.
    pub spare_memory: SpareMemory,
    /// True if manifests, tags and blobs may be deleted.
    pub delete: bool,
    /// True if manifests and tags record who changed them, also while events are off.
    pub actors: bool,
    /// True if blob reads may be redirected to a URL of the store.
    pub redirect: bool,
    /// Size in bytes up to which a node sends a blob itself. That costs less than a signed URL and a second request.
    pub redirect_above: u64,
    /// True if a range with a stated end may be redirected, too.
    pub redirects_closed_ranges: bool,
    /// True if a node sends some large layers itself, although it could redirect them.
    pub sends_large_layers: bool,
    /// Networks of the clients that can reach the store; `None` for all.
    pub redirect_networks: Option<Vec<Network>>,
    /// True if an index may list manifests that the repository does not hold.
    pub sparse_indexes: bool,
    /// Allowed URLs of layers that are not stored in the registry.
    pub layer_urls: LayerUrls,
    /// Longest life of an upload session.
    pub upload_age: Duration,
    /// Time after which an upload session without activity ends.
    pub upload_idle: Duration,
    /// Longest pause within a request body; then the body counts as incomplete.
    pub body_idle: Duration,
    /// Time after which an upload must check again that its session is open, before it writes more bytes to the store.
    pub freshness: Duration,
    /// Longest wait of a request for a leader, and for the commit after the last byte of its body.
    pub patience: Duration,
    /// Longest wait of a read by digest for a leader; then it is answered from local state.
    pub degraded_patience: Duration,
    /// Maximum age of the local state that answers reads by digest without a leader.
    pub degraded_age: Duration,
    /// Time limit for the retries of a commit, which continue after its request was answered.
    pub commit_limit: Duration,
    /// Life of a presigned URL of the store.
    pub url_life: Duration,
    /// Maximum number of repositories on one page.
    pub catalog_page: usize,
    /// Maximum number of tags on one page, for clients that request pages.
    pub tags_page: usize,
}

impl Default for Settings {
    fn default() -> Self {
        let hours = |hours: u64| Duration::from_secs(hours * 3_600);
        Self {
            read_only: false,
            upstreams: None,
            blob_cache: None,
            delete: false,
            redirect: true,
            redirect_above: 0,
            redirects_closed_ranges: true,
            sends_large_layers: false,
            spare_memory: SpareMemory::default(),
            redirect_networks: None,
            sparse_indexes: false,
            layer_urls: LayerUrls::default(),
            actors: false,
            upload_age: hours(7 * 24),
            upload_idle: hours(6),
            body_idle: Duration::from_secs(300),
            freshness: Duration::from_secs(15),
            patience: Duration::from_secs(20),
            degraded_patience: Duration::from_secs(2),
            degraded_age: hours(4),
            commit_limit: Duration::from_secs(60),
            url_life: Duration::from_secs(15 * 60),
            catalog_page: 1_000,
            tags_page: 100_000,
        }
    }
}

impl Settings {
    /// False if the nodes send all blobs to all clients.
    pub(super) fn redirects_anyone(&self) -> bool {
        self.redirect && self.redirect_networks.as_ref().is_none_or(|networks| !networks.is_empty())
    }

    /// Number of bytes of a pushed object that are worth caching.
    pub(super) fn cached_push_bytes(&self) -> u64 {
        // A copy would be of no use to clients that are redirected, or would end their redirects.
        if self.redirects_anyone() { self.redirect_above } else { u64::MAX }
    }

    /// False if the nodes send all blobs to the client at this address.
    pub(super) fn may_redirect(&self, client: Option<IpAddr>) -> bool {
        let is_inside = |networks: &[Network]| client.is_some_and(|ip| networks.iter().any(|one| one.contains(ip)));
        self.redirect && self.redirect_networks.as_deref().is_none_or(is_inside)
    }

    /// Settings of a node with this configuration.
    pub(crate) fn of(config: &Config, upstreams: Option<Arc<dyn Upstreams>>) -> Self {
        let Config { storage, validation, pages, gc, .. } = config;
        let defaults = Self::default();
        Self {
            read_only: storage.read_only,
            upstreams,
            delete: storage.delete,
            actors: config.web.ui.is_enabled() || config.web.api.is_enabled(),
            redirect: storage.redirects(),
            redirect_above: storage.redirect_above.map_or(REDIRECT_ABOVE_DEFAULT, |size| size.0),
            redirects_closed_ranges: storage.redirect_above.is_some(),
            sends_large_layers: !storage.has_redirect_rules(),
            redirect_networks: storage.redirect_networks.clone(),
            sparse_indexes: validation.sparse_indexes,
            layer_urls: LayerUrls { allow: validation.allowed_urls.clone(), deny: validation.denied_urls.clone() },
            upload_age: storage.upload_age,
            upload_idle: defaults.upload_idle.min(storage.upload_age),
            // Half of the time that the check of `gc.sweepdelay` allows, because the session is first read a little before the
            // upload starts.
            freshness: defaults.freshness.min(gc.sweep_delay / 8),
            // Only tests configure GC delays that are shorter than these defaults. Then these values shrink with them.
            degraded_age: defaults.degraded_age.min(gc.grace.saturating_sub(gc.promise)),
            url_life: defaults.url_life.min(gc.delete_delay).max(URL_LIFE_MIN),
            catalog_page: pages.catalog,
            tags_page: pages.tags,
            ..defaults
        }
    }
}
