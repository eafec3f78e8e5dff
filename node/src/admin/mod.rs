//! The admin API. Each operation has one handler, with its permissions, its audit event and its work (`handlers`).
//!
//! ```text
//! socket, cluster port ───────▶ Admin::answer ───────────┐
//! /api/v1/operations, web UI ─▶ Admin::call ─────────────┼─▶ Handler::run
//! REST routes and their forms ▶ Admin::call_from_route ──┘
//! ```
//!
//! An **operator** comes through the socket in the data directory or, with mutual TLS, through the cluster port, and may do
//! everything. A **user** comes through the public port, and needs the handler's permissions. A user whose role does not cover an
//! operation is **restricted**: the handler then acts with that user's rights, as in `/v2/`.
//!
//! Read `handler` next, then `handlers::running` as an example. `dispatch` has the three entries above.

mod audit;
mod context;
mod dispatch;
mod error;
mod handler;
mod handlers;
mod names;
mod permissions;
pub(crate) mod socket;
mod submit;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

pub(crate) use context::Operator;
pub(crate) use dispatch::at_port;
pub(crate) use error::{Error, ExplainObstacle};
pub(crate) use handler::{Handler, Invocation, OPERATIONS, Operation};
pub(crate) use handlers::{purge, status, storage};
pub(crate) use permissions::User;
pub(crate) use submit::Submit;

use crate::{
    auth::Access, browse::Browser, fencing::Fencing, integrity::verify::Verifier, proxy::Proxy, registry::Registry,
    second_store::SecondaryStore, stateless::FleetReports, webhooks,
};
use flotilla_base::{audit::Audit, config::Config, lifecycle::Lifecycle, limits::Pool};
use flotilla_proto::admin::{Problem, Status, addresses::Addresses};
use flotilla_raft::RaftStore;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use tokio::{runtime::Handle, sync::Semaphore};

/// Maximum number of concurrent requests. Restricted users and all other callers each have this many.
const REQUESTS_MAX: usize = 64;

/// The admin API of a node.
pub(crate) struct Admin {
    registry: Registry,
    access: Arc<Access>,
    audit: Option<Audit>,
    lifecycle: Lifecycle,
    /// `None` in unit tests that run without Raft.
    services: Option<Services>,
    proxy: RwLock<Option<Proxy>>,
    /// The configuration as the node has last read it from its file. `None` in unit tests.
    node_config: RwLock<Option<Config>>,
    /// Runtime that answers the requests.
    runtime: Handle,
    unrestricted_requests: Arc<Semaphore>,
    /// Shared fairly among the users.
    restricted_requests: Arc<Pool>,
    /// They read the lists and descriptions of images. Each has its own threads and limits, so that users cannot keep operators waiting.
    unrestricted_browser: Browser,
    restricted_browser: Browser,
    /// Hash of the last list of an adoption that this node has shown to an operator.
    shown_adoption_list: Mutex<Option<String>>,
    overview_cache: handlers::overview::SlowParts,
}

/// The parts of a running node that handlers use.
pub(crate) struct Services {
    pub(crate) raft: Arc<RaftStore>,
    pub(crate) reporter: status::Reporter,
    pub(crate) fencing: Fencing,
    pub(crate) verifier: Verifier,
    /// The public addresses of this node.
    pub(crate) addresses: Addresses,
    pub(crate) secondary: Arc<SecondaryStore>,
    pub(crate) storage: Arc<storage::StorageSurvey>,
    /// Sends the tests of webhooks.
    pub(crate) webhook_notifier: Arc<webhooks::namespace::Notifier>,
    pub(crate) layer_release: purge::LayerRelease,
    pub(crate) fleet: Arc<FleetReports>,
}

impl Admin {
    /// Requests will be answered on the runtime of the caller.
    pub(crate) fn new(
        registry: Registry,
        access: Arc<Access>,
        audit: Option<Audit>,
        lifecycle: Lifecycle,
        services: Option<Services>,
    ) -> Arc<Self> {
        Arc::new(Self {
            unrestricted_browser: Browser::new(registry.clone()),
            restricted_browser: Browser::new(registry.clone()),
            registry,
            access,
            audit,
            lifecycle,
            services,
            proxy: RwLock::new(None),
            node_config: RwLock::new(None),
            runtime: Handle::current(),
            unrestricted_requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            restricted_requests: Pool::new(REQUESTS_MAX as u64),
            shown_adoption_list: Mutex::default(),
            overview_cache: Default::default(),
        })
    }

    pub(crate) fn set_proxy(&self, proxy: Option<Proxy>) {
        *self.proxy.write() = proxy;
    }

    pub(crate) fn set_node_config(&self, config: Config) {
        *self.node_config.write() = Some(config);
    }

    /// The status of this node, its cluster and the stateless nodes. `hash` adds a hash of the node's whole state.
    pub(crate) async fn status(&self, hash: bool) -> error::Result<Status> {
        let Services { fleet, reporter, .. } = self.services()?;
        Ok(Status { stateless: fleet.summary(), ..reporter.status(hash).await? })
    }

    /// The problems of the cluster as this node knows them. It waits for no silent node.
    pub(crate) async fn known_problems(&self) -> Option<Vec<Problem>> {
        Some(self.services.as_ref()?.reporter.routine_status().await.problems)
    }

    fn services(&self) -> error::Result<&Services> {
        self.services.as_ref().ok_or_else(Error::no_metadata)
    }
}
