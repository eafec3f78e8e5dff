//! Requests about replication.

use super::{Desk, desk::refusal};
use crate::replication::{self, sites::Sites};
use flotilla_metadata::Terms;
use flotilla_proto::admin::replication::{Item, Replication, Rule, Site, SteerReplication, SteerSite, TakeoverPlan};

impl Desk {
    /// The rules as this node knows them, also without a leader.
    pub(crate) fn known_rules(&self) -> anyhow::Result<Vec<Rule>> {
        Ok(replication::describe(&self.registry().metadata().view()?)?)
    }

    /// The roles of this site as this node knows them, also without a leader.
    pub(crate) fn known_sites(&self) -> anyhow::Result<Vec<Site>> {
        Ok(replication::homes::describe(&self.registry().metadata().view()?)?)
    }

    fn sites(&self) -> Sites {
        Sites::new(self.registry().clone())
    }

    async fn confirmed_rules(&self) -> anyhow::Result<Vec<Rule>> {
        self.registry().metadata().barrier(Terms::default().deadline).await?;
        self.known_rules()
    }

    pub(super) async fn replication(&self) -> anyhow::Result<Replication> {
        Ok(Replication { rules: self.confirmed_rules().await?, sites: self.known_sites()? })
    }

    pub(super) async fn steer_site(&self, asked: SteerSite) -> anyhow::Result<Site> {
        self.confirmed_rules().await?;
        replication::homes::steer(&self.sites(), asked).await.map_err(refusal)
    }

    pub(super) async fn confirm_site(&self, rule: &str) -> anyhow::Result<Site> {
        self.confirmed_rules().await?;
        replication::homes::confirm(&self.sites(), rule).await.map_err(refusal)
    }

    pub(super) async fn plan_takeover(&self, rule: &str) -> anyhow::Result<TakeoverPlan> {
        self.confirmed_rules().await?;
        replication::homes::plan_takeover(&self.sites(), rule).await.map_err(refusal)
    }

    pub(super) async fn differences(&self, rule: String) -> anyhow::Result<Vec<Item>> {
        let view = self.view().await?;
        Ok(tokio::task::spawn_blocking(move || replication::differences(&view, &rule)).await??)
    }

    pub(super) async fn steer_replication(&self, asked: SteerReplication) -> anyhow::Result<Replication> {
        self.confirmed_rules().await?;
        replication::steer(&**self.registry().metadata(), asked).await
    }
}
