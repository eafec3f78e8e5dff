//! The steps of a node between the start of Raft and the opening of its public port.

use super::{Node, is_new_store, readiness};
use crate::{
    fencing::establish,
    gc::settings::Delays,
    proxy,
    replication::{self, sites::Sites},
    webhooks::settings::EventSettings,
};
use flotilla_base::{lifecycle::Readiness, workers::settings::Replicated};
use flotilla_metadata::MetadataStore as _;
use std::time::Duration;
use tokio::time::Instant;
use tracing::warn;

/// Longest wait for one barrier, before the start reports why the node has no leader.
const BARRIER_MAX: Duration = Duration::from_secs(20);
/// Time between two barriers during the start.
const POLL: Duration = Duration::from_millis(20);

impl Node {
    /// Waits for the cluster, compares the blob store's marker, and waits for the settings in the state. Returns the cluster's id.
    pub(super) async fn establish(
        &self,
        settings_of_gc: &mut Replicated<Delays>,
        settings_of_events: &mut Replicated<EventSettings>,
    ) -> anyhow::Result<String> {
        while self.raft.cluster_id().is_none() {
            if let Some(reason) = self.raft.obstacle() {
                self.say(Readiness::Starting(reason));
            }
            tokio::time::sleep(POLL).await;
        }
        self.say(Readiness::Starting("waiting for a leader".into()));
        let mut had_moved = false;
        let cluster_id = loop {
            let barrier = self.raft.barrier(Instant::now() + BARRIER_MAX).await;
            match (barrier, self.raft.cluster_id()) {
                (Ok(()), Some(cluster_id)) => break cluster_id,
                // Logged once for each reason.
                (Err(error), _) => {
                    if self.raft.is_stranded() {
                        warn!(
                            "no node has sent the entries that the archive has: starting again to take them from there"
                        );
                        self.lifecycle.restart();
                    }
                    if let Ok(moved) = establish::moved(&*self.raft, &*self.blobs).await {
                        // As the leader or as a voter, this node would be in the way of nodes that see the right store.
                        let is_in_the_way = self.raft.is_leader() || self.raft.health().others_serve;
                        let wrong = moved.as_ref().filter(|moved| moved.is_wrong_store);
                        if let Some(wrong) = wrong.filter(|_| had_moved && is_in_the_way) {
                            anyhow::bail!("{}", wrong.reason);
                        }
                        had_moved = wrong.is_some();
                        self.raft.set_fence(moved.map(|moved| moved.reason));
                    }
                    let reason = self.raft.obstacle().unwrap_or_else(|| error.to_string());
                    self.say(Readiness::Starting(reason));
                    // Without a leader, the barrier fails at once, and `moved` reads from the store.
                    tokio::time::sleep(readiness::INTERVAL).await;
                }
                (Ok(()), None) => {}
            }
            tokio::time::sleep(POLL).await;
        };
        self.await_minimum_level().await;
        self.say(Readiness::Starting("comparing the blob store's marker".into()));
        let (leads, say) = (|| self.raft.is_leader(), |reason| self.say(Readiness::Starting(reason)));
        self.fencing
            .establish(&*self.raft, &leads, &cluster_id, (is_new_store(&self.config), self.config.adopt), &say)
            .await?;
        while let Some(reason) = self.outage.awaited_proof() {
            self.say(Readiness::Starting(reason.into()));
            tokio::time::sleep(POLL).await;
        }
        // `verify` would otherwise take what a former copy has kept for differences. After a failure, the leader does this.
        if let Err(error) = self.secondary.record_generation().await {
            warn!("cannot record the change of the blob store yet: {error:#}");
        }
        self.create_token_key(&cluster_id).await;
        self.say(Readiness::Starting("waiting for the event settings".into()));
        settings_of_events.settle(&leads, self.lifecycle.draining()).await?;
        self.say(Readiness::Starting("waiting for the garbage collection delays".into()));
        settings_of_gc.settle(&leads, self.lifecycle.draining()).await?;
        self.outage.allow_writes();
        if let Err(error) = replication::homes::cancel_moves(&Sites::new(self.registry.clone())).await {
            warn!("cannot cancel a planned takeover from before this start: {error}");
        }
        self.adopt().await?;
        if let Some(proxy) = self.remotes().proxy() {
            proxy::check(proxy)?;
        }
        self.try_store().await?;
        // A node that already serves pulls needs its workers now.
        while self.is_starting()
            && let Some(reason) = self.unsettled().await
        {
            self.say(Readiness::Starting(reason));
            tokio::time::sleep(POLL).await;
        }
        Ok(cluster_id)
    }

    /// Waits until the start finds that the disk is damaged, or has another history.
    pub(super) async fn found_damage(&self) -> String {
        loop {
            match self.raft.damage() {
                Some(damage) => return damage,
                None => tokio::time::sleep(readiness::INTERVAL).await,
            }
        }
    }

    /// Reason why no other node may be stopped yet.
    async fn unsettled(&self) -> Option<String> {
        if let Some(reason) = self.raft.fence().or_else(|| self.raft.unsettled()) {
            return Some(reason);
        }
        // The wait may have been long.
        let read = self.raft.barrier(Instant::now() + readiness::STALE).await;
        read.err().map(|error| self.raft.obstacle().unwrap_or_else(|| error.to_string()))
    }

    /// Waits while Raft raises the feature level of a new cluster, or of older data (`raft::replica::feature_level`).
    async fn await_minimum_level(&self) {
        while !self.raft.has_minimum_level() {
            // An empty node learns the members only from the log, and any node may have missed one at its start.
            if let Some(reason) = self.raft.old_member_reason() {
                warn!("starting again to wait outside the cluster: {reason}");
                self.lifecycle.restart();
                return std::future::pending().await;
            }
            self.say(Readiness::Starting(self.raft.obstacle().unwrap_or_else(|| "raising the feature level".into())));
            tokio::time::sleep(POLL).await;
        }
    }
}
