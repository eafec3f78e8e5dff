//! Requests of operators as JSON: `{"ask": "Explain", "what": "sha256:…"}`. The socket in a node's data directory and its cluster
//! port accept the same requests.

use super::access::{
    self, ApplyPolicy, CheckAccess, CreateRobot, DeleteRobot, EndLogins, GetPolicy, ListLogins, ListRobots, PlanPolicy,
    RotateRobot, TestAccess,
};
use super::accounts::{self, BlockAccount, ListAccess, ListAccounts, ReleaseName, ShowAccount, UnblockAccount};
use super::addresses::{Addresses, GetAddresses};
use super::adoption::{
    AcceptAdoption, Adoption, CommitAdoption, GetAdoption, ResolveAdoption, ReviewAdoption, RunAdoption,
};
use super::keeping::{
    self, GetRetention, GetUsage, ListDeletedRepositories, PurgeRepository, Rollback, UndeleteRepository, UndoRun,
};
use super::load::{GetLoad, Load};
use super::replication::{GetReplication, Replication, SteerReplication};
use super::running::{ForgetSource, ListSources, Source};
use super::{
    AuditMark, Backup, CacheStatus, Collect, Collected, Collection, Decided, Deleted, Events, Purged, Seats, Status,
    Undeleted, Upgrade, Verification, Verify, Why, Workers,
};
use crate::browse::{Image, Images, Order, Repositories};
use crate::trust::Affected;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// A request, and the type of its response.
pub trait Request: Into<Ask> {
    /// JSON of the response.
    type Answer: Serialize + DeserializeOwned;
}

/// Declares the enum of all requests. Each line is a request type and the type of its response.
macro_rules! asks {
    ($($request:ident => $answer:ty,)*) => {
        /// All requests.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(tag = "ask")]
        pub enum Ask {
            $(#[doc = concat!("See [`", stringify!($request), "`].")] $request($request),)*
        }

        impl Ask {
            /// Values of `ask` that this version supports.
            pub const NAMES: &[&str] = &[$(stringify!($request)),*];
        }

        $(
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
    GetStatus => Status,
    Collect => Collected,
    GetCollection => Collection,
    SetCollection => Collection,
    Explain => Why,
    GetTrash => Deleted,
    Undelete => Undeleted,
    DeleteRepository => (),
    Verify => Verification,
    GetVerification => Verification,
    RemoveNode => Seats,
    ReplaceNode => Seats,
    PromoteNode => Seats,
    TransferLeader => Seats,
    SetVoters => Seats,
    UpgradeCluster => Upgrade,
    GetBackup => Backup,
    GetProxy => CacheStatus,
    PurgeProxy => Purged,
    GetEvents => Events,
    GetAuditMarks => Vec<AuditMark>,
    TakeStore => Decided,
    YieldStore => Decided,
    ListRepositories => Repositories,
    ListImages => Images,
    Inspect => Image,
    DeleteImage => (),
    GetPolicy => access::Policy,
    PlanPolicy => access::Plan,
    ApplyPolicy => access::Plan,
    CheckAccess => access::Verdict,
    TestAccess => access::Trial,
    CreateRobot => access::Credentials,
    RotateRobot => access::Credentials,
    DeleteRobot => (),
    ListRobots => access::Robots,
    ListLogins => access::Logins,
    EndLogins => access::Logins,
    ListAccounts => accounts::Accounts,
    ShowAccount => accounts::Details,
    BlockAccount => accounts::Details,
    UnblockAccount => accounts::Details,
    ReleaseName => u64,
    ListAccess => accounts::AccessList,
    Rollback => (),
    GetRetention => keeping::Retention,
    UndoRun => keeping::Undone,
    GetUsage => keeping::Usage,
    PurgeRepository => (),
    UndeleteRepository => (),
    ListDeletedRepositories => Vec<keeping::DeletedRepository>,
    ListSources => Vec<Source>,
    ForgetSource => (),
    GetAdoption => Adoption,
    RunAdoption => Adoption,
    CommitAdoption => Adoption,
    ReviewAdoption => Adoption,
    ResolveAdoption => Adoption,
    AcceptAdoption => Adoption,
    GetReplication => Replication,
    SteerReplication => Replication,
    FindAffected => Affected,
    AcceptTag => String,
    GetWorkers => Workers,
    GetLoad => Load,
    GetAddresses => Addresses,
}

impl Ask {
    /// True if the request changes something. Such requests are written to the audit log.
    pub const fn changes(&self) -> bool {
        match self {
            Self::Collect(collect) => !collect.dry_run,
            Self::UpgradeCluster(upgrade) => !upgrade.dry_run,
            Self::SetCollection(_)
            | Self::Undelete(_)
            | Self::DeleteRepository(_)
            | Self::PurgeRepository(_)
            | Self::UndeleteRepository(_)
            | Self::ForgetSource(_)
            | Self::DeleteImage(_)
            | Self::Verify(_)
            | Self::RemoveNode(_)
            | Self::ReplaceNode(_)
            | Self::PromoteNode(_)
            | Self::TransferLeader(_)
            | Self::SetVoters(_)
            | Self::TakeStore(_)
            | Self::YieldStore(_)
            | Self::ApplyPolicy(_)
            | Self::CreateRobot(_)
            | Self::RotateRobot(_)
            | Self::DeleteRobot(_)
            | Self::EndLogins(_)
            | Self::BlockAccount(_)
            | Self::UnblockAccount(_)
            | Self::ReleaseName(_)
            | Self::Rollback(_)
            | Self::UndoRun(_)
            | Self::RunAdoption(_)
            | Self::CommitAdoption(_)
            | Self::ResolveAdoption(_)
            | Self::AcceptAdoption(_)
            | Self::SteerReplication(_)
            | Self::AcceptTag(_)
            | Self::PurgeProxy(_) => true,
            Self::GetStatus(_)
            | Self::GetCollection(_)
            | Self::Explain(_)
            | Self::GetTrash(_)
            | Self::ListDeletedRepositories(_)
            | Self::ListSources(_)
            | Self::GetVerification(_)
            | Self::GetBackup(_)
            | Self::GetWorkers(_)
            | Self::GetLoad(_)
            | Self::GetProxy(_)
            | Self::GetAddresses(_)
            | Self::GetEvents(_)
            | Self::ListRepositories(_)
            | Self::ListImages(_)
            | Self::Inspect(_)
            | Self::FindAffected(_)
            | Self::GetPolicy(_)
            | Self::PlanPolicy(_)
            | Self::CheckAccess(_)
            | Self::TestAccess(_)
            | Self::ListRobots(_)
            | Self::ListLogins(_)
            | Self::ListAccounts(_)
            | Self::ShowAccount(_)
            | Self::ListAccess(_)
            | Self::GetRetention(_)
            | Self::GetUsage(_)
            | Self::GetAdoption(_)
            | Self::ReviewAdoption(_)
            | Self::GetReplication(_)
            | Self::GetAuditMarks(_) => false,
        }
    }
}

/// Asks for the state of a node and its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GetStatus {
    /// Also hash the node's whole state, which reads all of it.
    #[serde(default)]
    pub hash: bool,
}

/// Makes the node's cluster the owner of the blob store. A node without metadata restores it from the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TakeStore {}

/// Sets the node's metadata aside. The node continues with that of the cluster that owns the blob store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct YieldStore {
    /// Also if the node only lacks a majority.
    #[serde(default)]
    pub force: bool,
}

/// Asks for the mode, delays and queues of garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GetCollection {}

/// Pauses or resumes garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
#[serde(deny_unknown_fields)]
pub struct GetTrash {
    /// Name of the repository.
    pub repository: String,
}

/// Restores a deleted tag with its manifest, or a deleted manifest with its tags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Undelete {
    /// Name of the repository.
    pub repository: String,
    /// A tag, or the digest of a manifest.
    pub reference: String,
}

/// The wanted page of a list. It has at most 100 items.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
#[serde(default, deny_unknown_fields)]
pub struct ListRepositories {
    /// The page.
    pub page: Wanted,
}

/// Asks for the tags of a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
#[serde(deny_unknown_fields)]
pub struct DeleteImage {
    /// Name of the repository.
    pub repository: String,
    /// A tag, or the digest of a manifest.
    pub reference: String,
}

/// Moves a repository with all its content to the trash. A cached one, and any below feature level 5, is deleted for good.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteRepository {
    /// Name of the repository.
    pub name: String,
}

/// Asks for the progress of the running verification, or the result of the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GetVerification {}

/// Removes a node from the cluster. If it is a voter, a learner that has caught up takes its seat.
///
/// In this and the following requests, a node is given by its ID, its name or its address, which must match exactly one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoveNode {
    /// The node to remove.
    pub node: String,
}

/// Removes a node like [`RemoveNode`], but only if a learner can take its seat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
#[serde(deny_unknown_fields)]
pub struct PromoteNode {
    /// The learner.
    pub node: String,
}

/// Hands leadership over to another voter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TransferLeader {
    /// The next leader; `None` for the best voter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// Sets the number of voters that the cluster should have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetVoters {
    /// 1, 3, 5 or 7.
    pub count: u32,
}

/// Raises the feature level of the cluster to the highest one that all members support. After that, older versions cannot start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UpgradeCluster {
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}

/// Asks for the moments that can be restored from the archive of the metadata. Lists the archive in the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GetBackup {}

/// Asks for the results of the node's background workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct GetWorkers {}

/// Asks for the state of the pull-through cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GetProxy {}

/// Removes images from the pull-through cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PurgeProxy {
    /// Name of an upstream or an image; `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// Moves a cached tag to its present image at the upstream, without waiting for `proxy.minage`. The answer is the digest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcceptTag {
    /// Like `docker.io/library/alpine:3`.
    pub image: String,
}

/// Asks for a page of the images that have a finding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FindAffected {
    /// Like `CVE-2024-3094`.
    pub finding: String,
    /// `next` of the page before; empty for the first.
    #[serde(default)]
    pub cursor: String,
}

/// Asks for stored events, at most 1,000 at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GetEvents {
    /// Cursor of the last event that the reader has, a time in UTC like `2026-01-31T08:00`, or an age like `1h`. `None`: the
    /// oldest stored event is the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// Pattern of repository names, like `team/**`; `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
}

/// Asks for the last known line of each audit log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
