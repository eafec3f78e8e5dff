//! Stores the day on which robots were last used, so that no pull has to.

use crate::auth::Access;
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Scope, Worker};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// Time between two passes.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);

/// Worker for the robots that have used this node.
pub(crate) struct RobotUses(pub Arc<Access>);

#[async_trait]
impl Worker for RobotUses {
    const NAME: &'static str = "robot_uses";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let Some(robots) = self.0.robots() else { return Ok(Report::default()) };
        let noted = stop.run_until_cancelled(robots.record_uses()).await.transpose();
        Ok(Report { done: noted.context("cannot store the use of robots")?.unwrap_or(0), more: false })
    }
}
