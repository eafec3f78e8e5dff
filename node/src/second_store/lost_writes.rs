//! Looks for objects that the primary store has acknowledged and then lost, for example in a power cut.
//!
//! A comparison starts at any of the [`Signs`]. A store loses its newest writes first, so it begins with the objects that the end
//! of the log names, and reads their last bytes. If that finds damage, it reads them completely and continues with older ones. A
//! listing then covers the whole store. The healer copies damaged objects back from the secondary, or marks their blobs as suspect.
//!
//! An object that cannot be read, for example in a cold storage class, is tried again by itself: listings cost money.
//!
//! This also runs without a secondary. Nothing is remembered across a crash: the next leader compares again.

use super::{SecondaryStore, copier::named_objects, repair::Results};
use crate::{
    backup::{log::index, read},
    integrity::{
        listing::Comparison,
        scan::{Depth, Scan},
        transfer::key_of,
    },
};
use async_trait::async_trait;
use flotilla_base::rate::Rate;
use flotilla_base::workers::{Report, Scope, Worker};
use flotilla_blobstore::Key;
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::wire::metadata::Segment;
use std::{
    collections::{HashSet, VecDeque},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

/// Number of log entries in which the newest objects are looked up.
const RECENT_ENTRIES: u64 = 10_000;
/// Largest number of these objects.
const RECENT_OBJECTS_MAX: usize = 10_000;
/// Number of recent objects that are read at a time. Older ones are only read while each batch has a damaged object.
const BATCH: usize = 100;

/// Everything whose change suggests that the store may have lost writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Signs {
    /// The term in which this node leads. Whatever ended the previous term may have hit the store, too.
    term: Option<u64>,
    /// Number of outages of the store that have ended.
    outages: u64,
    /// Number of times that this node has found objects of the store damaged.
    damage: u64,
    /// Number of suspect blobs, if this node leads. Any node may have marked them.
    suspects: u64,
}

impl Signs {
    fn shows_damage_since(self, before: Self) -> bool {
        let has_new_suspects = self.term == before.term && self.suspects > before.suspects;
        self.damage > before.damage || has_new_suspects
    }

    /// The term in which this node leads, if there has been neither an outage nor damage.
    fn trusted_term(self, before: Self) -> Option<u64> {
        self.term.filter(|_| self.outages == before.outages && !self.shows_damage_since(before))
    }

    fn calls_for_comparison(self, before: Self) -> bool {
        let may_have_lost_power = self.term != before.term || self.outages > before.outages;
        self.shows_damage_since(before) || self.term.is_some() && may_have_lost_power
    }
}

/// The objects that the end of the log names.
#[derive(Default)]
struct Recent {
    /// Those that may be lost, newest first.
    at_risk: Vec<Segment>,
    /// The keys of those that were written after the only reason for doubt, an election.
    trusted: HashSet<String>,
}

pub(crate) struct FindLostWrites {
    node: Arc<SecondaryStore>,
    /// The signs that earlier comparisons have dealt with.
    handled: Signs,
    /// The objects that these comparisons could not check.
    unchecked: Vec<Key>,
}

impl FindLostWrites {
    pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

    pub(crate) fn new(node: Arc<SecondaryStore>) -> Self {
        Self { node, handled: Signs::default(), unchecked: Vec::new() }
    }

    fn signs(&self) -> anyhow::Result<Signs> {
        let SecondaryStore { raft, stores, monitors, .. } = &*self.node;
        let cluster = raft.cluster_state();
        Ok(Signs {
            term: cluster.is_leader.then_some(cluster.term),
            outages: monitors.report(stores.primary_id()).outages,
            damage: stores.damage_reports(),
            suspects: if cluster.is_leader { raft.view()?.cluster()?.suspects } else { 0 },
        })
    }

    /// Returns the number of blobs that it has marked as suspect.
    async fn search(&self, signs: Signs, results: &mut Results) -> anyhow::Result<u64> {
        self.heal(self.unchecked.clone(), results).await;
        let mut marked = self.node.healer.record_losses(&mut results.losses).await?;
        if !signs.calls_for_comparison(self.handled) {
            return Ok(marked);
        }

        marked += self.compare(signs, results).await?;
        let store = self.node.stores.current().describe();
        if self.node.is_repairing.load(Ordering::Relaxed) {
            warn!("{store} has lost objects; {marked} more blobs must be pushed again");
        } else if results.failure.is_none() {
            debug!("{store} has all objects");
        }
        Ok(marked)
    }

    async fn compare(&self, signs: Signs, results: &mut Results) -> anyhow::Result<u64> {
        let node = &*self.node;
        node.raft.catch_up().await?;
        let recent = self.recent_objects(signs.trusted_term(self.handled)).await?;

        let mut marked = self.read_recent(&recent.at_risk, Depth::LastByte, results).await?;
        if marked > 0 || self.signs()?.shows_damage_since(self.handled) {
            marked += self.read_recent(&recent.at_risk, Depth::Content(&Rate::new(None)), results).await?;
        }

        let mut comparison = Comparison::new(&node.raft.view()?)?;
        while let Some(page) = comparison.page(node.raft.view()?, &*node.stores.primary()).await? {
            let missing = page.missing.iter().map(|object| &object.segment);
            let at_risk = missing.filter(|segment| !recent.trusted.contains(&segment.key));
            self.heal(at_risk.map(key_of).collect::<anyhow::Result<_>>()?, results).await;
            node.healer.record_if_many(&mut results.losses).await?;
            comparison.pass(page);
        }
        Ok(marked + node.healer.record_losses(&mut results.losses).await?)
    }

    /// Reads the end of the log. The objects of `trusted_term` are not at risk, and so cannot crowd out those that are.
    async fn recent_objects(&self, trusted_term: Option<u64>) -> anyhow::Result<Recent> {
        let raft = &self.node.raft;
        let last = raft.applied_index();
        let mut position = last.saturating_sub(RECENT_ENTRIES);
        let mut newest_first = VecDeque::new();
        let mut recent = Recent::default();

        while position < last {
            let entries = raft.committed_after(position).await?;
            let Some(page_end) = entries.last().map(index) else { break };
            position = page_end;

            let view = raft.view()?;
            for entry in entries {
                let is_trusted = entry.log_id.is_some_and(|id| Some(id.term) == trusted_term);
                for command in read::operations(&entry).into_iter().filter_map(|operation| operation.command?.kind) {
                    for segment in named_objects(command, &view)? {
                        if is_trusted {
                            recent.trusted.insert(segment.key);
                        } else {
                            newest_first.push_front(segment.key);
                        }
                    }
                }
            }
            newest_first.truncate(RECENT_OBJECTS_MAX);
        }

        for key in &newest_first {
            recent.at_risk.extend(self.node.healer.live_object(key)?.map(|object| object.segment));
        }
        Ok(recent)
    }

    /// Reads the `recent` objects until a whole batch is intact. Returns the number of blobs that it has marked as suspect.
    async fn read_recent(&self, recent: &[Segment], depth: Depth<'_>, results: &mut Results) -> anyhow::Result<u64> {
        let scan = Scan::new(&*self.node.raft, self.node.stores.current().clone(), depth);
        let mut marked = 0;
        for batch in recent.chunks(BATCH) {
            let findings = scan.run(batch.to_vec()).await;
            let doubtful = findings.iter().map(|finding| key_of(&finding.item)).collect::<anyhow::Result<_>>()?;
            let has_damage = self.heal(doubtful, results).await;

            // Clients should learn of these blobs at once, and not after the listing.
            marked += self.node.healer.record_losses(&mut results.losses).await?;
            if !has_damage {
                break;
            }
        }
        Ok(marked)
    }

    /// Gives objects to the healer. Returns true if one of them was damaged.
    async fn heal(&self, keys: Vec<Key>, results: &mut Results) -> bool {
        let damage_count = |results: &Results| self.node.stores.repairs().get() + results.losses.len() as u64;
        let before = damage_count(results);
        self.node.heal_all(keys, results).await;

        let has_damage = damage_count(results) > before;
        self.node.is_repairing.fetch_or(has_damage, Ordering::Relaxed);
        has_damage
    }
}

#[async_trait]
impl Worker for FindLostWrites {
    const NAME: &'static str = "store_comparison";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        // Nothing can be learned from a store that is down, and a new primary has a check of its own.
        let node = &*self.node;
        if node.monitors.primary_problem().is_some() || node.stores.roles().primary.unchecked.is_some() {
            return Ok(Report::default());
        }

        let mut signs = self.signs()?;
        let repairs_before = node.stores.repairs().get();
        let mut results = Results::default();
        let Some(marked) = stop.run_until_cancelled(self.search(signs, &mut results)).await.transpose()? else {
            return Ok(Report::default());
        };

        // Its own repairs must not start the next comparison: in a store that denies all reads, that would never end.
        signs.damage += node.stores.repairs().get() - repairs_before;
        if let Some(failed) = results.take_failed() {
            self.handled = signs;
            self.unchecked = failed;
            node.is_repairing.store(false, Ordering::Relaxed);
        }
        results.failure.map_or(Ok(Report { done: marked, more: false }), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: Signs = Signs { term: None, outages: 0, damage: 0, suspects: 0 };
    const LEADER: Signs = Signs { term: Some(3), suspects: 5, ..FOLLOWER };

    #[test]
    fn elections_and_outages_concern_the_leader_and_damage_whoever_finds_it() {
        for (before, now, expected) in [
            (FOLLOWER, LEADER, true),
            (LEADER, Signs { outages: 1, ..LEADER }, true),
            (LEADER, Signs { suspects: 6, ..LEADER }, true),
            (FOLLOWER, Signs { damage: 1, ..FOLLOWER }, true),
            (LEADER, LEADER, false),
            (LEADER, Signs { suspects: 4, ..LEADER }, false),
            (LEADER, FOLLOWER, false),
            (FOLLOWER, Signs { outages: 1, ..FOLLOWER }, false),
        ] {
            assert_eq!(now.calls_for_comparison(before), expected, "{before:?} to {now:?}");
        }
    }

    #[test]
    fn old_suspects_do_not_make_a_new_leader_read_whole_objects() {
        assert!(!LEADER.shows_damage_since(FOLLOWER));
    }

    #[test]
    fn objects_of_the_new_term_are_trusted_only_without_other_signs() {
        assert_eq!(LEADER.trusted_term(FOLLOWER), Some(3));
        assert_eq!(Signs { outages: 1, ..LEADER }.trusted_term(FOLLOWER), None);
        assert_eq!(Signs { damage: 1, ..LEADER }.trusted_term(FOLLOWER), None);
    }
}
