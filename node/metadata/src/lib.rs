//! Metadata of the registry: repositories, manifests, tags, blobs, upload sessions and objects.
//!
//! This crate contains the data model and its rules. It does not depend on Raft, HTTP or S3.
//!
//! - [`state`]: the pure state machine (`apply`)
//! - [`query`]: typed reads over a [`View`]
//! - [`inspect`]: reads for operators only
//! - [`local`]: an in-memory store for tests
//!
//! The crate `flotilla_raft` contains the production implementation of [`MetadataStore`]. Read `state/apply.rs` next.

pub mod backup;
mod by_namespace;
pub mod clock;
pub mod inspect;
pub mod layers;
pub mod local;
pub mod overlay;
pub mod query;
pub mod state;

use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_proto::metadata::changes::Change;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

pub use by_namespace::ByNamespace;
/// Request that leads to a change. Stored with the events of the change.
pub use flotilla_proto::wire::metadata::RequestInfo;
/// Command that changes the metadata, named in the imperative (`PutManifest`).
pub use flotilla_proto::wire::metadata::command::Kind as Command;
/// Outcome of a command, named in the past tense (`ManifestPut`).
pub use flotilla_proto::wire::metadata::outcome::Kind as Outcome;
pub use query::View;

/// Errors of the metadata store.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// No leader confirmed the request before the deadline. A proposed change may still take effect.
    #[error("no quorum: {0}")]
    NoQuorum(String),
    /// Too many changes are in flight; the change was not proposed.
    #[error("too many metadata changes in flight")]
    Overloaded,
    /// The change exceeds the maximum size of a log entry; it was not proposed.
    #[error("the metadata change is too large")]
    TooLarge,
    /// The leader's version does not support the change; it was not proposed.
    #[error("the leader rejected the metadata change: {0}")]
    Refused(String),
    /// The state machine returned an outcome that does not belong to the command.
    #[error("unexpected outcome of a metadata change: {0}")]
    Unexpected(String),
    /// The metadata disks are full; the change was not proposed.
    #[error("the metadata disks are full: free some space")]
    Full,
    /// The local store failed; the node is about to stop.
    #[error("local metadata store failed")]
    Storage(#[source] Arc<dyn std::error::Error + Send + Sync>),
    /// The node is shutting down.
    #[error("the node is stopping")]
    Stopping,
    /// The node is not known to share the leader's blob store; the change was not proposed.
    #[error("this node takes no writes until it has reached the blob store of its cluster")]
    HeldBack,
    /// A change that may remove access is in effect, but the metadata backup does not have it. See [`backup`].
    #[error("{}", backup::MISSING)]
    NotBackedUp,
}

/// Terms on which a node serves pulls while no leader serves anywhere.
#[derive(Clone, Copy, Debug)]
pub struct Degraded {
    /// Age of its state.
    pub age: Duration,
    /// False if tags and lists still need a leader.
    pub serves_tags: bool,
}

impl Degraded {
    /// Describes a node that serves reads without a leader, from state that is `age` old.
    pub fn new(age: Duration, serves_tags: bool) -> Self {
        Self { age, serves_tags }
    }
}

/// Replicated metadata store, as seen by one node.
#[async_trait]
pub trait MetadataStore: Send + Sync + 'static {
    /// Applies a change exactly once. The proposal is retried under the same request id until `deadline`, also across leader
    /// elections. After `Ok`, the change is durable on a quorum, visible after every later barrier on any node, and applied in
    /// this node's [`View`]. Dropping the future does not undo the change. `request` is stored with the events of the change, and
    /// its actor with the changed records.
    async fn propose_for(
        &self,
        request: Option<RequestInfo>,
        command: Command,
        deadline: Instant,
    ) -> Result<Outcome, Error>;

    /// Like [`MetadataStore::propose_for`], for a change without a request.
    async fn propose(&self, command: Command, deadline: Instant) -> Result<Outcome, Error> {
        self.propose_for(None, command, deadline).await
    }

    /// Waits until this node has applied every change that any node acknowledged before the call (linearizable reads).
    async fn barrier(&self, deadline: Instant) -> Result<(), Error>;

    /// Like [`MetadataStore::barrier`], for operators and workers. Waits up to 20 s.
    async fn catch_up(&self) -> anyhow::Result<()> {
        self.barrier(Instant::now() + LEADER_WAIT).await.context("read barrier failed")
    }

    /// Time since the start of the last successful barrier. [`MetadataStore::view`] contains every change acknowledged before
    /// that. `None` if no barrier has succeeded since the process started.
    fn fresh_age(&self) -> Option<Duration>;

    /// Set while no leader serves anywhere, and [`MetadataStore::view`] has the newest state that this node can get.
    fn degraded(&self) -> Option<Degraded> {
        None
    }

    /// True if a majority of the nodes recently had the same history as this node. Otherwise no objects may be deleted, because
    /// this node's state may be the wrong one.
    fn is_agreed(&self) -> bool;

    /// Records that a client pushes or pulls at this node.
    fn record_client(&self) {}

    /// True if a client has pushed or pulled in the last seconds, at this node or at one that it compares itself with. Clients
    /// wait while a change is applied, so background work then makes only small ones.
    fn has_active_clients(&self) -> bool {
        false
    }

    /// True while a live member applies changes faster than it can write them to its database. Background work then pauses, so
    /// that the member's remaining memory is left for the changes of clients.
    fn is_backlogged(&self) -> bool {
        false
    }

    /// Returns a consistent view of this node's current state, without a barrier. Never waits for writers.
    fn view(&self) -> Result<View, Error>;
}

/// Time limit for changes and barriers that no client is waiting for.
const LEADER_WAIT: Duration = Duration::from_secs(20);
/// Time between two checks if the node serves without a leader.
const DEGRADED_POLL: Duration = Duration::from_millis(50);

/// Time limit and origin of a change.
#[derive(Clone, Copy, Debug)]
pub struct Terms<'a> {
    /// Time at which the caller gives up.
    pub deadline: Instant,
    /// Request that leads to the change. It is only stored while events are on.
    pub request: Option<&'a RequestInfo>,
    /// True if the actor of the request is also stored while events are off.
    pub keeps_actor: bool,
}

impl Terms<'_> {
    /// Terms of a change without a request.
    pub fn within(limit: Duration) -> Self {
        Self { deadline: Instant::now() + limit, request: None, keeps_actor: false }
    }

    /// For a change whose actor is stored, also while events are off.
    pub fn by(request: Option<&RequestInfo>) -> Terms<'_> {
        Terms { request, keeps_actor: true, ..Terms::default() }
    }
}

impl Default for Terms<'_> {
    fn default() -> Self {
        Self::within(LEADER_WAIT)
    }
}

impl dyn MetadataStore {
    /// Proposes a change with typed outcomes and waits up to 20 s for the result.
    ///
    /// # Errors
    /// As [`MetadataStore::propose`], and [`Error::Unexpected`].
    pub async fn change<C: Change>(&self, change: C) -> Result<C::Outcome, Error> {
        self.change_with(change, Terms::default()).await
    }

    /// Like `change`, on other terms.
    pub async fn change_with<C: Change>(&self, change: C, terms: Terms<'_>) -> Result<C::Outcome, Error> {
        let outcome = self.propose_for(self.stored_request(terms)?, change.into_command(), terms.deadline).await?;
        C::outcome(outcome).map_err(|outcome| Error::Unexpected(format!("{outcome:?}")))
    }

    /// Waits until this node has every change that it can get: through a barrier, or because it has found that no leader serves
    /// anywhere. In that case, returns the terms on which it serves.
    pub async fn await_newest_state(&self, deadline: Instant) -> Result<Option<Degraded>, Error> {
        let decided = async {
            loop {
                match self.degraded() {
                    Some(degraded) => return degraded,
                    None => tokio::time::sleep(DEGRADED_POLL).await,
                }
            }
        };
        tokio::select! {
            biased;
            degraded = decided => Ok(Some(degraded)),
            passed = self.barrier(deadline) => passed.map(|()| None),
        }
    }

    /// The part of the request that goes into the log.
    fn stored_request(&self, terms: Terms<'_>) -> Result<Option<RequestInfo>, Error> {
        let Some(request) = terms.request else { return Ok(None) };
        let cluster = self.view()?.cluster()?;
        if state::has_events(&cluster) {
            return Ok(Some(request.clone()));
        }

        let keeps_actor = terms.keeps_actor;
        // The events of webhooks name the registry as the client has addressed it.
        let keeps_url = cluster.namespaces.is_some_and(|totals| totals.webhooks > 0);
        let reduced = RequestInfo {
            actor: request.actor.clone().filter(|_| keeps_actor),
            url: if keeps_url { request.url.clone() } else { String::new() },
            ..RequestInfo::default()
        };
        Ok((keeps_actor || keeps_url).then_some(reduced))
    }
}
