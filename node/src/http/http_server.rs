//! The public HTTP server: its components and the authentication of callers. `router` handles the requests.

use super::{
    access_log::AccessLog, audit::Who, connection::client::Client, limits::Limits, metrics::Metrics, origin::Origins,
    web::Web,
};
use crate::{
    auth::{Access, Caller, NotVerified, Resource, sso::Freshness},
    health::Health,
    proxy::Proxy,
    registry::Registry,
    replication::sites::Sites,
    stateless::FleetReports,
    webhooks::Pulls,
};
use flotilla_base::{audit::Audit, lifecycle::Readiness, limits::Admission};
use flotilla_proto::oci::RepositoryName;
use http::{HeaderMap, header, request::Parts};
use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::sync::watch;

/// The public HTTP server. Cheap to clone.
#[derive(Clone)]
pub(crate) struct HttpServer(Arc<Inner>, Remotes);

/// The components that can be replaced while the server runs.
#[derive(Clone)]
struct Remotes {
    proxy: Option<Proxy>,
    pulls: Option<Pulls>,
}

/// Components and settings of a [`HttpServer`].
pub(crate) struct Setup {
    /// The operations of the registry.
    pub registry: Registry,
    /// Images of other registries.
    pub proxy: Option<Proxy>,
    /// Authentication and permissions of callers.
    pub access: Arc<Access>,
    /// State that the probes report.
    pub readiness: watch::Receiver<Readiness>,
    /// Health checks, which can take this node out of service.
    pub health: Health,
    /// Counts requests.
    pub metrics: Metrics,
    /// Logs every response.
    pub access_log: AccessLog,
    /// Public address of the registry.
    pub origins: Origins,
    /// Headers for every response; the listener has the same.
    pub headers: HeaderMap,
    /// Limits; the listener has the same.
    pub limits: Limits,
    /// Audit log of changes, logins and denials.
    pub audit: Option<Audit>,
    /// Queues for events about pulls.
    pub pulls: Option<Pulls>,
    /// The web page and its API.
    pub web: Option<Web>,
}

impl Setup {
    /// Default setup: everyone has full access, there is no path prefix and no access log, and the limits are the default ones.
    #[cfg(test)]
    pub(crate) fn new(registry: Registry, readiness: watch::Receiver<Readiness>, metrics: Metrics) -> Self {
        let (access, limits) = (Arc::new(Access::open()), Limits::default());
        let (access_log, origins, headers) = (AccessLog::Off, Origins::default(), HeaderMap::new());
        let (proxy, health, audit, pulls) = (None, Health::default(), None, None);
        Self {
            registry,
            proxy,
            access,
            readiness,
            health,
            metrics,
            access_log,
            origins,
            headers,
            limits,
            audit,
            pulls,
            web: None,
        }
    }
}

struct Inner {
    setup: Setup,
    admission: Arc<Admission>,
    cluster_id: Option<String>,
    fleet: Arc<FleetReports>,
    /// Random first half of this process's request ids. The second half is a counter.
    process: u32,
    requests: AtomicU64,
}

impl HttpServer {
    /// Creates the server from its components. It names `cluster_id` to clients that ask.
    pub(crate) fn new(
        mut setup: Setup,
        cluster_id: Option<String>,
        admission: Arc<Admission>,
        fleet: Arc<FleetReports>,
    ) -> Self {
        let remotes = Remotes { proxy: setup.proxy.take(), pulls: setup.pulls.take() };
        Self(
            Arc::new(Inner {
                setup,
                cluster_id,
                fleet,
                admission,
                process: rand::random(),
                requests: AtomicU64::new(0),
            }),
            remotes,
        )
    }

    /// The same server with other upstreams and endpoints.
    pub(crate) fn with_remotes(&self, proxy: Option<Proxy>, pulls: Option<Pulls>) -> Self {
        Self(self.0.clone(), Remotes { proxy, pulls })
    }

    pub(super) fn proxy(&self) -> Option<&Proxy> {
        self.1.proxy.as_ref()
    }

    pub(super) fn pulls(&self) -> Option<&Pulls> {
        self.1.pulls.as_ref()
    }

    pub(super) fn admission(&self) -> &Arc<Admission> {
        &self.0.admission
    }

    /// The last reports of the stateless nodes.
    pub(super) fn fleet(&self) -> &FleetReports {
        &self.0.fleet
    }

    pub(super) fn cluster_id(&self) -> Option<&str> {
        self.0.cluster_id.as_deref()
    }

    /// All components and settings, except for [`HttpServer::proxy`] and [`HttpServer::pulls`].
    pub(super) fn setup(&self) -> &Setup {
        &self.0.setup
    }

    /// The operations of the registry.
    pub(super) fn registry(&self) -> &Registry {
        &self.0.setup.registry
    }

    pub(super) fn sites(&self) -> Sites {
        Sites::new(self.registry().clone())
    }

    /// True if the caller has access to anything. If the registry uses tokens, anonymous callers are always refused first:
    /// without a challenge, clients would never send credentials.
    pub(super) fn admits(&self, head: &Parts, caller: &Caller) -> bool {
        let access = &self.0.setup.access;
        // A client that has sent the password of a proxy would not understand a second challenge.
        let needs_challenge = *caller == Caller::Anonymous
            && access.has_tokens()
            && !(authorization(head).is_some() && access.is_open_to_all());
        access.policy().admits(caller) && !needs_challenge
    }

    /// Authentication and permissions of callers.
    pub(super) fn access(&self) -> &Access {
        &self.0.setup.access
    }

    pub(super) fn metrics(&self) -> &Metrics {
        &self.0.setup.metrics
    }

    /// Authenticates the sender of a request and records it in `who`.
    pub(super) async fn caller(&self, head: &Parts, who: &Who) -> Result<Caller, NotVerified> {
        self.caller_as_of(head, who, Freshness::Recent).await
    }

    /// Address of the client, if it is known.
    pub(super) fn client(&self, head: &Parts) -> Option<IpAddr> {
        head.extensions.get::<Client>().map(|client| client.0).filter(|_| self.0.setup.origins.know_clients())
    }

    /// Like [`HttpServer::caller`], with the age that the directory's answer about a password may have.
    pub(super) async fn caller_as_of(
        &self,
        head: &Parts,
        who: &Who,
        freshness: Freshness,
    ) -> Result<Caller, NotVerified> {
        let (access, authorization) = (self.access(), authorization(head));
        let mut caller = access.caller_as_of(authorization, self.client(head), freshness).await;
        if let (Ok(Caller::Guest(claims)), Some(_)) = (&mut caller, self.proxy()) {
            self.rename(&mut Arc::make_mut(claims).access);
        }
        match (&caller, authorization) {
            (Ok(caller), _) => who.is(caller),
            (Err(_), Some(authorization)) if self.0.setup.audit.is_some() => {
                who.claims_to_be(access.known_name(authorization).await);
            }
            (Err(_), _) => {}
        }
        caller
    }

    /// Name that the registry and its rules use for a repository. Images of upstreams have several.
    pub(super) fn stored_name(&self, name: RepositoryName) -> RepositoryName {
        let cached = self.proxy().and_then(|proxy| proxy.names().canonical(name.as_str()));
        cached.unwrap_or(name)
    }

    /// Applies [`HttpServer::stored_name`] to the permissions of a token, because clients and token servers use any name.
    pub(super) fn rename(&self, resources: &mut [Resource]) {
        for resource in resources.iter_mut().filter(|resource| resource.kind == "repository") {
            if let Ok(name) = resource.name.parse() {
                resource.name = self.stored_name(name).to_string();
            }
        }
    }

    /// Creates a request id that is unique in the cluster.
    pub(super) fn request_id(&self) -> String {
        let n = self.0.requests.fetch_add(1, Ordering::Relaxed);
        format!("{:08x}{n:08x}", self.0.process)
    }
}

/// Value of the `Authorization` header. It is empty, and so belongs to no user, if the header is repeated or not text.
pub(super) fn authorization(head: &Parts) -> Option<&str> {
    let mut fields = head.headers.get_all(header::AUTHORIZATION).iter();
    match (fields.next(), fields.next()) {
        (None, _) => None,
        (Some(field), None) => Some(field.to_str().unwrap_or_default()),
        (Some(_), Some(_)) => Some(""),
    }
}
