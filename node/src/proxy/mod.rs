//! The pull-through cache: images of other registries.
//!
//! `names` finds out whose image a name means. `manifests` and `blobs` serve content from the registry, or fetch it.
//! All nodes have the same order for each digest (`nodes`): the first live one asks the upstream, and the others read
//! from it. `upstream` chooses between an upstream and its alternatives, and `endpoint` sends the requests. Fetched content is
//! stored by the usual operations of the registry, and stays as long as it is used (`uses`, `eviction`).
//!
//! A node asks the upstream where a tag points at most once in each `proxy.recheck`. Nodes read from each other over
//! the cluster port, on connections and a runtime that Raft does not use. All clients get the bytes while they arrive,
//! and the node that asked the upstream stores them. A repository may lack blobs of a cached manifest
//! (`metadata::state::cached`).

mod blobs;
mod conflicts;
mod downloads;
mod endpoint;
mod error;
mod eviction;
mod guard;
mod last;
mod limits;
mod lists;
mod manifests;
mod memo;
mod metrics;
mod names;
mod nodes;
mod operators;
mod pressure;
mod ranges;
mod resolved;
mod start;
mod upstream;

pub(crate) use blobs::{Arriving, Blob};
pub(crate) use conflicts::check_reload;
pub(crate) use endpoint::{client_for, read_ca_file};
pub(crate) use error::Error;
pub(crate) use eviction::Eviction;
pub(crate) use limits::Limits;
pub(crate) use manifests::Found;
pub(crate) use metrics::{Kind, Metrics};
pub(crate) use names::CurrentNames;
pub(crate) use names::{Image, Names, Place};
pub(crate) use nodes::Nodes;
pub(crate) use pressure::PressureEviction;
pub(crate) use resolved::Tagging;
pub(crate) use start::open;
pub(crate) use start::{check, run, upstreams};

use crate::registry::{Referrer, Registry};
use anyhow::Context as _;
use downloads::Downloads;
use endpoint::{Endpoint, Head};
use flotilla_base::{config, lifecycle::Lifecycle};
use flotilla_blobstore::fs::spool::Spools;
use flotilla_metadata::MetadataStore;
use flotilla_proto::oci::{Digest, RepositoryName, Tag};
use last::Last;
use lists::{List, Room};
use manifests::Fetched;
use memo::Memo;
use parking_lot::Mutex;
use resolved::Resolved;
use std::{collections::HashSet, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;
use upstream::Upstream;

/// Longest wait for an upstream that is away. After an error, docker immediately pulls from the upstream itself.
const UPSTREAM_WAIT: Duration = Duration::from_secs(20);
/// Time between two attempts.
const RETRY: Duration = Duration::from_secs(1);
/// Maximum number of unknown registries that are reported, and the longest name of one.
const UNKNOWN_MAX: (usize, usize) = (100, 260);
/// Maximum number of remembered results of each kind.
const REMEMBERED_MAX: usize = 100_000;
/// Maximum number of remembered manifests.
const MANIFESTS_MAX: usize = 1_000;
/// Maximum number of remembered lists of each kind.
const LISTS_MAX: usize = 100;

/// The cache. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proxy(Arc<Inner>);

struct Inner {
    names: Names,
    /// In the order of the configuration.
    upstreams: Vec<Upstream>,
    parts: Parts,
    config: config::Proxy,
    spools: Spools,
    downloads: Downloads,
    resolved: Resolved,
    /// Headers of manifests, by tag or digest.
    heads: Memo<(RepositoryName, String), Head>,
    manifests: Memo<(RepositoryName, Digest), Fetched>,
    /// Tags that were written.
    tagged: Memo<(RepositoryName, Tag, Digest), ()>,
    /// Sizes of blobs.
    sizes: Memo<(RepositoryName, Digest), u64>,
    tags: Memo<RepositoryName, Arc<List<String>>>,
    referrers: Memo<(RepositoryName, Digest), Arc<List<Referrer>>>,
    list_room: Room,
    last: Last,
    /// Limits the ranges that are fetched by themselves.
    ranges: ranges::RangeTurns,
    /// Registries that clients have asked for in vain.
    unknown: Mutex<HashSet<String>>,
}

/// Parts of the node that the cache uses.
pub(crate) struct Parts {
    /// Operations of the registry.
    pub registry: Registry,
    /// Metadata of the cluster.
    pub metadata: Arc<dyn MetadataStore>,
    /// The other nodes.
    pub nodes: Arc<dyn Nodes>,
    /// Fetches run as its tasks.
    pub lifecycle: Lifecycle,
    /// Folder for blobs that are still arriving. It must exist.
    pub folder: PathBuf,
    /// Counts requests.
    pub metrics: Metrics,
}

impl Proxy {
    /// Opens the cache. Does not send a request yet.
    pub(crate) fn open(config: config::Proxy, parts: Parts) -> anyhow::Result<Self> {
        let open = |upstream: &config::Upstream| {
            Upstream::open(upstream, &parts.metadata, &parts.metrics)
                .with_context(|| format!("upstream {}", upstream.name))
        };
        let upstreams = config.upstreams.iter().map(open).collect::<anyhow::Result<_>>()?;
        let lifecycle = &parts.lifecycle;
        Ok(Self(Arc::new(Inner {
            names: Names::new(&config).keeping_pushed(parts.metadata.clone()),
            upstreams,
            spools: Spools::new(parts.folder.clone()),
            downloads: Downloads::default(),
            resolved: Resolved::default(),
            heads: Memo::new(lifecycle.clone(), REMEMBERED_MAX),
            manifests: Memo::new(lifecycle.clone(), MANIFESTS_MAX),
            tagged: Memo::new(lifecycle.clone(), REMEMBERED_MAX),
            sizes: Memo::new(lifecycle.clone(), REMEMBERED_MAX),
            tags: Memo::new(lifecycle.clone(), LISTS_MAX),
            referrers: Memo::new(lifecycle.clone(), LISTS_MAX),
            list_room: Room::default(),
            last: Last::default(),
            ranges: ranges::RangeTurns::default(),
            unknown: Mutex::default(),
            config,
            parts,
        })))
    }

    /// The names that belong to upstreams.
    pub(crate) fn names(&self) -> &Names {
        &self.0.names
    }

    /// The image that the cache keeps in this repository, for a name from another node.
    pub(crate) fn image_cached_as(&self, repository: &RepositoryName) -> Option<Image> {
        let Place::Upstream(image) = self.0.names.find(repository, None) else { return None };
        // With another configuration, the name can mean another image here.
        (image.repository() == repository).then_some(image)
    }

    /// Counts a request of a client. `bytes` is the size of the content in its response. `is_hit` is true if the cache had it.
    pub(crate) fn served(&self, kind: Kind, bytes: u64, is_hit: bool) {
        self.0.parts.metrics.served(kind, bytes, is_hit);
    }

    /// Logs once that a client has asked for an image of the registry `ns`, which is not known.
    pub(crate) fn report_unknown(&self, ns: &str) {
        let mut unknown = self.0.unknown.lock();
        if unknown.len() < UNKNOWN_MAX.0 && ns.len() <= UNKNOWN_MAX.1 && unknown.insert(ns.to_owned()) {
            warn!(
                "a client asks for images of {ns:?}: add it to proxy.upstreams to cache them, or to proxy.aliases if it means this registry"
            );
        }
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.0.parts.registry
    }

    /// For each upstream, the start of the names of its repositories here, and its client.
    pub(crate) fn clients(&self) -> Vec<(String, flotilla_client::Registry)> {
        self.0
            .upstreams
            .iter()
            .enumerate()
            .map(|(at, upstream)| (self.0.names.prefix(at), upstream.primary().client.clone()))
            .collect()
    }

    fn upstream(&self, image: &Image) -> &Upstream {
        &self.0.upstreams[image.upstream]
    }

    /// Time for which a result of an upstream is valid.
    fn life<T>(&self, result: &Result<T, Error>) -> Duration {
        match result {
            Ok(_) | Err(Error::Denied(_) | Error::Absent { .. } | Error::Untrusted { .. }) => self.0.config.recheck,
            Err(_) => Duration::ZERO,
        }
    }

    /// Repeats an attempt for a while if the upstream of `image` is away, or does not respond.
    async fn patiently<T, F>(&self, image: &Image, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        retry_while_away(self.upstream(image).primary(), attempt).await
    }
}

/// Repeats `attempt` until the upstream responds, for at most [`UPSTREAM_WAIT`].
async fn retry_while_away<T, F>(upstream: &Endpoint, attempt: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let end = Instant::now() + UPSTREAM_WAIT;
    let mut last = Err(upstream.away(false, RETRY));
    while let Ok(result) = timeout_at(end, attempt()).await {
        last = result;
        if !matches!(last, Err(Error::Away { .. })) || Instant::now() + RETRY >= end {
            break;
        }
        sleep(RETRY).await;
    }
    last
}
