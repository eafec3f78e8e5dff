//! Refusals of the operations on accounts and namespaces.

use flotilla_proto::admin::Refused;

/// A refusal whose next step differs between the CLI and the web UI. `Display` gives the text for the CLI and the API, and
/// `ui::sentences::obstacle` the text for a form.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    /// `hint` is empty, or a clause about the prefix of names.
    #[error("no account has this name: see flotillactl account list{hint}")]
    UnknownAccount { hint: String },
    #[error("no account has this name: see flotillactl account list{hint}; {FORCE_BLOCK}")]
    UnknownAccountToBlock { hint: String },
    #[error("{reason}; {FORCE_BLOCK}")]
    UnknownDirectoryUserToBlock { reason: String },
    #[error("no such name is bound: see flotillactl account list")]
    NameNotBound,
    #[error("there is no namespace {0}: see `flotillactl namespace list` and `namespace create`")]
    UnknownNamespace(String),
    #[error(
        "{0} has repositories or settings already: give it to its owners with `flotillactl namespace transfer`, or delete it first"
    )]
    NamespaceInUse(String),
    #[error("no one would own {0}: name a user, or a group that has members, with --owner")]
    NoOwner(String),
    /// `running` says which images run where.
    #[error("{running}: stop them first, or add --force")]
    ImagesRunning { running: String },
    #[error(
        "retention would remove {now} now and {later} later, which needs a confirmation: preview it again, or run \
         `flotillactl namespace plan` and add its `--remove`"
    )]
    UnconfirmedRemovals { now: u64, later: u64 },
    #[error("nothing was changed, because the plan has changed since the preview: run the command again to review it")]
    PlanChanged,
}

impl Obstacle {
    /// Its kind, with the text for the CLI and the API.
    pub(crate) fn refusal(&self) -> Refused {
        let kind = match self {
            Self::UnknownAccount { .. }
            | Self::UnknownAccountToBlock { .. }
            | Self::UnknownDirectoryUserToBlock { .. }
            | Self::NameNotBound
            | Self::UnknownNamespace(_) => Refused::NotFound,
            Self::NamespaceInUse(_) => Refused::AlreadyExists,
            Self::NoOwner(_) => Refused::Invalid,
            Self::ImagesRunning { .. } | Self::UnconfirmedRemovals { .. } => Refused::Unconfirmed,
            Self::PlanChanged => Refused::Outdated,
        };
        kind(self.to_string())
    }
}

const FORCE_BLOCK: &str =
    "`flotillactl access test` shows the name of a user, and --force blocks a name that no one has yet";
