//! Local users, whose passwords the cluster stores. To disable one, block its account ([`super::accounts`]).

use super::access::Password;
use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// Path of the route at which a user changes their own password, with [`ChangePassword`] as the body of a `POST`.
pub const PASSWORD_PATH: &str = "/api/v1/password";

/// Creates a local user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct AddUser {
    /// The name for logins and in the policy.
    pub name: String,
    /// Without it, a random password is generated and returned.
    pub password: Option<Password>,
    /// The password works at once. Otherwise the user must replace it first.
    pub permanent: bool,
    /// Take the name even if the password file, LDAP or OpenID Connect has it.
    pub force: bool,
}

/// Gives a local user a new password, and ends their sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ResetPassword {
    /// The user.
    pub name: String,
    /// Without it, a random password is generated and returned.
    pub password: Option<Password>,
    /// The password works at once. Otherwise the user must replace it first.
    pub permanent: bool,
}

/// Removes a local user. The name stays blocked until it is released, so that nobody inherits its permissions by accident.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct RemoveUser {
    /// The user.
    pub name: String,
    /// Also revoke the robot secrets that the user has received.
    pub ends_secrets: bool,
}

/// Turns the users of a password file into local users with the same passwords. Existing local users are not changed, except
/// that a hash from Harbor replaces an earlier one from Harbor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ImportUsers {
    /// The content of a file that `htpasswd -B` has written. A line can also have a hash from Harbor, as a PHC string like
    /// `$pbkdf2-sha256$i=4096$SALT$HASH`.
    pub htpasswd: Password,
    /// Also import names that belong to somebody else in the node's password file, in LDAP or in OpenID Connect.
    pub force: bool,
    /// Report the result without changing anything.
    pub dry_run: bool,
}

/// Asks for all local users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ListUsers {}

/// Replaces a local user's own password. It needs no login, because an initial password gives none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ChangePassword {
    /// The user.
    pub name: String,
    /// Their current password.
    pub password: Password,
    /// From 8 characters to 72 bytes.
    pub new_password: Password,
}

/// A local user.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct User {
    /// The name for logins and in the policy.
    pub name: String,
    /// True if the account is blocked.
    pub disabled: bool,
    /// True if the user must replace the password before it works.
    pub must_change_password: bool,
    /// Time of the creation or the import.
    pub created: Time,
    /// Time at which the password was set. Absent for an imported one.
    pub password_changed: Option<Time>,
    /// True if the password was imported from Harbor and has not been changed since.
    pub has_harbor_password: bool,
}

/// A user whose password was just set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UserCredentials {
    /// The user.
    pub user: User,
    /// The password, if it was generated. It is not shown again.
    pub password: Option<Password>,
    /// Set if a reset is in effect, but has not reached the metadata backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The result of an import.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImportedUsers {
    /// The names of the new local users.
    pub imported: Vec<String>,
    /// The names that were local users already.
    pub existing: Vec<String>,
    /// The reason for each other line that was not imported.
    pub skipped: Vec<String>,
}
