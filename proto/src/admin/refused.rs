//! The reasons for which an operation is refused. Programs rely on their statuses and codes, which `docs/api.md` lists.

use crate::oci::ErrorCode;

/// A refused request, with the message for people. Repeating it unchanged does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The request is wrong in every state of the registry.
    #[error("{0}")]
    Invalid(String),
    /// The caller may not do this.
    #[error("{0}")]
    Denied(String),
    /// The repository does not exist.
    #[error("{0}")]
    NoRepository(String),
    /// The tag or manifest does not exist.
    #[error("{0}")]
    NoImage(String),
    /// Something else that the request names does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The configuration has switched this off.
    #[error("{0}")]
    Disabled(String),
    /// The name is taken.
    #[error("{0}")]
    AlreadyExists(String),
    /// The state has changed since the caller read it.
    #[error("{0}")]
    Outdated(String),
    /// A quota would be exceeded.
    #[error("{0}")]
    OverQuota(String),
    /// An immutable tag would be moved or deleted.
    #[error("{0}")]
    Immutable(String),
    /// The change is risky, and the request does not confirm it.
    #[error("{0}")]
    Unconfirmed(String),
    /// The present state forbids the change for another reason.
    #[error("{0}")]
    Conflict(String),
}

impl Refused {
    /// The HTTP status and the error code.
    pub fn status_and_code(&self) -> (u16, ErrorCode) {
        match self {
            Self::Invalid(_) => (400, ErrorCode::Invalid),
            Self::Denied(_) => (403, ErrorCode::Denied),
            Self::NoRepository(_) => (404, ErrorCode::NameUnknown),
            Self::NoImage(_) => (404, ErrorCode::ManifestUnknown),
            Self::NotFound(_) => (404, ErrorCode::NotFound),
            Self::Disabled(_) => (405, ErrorCode::Unsupported),
            Self::AlreadyExists(_) => (409, ErrorCode::AlreadyExists),
            Self::Conflict(_) => (409, ErrorCode::Conflict),
            Self::Outdated(_) => (412, ErrorCode::Outdated),
            Self::OverQuota(_) => (413, ErrorCode::QuotaExceeded),
            Self::Immutable(_) => (423, ErrorCode::Immutable),
            Self::Unconfirmed(_) => (428, ErrorCode::ConfirmationRequired),
        }
    }

    /// The same kind of refusal with another message.
    #[must_use]
    pub fn saying(mut self, message: String) -> Self {
        let (Self::Invalid(text)
        | Self::Denied(text)
        | Self::NoRepository(text)
        | Self::NoImage(text)
        | Self::NotFound(text)
        | Self::Disabled(text)
        | Self::AlreadyExists(text)
        | Self::Outdated(text)
        | Self::OverQuota(text)
        | Self::Immutable(text)
        | Self::Unconfirmed(text)
        | Self::Conflict(text)) = &mut self;
        *text = message;
        self
    }
}

/// Returns a [`Refused`](crate::admin::Refused) of this kind as the error, with the arguments of `format!`.
#[macro_export]
macro_rules! refuse {
    ($kind:ident, $($message:tt)+) => {
        return Err($crate::admin::Refused::$kind(format!($($message)+)).into())
    };
}
