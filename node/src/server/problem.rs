//! Registers the problems of the node's parts, and counts all problems of the status for the metrics.

use super::{Node, open::Opened};
use crate::{admin::status::Reporter, auth::robots::Robots, trust};
use flotilla_base::{
    lifecycle::Readiness,
    problems::{Finding, kinds},
};
use flotilla_proto::admin::Remedy;
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use std::time::Duration;

/// Time between two updates of the metric.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);

impl Node {
    /// Registers the parts that have no function `run`, in which the others register themselves.
    pub(super) fn register_problems(&self, opened: &Opened) {
        let problems = self.raft.problems();
        let readiness = self.readiness.subscribe();
        let outage = self.outage.clone();
        problems.register(kinds::NODE, move || match &*readiness.borrow() {
            Readiness::Ready => None,
            Readiness::Starting(why) => Some(format!("the public port is not open yet: {why}")),
            Readiness::Unready(why) => Some(format!("not ready: {why}")),
            Readiness::Degraded => Some(format!("only pulls are served: {}", outage.cause())),
        });
        let readiness = self.readiness.subscribe();
        let outage = self.outage.clone();
        problems.register(kinds::NODE, move || {
            // Later, the readiness has this reason.
            let Readiness::Starting(_) = *readiness.borrow() else { return None };
            Some(format!("no pulls are served: {}", outage.objection()?))
        });
        let health = self.health.clone();
        problems.register(kinds::HEALTH, move || {
            health
                .is_out()
                .then(|| format!("health checks are failing, so requests are rejected: {}", health.kinds_out()))
        });
        let admission = self.admission.clone();
        problems.register(kinds::LOAD, move || admission.problems());
        let refusal = self.store_refusal.clone();
        problems.register(kinds::STORE, move || Some(Finding::new(refusal.lock().clone()?, [Remedy::FixFirstStore])));
        let fencing = self.fencing.clone();
        problems.register(kinds::STORE, move || fencing.problems());
        let monitors = opened.monitors.clone();
        problems.register(kinds::HAZARD, move || monitors.report(monitors.stores().primary_id()).hazards);
        if let Some(served) = opened.ordered.as_ref().map(|ordered| ordered.served.clone()) {
            problems.register(kinds::LETS_ENCRYPT, move || served.problem());
        }
        for refusal in opened.refusals.clone() {
            problems.register(kinds::FILES, move || refusal.problem());
        }
        if let Some(file) = opened.password_file.clone() {
            self.watch_password_file(file);
        }
        if let Some(audit) = &self.audit {
            problems.register(kinds::AUDIT, audit.watch_losses());
        }
        let sso = self.access.sso().clone();
        problems.register(kinds::LOGINS, move || sso.problems());
        let access = self.access.clone();
        problems
            .register(kinds::ACCOUNTS, move || access.sso().review_problem().into_iter().chain(access.name_problem()));
        let access = self.access.clone();
        problems
            .register(kinds::ROBOTS, move || access.robots().map(Robots::former_secrets_in_use).unwrap_or_default());
        let access = self.access.clone();
        let raft = self.raft.clone();
        problems.register(kinds::LOGIN_LIMIT, move || if raft.is_leader() { access.logins()?.problem() } else { None });
        let workloads = self.access.workloads().clone();
        problems.register(kinds::WORKLOADS, move || workloads.problems());
        let registry = self.registry.clone();
        problems.register(kinds::TRASH, move || registry.misses().problems());
        let registry = self.registry.clone();
        let raft = self.raft.clone();
        problems.register(kinds::SCANNER, move || {
            let view = if raft.is_leader() { registry.metadata().view().ok()? } else { return None };
            trust::problem(&view, &registry.trust().rules(&view, "").ok()?.policy)
        });
    }
}

/// Registers the metric `flotilla_problems`, and returns the task that updates it.
pub(super) fn count(reporter: Reporter, registry: &mut Registry) -> impl Future<Output = ()> + use<> {
    let gauges = Family::<[(&str, &str); 2], Gauge>::default();
    registry.register(
        "flotilla_problems",
        "Problems that `flotillactl status` reports on this node, updated every 2 seconds. A learner usually omits \
         the problems of other learners. Labels: `source`, `severity`",
        gauges.clone(),
    );
    async move {
        loop {
            let status = reporter.routine_status().await;
            for kind in kinds::ALL {
                let found =
                    status.problems.iter().filter(|it| it.source == kind.source && it.severity == kind.severity);
                let labels = [("source", kind.source), ("severity", kind.severity.as_str())];
                gauges.get_or_create(&labels).set(i64::try_from(found.count()).unwrap_or(i64::MAX));
            }
            tokio::time::sleep(COUNT_INTERVAL).await;
        }
    }
}
