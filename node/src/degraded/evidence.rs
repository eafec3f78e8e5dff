//! The findings of a node since it has lost its leader, and the decision that follows from them.

use super::{
    Outage, Permit,
    rules::{self, Facts, Reading, Verdict},
};
use crate::storage::roles::StoreId;
use flotilla_metadata::{MetadataStore as _, clock};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep_until};

#[derive(Clone)]
pub(super) struct Evidence {
    /// Start of the search.
    began: Instant,
    /// That, or the last time at which another member followed a leader.
    alone_since: Instant,
    /// The stores that have answered at least once.
    pub(super) stores: BTreeMap<StoreId, StoreEvidence>,
    /// For each store whose archive was read, true if it has changes that this node cannot get.
    pub(super) is_ahead: BTreeMap<StoreId, bool>,
    pub(super) caught_up: Option<CaughtUp>,
}

/// The last reading of one store.
#[derive(Clone, Copy)]
pub(super) struct StoreEvidence {
    /// Without its age, and without the result for the archive.
    pub(super) reading: Reading,
    pub(super) began: Instant,
    pub(super) quiet_since: Instant,
    /// The field of the announcement.
    pub(super) has_policy: Option<bool>,
    /// True if the announcement has a later membership. This node cannot count the voters then.
    pub(super) has_newer_members: bool,
}

/// A complete read of the newer entries.
#[derive(Clone)]
pub(super) struct CaughtUp {
    pub(super) began: Instant,
    pub(super) stores: Vec<StoreId>,
}

impl Evidence {
    pub(super) fn new(began: Instant) -> Self {
        Self { began, alone_since: began, stores: BTreeMap::new(), is_ahead: BTreeMap::new(), caught_up: None }
    }

    /// Latest time at which a leader may have shown itself.
    pub(super) fn last_sign(&self) -> Instant {
        self.stores.values().map(|store| store.quiet_since).fold(self.alone_since, Instant::max)
    }

    /// True if the store has answered lately.
    pub(super) fn has_store(&self, id: StoreId) -> bool {
        self.reading(id).as_ref().is_some_and(Reading::is_valid)
    }

    fn reading(&self, id: StoreId) -> Option<Reading> {
        let store = self.stores.get(&id)?;
        Some(Reading { age: store.began.elapsed(), is_ahead: self.is_ahead.get(&id) == Some(&true), ..store.reading })
    }

    fn has_caught_up(&self) -> bool {
        let Some(last) = &self.caught_up else { return false };
        let has_used_all_stores = self.stores.keys().all(|id| last.stores.contains(id) || !self.has_store(*id));
        last.began > self.last_sign() && has_used_all_stores
    }
}

impl Outage {
    /// Decides what the node does without a leader, and tells the gates. Call it several times a second.
    pub(crate) async fn decide(&self) -> Verdict {
        self.raft.ask_members().await;
        let permit = Permit { given: Instant::now(), applied: self.raft.applied_index(), age: self.age() };
        let verdict = self.facts().map_or(Verdict::Wait, rules::decide);
        *self.verdict.lock() = verdict;
        *self.permit.write() = (verdict == Verdict::Serve).then_some(permit);
        verdict
    }

    /// True if a majority that this node cannot reach writes heartbeats. If the search has just begun, this waits for its result.
    pub(crate) async fn sees_leader_elsewhere(&self) -> bool {
        if self.has_leader() || self.raft.members().is_some_and(|members| !members.majority_is_silent()) {
            return false;
        }

        let began = self.evidence.lock().as_ref().map_or_else(Instant::now, |evidence| evidence.began);
        sleep_until(began + rules::FIRST_READING + rules::QUIET).await;
        self.facts().is_some_and(|facts| facts.has_heartbeat())
    }

    fn facts(&self) -> Option<Facts> {
        let disk = self.raft.soundness();
        let members = self.raft.members();
        let unread_for = self.raft.fresh_age().unwrap_or(Duration::MAX);
        let others_serve = members.as_ref().is_some_and(|members| members.another_has_read(unread_for));
        let mut evidence = self.evidence.lock();
        let evidence = evidence.as_mut().filter(|evidence| !self.has_read_since(evidence.began))?;
        if others_serve {
            evidence.alone_since = Instant::now();
        }

        let cannot_count_voters = evidence.stores.values().any(|store| store.has_newer_members);
        Some(Facts {
            disk,
            others_serve,
            alone_for: evidence.alone_since.elapsed(),
            majority_is_silent: cannot_count_voters || members.is_none_or(|members| members.majority_is_silent()),
            primary: evidence.reading(self.stores.primary_id()),
            secondary: self.stores.secondary_id().and_then(|id| evidence.reading(id)),
            has_caught_up: evidence.has_caught_up(),
        })
    }

    /// Age of the newest state. After a start, only the clock can tell it.
    fn age(&self) -> Duration {
        self.raft.fresh_age().unwrap_or_else(|| {
            let wall = self.view().and_then(|view| view.cluster()).map_or(0, |cluster| cluster.wall);
            Duration::from_millis(clock::wall_ms().saturating_sub(wall))
        })
    }

    pub(super) fn has_read_since(&self, time: Instant) -> bool {
        self.has_leader() || self.raft.fresh_age().is_some_and(|age| age < time.elapsed())
    }
}
