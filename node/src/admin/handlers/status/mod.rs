//! The status of a node and its cluster. `report` assembles it, `advice` and `settings` find its problems, and `metrics` exports
//! the figures of the state.

mod advice;
mod metrics;
mod report;
mod settings;

pub(crate) use metrics::StateMetrics;
pub(crate) use report::Reporter;

use super::prelude::*;
use crate::admin::context::Sender;
use flotilla_proto::admin::{
    Status, Workers,
    addresses::{Addresses, GetAddresses},
    load::{GetLoad, Load},
    requests::{GetStatus, GetWorkers},
};

impl Handler for GetStatus {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;
    /// The status matters most when there is no leader.
    const NEEDS_LEADER: bool = false;

    async fn run(self, context: &Context) -> Result<Status> {
        if self.hash && matches!(context.sender, Sender::User(_)) {
            refuse!(Denied, "the hash reads the whole state, so it needs the socket of a node");
        }
        context.admin.status(self.hash).await
    }
}

impl Handler for GetWorkers {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Workers> {
        Ok(context.services()?.raft.problems().workers())
    }
}

impl Handler for GetLoad {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Load> {
        Ok(context.services()?.raft.load().await)
    }
}

impl Handler for GetAddresses {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Addresses> {
        Ok(context.services()?.addresses.clone())
    }
}
