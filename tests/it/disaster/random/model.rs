//! The rules that say which steps may follow each other. They leave out histories that are impossible, and those whose recovery
//! needs a person's judgement, such as the choice of an earlier restore point.

use super::history::{Access, Accident, Copies, History, Image, Outage, Share, Step, Store, Topology};

impl History {
    pub(super) fn is_valid(&self) -> bool {
        let mut model = Model::new(self.topology);
        self.steps.iter().all(|step| model.try_step(*step))
    }
}

/// The effects of the steps so far that limit the next one.
pub(super) struct Model {
    topology: Topology,
    /// The images that were pushed and not deleted.
    pub(super) images: Vec<Image>,
    /// The accidents since the last recovery.
    pub(super) accidents: Vec<Accident>,
    /// The access that was granted since the last recovery, and not revoked. An accident may take a grant.
    granted: Vec<Access>,
    has_snapshot: bool,
    stopped_nodes: usize,
}

impl Model {
    pub(super) fn new(topology: Topology) -> Self {
        Self {
            topology,
            images: Vec::new(),
            accidents: Vec::new(),
            granted: Vec::new(),
            has_snapshot: false,
            stopped_nodes: 0,
        }
    }

    /// Takes the step if it is allowed, and returns whether it was.
    pub(super) fn try_step(&mut self, step: Step) -> bool {
        let is_allowed = self.allows(step);
        if is_allowed {
            self.apply(step);
        }
        is_allowed
    }

    fn allows(&self, step: Step) -> bool {
        let is_calm = self.accidents.is_empty();
        match step {
            Step::Push(_) => self.stopped_nodes < self.topology.nodes,
            Step::PushWithinLag(_) => is_calm,
            Step::Delete(image) | Step::DeleteAndCollect(image) => {
                is_calm && self.topology.has_short_delays && self.images.contains(&image)
            }
            Step::Purge(image) | Step::DeleteAndEmptyTrash(image) => is_calm && self.images.contains(&image),
            Step::Grant(_) => is_calm,
            Step::Revoke(access) | Step::RevokeWithinLag(access) => is_calm && self.granted.contains(&access),
            // With short delays, the time would leave the backup window.
            Step::RevokeAndRestore(access) => {
                is_calm && self.granted.contains(&access) && !self.has_snapshot && !self.topology.has_short_delays
            }
            Step::Snapshot => is_calm && !self.has_snapshot,
            Step::Switch => is_calm && !self.has_snapshot && self.topology.has_second_store,
            Step::Accident(accident) => self.is_possible(accident) && self.can_recover_from(accident),
            Step::Restart => self.stopped_nodes > 0 && !self.has_had(Accident::is_disaster),
            Step::Recover => !is_calm,
        }
    }

    fn is_possible(&self, accident: Accident) -> bool {
        let has_three_nodes = self.topology.nodes == 3;
        let can_lose_a_node = has_three_nodes && self.stopped_nodes == 0;
        let has_store = |store: Store| store == Store::First || self.topology.has_second_store;

        let applies = match accident {
            Accident::Crash(_) | Accident::LoseDisk(_) | Accident::GarbleDisk(_) => can_lose_a_node,
            Accident::RollBackDisk(_) => can_lose_a_node && self.has_snapshot,
            Accident::FailDisks(share, _) | Accident::LoseMachines(share) => {
                self.stopped_nodes == 0 && (has_three_nodes || share == Share::All)
            }
            Accident::CrashAll => self.stopped_nodes < self.topology.nodes,
            Accident::LoseAllDisks => true,
            Accident::RollBackAllDisks | Accident::RollBackMachines => self.has_snapshot,
            Accident::RollBackStore(store) => has_store(store) && self.has_snapshot,
            Accident::DamageLayer(layer, copies, _) => {
                let is_pushed = self.images.iter().any(|image| image.layer == layer);
                is_pushed && (copies == Copies::In(Store::First) || self.topology.has_second_store)
            }
            Accident::DamageBackup(store, ..) | Accident::Outage(store, _) => has_store(store),
            Accident::LoseStore(store, _) => {
                has_store(store)
                    && !self.has_had(|other| matches!(other, Accident::LoseStore(lost, _) if lost == store))
            }
        };
        applies && !self.accidents.contains(&accident)
    }

    fn can_recover_from(&self, accident: Accident) -> bool {
        // A disaster takes machines, and then stores. Beside other damage, a restore could need an earlier restore point.
        if accident.is_disaster() || self.has_had(Accident::is_disaster) {
            return match accident {
                Accident::LoseMachines(_) => self.accidents.is_empty(),
                Accident::LoseStore(..) => self.accidents.iter().all(|other| other.is_disaster()),
                _ => false,
            };
        }

        // `verify` would do the work that the cluster must do by itself after a rollback.
        let hides_rollback = (accident.needs_verify() && self.has_had(Accident::rolls_back_a_store))
            || (accident.rolls_back_a_store() && self.has_had(Accident::needs_verify));
        if hides_rollback {
            return false;
        }

        // The backups are the only copy of the last changes now, so at least one of them must stay as it is.
        if self.has_had(Accident::loses_metadata) {
            return match accident {
                Accident::LoseAllDisks => self.stopped_nodes == 0,
                Accident::RollBackStore(Store::First) => !self.has_had(Accident::rolls_back_a_store),
                Accident::Outage(Store::Second, _) => true,
                _ => false,
            };
        }

        // Raft promises nothing if a majority forgets.
        if forgets_one_disk(accident) {
            return !self.has_had(forgets_one_disk);
        }
        !accident.loses_metadata() || self.are_backups_intact()
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Push(image) | Step::PushWithinLag(image) => self.images.push(image),
            Step::Delete(image)
            | Step::DeleteAndCollect(image)
            | Step::Purge(image)
            | Step::DeleteAndEmptyTrash(image) => self.images.retain(|other| *other != image),
            Step::Grant(access) => self.granted.push(access),
            Step::Revoke(access) | Step::RevokeWithinLag(access) | Step::RevokeAndRestore(access) => {
                self.granted.retain(|other| *other != access)
            }
            Step::Snapshot => self.has_snapshot = true,
            Step::Switch => {}
            Step::Accident(accident) => {
                self.accidents.push(accident);
                self.stopped_nodes = self.stopped_nodes.max(self.nodes_stopped_by(accident));
            }
            Step::Restart => self.stopped_nodes = 0,
            Step::Recover => *self = Self { images: std::mem::take(&mut self.images), ..Self::new(self.topology) },
        }
    }

    fn nodes_stopped_by(&self, accident: Accident) -> usize {
        match accident {
            Accident::Crash(_) | Accident::LoseDisk(_) | Accident::GarbleDisk(_) | Accident::RollBackDisk(_) => 1,
            Accident::FailDisks(share, _) | Accident::LoseMachines(share) => share.of(self.topology.nodes),
            Accident::CrashAll | Accident::LoseAllDisks | Accident::RollBackAllDisks | Accident::RollBackMachines => {
                self.topology.nodes
            }
            Accident::DamageLayer(..)
            | Accident::DamageBackup(..)
            | Accident::RollBackStore(_)
            | Accident::Outage(..)
            | Accident::LoseStore(..) => 0,
        }
    }

    /// A restore from a backup with a gap needs a person who chooses the restore point. A hanging store can get a gap from a
    /// write that arrives late.
    fn are_backups_intact(&self) -> bool {
        !self.has_had(|accident| {
            matches!(
                accident,
                Accident::RollBackStore(_) | Accident::DamageBackup(..) | Accident::Outage(_, Outage::Hangs)
            )
        })
    }

    fn has_had(&self, is_meant: impl Fn(Accident) -> bool) -> bool {
        self.accidents.iter().copied().any(is_meant)
    }
}

fn forgets_one_disk(accident: Accident) -> bool {
    matches!(accident, Accident::LoseDisk(_) | Accident::GarbleDisk(_) | Accident::RollBackDisk(_))
}
