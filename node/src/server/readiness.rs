//! Decides if load balancers should send requests to this node.
//!
//! A node is ready if it recently read through the leader, unless other nodes serve better. Without a leader, `degraded` decides.

use super::Node;
use crate::{
    adopt,
    degraded::{QUIET, Verdict},
};
use flotilla_base::lifecycle::Readiness;
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::metadata::MINIMUM_LEVEL;
use flotilla_raft::{FRESH, Health, RaftStore};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// Time between two decisions.
pub(super) const INTERVAL: Duration = Duration::from_millis(250);

/// A node cannot read if its last read is at least this old. An election takes less time.
pub(super) const STALE: Duration = Duration::from_secs(2);

/// Reads through the leader whenever clients have not done so recently. Never returns.
pub(super) async fn keep_reading(raft: Arc<RaftStore>) {
    loop {
        sleep(INTERVAL).await;
        if raft.fresh_age().is_none_or(|age| age >= FRESH / 2) {
            // `fresh_age` has the result.
            let _ = raft.barrier(Instant::now() + STALE).await;
        }
    }
}

impl Node {
    /// Returns the id of the cluster when an outage holds up the start, but the node can serve pulls.
    pub(super) async fn can_serve_pulls(&self) -> String {
        let began = Instant::now();
        loop {
            sleep(INTERVAL).await;
            let verdict = self.outage.decide().await;
            // The other nodes need a moment to show that their store works.
            let awaits_store = self.outage.has_leader() && self.outage.lacks_store() && began.elapsed() >= QUIET * 2;
            if (verdict == Verdict::Serve || awaits_store)
                && self.next_readiness(verdict).is_some_and(|readiness| readiness.is_ready())
                && self.is_state_complete().unwrap_or(false)
                && let Some(store) = self.raft.store_record()
            {
                return store.cluster_id;
            }
        }
    }

    /// False below the minimum feature level, and while images of registry:2 may still be missing.
    fn is_state_complete(&self) -> anyhow::Result<bool> {
        let view = self.registry.metadata().view()?;
        if view.cluster()?.feature_level < MINIMUM_LEVEL {
            return Ok(false);
        }
        Ok(match adopt::status(&view)? {
            Some(adoption) => adoption.done > 0,
            None => !self.config.adopt || view.cluster()?.repositories > 0,
        })
    }

    /// Updates the readiness of a node whose public port is open. Until it `has_started`, it is at best degraded.
    pub(super) async fn watch_readiness(&self, has_started: bool) -> Infallible {
        loop {
            match self.next_readiness(self.outage.decide().await) {
                Some(Readiness::Ready) if !has_started || self.outage.awaited_proof().is_some() => {
                    self.say(Readiness::Degraded);
                }
                Some(readiness) => self.say(readiness),
                None => {}
            }
            sleep(INTERVAL).await;
        }
    }

    /// Renews the decision to serve without a leader, and leaves the readiness as it is.
    pub(super) async fn keep_deciding(&self) -> Infallible {
        loop {
            self.outage.decide().await;
            sleep(INTERVAL).await;
        }
    }

    fn next_readiness(&self, verdict: Verdict) -> Option<Readiness> {
        if let Some(reason) = self.raft.fence().or_else(|| self.outage.worse_store().map(str::to_owned)) {
            return Some(Readiness::Unready(reason));
        }
        decide(&Health { unread_for: self.raft.fresh_age().unwrap_or(Duration::MAX), ..self.raft.health() }, verdict)
    }
}

/// New readiness; `None`: unchanged.
fn decide(health: &Health, verdict: Verdict) -> Option<Readiness> {
    let unready = |reason: &str| Some(Readiness::Unready(reason.to_owned()));
    match health {
        Health { others_serve: true, is_cut_off: true, .. } => unready("no other node reaches this one"),
        Health { others_serve: true, stalled_for, .. } if *stalled_for >= STALE => {
            unready("the disk is not responding")
        }
        Health { unread_for, .. } if *unread_for < FRESH => Some(Readiness::Ready),
        Health { unread_for, .. } if *unread_for < STALE => None,
        _ => match verdict {
            Verdict::StepAside(reason) => unready(reason),
            Verdict::Serve | Verdict::Wait => Some(Readiness::Degraded),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_counts_once_an_election_would_have_ended() {
        let unread = |ms| Health { unread_for: Duration::from_millis(ms), ..Health::default() };
        let aside = Verdict::StepAside("why");
        assert_eq!(decide(&unread(0), aside), Some(Readiness::Ready));
        assert_eq!(decide(&unread(1_500), aside), None);
        assert_eq!(decide(&unread(4_000), aside), Some(Readiness::Unready("why".to_owned())));
        assert_eq!(decide(&unread(4_000), Verdict::Wait), Some(Readiness::Degraded));
        assert_eq!(decide(&unread(9_000), Verdict::Serve), Some(Readiness::Degraded));
    }

    #[test]
    fn a_node_that_reads_leaves_only_if_others_serve_better() {
        let well = Health::default();
        for ailing in [Health { is_cut_off: true, ..well }, Health { stalled_for: STALE, ..well }] {
            assert_eq!(decide(&ailing, Verdict::Wait), Some(Readiness::Ready));
            assert!(!decide(&Health { others_serve: true, ..ailing }, Verdict::Wait).unwrap().is_ready());
        }
    }
}
