//! The requests of the admin API as JSON: `{"ask": "Explain", "what": "sha256:…"}`. The socket in a node's data directory and its
//! cluster port accept all of them. The public port has most of them as operations of `/api/v1`.

use super::access::{
    self, ApplyPolicy, CheckAccess, CheckPatterns, CreateRobot, DeleteRobot, EditRobot, EndLogins, GetCaller,
    GetPolicy, ImportRobot, ListExpiringRobots, ListLogins, ListRobots, PlanPolicy, RotateRobot, TestAccess,
};
use super::accounts::{self, BlockAccount, ListAccess, ListAccounts, ReleaseName, ShowAccount, UnblockAccount};
use super::addresses::{Addresses, GetAddresses};
use super::adoption::{Adoption, CommitAdoption, GetAdoption, ResolveAdoption, RunAdoption};
use super::certificate::RetryCertificate;
use super::configuration::{self, ApplyConfiguration, ExportConfiguration, PlanConfiguration};
use super::findings::{Ranking, SearchFindings};
use super::load::{GetLoad, Load};
use super::namespaces::{
    self, AddWebhook, ApplyNamespace, ConfirmWebhook, DeleteWebhook, EditWebhook, GetActivity, GetNamespace,
    ListNamespaces, ListWebhooks, PlanNamespace, TestWebhook,
};
use super::overview::{self, DescribeNamespaces, GetOverview, GetPolicyHistory, ListMembers};
use super::own_access::{GetOwnAccess, OwnAccess};
use super::ownership::{CreateNamespace, DeleteNamespace, NamespaceChange, SetNamespaceQuota, TransferNamespace};
use super::pullers::{ListPullers, Pullers};
use super::purge::{EmptyTrash, Purge, PurgeImage, PurgeSecondStore};
use super::remotes::{DeleteRemote, ListRemotes, Remote, SetRemote};
use super::renames::{RenameNamespace, RenameRepository};
use super::replication::{
    self, ConfirmSite, GetReplication, ListDifferences, PlanReplication, PlanTakeover, Replication, SteerReplication,
    SteerSite,
};
use super::repositories::{self, GetChart, GetDescription, PlanTag, SetDescription, TagImage};
use super::retention::{
    self, GetRetention, GetUsage, ListDeletedRepositories, PurgeRepository, Rollback, UndeleteRepository, UndoRun,
};
use super::running::{ForgetSource, ListRunningImages, ListSources, Source};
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

/// Start of the path of an operation at the public port. Its name follows.
pub const OPERATIONS_PATH: &str = "/api/v1/operations/";

/// A request, and the type of its response.
pub trait Request: Into<AdminRequest> {
    /// Its name in JSON and in its path.
    const NAME: &str;
    /// False if only the socket and the cluster port accept it.
    const IS_PUBLIC: bool;
    /// JSON of the response.
    type Answer: Serialize + DeserializeOwned;
}

/// The table of all requests, which it passes to the macro `$declare`. The rows are grouped by subject, and each has the
/// request and its response. The public port lacks the requests that are `operators_only`.
#[macro_export]
macro_rules! with_admin_requests {
    ($declare:ident) => {
        $declare! {
            accounts {
                ListLogins => access::Logins;
                EndLogins => access::Logins;
                ListAccounts => accounts::Accounts;
                ShowAccount => accounts::Details;
                BlockAccount => accounts::Details;
                UnblockAccount => accounts::Details;
                ReleaseName => u64;
                ListUsers => Vec<User>;
                AddUser => UserCredentials;
                ResetPassword => UserCredentials;
                RemoveUser => accounts::Details;
                ImportUsers => ImportedUsers;
            }
            adoption {
                GetAdoption => Adoption, operators_only;
                RunAdoption => Adoption, operators_only;
                CommitAdoption => Adoption, operators_only;
                ResolveAdoption => Adoption, operators_only;
            }
            cache {
                GetProxy => CacheStatus;
                PurgeProxy => Purged;
                AcceptTag => String;
            }
            cluster {
                GetStatus => Status;
                RemoveNode => Membership, operators_only;
                ReplaceNode => Membership, operators_only;
                PromoteNode => Membership, operators_only;
                TransferLeader => Membership, operators_only;
                SetVoters => Membership, operators_only;
                UpgradeCluster => Upgrade, operators_only;
                GetWorkers => Workers, operators_only;
                GetLoad => Load, operators_only;
                GetAddresses => Addresses, operators_only;
                RetryCertificate => Decided, operators_only;
                GetOverview => overview::Overview;
            }
            configuration {
                ExportConfiguration => configuration::Files;
                PlanConfiguration => configuration::ConfigurationPlan;
                ApplyConfiguration => configuration::AppliedConfiguration;
                ListRemotes => Vec<Remote>;
                SetRemote => ();
                DeleteRemote => ();
            }
            events {
                GetEvents => Events;
                GetAuditMarks => Vec<AuditMark>;
            }
            images {
                Explain => Why;
                GetTrash => Deleted;
                Undelete => Undeleted;
                DeleteRepository => ();
                ListRepositories => Repositories;
                ListImages => Images;
                Inspect => Image;
                DeleteImage => ();
                Rollback => ();
                PurgeRepository => ();
                UndeleteRepository => ();
                ListDeletedRepositories => Vec<retention::DeletedRepository>;
                TagImage => String;
                GetDescription => repositories::Description;
                SetDescription => ();
                GetChart => repositories::Chart;
                PlanTag => ImageState;
                PurgeImage => Purge;
                EmptyTrash => Purge;
                PurgeSecondStore => Purge, operators_only;
                RenameRepository => NamespaceChange;
                ListPullers => Pullers;
            }
            namespaces {
                ListNamespaces => Vec<String>;
                GetNamespace => namespaces::Settings;
                PlanNamespace => access::Plan;
                ApplyNamespace => access::Plan;
                GetActivity => namespaces::Activity;
                CreateNamespace => NamespaceChange;
                TransferNamespace => NamespaceChange;
                DeleteNamespace => NamespaceChange;
                SetNamespaceQuota => NamespaceChange;
                DescribeNamespaces => overview::NamespaceTable;
                ListMembers => accounts::AccessList;
                RenameNamespace => NamespaceChange;
            }
            policy {
                GetPolicy => access::Policy;
                PlanPolicy => access::Plan;
                ApplyPolicy => access::Plan;
                CheckAccess => access::Verdict;
                TestAccess => access::Trial;
                ListAccess => accounts::AccessList;
                GetCaller => String;
                GetOwnAccess => OwnAccess;
                GetPolicyHistory => Vec<overview::PolicyVersion>;
            }
            replication {
                GetReplication => Replication;
                PlanReplication => replication::ReplicationPlan;
                SteerReplication => Replication;
                SteerSite => replication::Site;
                ListDifferences => Vec<replication::Item>;
                ConfirmSite => replication::Site;
                PlanTakeover => replication::TakeoverPlan;
            }
            retention {
                GetRetention => retention::Retention;
                UndoRun => retention::Undone;
                ListSources => Vec<Source>;
                ForgetSource => ();
                ListRunningImages => Vec<String>;
            }
            robots {
                CreateRobot => access::Credentials;
                RotateRobot => access::Credentials;
                DeleteRobot => ();
                ListRobots => access::Robots;
                ImportRobot => bool;
                CheckPatterns => Vec<String>;
                EditRobot => access::Robot;
                ListExpiringRobots => Vec<String>;
            }
            storage {
                Collect => Collected, operators_only;
                GetCollection => Collection;
                SetCollection => Collection;
                Verify => Verification, operators_only;
                GetVerification => Verification, operators_only;
                GetBackup => Backup, operators_only;
                TakeStore => Decided, operators_only;
                YieldStore => Decided, operators_only;
                GetUsage => retention::Usage;
                GetStores => stores::Stores, operators_only;
                SwitchStore => stores::StoreChange, operators_only;
                ReplaceStore => stores::StoreChange, operators_only;
                ListBrokenImages => stores::BrokenImages;
                GetStorage => Storage;
            }
            trust {
                SearchFindings => Ranking;
            }
            webhooks {
                ListWebhooks => Vec<namespaces::Webhook>;
                AddWebhook => ();
                EditWebhook => ();
                ConfirmWebhook => ();
                DeleteWebhook => ();
                TestWebhook => namespaces::Delivery;
            }
        }
    };
}

macro_rules! declare_requests {
    (@is_public) => { true };
    (@is_public operators_only) => { false };
    ($($subject:ident { $($request:ident => $answer:ty $(, $port:ident)?;)* })*) => {
        /// The subject of each request, and the schemas of the request and its response.
        #[cfg(test)]
        pub(super) const SCHEMAS: &[super::openapi::Operation] =
            &[$($(super::openapi::Operation::of::<$request>(stringify!($subject)),)*)*];

        declare_requests!($($($request => $answer $(, $port)?;)*)*);
    };
    ($($request:ident => $answer:ty $(, $port:ident)?;)*) => {
        /// All requests.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(tag = "ask")]
        pub enum AdminRequest {
            $(#[doc = concat!("See [`", stringify!($request), "`].")] $request($request),)*
        }

        impl AdminRequest {
            /// Values of `ask` that this version supports.
            pub const NAMES: &[&str] = &[$($request::NAME),*];
        }

        $(
            impl From<$request> for AdminRequest {
                fn from(request: $request) -> Self {
                    Self::$request(request)
                }
            }

            impl Request for $request {
                const NAME: &str = stringify!($request);
                const IS_PUBLIC: bool = declare_requests!(@is_public $($port)?);
                type Answer = $answer;
            }
        )*
    };
}

with_admin_requests!(declare_requests);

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
    /// `since_wall` of the state that the caller has seen. If the mode was set again since, nothing changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_since_wall: Option<u64>,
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
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Page"))]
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
    /// The image, like `team/app:v1`.
    pub image: String,
    /// Digest of the manifest of an index to describe; `None` for its first platform.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<String>,
}

/// Deletes a tag, or an image with its tags and with the platforms, signatures and SBOMs that nothing else needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteImage {
    /// Name of the repository.
    pub repository: String,
    /// A tag, or the digest of a manifest.
    pub reference: String,
    /// For an image, its `tags_version` from `/api/v1/deletion`. The request then fails if the image has other tags by now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tags_version: Option<String>,
}

/// Moves a repository with all its content to the trash. A cached one is deleted for good.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteRepository {
    /// Name of the repository.
    pub name: String,
    /// The content that the caller has seen. If the repository has changed since, nothing is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<repositories::RepositoryContent>,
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
    /// Also if images are reported as running. The upstream may no longer have them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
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
        let ask = AdminRequest::from(Explain { repository: None, what: "x".to_owned() });
        let json = r#"{"ask":"Explain","what":"x"}"#;
        assert_eq!(serde_json::to_string(&ask).unwrap(), json);
        assert_eq!(serde_json::from_str::<AdminRequest>(json).unwrap(), ask);
        assert_eq!(
            serde_json::from_str::<AdminRequest>(r#"{"ask":"GetCollection"}"#).unwrap(),
            GetCollection {}.into()
        );
        // Unknown fields are rejected: an older node must not ignore a field that restricts the request.
        for json in [r#"{"ask":"Collect","dry_run":true,"only":"team"}"#, r#"{"ask":"Collect","dry_run":1}"#, "{}"] {
            assert!(serde_json::from_str::<AdminRequest>(json).is_err(), "{json}");
        }
    }
}
