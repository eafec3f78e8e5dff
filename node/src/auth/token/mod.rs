//! Bearer tokens (RFC 6750), as in the token authentication of the distribution project: a signed list of permissions, so that
//! the registry need not know the bearer. `resource` defines the entries of that list. `own` issues and verifies the tokens of
//! this cluster. `external` verifies the tokens of another server.

pub(super) mod external;
pub(crate) mod own;
mod resource;

pub(crate) use external::External;
pub(crate) use resource::{Resource, granted};

use super::Right;
use flotilla_proto::oci::RepositoryName;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Maximum length of a token in bytes.
pub(crate) const TOKEN_BYTES_MAX: usize = 16 << 10;

/// Claims of a verified token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claims {
    /// User that the token was issued to; `None` if it is for anyone.
    pub subject: Option<Arc<str>>,
    /// Permissions of the bearer.
    pub access: Vec<Resource>,
    /// Set if the cluster has issued it to a robot, a workload or a person.
    pub proof: Option<Proof>,
}

/// The credentials for which a token was issued. The token ends with them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Proof {
    /// The secret of a robot.
    Robot {
        /// Identifies the secret.
        stamp: String,
    },
    /// An identity token.
    Workload {
        /// Hash over the settings that accepted it.
        source: String,
        /// Groups of the caller.
        groups: Vec<String>,
    },
    /// The login of a workload or of a person.
    Login {
        /// Its id.
        id: String,
    },
    /// The password of a user of the directory. A newer record of the account overrules it.
    Account {
        /// Id of the account.
        key: String,
        /// Changes with the password.
        stamp: String,
        /// Revision of all accounts when the directory was asked.
        revision: u64,
        /// Identifies the source.
        source: String,
        /// The groups of the caller that the policy named.
        groups: Vec<String>,
    },
    /// The password of a local user.
    Password {
        /// Changes with the password.
        stamp: String,
    },
}

impl Claims {
    /// True if the token permits `right` on `repository`.
    pub(crate) fn allow(&self, right: Right, repository: &RepositoryName) -> bool {
        self.access.iter().any(|resource| resource.is_repository(repository) && resource.permits(right.as_str()))
    }

    /// True if the token permits listing the repositories (`registry:catalog:*`).
    pub(crate) fn allow_catalog(&self) -> bool {
        self.access.iter().any(|resource| resource.is_catalog() && resource.permits("*"))
    }
}

/// The parts of a JSON Web Token.
struct Parts<'a> {
    header: &'a str,
    payload: &'a str,
    signature: &'a str,
    /// Header, dot and payload.
    signed: &'a str,
}

impl<'a> Parts<'a> {
    fn of(token: &'a str) -> Result<Self, TokenError> {
        Self::up_to(token, TOKEN_BYTES_MAX)
    }

    fn up_to(token: &'a str, bytes_max: usize) -> Result<Self, TokenError> {
        let parts = token.rsplit_once('.').and_then(|(signed, signature)| {
            let (header, payload) = signed.split_once('.')?;
            Some(Self { header, payload, signature, signed })
        });
        let is_sound = |parts: &Self| token.len() <= bytes_max && !parts.payload.contains('.');
        parts.filter(is_sound).ok_or(TokenError::Malformed)
    }
}

/// Errors of token verification. Clients are only told that the token is not valid; the reason is for the operator's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TokenError {
    /// Not a JSON Web Token of the expected form, or too long.
    #[error("the token is not well-formed")]
    Malformed,
    /// The algorithm is not allowed; `none` never is.
    #[error("the token's algorithm is not allowed")]
    Algorithm,
    /// The key of the token is not trusted.
    #[error("the token's key is not trusted")]
    UnknownKey,
    /// The signature does not match the key and the content.
    #[error("the token's signature is wrong")]
    Signature,
    /// The token was issued by another server.
    #[error("the token is from another issuer")]
    Issuer,
    /// The token was issued for another service.
    #[error("the token is for another service")]
    Audience,
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// The token is not valid yet.
    #[error("the token is not valid yet")]
    NotYet,
    /// The token cannot be verified now: its key may be known only to nodes that cannot be reached.
    #[error("the token cannot be verified now")]
    Unavailable,
}
