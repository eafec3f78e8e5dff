//! Commands of the log with their possible outcomes. The compiler reports an outcome that a caller does not handle.

use crate::wire::metadata::{self as wire, command, outcome};

/// A command of the log.
pub trait Change: Send + 'static {
    /// Possible outcomes of the command.
    type Outcome: Send;

    /// Converts the command to its form in the log.
    fn into_command(self) -> command::Kind;

    /// Converts an outcome; returns it unchanged if it is impossible for this command.
    fn outcome(outcome: outcome::Kind) -> Result<Self::Outcome, outcome::Kind>;
}

/// `Command => Outcome` for commands with one outcome, `Command => Name { Outcome, … }` for the others.
macro_rules! changes {
    ($($command:ident => $outcome:ident $({ $($kind:ident),+ })?;)+) => {
        $(changes!(@ $command => $outcome $({ $($kind),+ })?);)+
    };
    (@ $command:ident => $outcome:ident) => {
        impl Change for wire::$command {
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
    (@ $command:ident => $name:ident { $($kind:ident),+ }) => {
        #[doc = concat!("Outcomes of `", stringify!($command), "`.")]
        #[derive(Clone, Debug)]
        #[expect(missing_docs, reason = "metadata.proto documents them")]
        pub enum $name {
            $($kind(wire::$kind)),+
        }

        impl Change for wire::$command {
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
    CreateStore => StoreCreated;
    MarkStore => Done;
    SetVoters => Done;
    RaiseFeatureLevel => Done;
    OpenSession => SessionOpened;
    TouchSession => TouchSessionOutcome { Done, SessionUnknown };
    RecordChunk => ChunkOutcome { ChunkRecorded, SessionUnknown, OffsetMismatch, SessionFull };
    CommitBlob => CommitOutcome { BlobCommitted, SessionUnknown, OffsetMismatch, SessionFull };
    CancelSession => CancelOutcome { Done, SessionUnknown };
    ExpireSessions => Done;
    DiscardObject => Done;
    MountBlob => MountOutcome { BlobMounted, BlobUnknown, RepositoryUnknown };
    DeleteBlobLink => UnlinkOutcome { Done, RepositoryUnknown, BlobUnknown, BlobReferenced };
    TouchLinks => TouchLinksOutcome { LinksTouched, RepositoryUnknown };
    Collect => Collected;
    MarkSuspect => Done;
    ClearSuspect => Done;
    SetChecksums => Done;
    PutManifest => PutOutcome { ManifestPut, ManifestRejected, PreconditionFailed, Unsupported };
    TouchManifest => TouchManifestOutcome { Done, ManifestUnknown, RepositoryUnknown };
    DeleteManifest => DeleteManifestOutcome { Done, ManifestShrunk, ManifestReferenced, ManifestUnknown, RepositoryUnknown };
    DeleteTag => DeleteTagOutcome { Done, TagUnknown, PreconditionFailed, RepositoryUnknown };
    SweepManifests => ManifestsSwept;
    UndeleteManifest => UndeleteManifestOutcome { Undeleted, ManifestRejected, ManifestUnknown, RepositoryUnknown };
    UndeleteTag => UndeleteTagOutcome { Undeleted, TagTaken, ManifestUnknown, TagUnknown, RepositoryUnknown };
    PurgeTrash => Done;
    DeleteRepository => DeleteRepositoryOutcome { Done, RepositoryUnknown };
    DrainRepository => Done;
    StartDelete => Done;
    DeletesDone => Done;
    HoursSwept => Done;
    ConfigureGc => Done;
    SetGcMode => ModeOutcome { Done, Unsupported };
    AddTokenKey => Done;
    EndLogin => Done;
    CacheManifest => CacheManifestOutcome { ManifestPut, Unsupported };
    UseManifests => Done;
    EvictManifests => Done;
    PauseUpstream => Done;
    ConfigureEvents => Done;
    MoveCursors => Done;
    MarkAudit => Done;
}
