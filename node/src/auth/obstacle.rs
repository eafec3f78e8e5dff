//! Refusals of the operations on accounts, robots, namespaces, repositories and the policy.

use flotilla_client::words::shell_word;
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
        "{running}, and the cache may have the last copy: stop them first, or run `flotillactl proxy purge --force`"
    )]
    CachedImagesRunning { running: String },
    #[error(
        "retention would remove {now} now and {later} later, which needs a confirmation: preview it again, or run \
         `flotillactl namespace plan` and add its `--remove`"
    )]
    UnconfirmedRemovals { now: u64, later: u64 },
    #[error("nothing was changed, because the plan has changed since the preview: run the command again to review it")]
    PlanChanged,
    /// `removals` says how many tags and images.
    #[error(
        "this would remove {removals}, so nothing was changed: read the list of `flotillactl policy plan`, and apply with the \
         number that it prints"
    )]
    UnconfirmedPolicyRemovals { removals: String },
    #[error("somebody else has replaced version {0} of the policy: plan again")]
    PolicyReplaced(u64),
    #[error("a namespace needs a policy: see flotillactl policy apply")]
    NamespaceNeedsPolicy,
    #[error(
        "this registry has no users and does not require authentication; define an access policy first: flotillactl policy get > \
         policy.yml, edit it, flotillactl policy apply policy.yml"
    )]
    RobotNeedsPolicy,
    #[error("the life must be a time like 12h or 90d, at most 3650d, or `never`")]
    InvalidSecretLife,
    #[error("the policy limits the life of a secret to {limit}")]
    SecretLifeTooLong { limit: String },
    /// `holder` says which source of users has the name.
    #[error("{holder}. Choose another name, or add --force to take this one")]
    UserNameHeld { holder: String },
    #[error(
        "{0} belongs to a removed or blocked account. Remove what is granted to this name, then free it with \
         `flotillactl account release {word}`",
        word = shell_word(.0)
    )]
    UserNameBlocked(String),
    #[error("{image} points to another image: choose another tag, or set the option `replace`")]
    TagTaken { image: String },
    #[error("nothing was changed, because {image} no longer points to the expected image")]
    TagMoved { image: String },
    /// `warning` says which trust rule would block the image.
    #[error("{warning}; nothing was changed. To set the tag anyway, add `allow_blocked`")]
    BlockedAtTarget { warning: String },
    #[error("nothing was deleted, because {0} has changed since it was shown: review it and try again")]
    RepositoryChanged(String),
    #[error("the name {0} is in use: choose another one with --as, and copy the images back with `flotillactl copy`")]
    RepositoryNameInUse(String),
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
            Self::NoOwner(_) | Self::InvalidSecretLife => Refused::Invalid,
            Self::SecretLifeTooLong { .. } => Refused::Denied,
            Self::NamespaceNeedsPolicy | Self::RobotNeedsPolicy => Refused::Conflict,
            Self::ImagesRunning { .. }
            | Self::CachedImagesRunning { .. }
            | Self::UnconfirmedRemovals { .. }
            | Self::UnconfirmedPolicyRemovals { .. } => Refused::Unconfirmed,
            Self::PlanChanged | Self::PolicyReplaced(_) => Refused::Outdated,
            Self::UserNameHeld { .. } | Self::TagTaken { .. } | Self::RepositoryNameInUse(_) => Refused::AlreadyExists,
            Self::UserNameBlocked(_) => Refused::Conflict,
            Self::BlockedAtTarget { .. } => Refused::Unconfirmed,
            Self::TagMoved { .. } | Self::RepositoryChanged(_) => Refused::Outdated,
        };
        kind(self.to_string())
    }
}

const FORCE_BLOCK: &str =
    "`flotillactl access test` shows the name of a user, and --force blocks a name that no one has yet";
