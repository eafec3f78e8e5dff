//! Cluster-wide state: replicated time, identity of the blob store, feature level, node ids, number of voters.

use super::apply::{Applied, Machine, UNSUPPORTED, UnknownFeatureLevel};
use super::keys::{Table, key};
use super::levels;
use super::mutant::Mutant;
use super::tables::TablesError;
use crate::Outcome;
use flotilla_proto::metadata::{NODE_ID_BASE, TICK_MAX_MS, VOTERS_MAX, supported_level};
use flotilla_proto::wire::metadata as wire;

/// Maximum number of expired records of each kind removed per tick.
const PRUNED_PER_TICK: usize = 1_000;

impl Machine<'_> {
    /// Advances replicated time by the time that the leader measured within its own term, at most [`TICK_MAX_MS`] per tick. So
    /// `mono` never jumps.
    pub(super) fn tick(&mut self, command: &wire::Tick) -> Applied {
        let mut counted = 0;
        if command.term == self.cluster.tick_term || self.broken(Mutant::TickOfAnyTerm) {
            counted = command.elapsed_ms.min(TICK_MAX_MS);
            self.cluster.mono = self.cluster.mono.saturating_add(counted);
        }
        self.cluster.tick_term = self.cluster.tick_term.max(command.term);
        if self.cluster.mono.saturating_sub(self.cluster.hour_began_mono) >= self.delays().hour_ms {
            self.cluster.hour += 1;
            self.cluster.hour_began_mono = self.cluster.mono;
        }
        self.prune(PRUNED_PER_TICK)?;
        self.drop_events(PRUNED_PER_TICK)?;
        self.drop_logins(PRUNED_PER_TICK)?;
        self.drop_spent_forms(PRUNED_PER_TICK)?;
        self.drop_expired_logins(PRUNED_PER_TICK)?;
        self.drop_adopted(PRUNED_PER_TICK)?;
        self.index_older_pushes()?;
        self.locate_older_records()?;
        self.index_older_trash()?;
        self.count_older_links()?;
        self.count_set_aside()?;
        self.tick_usage_days(PRUNED_PER_TICK)?;
        Ok(Outcome::Done(wire::Done { count: counted }))
    }

    /// The first command creates the store record. Later commands return the existing record.
    pub(super) fn create_store(&mut self, command: &wire::CreateStore) -> Applied {
        let wire::CreateStore { cluster_id, incarnation, token } = command.clone();
        let made = wire::Store { cluster_id, incarnation, token, ..wire::Store::default() };
        let store = self.cluster.store.get_or_insert(made);
        let wire::Store { cluster_id, incarnation, token, .. } = store.clone();
        Ok(Outcome::StoreCreated(wire::StoreCreated { cluster_id, incarnation, token }))
    }

    pub(super) fn mark_store(&mut self, command: &wire::MarkStore) -> Applied {
        let store = self.cluster.store.as_mut().filter(|store| store.token == command.token);
        let count = u64::from(store.is_some());
        if let Some(store) = store {
            store.marked = true;
        }
        Ok(Outcome::Done(wire::Done { count }))
    }

    /// Raises the feature level; it never falls. A node whose version does not support the new level stops here, before it
    /// applies an entry that needs the level.
    pub(super) fn raise_feature_level(&mut self, command: &wire::RaiseFeatureLevel) -> Applied {
        self.knows_level(command.level.max(1))?;
        let had_index = self.has_push_index();
        let had_locations = self.has_locations();
        let had_purge_plans = self.has_purge_plans();
        if !levels::FOREIGN_LAYERS.applies(&self.cluster) && command.level >= levels::FOREIGN_LAYERS.0 {
            self.begin_foreign_layer_scan()?;
        }
        self.cluster.feature_level = self.cluster.feature_level.max(command.level);
        if self.has_locations() && !had_locations {
            self.cluster.unlocated = key(Table::Link, &[]).into();
            self.locate_older_records()?;
        }
        if self.has_purge_plans() && !had_purge_plans {
            // A new cluster has removed nothing.
            let has_had_blobs = self.cluster.commits > 0 || self.cluster.blobs > 0;
            self.cluster.removed_since_mono = if has_had_blobs { self.cluster.mono } else { 0 };
            self.cluster.unindexed_trash = key(Table::Trash, &[]).into();
            self.index_older_trash()?;
        }
        if self.has_push_index() && !had_index {
            self.cluster.unindexed = key(Table::Repository, &[]).into();
            self.index_older_pushes()?;
        }
        self.count_older_links()?;
        Ok(Outcome::Done(wire::Done { count: u64::from(self.cluster.feature_level) }))
    }

    /// Fails if this version does not support the level. Level 0 belongs to builds before the first release; their records are
    /// not supported.
    pub(super) fn knows_level(&self, level: u32) -> Result<(), TablesError> {
        if !(1..=supported_level()).contains(&level) {
            return Err(TablesError(Box::new(UnknownFeatureLevel { level })));
        }
        Ok(())
    }

    /// Sets the number of voters that the cluster should have. With `first`, a number that is already set stays.
    pub(super) fn set_voters(&mut self, command: &wire::SetVoters) -> Applied {
        if !(1..=VOTERS_MAX).contains(&command.count) {
            return Ok(UNSUPPORTED);
        }
        let before = self.cluster.voters;
        if before == 0 || !command.first {
            self.cluster.voters = command.count;
        }
        Ok(Outcome::Done(wire::Done { count: u64::from(self.cluster.voters != before) }))
    }

    pub(super) fn allocate_node_id(&mut self, _command: &wire::AllocateNodeId) -> Applied {
        let node_id = NODE_ID_BASE.saturating_add(self.index).max(self.cluster.last_node_id.saturating_add(1));
        self.cluster.last_node_id = node_id;
        Ok(Outcome::NodeIdAllocated(wire::NodeIdAllocated { node_id }))
    }
}
