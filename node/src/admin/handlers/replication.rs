//! Replication rules, and the roles of paired sites.

use super::prelude::*;
use crate::replication::{self, homes, sites::Sites};
use flotilla_metadata::{Terms, View};
use flotilla_proto::admin::replication::{
    ConfirmSite, GetReplication, Item, ListDifferences, Order, PlanTakeover, Replication, Site, SiteOrder,
    SteerReplication, SteerSite, TakeoverPlan,
};

impl Handler for GetReplication {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Replication> {
        barrier(context).await?;
        describe(&context.metadata().view()?)
    }
}

impl Handler for ListDifferences {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<Item>> {
        let view = context.view().await?;
        Ok(spawn_blocking(move || replication::differences(&view, &self.rule)).await??)
    }
}

impl Handler for SteerReplication {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        let mode = match request.order {
            Order::Pause => "pause",
            Order::Resume => "resume",
            Order::Run { overwrite: false, delete: false } => "run",
            Order::Run { overwrite: true, delete: false } => "overwrite",
            Order::Run { overwrite: false, delete: true } => "delete",
            Order::Run { overwrite: true, delete: true } => "overwrite and delete",
        };
        replication_event(mode, request.rule.as_deref())
    });

    async fn run(self, context: &Context) -> Result<Replication> {
        barrier(context).await?;
        Ok(replication::steer(&**context.metadata(), self).await?)
    }
}

impl Handler for PlanTakeover {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<TakeoverPlan> {
        Ok(homes::plan_takeover(&sites(context).await?, &self.rule).await?)
    }
}

impl Handler for SteerSite {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        let mode = match request.order {
            SiteOrder::TakeOver => "takeover",
            SiteOrder::Force => "forced takeover",
            SiteOrder::Forget | SiteOrder::Discard => "forget",
        };
        replication_event(mode, Some(&request.rule))
    });

    async fn run(self, context: &Context) -> Result<Site> {
        Ok(homes::steer(&sites(context).await?, self).await?)
    }
}

impl Handler for ConfirmSite {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| replication_event("confirm", Some(&request.rule)));

    async fn run(self, context: &Context) -> Result<Site> {
        Ok(homes::confirm(&sites(context).await?, &self.rule).await?)
    }
}

/// The rules and the sites in a view of the state.
pub(super) fn describe(view: &View) -> Result<Replication> {
    Ok(Replication { rules: replication::describe(view)?, sites: homes::describe(view)? })
}

async fn barrier(context: &Context) -> Result<()> {
    Ok(context.metadata().barrier(Terms::default().deadline).await?)
}

async fn sites(context: &Context) -> Result<Sites> {
    barrier(context).await?;
    Ok(Sites::new(context.registry().clone()))
}

fn replication_event(mode: &'static str, rule: Option<&str>) -> AuditEvent {
    AuditEvent { rule: rule.and_then(text), ..AuditEvent::about("replication", "replicate").mode(mode) }
}
