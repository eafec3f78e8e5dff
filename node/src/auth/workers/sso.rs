//! Makes the accounts of people follow their sources.

use crate::auth::{Access, sso::Round};
use async_trait::async_trait;
use flotilla_base::workers::{Report, Scope, Worker};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// Time between two checks if a round is due.
pub(crate) const INTERVAL: Duration = Round::PAUSE;

/// Worker that reviews the accounts of `auth.ldap` and `auth.oidc`.
pub(crate) struct SsoWorker {
    /// Has the sources and the records.
    pub access: Arc<Access>,
    /// Returns true while this node leads the cluster.
    pub leads: Box<dyn Fn() -> bool + Send + Sync>,
    /// Its progress.
    pub round: Round,
}

#[async_trait]
impl Worker for SsoWorker {
    const NAME: &'static str = "people";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let done =
            stop.run_until_cancelled(self.round.step(&self.access, (self.leads)())).await.transpose()?.unwrap_or(0);
        Ok(Report { done, more: false })
    }
}
