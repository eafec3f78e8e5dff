//! Requests of operators as JSON: `{"ask": "Explain", "what": "sha256:…"}`. The socket in a node's data directory and its cluster
//! port accept all of them. The public port has them as operations of `/api/v1`, for callers with the rights in their rows.

use super::access::{
    self, ApplyPolicy, CheckAccess, CheckPatterns, CreateRobot, DeleteRobot, EditRobot, EndLogins, GetCaller,
    GetPolicy, ImportRobot, ListExpiringRobots, ListLogins, ListRobots, PlanPolicy, RotateRobot, TestAccess,
};
use super::accounts::{self, BlockAccount, ListAccess, ListAccounts, ReleaseName, ShowAccount, UnblockAccount};
use super::addresses::{Addresses, GetAddresses};
use super::adoption::{Adoption, CommitAdoption, GetAdoption, ResolveAdoption, RunAdoption};
use super::certificate::RetryCertificate;
use super::findings::{Ranking, SearchFindings};
use super::load::{GetLoad, Load};
use super::namespaces::{
    self, AddWebhook, ApplyNamespace, ConfirmWebhook, DeleteWebhook, GetActivity, GetNamespace, ListNamespaces,
    ListWebhooks, PlanNamespace, TestWebhook,
};
use super::operations::{Need, Operation, Subject as _};
use super::overview::{self, DescribeNamespaces, GetOverview, GetPolicyHistory, ListMembers};
use super::own_access::{GetOwnAccess, OwnAccess};
use super::ownership::{CreateNamespace, DeleteNamespace, NamespaceChange, SetNamespaceQuota, TransferNamespace};
use super::purge::{EmptyTrash, Purge, PurgeImage, PurgeSecondStore};
use super::replication::{
    self, ConfirmSite, GetReplication, ListDifferences, PlanTakeover, Replication, SteerReplication, SteerSite,
};
use super::repositories::{self, GetChart, GetDescription, PlanTag, SetDescription, TagImage};
use super::retention::{
    self, GetRetention, GetUsage, ListDeletedRepositories, PurgeRepository, Rollback, UndeleteRepository, UndoRun,
};
use super::running::{ForgetSource, ListSources, Source};
use super::storage::{GetStorage, Storage};
use super::stores::{self, GetStores, ListBrokenImages, ReplaceStore, SwitchStore};
use super::users::{AddUser, ImportUsers, ImportedUsers, ListUsers, RemoveUser, ResetPassword, User, UserCredentials};
use super::{
    AuditMark, Backup, CacheStatus, Collect, Collected, Collection, Decided, Deleted, Events, Membership, Purged,
    Status, Undeleted, Upgrade, Verification, Verify, Why, Workers,
};
use crate::browse::{Image, Images, Order, Repositories};
use crate::trust::ImageState;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// A request, and the type of its response.
pub trait Request: Into<Ask> {
    /// JSON of the response.
    type Answer: Serialize + DeserializeOwned;
}

/// Declares all requests. A row has the request, its response, `reads` or `changes`, and all that its caller needs. A right is
/// followed by the field that names its subject; of several fields, the first that is set.
macro_rules! asks {
    (@reads) => { false };
    (@changes) => { true };
    ($($request:ident => $answer:ty, $effect:ident, [$($need:ident $(($($field:ident)|+))?),+];)*) => {
        /// All requests.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(tag = "ask")]
        pub enum Ask {
            $(#[doc = concat!("See [`", stringify!($request), "`].")] $request($request),)*
        }

        impl Ask {
            /// Values of `ask` that this version supports.
            pub const NAMES: &[&str] = &[$(stringify!($request)),*];

            /// The rows of all requests.
            pub const OPERATIONS: &[Operation] = &[$($request::OPERATION),*];

            /// The row of this request.
            pub const fn operation(&self) -> Operation {
                match self {
                    $(Self::$request(_) => $request::OPERATION,)*
                }
            }

            /// All that the caller needs, each with the text that names its subject.
            pub fn needs(&self) -> Vec<(Need, String)> {
                match self {
                    $(Self::$request(_request) => {
                        vec![$((Need::$need, None$($(.or(_request.$field.subject()))+)?.unwrap_or_default())),+]
                    })*
                }
            }
        }

        /// Each row with the schemas of its request and its response.
        #[cfg(test)]
        pub(super) const SCHEMAS: &[(Operation, super::openapi::Schemas)] =
            &[$(($request::OPERATION, super::openapi::schemas::<$request, $answer>)),*];

        $(
            impl $request {
                const OPERATION: Operation = Operation {
                    name: stringify!($request),
                    changes: asks!(@$effect),
                    needs: &[$((Need::$need, &[$($(stringify!($field)),+)?])),+],
                };
            }

            impl From<$request> for Ask {
                fn from(request: $request) -> Self {
                    Self::$request(request)
                }
            }

            impl Request for $request {
                type Answer = $answer;
            }
        )*
    };
}

asks! {
    GetStatus => Status, reads, [Audit];
    Collect => Collected, changes, [Cluster];
    GetCollection => Collection, reads, [Audit];
    SetCollection => Collection, changes, [Admin];
    Explain => Why, reads, [Login, FormerImages(repository | what)];
    GetTrash => Deleted, reads, [Login, FormerImages(repository)];
    Undelete => Undeleted, changes, [Delete(repository)];
    DeleteRepository => (), changes, [Delete(name)];
    Verify => Verification, changes, [Cluster];
    GetVerification => Verification, reads, [Cluster];
    RemoveNode => Membership, changes, [Cluster];
    ReplaceNode => Membership, changes, [Cluster];
    PromoteNode => Membership, changes, [Cluster];
    TransferLeader => Membership, changes, [Cluster];
    SetVoters => Membership, changes, [Cluster];
    UpgradeCluster => Upgrade, changes, [Cluster];
    GetBackup => Backup, reads, [Cluster];
    GetProxy => CacheStatus, reads, [Audit];
    PurgeProxy => Purged, changes, [Admin];
    GetEvents => Events, reads, [Audit];
    GetAuditMarks => Vec<AuditMark>, reads, [Audit];
    TakeStore => Decided, changes, [Cluster];
    YieldStore => Decided, changes, [Cluster];
    ListRepositories => Repositories, reads, [List];
    ListImages => Images, reads, [Pull(repository)];
    Inspect => Image, reads, [Pull(image)];
    DeleteImage => (), changes, [Delete(repository)];
    GetPolicy => access::Policy, reads, [Audit];
    PlanPolicy => access::Plan, reads, [Audit];
    ApplyPolicy => access::Plan, changes, [Admin];
    CheckAccess => access::Verdict, reads, [Own(repository)];
    TestAccess => access::Trial, reads, [Admin];
    CreateRobot => access::Credentials, changes, [Manage];
    RotateRobot => access::Credentials, changes, [Manage];
    DeleteRobot => (), changes, [Manage];
    ListRobots => access::Robots, reads, [Manage];
    ListLogins => access::Logins, reads, [Audit];
    EndLogins => access::Logins, changes, [Admin];
    ListAccounts => accounts::Accounts, reads, [Audit];
    ShowAccount => accounts::Details, reads, [Audit];
    BlockAccount => accounts::Details, changes, [Admin];
    UnblockAccount => accounts::Details, changes, [Admin];
    ReleaseName => u64, changes, [Admin];
    ListAccess => accounts::AccessList, reads, [Own(repository)];
    Rollback => (), changes, [Push(repository)];
    GetRetention => retention::Retention, reads, [Login, List];
    UndoRun => retention::Undone, changes, [OwnRun(run)];
    GetUsage => retention::Usage, reads, [PullAll(path)];
    PurgeRepository => (), changes, [Admin];
    UndeleteRepository => (), changes, [Delete(name)];
    ListDeletedRepositories => Vec<retention::DeletedRepository>, reads, [Login, List];
    ListSources => Vec<Source>, reads, [Audit];
    ForgetSource => (), changes, [Admin];
    GetAdoption => Adoption, reads, [Cluster];
    RunAdoption => Adoption, changes, [Cluster];
    CommitAdoption => Adoption, changes, [Cluster];
    ResolveAdoption => Adoption, changes, [Cluster];
    GetReplication => Replication, reads, [Audit];
    SteerReplication => Replication, changes, [Admin];
    AcceptTag => String, changes, [Admin];
    GetWorkers => Workers, reads, [Cluster];
    GetLoad => Load, reads, [Cluster];
    GetAddresses => Addresses, reads, [Cluster];
    GetCaller => String, reads, [Login];
    ListNamespaces => Vec<String>, reads, [Login, List];
    GetNamespace => namespaces::Settings, reads, [OwnNamespace(namespace)];
    PlanNamespace => access::Plan, reads, [OwnNamespace(namespace)];
    ApplyNamespace => access::Plan, changes, [OwnNamespace(namespace)];
    GetActivity => namespaces::Activity, reads, [OwnNamespace(namespace)];
    ListWebhooks => Vec<namespaces::Webhook>, reads, [OwnNamespace(namespace)];
    AddWebhook => (), changes, [OwnNamespace(namespace)];
    ConfirmWebhook => (), changes, [OwnNamespace(namespace)];
    DeleteWebhook => (), changes, [OwnNamespace(namespace)];
    TestWebhook => namespaces::Delivery, changes, [OwnNamespace(namespace)];
    TagImage => String, changes, [Pull(from), Push(to)];
    GetDescription => repositories::Description, reads, [Pull(repository)];
    SetDescription => (), changes, [Push(repository)];
    SteerSite => replication::Site, changes, [Admin];
    ListDifferences => Vec<replication::Item>, reads, [Audit];
    ConfirmSite => replication::Site, changes, [Admin];
    PlanTakeover => replication::TakeoverPlan, reads, [Audit];
    GetChart => repositories::Chart, reads, [Pull(image)];
    RetryCertificate => Decided, changes, [Cluster];
    GetStores => stores::Stores, reads, [Cluster];
    SwitchStore => stores::StoreChange, changes, [Cluster];
    ReplaceStore => stores::StoreChange, changes, [Cluster];
    ListBrokenImages => stores::BrokenImages, reads, [Audit];
    CreateNamespace => NamespaceChange, changes, [Admin];
    TransferNamespace => NamespaceChange, changes, [Admin];
    DeleteNamespace => NamespaceChange, changes, [Admin];
    SetNamespaceQuota => NamespaceChange, changes, [Admin];
    SearchFindings => Ranking, reads, [List];
    GetOwnAccess => OwnAccess, reads, [Login];
    PlanTag => ImageState, reads, [Pull(from), Push(to)];
    GetOverview => overview::Overview, reads, [Login, List];
    DescribeNamespaces => overview::NamespaceTable, reads, [Login, List];
    ListMembers => accounts::AccessList, reads, [OwnNamespace(namespace)];
    GetPolicyHistory => Vec<overview::PolicyVersion>, reads, [Audit];
    ImportRobot => bool, changes, [Admin];
    GetStorage => Storage, reads, [Audit];
    CheckPatterns => Vec<String>, reads, [Login, List];
    PurgeImage => Purge, changes, [Admin];
    EmptyTrash => Purge, changes, [Admin];
    PurgeSecondStore => Purge, changes, [Cluster];
    ListUsers => Vec<User>, reads, [Audit];
    AddUser => UserCredentials, changes, [Admin];
    ResetPassword => UserCredentials, changes, [Admin];
    RemoveUser => accounts::Details, changes, [Admin];
    ImportUsers => ImportedUsers, changes, [Admin];
    EditRobot => access::Robot, changes, [Manage];
    ListExpiringRobots => Vec<String>, reads, [Manage];
}

impl Ask {
    /// True if the request changes something. Such requests are written to the audit log.
    pub const fn changes(&self) -> bool {
        match self {
            Self::Collect(collect) => !collect.dry_run,
            Self::UpgradeCluster(upgrade) => !upgrade.dry_run,
            Self::TransferNamespace(transfer) => !transfer.dry_run,
            Self::DeleteNamespace(delete) => !delete.dry_run,
            Self::PurgeImage(purge) => !purge.dry_run,
            Self::EmptyTrash(purge) => !purge.dry_run,
            Self::PurgeSecondStore(purge) => !purge.dry_run,
            Self::ImportRobot(import) => !import.dry_run,
            Self::ImportUsers(import) => !import.dry_run,
            other => other.operation().changes,
        }
    }
}

/// Asks for the state of a node and its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetStatus {
    /// Also hash the node's whole state, which reads all of it.
    #[serde(default)]
    pub hash: bool,
}

/// Makes the node's cluster the owner of the blob store. A node without metadata restores it from the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TakeStore {}

/// Sets the node's metadata aside. The node continues with that of the cluster that owns the blob store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct YieldStore {
    /// Also if the node only lacks a majority.
    #[serde(default)]
    pub force: bool,
}

/// Asks for the mode, delays and queues of garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetCollection {}

/// Pauses or resumes garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetCollection {
    /// `on`, `paused` or `verify`.
    pub mode: String,
    /// Reason for the mode, shown with it.
    #[serde(default)]
    pub reason: String,
}

/// Asks for everything that keeps a manifest, a blob or an object of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Explain {
    /// Only search this repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// A digest or its beginning, an image like `team/app:v1`, or a key of the store.
    pub what: String,
}

/// Asks for the deleted manifests and tags of a repository that can be restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetTrash {
    /// Name of the repository.
    pub repository: String,
}

/// Restores a deleted tag with its manifest, or a deleted manifest with its tags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Undelete {
    /// Name of the repository.
    pub repository: String,
    /// A tag, or the digest of a manifest.
    pub reference: String,
}

/// The wanted page of a list. It has at most 100 items.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Wanted {
    /// Only names that contain this text.
    pub text: String,
    /// Order of the list.
    pub order: Order,
    /// The value `next` of the page before; empty for the first page.
    pub cursor: String,
}

/// Asks for repositories.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ListRepositories {
    /// The page.
    pub page: Wanted,
}

/// Asks for the tags of a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ListImages {
    /// Name of the repository.
    pub repository: String,
    /// Also list the tags under which cosign has attached something to an image.
    pub signatures: bool,
    /// In place of the tags, list the manifests that have none and belong to no other manifest.
    pub untagged: bool,
    /// The page.
    pub page: Wanted,
}

/// Asks for the description of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Inspect {
    /// The image, like `team/app:v1` ([`ImageName`](crate::oci::ImageName)).
    pub image: String,
    /// Digest of the manifest of an index to describe; `None` for its first platform.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<String>,
}

/// Deletes a tag, or a manifest with its tags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteImage {
    /// Name of the repository.
    pub repository: String,
    /// A tag, or the digest of a manifest.
    pub reference: String,
}

/// Moves a repository with all its content to the trash. A cached one is deleted for good.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteRepository {
    /// Name of the repository.
    pub name: String,
}

/// Asks for the progress of the running verification, or the result of the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetVerification {}

/// Removes a node from the cluster. If it is a voter, a learner that has caught up takes its seat.
///
/// In this and the following requests, a node is given by its ID, its name or its address, which must match exactly one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RemoveNode {
    /// The node to remove.
    pub node: String,
}

/// Removes a node like [`RemoveNode`], but only if a learner can take its seat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReplaceNode {
    /// The node to remove.
    pub node: String,
    /// The learner that takes its seat; `None` for the best one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
}

/// Makes a learner a voter. It takes a free seat, or that of a voter that does not answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PromoteNode {
    /// The learner.
    pub node: String,
}

/// Hands leadership over to another voter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferLeader {
    /// The next leader; `None` for the best voter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// Sets the number of voters that the cluster should have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetVoters {
    /// 1, 3, 5 or 7.
    pub count: u32,
}

/// Raises the feature level of the cluster to the highest one that all members support. After that, older versions cannot start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct UpgradeCluster {
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}

/// Asks for the moments that can be restored from the archive of the metadata. Lists the archive in the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetBackup {}

/// Asks for the results of the node's background workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetWorkers {}

/// Asks for the state of the pull-through cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetProxy {}

/// Removes images from the pull-through cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PurgeProxy {
    /// Name of an upstream or an image; `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// Moves a cached tag to its present image at the upstream, without waiting for `proxy.minage`. The answer is the digest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AcceptTag {
    /// Like `docker.io/library/alpine:3`.
    pub image: String,
}

/// Asks for stored events, at most 1,000 at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetEvents {
    /// Cursor of the last event that the reader has, a time in UTC like `2026-01-31T08:00`, or an age like `1h`. `None`: the
    /// oldest stored event is the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// Pattern of repository names, like `team/**`; `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// Begins with the newest event, and goes back to `since`. For older ones, send the answer's `cursor` as `before`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub newest_first: bool,
    /// With `newest_first`, only events with a lower cursor are returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<u64>,
}

/// Asks for the last known line of each audit log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetAuditMarks {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_an_object_with_its_name() {
        let ask = Ask::from(Explain { repository: None, what: "x".to_owned() });
        let json = r#"{"ask":"Explain","what":"x"}"#;
        assert_eq!(serde_json::to_string(&ask).unwrap(), json);
        assert_eq!(serde_json::from_str::<Ask>(json).unwrap(), ask);
        assert_eq!(serde_json::from_str::<Ask>(r#"{"ask":"GetCollection"}"#).unwrap(), GetCollection {}.into());
        // Unknown fields are rejected: an older node must not ignore a field that restricts the request.
        for json in [r#"{"ask":"Collect","dry_run":true,"only":"team"}"#, r#"{"ask":"Collect","dry_run":1}"#, "{}"] {
            assert!(serde_json::from_str::<Ask>(json).is_err(), "{json}");
        }
    }
}
