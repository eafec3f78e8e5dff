//! Commands of the log, one row each. The compiler reports a command without a row, and an outcome that a caller does not handle.

use super::{CONFIGURATION_LEVEL, CONTENT_LEVEL, PURGE_PLANS_LEVEL, SPENT_FORMS_LEVEL, WHOLE_IMAGES_LEVEL};
use crate::wire::metadata::{self as wire, command, outcome};

/// Properties of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// Feature level from which it may be proposed. Older nodes would refuse its log entry forever.
    pub level: u32,
    /// Its relation to the archive.
    pub archive: Archive,
    /// Nodes that may propose it.
    pub proposer: Proposer,
}

impl Row {
    /// True if all nodes of a cluster with this feature level know the command. The level of a new cluster is 0.
    pub fn is_known_at(&self, level: u32) -> bool {
        self.level <= level.max(1)
    }
}

/// Time at which a command reaches the archive, if `backup.sync` is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Archive {
    /// Before it is answered. For commands that change what clients can pull.
    Awaited,
    /// Afterwards.
    Later,
}

/// Nodes that may propose a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proposer {
    /// All.
    AnyNode,
    /// Only the leader. It refuses the command from other nodes.
    Leader,
}

/// A command of the log.
pub trait Change: Send + 'static {
    /// Its properties.
    const ROW: Row;
    /// Possible outcomes of the command.
    type Outcome: Send;

    /// Converts the command to its form in the log.
    fn into_command(self) -> command::Kind;

    /// Converts an outcome; returns it unchanged if it is impossible for this command.
    fn outcome(outcome: outcome::Kind) -> Result<Self::Outcome, outcome::Kind>;
}

impl command::Kind {
    /// True if the command may remove access. It then waits for the metadata backup, whatever `backup.sync` says, because a restore
    /// and a node that was down learn of it only from there. Without the state, only additions can be ruled out.
    pub fn may_revoke(&self) -> bool {
        match self {
            Self::SetPolicy(_) | Self::UpdateRobot(_) | Self::ReleaseNames(_) => true,
            Self::RevokeLogins(_) | Self::EndLogin(_) | Self::ChangeTogether(_) => true,
            Self::SetRobot(command) => !command.expected.is_empty(),
            Self::SetUsers(command) => command.changes.iter().any(|change| !change.expected_hash.is_empty()),
            Self::BlockAccount(command) => command.block.is_some(),
            Self::SetWebhook(command) => command.target.is_none(),
            Self::SetNamespace(command) => {
                command.document.as_ref().is_some_and(|document| document.version > 1 || document.trust.is_some())
            }
            _ => false,
        }
    }
}

/// A command with a `Guard`, which may forbid it.
pub struct Guarded<C>(pub C);

impl<C: Change> Change for Guarded<C> {
    const ROW: Row = C::ROW;
    type Outcome = Result<C::Outcome, wire::Forbidden>;

    fn into_command(self) -> command::Kind {
        self.0.into_command()
    }

    fn outcome(outcome: outcome::Kind) -> Result<Self::Outcome, outcome::Kind> {
        match outcome {
            outcome::Kind::Forbidden(forbidden) => Ok(Err(forbidden)),
            other => C::outcome(other).map(Ok),
        }
    }
}

/// `Command(level, archive, proposer) => Outcome` for commands with one outcome, `… => Name { Outcome, … }` for the others.
macro_rules! changes {
    ($($command:ident($level:expr, $archive:ident, $proposer:ident) => $outcome:ident $({ $($kind:ident),+ })?;)+) => {
        $(changes!(
            @ $command(Row { level: $level, archive: Archive::$archive, proposer: Proposer::$proposer })
                => $outcome $({ $($kind),+ })?
        );)+

        impl command::Kind {
            /// Properties of the command.
            pub fn row(&self) -> Row {
                match self {
                    $(Self::$command(_) => wire::$command::ROW,)+
                }
            }
        }
    };
    (@ $command:ident($row:expr) => $outcome:ident) => {
        impl Change for wire::$command {
            const ROW: Row = $row;
            type Outcome = wire::$outcome;

            fn into_command(self) -> command::Kind {
                command::Kind::$command(self)
            }

            fn outcome(outcome: outcome::Kind) -> Result<Self::Outcome, outcome::Kind> {
                match outcome {
                    outcome::Kind::$outcome(outcome) => Ok(outcome),
                    other => Err(other),
                }
            }
        }
    };
    (@ $command:ident($row:expr) => $name:ident { $($kind:ident),+ }) => {
        #[doc = concat!("Outcomes of `", stringify!($command), "`.")]
        #[derive(Clone, Debug)]
        #[expect(missing_docs, reason = "metadata.proto documents them")]
        pub enum $name {
            $($kind(wire::$kind)),+
        }

        impl Change for wire::$command {
            const ROW: Row = $row;
            type Outcome = $name;

            fn into_command(self) -> command::Kind {
                command::Kind::$command(self)
            }

            fn outcome(outcome: outcome::Kind) -> Result<Self::Outcome, outcome::Kind> {
                match outcome {
                    $(outcome::Kind::$kind(outcome) => Ok($name::$kind(outcome)),)+
                    other => Err(other),
                }
            }
        }
    };
}

changes! {
    Tick(1, Later, Leader) => Done;
    AllocateNodeId(1, Later, Leader) => NodeIdAllocated;
    CreateStore(1, Later, AnyNode) => StoreCreated;
    MarkStore(1, Later, AnyNode) => Done;
    SetVoters(2, Later, AnyNode) => Done;
    RaiseFeatureLevel(1, Later, AnyNode) => Done;
    OpenSession(1, Later, AnyNode) => SessionOpened;
    TouchSession(1, Later, AnyNode) => TouchSessionOutcome { Done, SessionUnknown };
    RecordChunk(1, Later, AnyNode) => ChunkOutcome { ChunkRecorded, SessionUnknown, OffsetMismatch, SessionFull };
    CommitBlob(1, Awaited, AnyNode) => CommitOutcome { BlobCommitted, SessionUnknown, OffsetMismatch, SessionFull };
    MergeBlob(6, Later, AnyNode) => MergeOutcome { BlobCommitted, BlobUnknown, SessionUnknown, OffsetMismatch };
    CancelSession(1, Later, AnyNode) => CancelOutcome { Done, SessionUnknown };
    ExpireSessions(1, Later, AnyNode) => Done;
    DiscardObject(1, Later, AnyNode) => Done;
    MountBlob(1, Awaited, AnyNode) => MountOutcome { BlobMounted, BlobUnknown, RepositoryUnknown };
    DeleteBlobLink(1, Awaited, AnyNode) => UnlinkOutcome { Done, RepositoryUnknown, BlobUnknown, BlobReferenced };
    TouchLinks(1, Later, AnyNode) => TouchLinksOutcome { LinksTouched, RepositoryUnknown };
    Collect(1, Later, AnyNode) => Collected;
    MarkSuspect(1, Later, AnyNode) => Done;
    ClearSuspect(1, Later, AnyNode) => Done;
    SetChecksums(4, Later, AnyNode) => Done;
    PutManifest(1, Awaited, AnyNode) => PutOutcome { ManifestPut, ManifestRejected, PreconditionFailed, Unsupported };
    ReferenceForeignLayers(CONTENT_LEVEL, Later, AnyNode) => Done;
    TouchManifest(1, Later, AnyNode) => TouchManifestOutcome { Done, ManifestUnknown, RepositoryUnknown };
    DeleteManifest(1, Awaited, AnyNode) => DeleteManifestOutcome { Done, ManifestShrunk, ManifestReferenced, ManifestUnknown, RepositoryUnknown };
    DeleteImage(WHOLE_IMAGES_LEVEL, Awaited, AnyNode) => DeleteImageOutcome { Done, ManifestShrunk, ManifestReferenced, PreconditionFailed, ManifestUnknown, RepositoryUnknown };
    DeleteTag(1, Awaited, AnyNode) => DeleteTagOutcome { Done, TagUnknown, PreconditionFailed, RepositoryUnknown };
    SweepManifests(1, Later, AnyNode) => ManifestsSwept;
    UndeleteManifest(1, Awaited, AnyNode) => UndeleteManifestOutcome { Undeleted, ManifestRejected, ManifestUnknown, RepositoryUnknown };
    UndeleteTag(1, Awaited, AnyNode) => UndeleteTagOutcome { Undeleted, TagTaken, ManifestUnknown, TagUnknown, RepositoryUnknown };
    PurgeTrash(1, Later, AnyNode) => Done;
    DeleteRepository(1, Awaited, AnyNode) => DeleteRepositoryOutcome { Done, RepositoryUnknown };
    DrainRepository(1, Later, AnyNode) => Done;
    StartDelete(1, Later, AnyNode) => Done;
    DeletesDone(1, Later, AnyNode) => Done;
    HoursSwept(1, Later, AnyNode) => Done;
    ConfigureGc(1, Later, AnyNode) => Done;
    SetGcMode(1, Later, AnyNode) => ModeOutcome { Done, Unsupported };
    AddTokenKey(1, Later, AnyNode) => Done;
    EndLogin(3, Later, AnyNode) => Done;
    SpendForm(SPENT_FORMS_LEVEL, Later, AnyNode) => Done;
    SetAcme(4, Later, AnyNode) => Done;
    SetPolicy(4, Awaited, AnyNode) => Done;
    SetRobot(4, Awaited, AnyNode) => Done;
    UpdateRobot(7, Awaited, AnyNode) => Done;
    WarnOfExpiry(7, Later, AnyNode) => Done;
    SetUsers(7, Awaited, AnyNode) => Done;
    UseRobots(4, Later, AnyNode) => Done;
    BeginLogin(4, Later, AnyNode) => Done;
    RevokeLogins(4, Awaited, AnyNode) => Done;
    ReviewPeople(4, Awaited, AnyNode) => Done;
    UpdateAccounts(5, Awaited, AnyNode) => Done;
    BlockAccount(5, Awaited, AnyNode) => Done;
    ReleaseNames(5, Awaited, AnyNode) => Done;
    SetRefreshToken(5, Later, AnyNode) => Done;
    ForgetLogins(5, Later, AnyNode) => Done;
    CacheManifest(2, Later, AnyNode) => CacheManifestOutcome { ManifestPut, Unsupported };
    UseManifests(2, Later, AnyNode) => Done;
    RecordPastPulls(6, Later, AnyNode) => Done;
    EvictManifests(2, Later, AnyNode) => Done;
    PauseUpstream(2, Later, AnyNode) => Done;
    ConfigureEvents(2, Later, AnyNode) => Done;
    MoveCursors(2, Later, AnyNode) => Done;
    MarkAudit(2, Later, AnyNode) => Done;
    SaveReplication(4, Later, AnyNode) => Done;
    UpdateReplication(4, Awaited, AnyNode) => Done;
    RecordSyncedTags(CONTENT_LEVEL, Later, AnyNode) => Done;
    RemoveTags(4, Later, AnyNode) => Done;
    UndoRun(4, Awaited, AnyNode) => RunUndone;
    RemoveImages(5, Later, AnyNode) => Done;
    TrashRepository(5, Awaited, AnyNode) => TrashRepositoryOutcome { Done, RepositoryUnknown };
    UndeleteRepository(5, Awaited, AnyNode) => UndeleteRepositoryOutcome { Done, RepositoryUnknown };
    RestoreWithinQuotas(7, Awaited, AnyNode) => RestoreOutcome { RunUndone, Done, RepositoryUnknown, Forbidden };
    PurgeImage(7, Awaited, AnyNode) => PurgeOutcome { Done, ManifestShrunk, ManifestReferenced, ManifestUnknown, RepositoryUnknown };
    PurgeManifests(PURGE_PLANS_LEVEL, Awaited, AnyNode) => PurgeManifestsOutcome { Done, ManifestShrunk };
    ScheduleSecondStorePurge(PURGE_PLANS_LEVEL, Later, AnyNode) => Done;
    EmptyTrash(7, Later, AnyNode) => Done;
    FreePurged(7, Later, AnyNode) => Collected;
    PurgeCached(7, Later, AnyNode) => Collected;
    ReportRunning(5, Awaited, AnyNode) => Done;
    Adopt(4, Later, AnyNode) => AdoptOutcome { Adopted, Unsupported };
    UpdateAdoption(4, Later, AnyNode) => Done;
    RecordScanner(4, Later, AnyNode) => Done;
    RecordScan(4, Awaited, AnyNode) => Done;
    RecordReport(5, Awaited, AnyNode) => Done;
    RecordBlock(5, Later, AnyNode) => Done;

    SetNamespace(5, Awaited, AnyNode) => Done;
    SetWebhook(5, Awaited, AnyNode) => Done;
    RecordDeliveries(5, Later, AnyNode) => Done;
    SetDescription(5, Awaited, AnyNode) => Done;
    ChangeTogether(CONFIGURATION_LEVEL, Awaited, AnyNode) => Done;
    SetPairing(5, Awaited, AnyNode) => Done;
    ReleaseCopies(5, Later, AnyNode) => Done;
    UpdateStores(5, Later, AnyNode) => Done;
}
