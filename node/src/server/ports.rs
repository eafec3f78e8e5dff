//! Opens the ports of a node for operators and for clients.

use super::{
    Node, listen,
    open::{Opened, Ordered},
};
use crate::{
    acme,
    admin::{self, Admin},
    http::{self, connection::server},
    integrity::verify::Verifier,
};
use anyhow::Context;
use flotilla_base::lifecycle::Lifecycle;
use flotilla_client::admin::SOCKET;
use flotilla_proto::admin::addresses::Addresses;
use prometheus_client::registry::Registry as MetricsRegistry;
use std::sync::Arc;
use tokio::{
    net::TcpSocket,
    task::{JoinHandle, JoinSet},
};
use tracing::info;

impl Node {
    pub(super) fn reporter(&self) -> admin::status::Reporter {
        let (raft, readiness) = (self.raft.clone(), self.readiness.subscribe());
        admin::status::Reporter { raft, readiness, disk_free: self.config.health.disk_free }
    }

    /// Starts the ops address and the operators' socket.
    pub(super) fn serve_operators(
        &self,
        ops: Option<TcpSocket>,
        metrics: Arc<MetricsRegistry>,
    ) -> anyhow::Result<(JoinSet<()>, Arc<Admin>)> {
        let socket =
            admin::socket::bind(&self.config.data_dir.join(SOCKET)).context("cannot open the operators' socket")?;
        let mut services = JoinSet::new();
        if let Some(ops) = ops {
            let path = self.config.http.metrics_path.as_deref();
            let remotes = self.remotes.clone();
            let raft = Arc::downgrade(&self.raft);
            let pages = http::Ops::new(self.readiness.subscribe(), self.health.clone(), metrics, path)
                .with_more_metrics(move || remotes.read().metrics())
                .with_cluster_id(move || Some(raft.upgrade()?.store_record().filter(|store| store.marked)?.cluster_id));
            let listener = listen::listen(ops)?;
            // Has its own lifecycle: probes and scrapes are answered while requests drain, and the stop does not wait for them.
            let serve = move |request| pages.clone().handle(request);
            let header_case = http::HeaderCase::from_config(self.config.http1);
            let settings = server::Settings { header_case, ..server::Settings::default() };
            services.spawn(server::serve(listener, Lifecycle::new(), settings, serve));
        }
        let verifier = Verifier::new(
            self.outage.content(),
            self.blobs.clone(),
            Some(self.secondary.clone()),
            self.lifecycle.clone(),
        );
        let parts = admin::Services {
            raft: self.raft.clone(),
            reporter: self.reporter(),
            fencing: self.fencing.clone(),
            verifier,
            addresses: self.addresses(),
            secondary: self.secondary.clone(),
            storage: self.storage_survey.clone(),
            webhook_notifier: self.webhook_notifier()?,
            layer_release: admin::purge::LayerRelease::new(self.raft.clone(), self.registry.clone()),
            fleet: self.fleet.clone(),
        };
        let admin = Admin::new(
            self.registry.clone(),
            self.access.clone(),
            self.audit.clone(),
            self.lifecycle.clone(),
            Some(parts),
        );
        self.publish(self.remotes(), &admin);
        self.raft.serve_operators(admin::at_port(&admin));
        let at_socket = admin.clone();
        let answer = move |from, json| at_socket.clone().answer(from, json);
        services.spawn(admin::socket::serve(socket, self.lifecycle.clone(), answer));
        Ok((services, admin))
    }

    fn addresses(&self) -> Addresses {
        let mut addresses = Addresses::default();
        addresses.listen.clone_from(&self.config.http.addr);
        addresses.url = self.config.http.host.as_ref().map(|host| format!("{}://{}", host.scheme, host.authority));
        addresses
    }

    /// Starts to accept clients at the public address.
    pub(super) fn accept(
        &self,
        opened: Opened,
        cluster_id: String,
        admin: Arc<Admin>,
    ) -> anyhow::Result<JoinHandle<()>> {
        let Opened { checks, public, mut tls, ordered, .. } = opened;
        let metadata = self.outage.metadata();
        if let Some(Ordered { wanted, served, metrics }) = ordered {
            let mut follower = acme::Follower::new(metadata.clone(), wanted.clone(), served, metrics);
            follower.follow().context("http.tls.letsencrypt")?;
            self.supervisor.run(follower, acme::INTERVAL);
            self.supervisor.run(acme::Orders::new(metadata.clone(), wanted), acme::INTERVAL);
            tls = tls.map(|tls| tls.answering(acme::Challenges(metadata.clone())));
        }
        // Retention must also learn of pulls during an outage.
        self.record_pulls();
        self.health.run(checks, &self.lifecycle);
        let web = self.web(&cluster_id, admin);
        self.run_access(cluster_id.clone(), web.logins.as_ref().map(|logins| logins.issuer()));
        let limits = listen::limits(&self.config.limits);
        let headers = self.config.http.headers.clone();
        let setup = http::Setup {
            registry: self.registry.clone(),
            proxy: None,
            access: self.access.clone(),
            readiness: self.readiness.subscribe(),
            health: self.health.clone(),
            metrics: self.http_metrics.clone(),
            access_log: self.access_log.clone(),
            origins: http::Origins::from(&self.config.http),
            headers: headers.clone(),
            limits,
            audit: self.audit.clone(),
            pulls: None,
            web: Some(web),
        };
        let http_server = http::HttpServer::new(setup, Some(cluster_id), self.admission.clone(), self.fleet.clone());
        let settings = server::Settings {
            metrics: Some(self.http_metrics.clone()),
            limits,
            headers,
            http1_only: !self.config.http.http2,
            tls: tls.map(|tls| tls.with_admission(self.admission.clone())),
            header_case: http::HeaderCase::from_config(self.config.http1),
        };
        let public = public.listen()?;
        // Scripts for registry:2 wait for these words.
        info!("listening on {public}{}", if settings.tls.is_some() { ", tls" } else { "" });
        let requests = self.lifecycle.clone();
        let remotes = self.remotes.clone();
        let handle = move |request| {
            let remotes = remotes.read().clone();
            http_server
                .with_remotes(remotes.proxy().cloned(), remotes.pulls())
                .handle_detached(request, requests.clone())
        };
        Ok(self.lifecycle.spawn(server::serve(public, self.lifecycle.clone(), settings, handle)))
    }
}
