//! Remembers which layers the pushes in progress rely on, so that a purge leaves them (`admin::handlers::purge`).
//!
//! A client that finds, mounts or uploads a layer *claims* it, until its manifest arrives. The metadata does not record that for a
//! layer that is referenced already, and a log entry for each `HEAD` would slow pushes down. So each node keeps its claims in memory.
//!
//! A claim may never be settled: the manifest may reach another node, or the client may give up. So a claim only matters while its
//! repository is *active*, which means that a push has recently sent a request for it.

use super::Registry;
use flotilla_proto::oci::Digest;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};
use tokio::time::Instant;

/// Number of claims and repositories that a node remembers. When it has more, it forgets all claims, as it does at a restart.
const REMEMBERED_MAX: usize = 100_000;

/// The first bytes of a digest. A collision only delays a purge.
pub(crate) type LayerId = u64;

/// `digest` is in its stored form.
pub(crate) fn layer_id(digest: &[u8]) -> LayerId {
    digest.first_chunk().map_or(0, |start| u64::from_be_bytes(*start))
}

/// The pushes of one node, without their claims.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PushActivity {
    /// The names of the active repositories.
    pub(crate) active: BTreeSet<String>,
    /// The node knows all requests and claims that are younger than this.
    pub(crate) memory: Duration,
}

pub(crate) struct PushTracker {
    state: Mutex<State>,
}

struct State {
    repositories: HashMap<String, Repository>,
    /// Number of repositories and claims that were added since `complete_since`, and are still here.
    size: usize,
    complete_since: Instant,
}

#[derive(Default)]
struct Repository {
    open_requests: u32,
    last_request: Option<Instant>,
    claims: HashMap<LayerId, Claim>,
}

struct Claim {
    /// Number of pushes whose manifests have not arrived.
    count: u32,
    last: Instant,
    /// docker checks each layer after it has uploaded it. That is not a second push.
    expects_check: bool,
}

/// The way in which a request comes to rely on a layer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    Check,
    Mount,
    Upload,
}

/// An open request of a push. Its repository is active until some time after this is dropped.
pub(super) struct PushRequest {
    registry: Registry,
    repository: String,
    /// A claim to take back, because the request has not succeeded.
    unconfirmed: Option<LayerId>,
}

impl Default for PushTracker {
    fn default() -> Self {
        Self { state: Mutex::new(State { repositories: HashMap::new(), size: 0, complete_since: Instant::now() }) }
    }
}

impl PushTracker {
    /// A repository counts as active for `idle` after its last request.
    pub(crate) fn activity(&self, idle: Duration) -> PushActivity {
        let state = self.state.lock();
        let active = state.repositories.iter().filter(|(_, repository)| repository.is_active(idle));
        PushActivity { active: active.map(|(name, _)| name.clone()).collect(), memory: state.complete_since.elapsed() }
    }

    /// The layers of a repository that were claimed within `age`.
    pub(crate) fn claims(&self, repository: &str, age: Duration) -> BTreeSet<LayerId> {
        let state = self.state.lock();
        let claims = state.repositories.get(repository).into_iter().flat_map(|repository| &repository.claims);
        claims.filter(|(_, claim)| claim.last.elapsed() < age).map(|(layer, _)| *layer).collect()
    }

    /// Ends one claim on each layer of a manifest that has arrived. The digests are in their stored form.
    pub(super) fn settle(&self, repository: &str, layers: &[bytes::Bytes], is_new_manifest: bool) {
        let layers: BTreeSet<LayerId> = layers.iter().map(|layer| layer_id(layer)).collect();
        let mut state = self.state.lock();

        // A client that only adds a tag has claimed nothing, and must not end the claims of others. A repeated push has claimed all.
        let claims = state.repositories.get(repository).map(|repository| &repository.claims);
        let is_repeated_push = || claims.is_some_and(|claims| layers.iter().all(|layer| claims.contains_key(layer)));
        if is_new_manifest || is_repeated_push() {
            layers.into_iter().for_each(|layer| state.release(repository, layer));
        }
    }
}

impl Repository {
    fn is_active(&self, idle: Duration) -> bool {
        self.open_requests > 0 || self.last_request.is_some_and(|last| last.elapsed() < idle)
    }
}

impl State {
    fn repository(&mut self, name: &str) -> &mut Repository {
        if self.size >= REMEMBERED_MAX {
            self.forget();
        }
        self.repositories.entry(name.to_owned()).or_insert_with(|| {
            self.size += 1;
            Repository::default()
        })
    }

    /// Returns false if the request is the check that follows an upload.
    fn claim(&mut self, repository: &str, layer: LayerId, kind: Use) -> bool {
        let now = Instant::now();
        let claims = &mut self.repository(repository).claims;
        let claim = claims.entry(layer).or_insert(Claim { count: 0, last: now, expects_check: false });
        let is_first = claim.count == 0;
        let is_new_push = !(kind == Use::Check && claim.expects_check);
        *claim = Claim {
            count: claim.count.saturating_add(is_new_push.into()),
            last: now,
            expects_check: kind == Use::Upload,
        };

        self.size += usize::from(is_first);
        is_new_push
    }

    fn release(&mut self, repository: &str, layer: LayerId) {
        let Some(Repository { claims, .. }) = self.repositories.get_mut(repository) else { return };
        let Some(claim) = claims.get_mut(&layer) else { return };
        claim.count -= 1;
        claim.expects_check = false;
        if claim.count == 0 {
            claims.remove(&layer);
            self.size = self.size.saturating_sub(1);
        }
    }

    /// Keeps only the repositories with open requests. Their number is limited by that of the connections.
    fn forget(&mut self) {
        self.repositories.retain(|_, repository| repository.open_requests > 0);
        self.repositories.values_mut().for_each(|repository| repository.claims = HashMap::new());
        self.size = 0;
        self.complete_since = Instant::now();
    }
}

impl Registry {
    /// Begins a request that sends bytes of a layer.
    pub(super) fn begin_push_request(&self, repository: &str) -> PushRequest {
        self.pushes().state.lock().repository(repository).open_requests += 1;
        PushRequest { registry: self.clone(), repository: repository.to_owned(), unconfirmed: None }
    }

    /// Begins a request that claims a layer. Call this before the metadata is read: a purge that hides the layer after that read
    /// must find the claim.
    pub(super) fn claim_layer(&self, repository: &str, digest: &Digest, kind: Use) -> PushRequest {
        let mut request = self.begin_push_request(repository);
        let layer = layer_id(&digest.to_bytes());
        let is_new_push = self.pushes().state.lock().claim(repository, layer, kind);
        request.unconfirmed = is_new_push.then_some(layer);
        request
    }
}

impl PushRequest {
    /// Ends the request, and keeps its claim: the client is told that the layer exists.
    pub(super) fn confirm(mut self) {
        self.unconfirmed = None;
    }
}

impl Drop for PushRequest {
    fn drop(&mut self) {
        let mut state = self.registry.pushes().state.lock();
        if let Some(layer) = self.unconfirmed {
            state.release(&self.repository, layer);
        }
        let repository = state.repository(&self.repository);
        repository.open_requests -= 1;
        repository.last_request = Some(Instant::now());
    }
}
