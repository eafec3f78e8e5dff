//! Requests and responses about the accounts of people, and about everybody who can reach a repository.

use super::access::Login;
use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// Maximum number of accounts or callers in an answer.
pub const LISTED_MAX: usize = 10_000;

/// Asks for accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ListAccounts {
    /// Only those whose name or display name contains this text, in any letter case.
    pub text: String,
}

/// Asks for an account with its logins and secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ShowAccount {
    /// Its name or its id.
    pub account: String,
}

/// Blocks an account, and ends its logins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct BlockAccount {
    /// Its name or its id.
    pub account: String,
    /// A note for other operators.
    pub reason: String,
    /// Also end the robot secrets that the person has received.
    pub ends_secrets: bool,
    /// Also block a name that neither the cluster nor a source knows.
    pub force: bool,
}

/// Lets a blocked account log in again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct UnblockAccount {
    /// Its name or its id.
    pub account: String,
}

/// Frees a name for another account. The answer is the number of released names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ReleaseName {
    /// The name, or `SOURCE:*` for the names of all accounts of a source that are not blocked.
    pub name: String,
}

/// Asks for everybody who can reach a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ListAccess {
    /// Name of the repository. It need not exist.
    pub repository: String,
}

/// Accounts, by name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Accounts {
    /// At most [`LISTED_MAX`] of them.
    pub accounts: Vec<Account>,
    /// Number of all.
    pub count: u64,
}

/// The account of a person.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Account {
    /// Its name in rules and logs.
    pub name: String,
    /// Its id at the directory or the provider, if that is known.
    pub id: Option<String>,
    /// The name that the provider shows.
    pub display_name: Option<String>,
    /// Earlier names that are still bound to it.
    pub former_names: Vec<String>,
    /// `active`, `blocked`, `refused`, `unconfirmed` or `released`.
    pub state: String,
    /// Reason for a state other than `active`.
    pub reason: Option<String>,
    /// Start of its block.
    pub blocked: Option<Time>,
    /// Last time at which its source has accepted it.
    pub confirmed: Option<Time>,
}

/// An account with its credentials.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Details {
    /// The account.
    #[serde(flatten)]
    pub account: Account,
    /// Its groups, including those of the policy.
    pub groups: Vec<String>,
    /// Its logins. Those of users of the password file are not recorded.
    pub logins: Vec<Login>,
    /// The robot secrets that the person has received, and that the cluster still has a record of.
    pub secrets: Vec<ReceivedSecret>,
    /// The working robot secrets, the webhooks, and the places in the policy and in namespaces that outlast the account, one line
    /// each.
    #[serde(default)]
    pub left_behind: Vec<String>,
    /// True for a local user who was removed. The account cannot be unblocked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_removed: bool,
    /// True for a removed user whose name can be released now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_release: bool,
    /// Limits of what the cluster knows about it.
    pub notes: Vec<String>,
}

/// A secret of a robot that a person has received.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReceivedSecret {
    /// Full name of the robot.
    pub robot: String,
    /// Its rights.
    pub allow: Vec<String>,
    /// Time at which the person got it; `None` if only the robot's creator was recorded.
    pub received: Option<Time>,
    /// True if the robot has a newer secret.
    pub is_former: bool,
    /// Its end; `None` if it has none, or has ended.
    pub expires: Option<Time>,
    /// True if it no longer works.
    pub expired: bool,
}

/// Everybody who can reach a repository.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccessList {
    /// Version of the policy; 0 for the rules of the node's configuration.
    pub version: u64,
    /// At most [`LISTED_MAX`] entries: first the groups, then the robots, then the users.
    pub entries: Vec<AccessEntry>,
    /// Number of all entries.
    pub count: u64,
    /// Limits of the list.
    pub notes: Vec<String>,
    /// True if the rights of an LDAP group also apply to the groups within it (`auth.ldap.nested`).
    #[serde(default)]
    pub nested_groups: bool,
}

/// The rights that one rule gives to one caller or group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccessEntry {
    /// A caller, `@group`, `$authenticated` or `$all`.
    pub who: String,
    /// The name that the provider shows.
    pub display_name: Option<String>,
    /// The rights.
    pub rights: Vec<String>,
    /// Number of the rule, from 1. `None` if the list of a robot alone gives the rights.
    pub number: Option<usize>,
    /// The namespace whose document has the rule; `None` for the policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The rule, or the entry in the list of the robot.
    pub rule: String,
    /// Group through which the rule applies.
    pub group: Option<String>,
}
