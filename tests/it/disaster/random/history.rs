//! A history as plain data.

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
    /// The operator's choice if histories conflict: the disks, or else the second store.
    pub(super) prefers_disks: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Push(Image),
    /// A push that the next accident follows at once, so that the backups may lack it.
    PushWithinLag(Image),
    Delete(Image),
    /// Deletes an image, and waits until garbage collection has reached the first store.
    DeleteAndCollect(Image),
    /// `delete --purge`. The next step does not wait for it to finish.
    Purge(Image),
    /// Deletes an image, and runs `gc purge`.
    DeleteAndEmptyTrash(Image),
    /// Lets one more caller pull a private image.
    Grant(Access),
    Revoke(Access),
    /// A revocation that the next accident follows at once.
    RevokeWithinLag(Access),
    /// A revocation, and then a restore of the time before it.
    RevokeAndRestore(Access),
    /// Takes a snapshot of all disks and stores, for a rollback before the next [`Step::Recover`].
    Snapshot,
    /// A planned `store switch`.
    Switch,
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

/// The access of one caller to a repository of its own, with the way in which it is revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Access {
    pub(super) number: u8,
    pub(super) revocation: Revocation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Revocation {
    DeleteRobot,
    RotateSecret,
    EditRobot,
    /// The caller is anonymous.
    MakePrivate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accident {
    Crash(Victim),
    CrashAll,
    LoseDisk(Victim),
    /// Overwrites the start of each file in the data directory.
    GarbleDisk(Victim),
    /// Lasts until the recovery.
    FailDisks(Share, DiskFault),
    LoseAllDisks,
    RollBackDisk(Victim),
    RollBackAllDisks,
    RollBackStore(Store),
    /// All disks and the first store go back to the snapshot.
    RollBackMachines,
    DamageLayer(u8, Copies, Damage),
    DamageBackup(Store, BackupObject, Damage),
    /// Lasts until the recovery.
    Outage(Store, Outage),
    /// They are gone with their disks. Unless all are, they are only replaced when the rest takes pushes again.
    LoseMachines(Share),
    /// If the other store is whole, this one only returns when the cluster takes pushes without it.
    LoseStore(Store, Loss),
}

/// Some of the nodes, beginning with the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Share {
    OneOfThree,
    TwoOfThree,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskFault {
    Full,
    SyncsFail,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Refuses,
    Hangs,
    Emptied,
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
    Full,
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  {:?}", self.topology)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "  {step:?}"))
    }
}

impl Store {
    pub(super) fn other(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
        }
    }
}

impl DiskFault {
    pub(super) const ALL: [Self; 2] = [Self::Full, Self::SyncsFail];
}

impl Share {
    pub(super) fn of(self, nodes: usize) -> usize {
        match self {
            Self::OneOfThree => 1,
            Self::TwoOfThree => 2,
            Self::All => nodes,
        }
    }
}

impl Accident {
    /// True if no disk may have the newest metadata afterwards.
    pub(super) fn loses_metadata(self) -> bool {
        matches!(
            self,
            Self::LoseAllDisks
                | Self::RollBackAllDisks
                | Self::RollBackMachines
                | Self::LoseMachines(Share::TwoOfThree | Share::All)
        )
    }

    pub(super) fn rolls_back_all_disks(self) -> bool {
        matches!(self, Self::RollBackAllDisks | Self::RollBackMachines)
    }

    pub(super) fn rolls_back_a_store(self) -> bool {
        matches!(self, Self::RollBackStore(_) | Self::RollBackMachines)
    }

    /// True if the operator cannot simply bring back what has failed.
    pub(super) fn is_disaster(self) -> bool {
        matches!(self, Self::LoseMachines(_) | Self::LoseStore(..))
    }

    /// True if it may leave no trace, so that the operator has to run `verify --hash`.
    pub(super) fn needs_verify(self) -> bool {
        match self {
            Self::DamageLayer(..) => true,
            Self::DamageBackup(_, _, damage) => damage != Damage::Vanishes,
            _ => false,
        }
    }
}
