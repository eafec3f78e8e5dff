//! Asks all members about their pushes in progress (`registry::pushes`) and their blob caches, and answers these questions. They are
//! requests to the cluster port:
//!
//! - `GET /pushes` for the activity of a node, and `GET /pushes/REPOSITORY` for its claims.
//! - `GET /caches/NUMBER` for the caches that have not reached this record of removed blobs.

use crate::{
    registry::{
        Registry,
        pushes::{LayerId, PushActivity, layer_id},
    },
    stateless::FleetReports,
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use flotilla_blobstore::blobcache::BlobCache;
use flotilla_metadata::{View, clock};
use flotilla_proto::wire::metadata as wire;
use flotilla_raft::{Content, Handler, RaftStore};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use http::{Response, StatusCode};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    sync::Arc,
    time::Duration,
};
use tokio::time::timeout;

const PATH: &str = "/pushes";
const CACHES_PATH: &str = "/caches/";
/// A push counts as abandoned if its repository has had no request for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Longest wait for the answer of a member.
const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// Largest size of an answer in bytes. It is enough for all that a node remembers.
const ANSWER_BYTES_MAX: usize = 32 << 20;

#[derive(Clone, Copy)]
struct Limits {
    /// The longest pause of a push.
    idle: Duration,
    /// The longest time for which a push may rely on a layer.
    promise: Duration,
}

impl Limits {
    fn of(view: &View) -> Result<Self> {
        let promise = Duration::from_millis(view.gc()?.0.promise_ms);
        Ok(Self { idle: IDLE_MAX.min(promise), promise })
    }
}

/// Adds the answers to `other`, the handler for all other requests between members.
pub(crate) fn with_purge_answers(registry: Registry, fleet: Arc<FleetReports>, other: Option<Handler>) -> Handler {
    Arc::new(move |request| {
        let path = request.uri().path();
        let json = if let Some(rest) = path.strip_prefix(PATH) {
            answer(&registry, rest.strip_prefix('/')).ok()
        } else if let Some(removal) = path.strip_prefix(CACHES_PATH).and_then(|number| number.parse().ok()) {
            serde_json::to_vec(&LaggingCaches::of(&registry, &fleet, removal)).ok()
        } else if let Some(other) = &other {
            return other(request);
        } else {
            None
        };

        let status = if json.is_some() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let mut response: Response<Content> = Response::new(stream::iter(json.map(Bytes::from).map(Ok)).boxed());
        *response.status_mut() = status;
        ready(response).boxed()
    })
}

fn answer(registry: &Registry, repository: Option<&str>) -> Result<Vec<u8>> {
    let limits = Limits::of(&registry.metadata().view()?)?;
    Ok(match repository {
        Some(name) => serde_json::to_vec(&registry.pushes().claims(name, limits.promise))?,
        None => serde_json::to_vec(&registry.pushes().activity(limits.idle))?,
    })
}

/// The caches at one member that may still have a removed blob.
#[derive(Serialize, Deserialize)]
struct LaggingCaches {
    is_own_behind: bool,
    stateless_nodes: Vec<String>,
}

impl LaggingCaches {
    fn of(registry: &Registry, fleet: &FleetReports, removal: u64) -> Self {
        let is_behind = |cache: &Arc<BlobCache>| cache.removal_cursor().is_none_or(|cursor| cursor.number < removal);
        Self { is_own_behind: registry.blob_cache().is_some_and(is_behind), stateless_nodes: fleet.behind(removal) }
    }
}

/// The nodes whose caches have not reached a record of removed blobs.
#[derive(Default)]
pub(super) struct CacheSurvey {
    /// They will in a moment.
    pub(super) running: BTreeSet<String>,
    /// Members that cannot be asked.
    pub(super) silent: BTreeSet<String>,
}

impl CacheSurvey {
    pub(super) async fn take(raft: &RaftStore, registry: &Registry, fleet: &FleetReports, removal: u64) -> Self {
        let status = raft.status();
        let path = &format!("{CACHES_PATH}{removal}");
        let answers = status.nodes.iter().map(|node| async move {
            match Some(node.id) == status.node_id {
                true => Some(LaggingCaches::of(registry, fleet, removal)),
                false => ask(raft, node.id, path).await.ok().flatten(),
            }
        });

        let mut survey = Self::default();
        for (node, answer) in status.nodes.iter().zip(futures_util::future::join_all(answers).await) {
            let name = format!("the member {}", node.name);
            match answer {
                Some(LaggingCaches { is_own_behind, stateless_nodes }) => {
                    survey.running.extend(is_own_behind.then_some(name).into_iter().chain(stateless_nodes));
                }
                // All members have the same kind of store, and a directory needs no cache.
                None => survey.silent.extend(registry.blob_cache().map(|_| name)),
            }
        }
        survey
    }
}

/// The pushes in progress at all members. It is only valid for links that were hidden before it was collected.
pub(super) struct ClusterPushes<'a> {
    raft: &'a RaftStore,
    registry: &'a Registry,
    limits: Limits,
    /// The other members that have answered.
    serving: Vec<u64>,
    active: BTreeSet<String>,
    /// The period for which the requests and claims of all members are known.
    memory: Duration,
    /// The claims of all members, for the repositories that were looked up so far.
    claims: BTreeMap<String, BTreeSet<LayerId>>,
}

impl<'a> ClusterPushes<'a> {
    pub(super) async fn collect(raft: &'a RaftStore, registry: &'a Registry) -> Result<Self> {
        let limits = Limits::of(&registry.metadata().view()?)?;
        let PushActivity { active, memory } = registry.pushes().activity(limits.idle);
        let mut all = Self { raft, registry, limits, serving: Vec::new(), active, memory, claims: BTreeMap::new() };

        let members = raft.silence_of_members().context("the node is starting")?;
        let answers = members.iter().map(|(node, _)| ask::<PushActivity>(raft, *node, PATH));
        for ((node, silence), answer) in members.iter().zip(futures_util::future::join_all(answers).await) {
            match answer {
                Ok(Some(activity)) => {
                    all.serving.push(*node);
                    all.active.extend(activity.active);
                    all.memory = all.memory.min(activity.memory);
                }
                // It runs, but serves no clients yet. That can last long, so it must not make all repositories look active.
                Ok(None) => all.memory = all.memory.min(limits.idle),
                // Its claims are unknown, but it has made none since it fell silent.
                Err(_) => all.memory = all.memory.min(*silence),
            }
        }
        Ok(all)
    }

    /// True if a push in progress may rely on a layer of the repository. `digest` is in its stored form.
    pub(super) async fn may_need(&mut self, repository: &wire::Repository, digest: &[u8]) -> Result<bool> {
        // A member that has restarted, or cannot be asked, may have seen requests that nobody remembers. Assume that it has,
        // unless its memory covers the period in question or the whole life of the repository.
        let age = Duration::from_millis(clock::wall_ms().saturating_sub(repository.created_wall));
        let has_forgotten = |period: Duration| self.memory < period.min(age);

        let may_be_active = self.active.contains(&repository.name) || has_forgotten(self.limits.idle);
        if !may_be_active {
            return Ok(false);
        }
        if has_forgotten(self.limits.promise) {
            return Ok(true);
        }

        if !self.claims.contains_key(&repository.name) {
            let claims = self.collect_claims(&repository.name).await?;
            self.claims.insert(repository.name.clone(), claims);
        }
        Ok(self.claims[&repository.name].contains(&layer_id(digest)))
    }

    async fn collect_claims(&self, repository: &str) -> Result<BTreeSet<LayerId>> {
        let path = format!("{PATH}/{repository}");
        let answers = self.serving.iter().map(|node| ask::<Vec<LayerId>>(self.raft, *node, &path));

        let mut claims = self.registry.pushes().claims(repository, self.limits.promise);
        for answer in try_join_all(answers).await? {
            claims.extend(answer.context("a member has restarted")?);
        }
        Ok(claims)
    }
}

/// `None` if the member runs, but has not started to serve.
async fn ask<T: DeserializeOwned>(raft: &RaftStore, node: u64, path: &str) -> Result<Option<T>> {
    let exchange = async {
        let response = raft.transfer(node, path).await?;
        if response.status() != StatusCode::OK {
            return Ok(None);
        }

        let mut content = response.into_body();
        let mut json = Vec::new();
        while let Some(piece) = content.try_next().await? {
            ensure!(json.len() + piece.len() <= ANSWER_BYTES_MAX, "the answer is too large");
            json.extend_from_slice(&piece);
        }
        Ok(Some(serde_json::from_slice(&json)?))
    };
    let answer = timeout(ANSWER_WAIT, exchange).await.map_err(anyhow::Error::from).and_then(|answer| answer);
    answer.with_context(|| format!("cannot ask node {node} for {path}"))
}
