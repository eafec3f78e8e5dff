//! Requests and responses about access: the policy, robots and logins. `/api/v1` has the same JSON for robots.

use super::retention::Removals;
use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// Largest policy document in bytes.
pub const POLICY_BYTES_MAX: usize = 1 << 20;
/// Life of a robot's secret if none is chosen.
pub const LIFE: &str = "90d";
/// Time for which the former secret of a robot still works if none is chosen.
pub const OVERLAP: &str = "1d";

/// Asks for the name under which rules know the caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetCaller {}

/// Asks for the policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetPolicy {}

/// The policy in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Policy {
    /// Number of changes so far. At 0, the text has the rules of the node's configuration.
    pub version: u64,
    /// Time of the last change.
    pub applied: Option<Time>,
    /// The document.
    pub text: String,
    /// Set if `flotillactl config apply` manages it: the place of its file. The next apply discards other changes.
    #[serde(default)]
    pub managed_in: Option<String>,
}

/// Asks what a document would change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PlanPolicy {
    /// The document.
    pub text: String,
    /// Users and `robot:NAME` accounts that the caller is about to create. The plan does not warn that they are unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub new_accounts: Vec<String>,
}

/// Makes a document the policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ApplyPolicy {
    /// The document.
    pub text: String,
    /// The version that it replaces. If another one is in force, nothing changes.
    pub replaces: u64,
    /// Number of tags that it removes, as the plan has said. Needed if that is more than a tenth of all tags.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removes: Option<u64>,
}

/// Effect of a document.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Plan {
    /// The version in force.
    pub version: u64,
    /// True if the document would become a new version; in the answer to [`ApplyPolicy`], if it did.
    pub is_new: bool,
    /// Rules and members of groups that come (`+ …`) and go (`- …`).
    pub changes: Vec<String>,
    /// Parts that are valid, but probably not meant.
    pub warnings: Vec<String>,
    /// Reasons why it cannot be applied.
    pub mistakes: Vec<ValidationError>,
    /// Tags that its retention rules remove; `None` if it has no such rules.
    pub removals: Option<Removals>,
    /// Images that its trust rules block anew; `None` if these rules do not change.
    pub blocks: Option<crate::trust::Blocks>,
}

/// A mistake in a document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Mistake"))]
pub struct ValidationError {
    /// Its place, like `rule 2`.
    pub place: String,
    /// Description of the problem.
    pub problem: String,
    /// Suggestion to fix it.
    pub fix: String,
}

/// Asks if a caller has a right.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CheckAccess {
    /// Name of a user, `robot:NAME`, `SOURCE:NAME` for a caller from a source, or `$anonymous`.
    pub user: String,
    /// Groups that its source gives it.
    #[serde(default)]
    pub groups: Vec<String>,
    /// Name of the repository.
    pub repository: String,
    /// `pull`, `push`, `delete`, `manage`, `own`, `scan` or `report`.
    pub action: String,
}

/// Answer to [`CheckAccess`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Verdict {
    /// True if the caller has the right.
    pub allowed: bool,
    /// The caller, as logs name it.
    pub user: String,
    /// Version of the policy; 0 for the rules of the node's configuration.
    pub version: u64,
    /// Number of the first rule that gives the right, from 1. `None` also if the list of a robot gives it.
    pub number: Option<usize>,
    /// The namespace whose document has the rule; `None` for the policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// That rule, or the entry in the list of the robot.
    pub rule: Option<String>,
    /// Group through which the rule applies.
    pub group: Option<String>,
    /// All groups of the caller.
    pub groups: Vec<String>,
    /// Reasons why a request may be decided differently.
    pub notes: Vec<String>,
}

/// Creates a robot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateRobot {
    /// Its name. An admin gives it to a team with a name like `pay/ci`.
    pub name: String,
    /// Its rights, like `pay/**:pull,push`.
    pub allow: Vec<String>,
    /// Life of its secret, like `30d`, or `never`; `90d` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub life: Option<String>,
}

/// Creates or updates a robot with the name and the secret that it has at Harbor. The answer is false, and nothing changes, if a
/// robot of this name has got its secret here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportRobot {
    /// The name with which it logs in, like `robot$pay+ci`.
    pub name: String,
    /// Its rights, like `pay/**:pull,push`.
    pub allow: Vec<String>,
    /// End of its secret; `None` if that has no end. `robots.maxlife` of the policy shortens it.
    pub expires: Option<Time>,
    /// The column `secret` of Harbor's table `robot`.
    pub hash: Password,
    /// The column `salt`.
    pub salt: Password,
    /// The namespace of its project, whose owners can then manage it. It can have no rights elsewhere. `None` for a system
    /// robot, which only operators and admins manage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Only check it. The answer is then true only if the import would change something.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl ImportRobot {
    /// True for a name that only an imported robot can have.
    pub fn is_foreign_name(name: &str) -> bool {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "$+@#._-".contains(letter);
        // Harbor's generated secrets have capitals, too, but no separator. They must not pass for names, which are logged.
        let has_capital_prefix =
            name.contains(|letter: char| letter.is_ascii_uppercase()) && name.contains(['-', '_', '.']);
        let is_foreign = name.contains(['$', '+', '@', '#']) || has_capital_prefix;
        name.len() <= 255 && is_foreign && name.chars().all(is_allowed)
    }
}

/// Gives a robot a new secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RotateRobot {
    /// Its name.
    pub name: String,
    /// Time for which the present secret still works; `1d` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap: Option<String>,
    /// Life of the new secret; by default, that of the present one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub life: Option<String>,
    /// The `secret_id` of the secret to replace. The request fails if the robot has another one, so a repeated request cannot
    /// revoke the secret that is still in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
    /// Revokes the present secret, and leaves the previous one as it is. For a rotation whose result was lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_previous: bool,
}

/// Deletes a robot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteRobot {
    /// Its name.
    pub name: String,
}

/// Asks for all robots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListRobots {}

/// Robots, by name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Robots {
    /// The robots.
    pub robots: Vec<Robot>,
}

/// An account for a machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Robot {
    /// The name to log in with, and to rotate or delete it by. It has the namespace only if the caller sees another robot of this name.
    pub name: String,
    /// The namespace of a team's robot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The groups and users whose rights limit those of a team's robot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<Vec<String>>,
    /// User who has received its secret; `None` for an operator, or if that was not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received_by: Option<String>,
    /// Its rights.
    pub allow: Vec<String>,
    /// Time of its creation.
    pub created: Time,
    /// User who created it; `None` for an operator.
    pub created_by: Option<String>,
    /// Changes with each new secret, and reveals nothing about it.
    #[serde(default)]
    pub secret_id: String,
    /// End of its secret; `None` if that has no end.
    pub expires: Option<Time>,
    /// True if its secret has expired.
    pub expired: bool,
    /// The reason why it does not have the permissions in `allow`. Only set in a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_permissions: Option<String>,
    /// End of its former secret, while that works.
    pub former_expires: Option<Time>,
    /// Day of its last use in UTC, like `2026-12-27`.
    pub last_used: Option<String>,
    /// True if its secret was imported from Harbor and has not been rotated since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_harbor_secret: bool,
}

impl Robot {
    /// Its name with the namespace, as logs and the policy have it after `robot:`.
    pub fn full_name(&self) -> String {
        match &self.namespace {
            Some(namespace) if !self.name.contains('/') => format!("{namespace}/{}", self.name),
            Some(_) | None => self.name.clone(),
        }
    }
}

/// A robot with its new secret, which is never shown again.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Credentials {
    /// The robot.
    #[serde(flatten)]
    pub robot: Robot,
    /// Its password.
    pub secret: String,
    /// Set if a rotation is in effect, but has not reached the metadata backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Asks for logins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListLogins {
    /// Only those of callers whose name contains this text.
    #[serde(default)]
    pub text: String,
}

/// Ends logins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct EndLogins {
    /// The id of a login, or the name of a caller for all of its logins.
    pub which: String,
}

/// Logins, the newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Logins {
    /// At most 10,000 of them.
    pub logins: Vec<Login>,
    /// Number of all.
    pub count: u64,
}

/// A login of a workload, or of a user of LDAP or OpenID Connect.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Login {
    /// Its id, as in the audit log.
    pub id: String,
    /// Name of the caller.
    pub user: String,
    /// The name that the OpenID provider shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    /// Groups that the identity token gave to a workload. Empty for a person, whose groups [`TestAccess`] shows.
    pub groups: Vec<String>,
    /// Its start.
    pub began: Time,
    /// Its end.
    pub expires: Time,
    /// Its purpose.
    #[serde(default)]
    pub kind: LoginKind,
    /// Reason why it does not work now.
    pub refused: Option<String>,
}

/// Purpose of a login.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum LoginKind {
    /// For the clients of a job or a pod.
    #[default]
    Workload,
    /// For the clients of a person.
    Client,
    /// For a person on the web page.
    Page,
}

/// Tries each source of people on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TestAccess {
    /// The name as a user would type it. With `SOURCE:` before it, only that source is tried.
    pub user: String,
    /// A password to verify.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Password>,
}

/// Replaces the permissions of a robot. Its secret keeps working.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct EditRobot {
    /// Its name, like `ci-pay` or `pay/ci`.
    pub name: String,
    /// All its permissions from now on, like `pay/**:pull,push`.
    pub allow: Vec<String>,
    /// The permissions that the caller has read. If it has others by now, the request is refused with the difference.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Vec<String>>,
}

/// Asks for a warning about each of the caller's robots that is in use, and whose secret expires soon or has expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ListExpiringRobots {}

/// A password, which is never printed.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Password(pub String);

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

/// Answer to [`TestAccess`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Trial {
    /// The user as rules name them; `None` if no source accepts them.
    pub user: Option<String>,
    /// Their groups, including those of the policy.
    pub groups: Vec<String>,
    /// All steps, source by source.
    pub steps: Vec<Step>,
}

/// One step of a [`Trial`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Step {
    /// The section of the configuration, or the URL of a server.
    pub source: String,
    /// The action, like `connect`.
    pub step: String,
    /// True if it has succeeded.
    pub ok: bool,
    /// Its result, or the reason of its failure.
    pub detail: String,
}

/// Asks for warnings about patterns of repositories that match nothing, although a similar one would. Only the repositories that
/// the caller may list count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CheckPatterns {
    /// Patterns like `pay/**`. The first 100 are checked.
    pub repositories: Vec<String>,
}
