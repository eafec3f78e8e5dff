//! A history as plain data, and the rules that say which histories the operator can recover from.

use crate::disaster::bucket::Damage;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct History {
    pub(super) topology: Topology,
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Topology {
    /// 1 or 3.
    pub(super) nodes: usize,
    pub(super) has_second_store: bool,
    /// `backup.sync`
    pub(super) has_sync_backup: bool,
    /// Garbage collection takes seconds. The backup window is as short, so snapshots of the metadata are frequent.
    pub(super) has_short_delays: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Push(Image),
    Delete(Image),
    /// Deletes an image, and waits until garbage collection has reached the first store.
    DeleteAndCollect(Image),
    /// Takes a snapshot of all disks and stores, for a rollback before the next [`Step::Recover`].
    Snapshot,
    Accident(Accident),
    /// Starts the stopped nodes, while outages continue.
    Restart,
    /// Ends all outages. The operator follows the advice, and the oracle checks the promises.
    Recover,
}

/// An image with one layer, which it may share with others. Its tag and its config are its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Image {
    pub(super) tag: u8,
    pub(super) repository: u8,
    pub(super) layer: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accident {
    Crash(Victim),
    CrashAll,
    LoseDisk(Victim),
    LoseAllDisks,
    RollBackStore(Store),
    /// All disks and the first store go back to the snapshot.
    RollBackMachines,
    DamageLayer(u8, Copies, Damage),
    DamageBackup(Store, BackupObject, Damage),
    Outage(Store, Outage),
}

/// One node of three.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victim {
    Leader,
    Follower,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Store {
    First,
    Second,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Copies {
    In(Store),
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackupObject {
    NewestLog,
    NewestSnapshot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    Refuses,
    Hangs,
}

impl History {
    pub(super) fn is_valid(&self) -> bool {
        let mut model = Model::new(self.topology);
        self.steps.iter().all(|step| model.try_step(*step))
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  {:?}", self.topology)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "  {step:?}"))
    }
}

impl Accident {
    /// True if no disk has the newest metadata afterwards.
    pub(super) fn loses_metadata(self) -> bool {
        matches!(self, Self::LoseAllDisks | Self::RollBackMachines)
    }

    pub(super) fn is_rollback(self) -> bool {
        matches!(self, Self::RollBackStore(_) | Self::RollBackMachines)
    }

    /// True if it leaves no trace, so that the operator may have to run `verify --hash`.
    pub(super) fn needs_verify(self) -> bool {
        matches!(self, Self::DamageLayer(_, Copies::In(Store::First) | Copies::All, _))
    }

    fn needs_second_store(self) -> bool {
        matches!(
            self,
            Self::RollBackStore(Store::Second)
                | Self::DamageLayer(_, Copies::In(Store::Second) | Copies::All, _)
                | Self::DamageBackup(Store::Second, ..)
                | Self::Outage(Store::Second, _)
        )
    }
}

/// The effects of the steps so far that limit the next one.
pub(super) struct Model {
    topology: Topology,
    /// The images that were pushed and not deleted.
    pub(super) images: Vec<Image>,
    /// The accidents since the last recovery.
    pub(super) accidents: Vec<Accident>,
    has_snapshot: bool,
    stopped_nodes: usize,
    /// True if there is damage that only the comparison by a new leader finds.
    needs_new_leader: bool,
}

impl Model {
    pub(super) fn new(topology: Topology) -> Self {
        Self {
            topology,
            images: Vec::new(),
            accidents: Vec::new(),
            has_snapshot: false,
            stopped_nodes: 0,
            needs_new_leader: false,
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
            Step::Push(_) => !self.is_down(),
            Step::Delete(image) | Step::DeleteAndCollect(image) => {
                is_calm && self.topology.has_short_delays && self.images.contains(&image)
            }
            Step::Snapshot => is_calm && !self.has_snapshot,
            Step::Accident(accident) => self.allows_accident(accident),
            // Without one of its stores, a cluster that has lost metadata could start a conflicting history.
            Step::Restart => self.stopped_nodes > 0 && !self.has_had(Accident::loses_metadata),
            Step::Recover => !is_calm && !self.needs_new_leader,
        }
    }

    fn allows_accident(&self, accident: Accident) -> bool {
        let is_possible = (self.topology.has_second_store || !accident.needs_second_store())
            && (self.has_snapshot || !accident.is_rollback())
            && !self.accidents.contains(&accident);

        // `verify` would do the work that the cluster must do by itself after a rollback.
        let hides_rollback = (accident.needs_verify() && self.has_had(Accident::is_rollback))
            || (accident.is_rollback() && self.has_had(Accident::needs_verify));
        if !is_possible || hides_rollback {
            return false;
        }

        if self.has_had(Accident::loses_metadata) {
            return accident == Accident::RollBackStore(Store::First) && !self.has_had(Accident::is_rollback);
        }

        let can_lose_a_node = self.topology.nodes > 1 && self.stopped_nodes == 0;
        match accident {
            Accident::Crash(_) => can_lose_a_node,
            Accident::CrashAll => !self.is_down(),
            Accident::LoseDisk(_) => can_lose_a_node && !self.has_had(|other| matches!(other, Accident::LoseDisk(_))),
            Accident::LoseAllDisks => {
                // Any other single node waits for `store take`.
                let restores_itself = self.topology.nodes > 1 || self.topology.has_sync_backup;
                restores_itself && self.are_backups_intact()
            }
            Accident::RollBackMachines => self.are_backups_intact(),
            Accident::RollBackStore(_) | Accident::Outage(..) => true,
            Accident::DamageLayer(layer, copies, damage) => {
                // Nothing reads the blobs in the second store yet. They are only listed.
                let is_detectable = copies != Copies::In(Store::Second) || damage == Damage::Vanishes;
                is_detectable && self.images.iter().any(|image| image.layer == layer)
            }
            Accident::DamageBackup(_, object, damage) => {
                // Likewise, only the last log object of a backup is ever read, and only by a start.
                damage == Damage::Vanishes || (object == BackupObject::NewestLog && self.is_down())
            }
        }
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Push(image) => self.images.push(image),
            Step::Delete(image) | Step::DeleteAndCollect(image) => self.images.retain(|other| *other != image),
            Step::Snapshot => self.has_snapshot = true,
            Step::Accident(accident) => self.apply_accident(accident),
            Step::Restart => self.stopped_nodes = 0,
            Step::Recover => *self = Self { images: std::mem::take(&mut self.images), ..Self::new(self.topology) },
        }
    }

    fn apply_accident(&mut self, accident: Accident) {
        self.accidents.push(accident);
        match accident {
            Accident::Crash(victim) | Accident::LoseDisk(victim) => {
                self.stopped_nodes = 1;
                self.needs_new_leader &= victim != Victim::Leader;
            }
            Accident::CrashAll | Accident::LoseAllDisks | Accident::RollBackMachines => {
                self.stopped_nodes = self.topology.nodes;
                self.needs_new_leader = false;
            }
            Accident::DamageLayer(_, Copies::In(Store::Second), _) => self.needs_new_leader = !self.is_down(),
            Accident::DamageLayer(..)
            | Accident::DamageBackup(..)
            | Accident::RollBackStore(_)
            | Accident::Outage(..) => {}
        }
    }

    fn is_down(&self) -> bool {
        self.stopped_nodes == self.topology.nodes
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
