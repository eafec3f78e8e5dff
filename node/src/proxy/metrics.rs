use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};

type Labels<const N: usize> = [(&'static str, &'static str); N];

/// Kind of the requested content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A blob.
    Blob,
    /// A manifest.
    Manifest,
}

impl Kind {
    fn label(self) -> Labels<1> {
        [("type", if self == Self::Blob { "blob" } else { "manifest" })]
    }
}

/// Metrics of the pull-through cache. Some have the names of distribution. Clones share the values.
#[derive(Clone, Default)]
pub(crate) struct Metrics {
    requests: Family<Labels<1>, Counter>,
    hits: Family<Labels<1>, Counter>,
    misses: Family<Labels<1>, Counter>,
    pulled: Family<Labels<1>, Counter>,
    pushed: Family<Labels<1>, Counter>,
    upstream: Family<Labels<1>, Counter>,
    saved: Counter,
}

/// Results of requests to upstreams.
const RESULTS: [&str; 4] = ["ok", "absent", "limited", "failed"];

impl Metrics {
    /// Registers the metrics.
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let all = Self::default();
        let own = registry.sub_registry_with_prefix("flotilla_proxy");
        own.register(
            "upstream_requests",
            "Requests sent to upstream registries. Labels: `result` (`ok`, `absent`, `limited`, `failed`)",
            all.upstream.clone(),
        );
        own.register(
            "saved_bytes",
            "Bytes served to clients from the cache instead of from an upstream registry",
            all.saved.clone(),
        );
        let names = registry.sub_registry_with_prefix("registry_proxy");
        for (name, help, family) in [
            (
                "requests",
                "Client requests for images of upstream registries. Labels: `type` (`blob`, `manifest`)",
                &all.requests,
            ),
            ("hits", "Requests served from the cache. Labels: `type` (`blob`, `manifest`)", &all.hits),
            (
                "misses",
                "Requests for content that was not in the cache. Labels: `type` (`blob`, `manifest`)",
                &all.misses,
            ),
            (
                "pulled_bytes",
                "Bytes downloaded from upstream registries. Labels: `type` (`blob`, `manifest`)",
                &all.pulled,
            ),
            ("pushed_bytes", "Bytes served to clients. Labels: `type` (`blob`, `manifest`)", &all.pushed),
        ] {
            names.register(name, help, family.clone());
            for kind in [Kind::Blob, Kind::Manifest] {
                drop(family.get_or_create(&kind.label()));
            }
        }
        for result in RESULTS {
            drop(all.upstream.get_or_create(&[("result", result)]));
        }
        all
    }

    /// Counts a request of a client. `bytes` is the size of its response. `is_hit` is true if none of them came from the upstream
    /// because of this request.
    pub(super) fn served(&self, kind: Kind, bytes: u64, is_hit: bool) {
        self.requests.get_or_create(&kind.label()).inc();
        self.pushed.get_or_create(&kind.label()).inc_by(bytes);
        if is_hit {
            self.hits.get_or_create(&kind.label()).inc();
            self.saved.inc_by(bytes);
        } else {
            self.misses.get_or_create(&kind.label()).inc();
        }
    }

    /// Counts bytes from an upstream.
    pub(super) fn pulled(&self, kind: Kind, bytes: u64) {
        self.pulled.get_or_create(&kind.label()).inc_by(bytes);
    }

    /// Counts a request to an upstream.
    pub(super) fn asked(&self, result: &'static str) {
        debug_assert!(RESULTS.contains(&result), "{result}");
        self.upstream.get_or_create(&[("result", result)]).inc();
    }

    /// Number of requests that the cache answered, and of all others.
    pub(super) fn hits(&self) -> (u64, u64) {
        let sum = |family: &Family<Labels<1>, Counter>| {
            [Kind::Blob, Kind::Manifest].map(|kind| family.get_or_create(&kind.label()).get()).iter().sum()
        };
        (sum(&self.hits), sum(&self.misses))
    }
}
