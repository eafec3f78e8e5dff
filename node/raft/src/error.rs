//! Errors of the Raft part of a node.

use flotilla_base::frozen_text::node_removed;
use flotilla_metadata as metadata;
use std::{io, path::PathBuf, sync::Arc};

/// Error that prevents the Raft part of a node from starting or running.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process uses the data directory.
    #[error("{} is in use by another process: stop it, or give this node a data directory of its own", .0.display())]
    Locked(PathBuf),
    /// The data directory, or a file in it, cannot be opened.
    #[error("cannot open {}", .0.display())]
    Unusable(PathBuf, #[source] io::Error),
    /// A part of the data directory is damaged and must not be used.
    #[error("{}: {reason}", place.display())]
    Damaged {
        /// Damaged file, or part of the data directory.
        place: PathBuf,
        /// Description of the damage.
        reason: String,
    },
    /// The data directory or the cluster uses a newer format, which this version does not understand.
    #[error("{0} is of a newer version of Flotilla: start that one")]
    Newer(String),
    /// The data directory has a format that no release up to this one has written.
    #[error("{} has data format {}, which this version does not know: start the version that wrote it. Nothing was changed", .0.display(), .1)]
    UnknownFormat(PathBuf, u64),
    /// The data directory has format 1, which only the start of a node can use.
    #[error("{} has data format 1: start the node, which converts it; see docs/upgrading.md. Nothing was changed", .0.display())]
    Unconverted(PathBuf),
    /// Without TLS, the cluster port would be open to other machines.
    #[error("cluster.addr {0} is not a loopback address: set cluster.tls")]
    Plaintext(String),
    /// The cluster port could not be opened.
    #[error("cannot listen on cluster.addr {address}")]
    Listen {
        /// `cluster.addr`
        address: String,
        /// Cause of the failure.
        #[source]
        source: io::Error,
    },
    /// `cluster.tls` cannot be used.
    #[error("cluster.tls")]
    Tls(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// An I/O error, mostly of the local disk.
    #[error("{0}")]
    Io(&'static str, #[source] io::Error),
    /// A recovery of this data directory has begun, and is not complete.
    #[error("the recovery of this data directory is not complete: run `flotilla recover --accept-loss CONFIG` again")]
    HalfRecovered,
    /// The cluster cannot be recovered from this data directory.
    #[error("{0}")]
    Unrecoverable(String),
    /// The blob store is not that of this cluster.
    #[error("{0}")]
    WrongStore(String),
    /// openraft failed, or a precondition of an operation is not met.
    #[error("raft stopped: {0}")]
    Raft(String),
}

/// Fatal failure of a running node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Failure {
    /// Cause, as written to the log.
    pub reason: String,
    /// True if every restart will fail in the same way until an operator intervenes.
    pub lasts: bool,
}

impl Error {
    /// True if every restart will fail in the same way until an operator intervenes.
    pub fn lasts(&self) -> bool {
        matches!(
            self,
            Self::Damaged { .. }
                | Self::Newer(_)
                | Self::UnknownFormat(..)
                | Self::Unconverted(_)
                | Self::HalfRecovered
                | Self::Unrecoverable(_)
        )
    }

    /// Error for a damaged part of the data directory.
    pub(super) fn damaged(place: impl Into<PathBuf>, reason: impl ToString) -> Self {
        Self::Damaged { place: place.into(), reason: reason.to_string() }
    }

    /// Error for a store that could not be opened. The store counts as damaged unless `error` has another cause, such as missing
    /// permissions.
    pub(super) fn of_store(place: impl Into<PathBuf>, error: io::Error) -> Self {
        if let Some(older) = error.get_ref().and_then(|cause| cause.downcast_ref::<OtherFormat>())
            && older.found < older.known
        {
            return Self::UnknownFormat(place.into(), older.found.into());
        }
        match () {
            () if is_newer(&error) => Self::Newer(place.into().display().to_string()),
            () if is_damage(&error) => Self::damaged(place, error),
            () => Self::Unusable(place.into(), error),
        }
    }
}

fn is_newer(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Unsupported && error.raw_os_error().is_none()
}

/// True if a store could not be opened because its content is damaged.
pub(super) fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{NotFound, OutOfMemory, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    let excuses = [NotFound, OutOfMemory, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull];
    error.raw_os_error().is_none() && !excuses.contains(&error.kind()) && !is_newer(error)
}

/// Failure with which a node stops when it learns that it was removed.
pub(crate) fn removal(node: u64) -> Failure {
    let reason =
        format!("{}: to let it join as a new node, empty its data directory, or delete its volume", node_removed(node));
    Failure { reason, lasts: true }
}

/// Metadata error of a node that has no id yet.
pub(crate) fn not_yet() -> metadata::Error {
    metadata::Error::NoQuorum("this node is not part of a cluster yet".to_owned())
}

/// Metadata error for a failure of the local stores or of openraft.
pub(crate) fn storage_error(reason: impl ToString) -> metadata::Error {
    metadata::Error::Storage(Arc::new(Error::Raft(reason.to_string())))
}

/// The state file has another format than the one that its reader knows.
#[derive(Debug, thiserror::Error)]
#[error("the state file has format {found}")]
pub(crate) struct OtherFormat {
    found: u32,
    known: u32,
}

impl OtherFormat {
    /// The error of a reader for the format `known`.
    pub(crate) fn error(found: u32, known: u32) -> io::Error {
        io::Error::new(io::ErrorKind::Unsupported, Self { found, known })
    }
}
