//! Requests of operators (`flotilla_proto::admin::ask`). They arrive at the socket in the data directory (`socket`) or,
//! with mutual TLS, at the cluster port (`raft::port::operators`). [`Operators::answer`] handles both. `users` admits
//! the same requests at the public port, for callers with the rights that they need.
//!
//! Each request is one row in `proto/src/admin/ask.rs`: its response, whether it changes something, and what its caller
//! needs. The socket, the cluster port, `/api/v1/operations`, its part of the OpenAPI document and
//! `flotilla_client::admin` all follow from that table. The forms on the pages of owners and admins call the same
//! operations.

mod access;
mod adoption;
mod advice;
mod audit;
mod desk;
mod events;
mod images;
mod metrics;
mod names;
mod namespaces;
mod nodes;
mod overview;
mod ownership;
mod policy;
pub(crate) mod purge;
mod quotas;
mod rehearsal;
mod replication;
mod reply;
mod repositories;
mod retention;
mod robots;
mod running;
mod settings;
pub(crate) mod socket;
pub(crate) mod status;
pub(crate) mod storage;
#[cfg(test)]
mod tests;
mod trust;
mod upgrade;
pub(crate) mod usage;
mod users;

pub(crate) use desk::Desk;
pub(crate) use desk::IfPresent;
pub(crate) use metrics::StateMetrics;
pub(crate) use rehearsal::Rehearsal;
pub(crate) use reply::Reply;
pub(crate) use robots::{ChangedRobot, RobotAuthority};
pub(crate) use status::Reporter;
pub(crate) use trust::ScannerMetrics;
pub(crate) use users::{ExplainObstacle, User};

use crate::{
    acme, auth::Access, backup, fencing::Fencing, gc::verify::Verifier, proxy::Proxy, registry::broken,
    second_store::SecondaryStore, stateless::FleetReports, webhooks::namespace as webhooks,
};
use flotilla_base::{audit::Audit, lifecycle::Lifecycle, limits::Pool};
use flotilla_metadata::{self as metadata, MetadataStore, RequestInfo};
use flotilla_proto::admin::Refused;
use flotilla_raft::{self as raft, RaftStore};

use access::refused;
use anyhow::Context as _;
use bytes::Bytes;
use flotilla_proto::{
    admin::{
        Collect, Decided, Status, Verify,
        access::{
            ApplyPolicy, CheckAccess, CheckPatterns, CreateRobot, DeleteRobot, EndLogins, GetCaller, GetPolicy,
            ImportRobot, ListLogins, ListRobots, PlanPolicy, TestAccess,
        },
        access::{EditRobot, ListExpiringRobots},
        accounts::{BlockAccount, ListAccess, ListAccounts, ReleaseName, ShowAccount, UnblockAccount},
        addresses::{Addresses, GetAddresses},
        adoption::{CommitAdoption, GetAdoption, ResolveAdoption, RunAdoption},
        ask::{
            AcceptTag, Ask, DeleteImage, DeleteRepository, Explain, GetAuditMarks, GetBackup, GetCollection, GetEvents,
            GetProxy, GetStatus, GetTrash, GetVerification, GetWorkers, Inspect, ListImages, ListRepositories,
            PromoteNode, PurgeProxy, RemoveNode, ReplaceNode, SetCollection, SetVoters, TakeStore, TransferLeader,
            Undelete, UpgradeCluster, YieldStore,
        },
        certificate::RetryCertificate,
        findings::SearchFindings,
        load::GetLoad,
        namespaces::{
            AddWebhook, ApplyNamespace, ConfirmWebhook, DeleteWebhook, GetActivity, GetNamespace, ListNamespaces,
            ListWebhooks, TestWebhook,
        },
        overview::{DescribeNamespaces, GetOverview, GetPolicyHistory, ListMembers},
        own_access::GetOwnAccess,
        purge::{EmptyTrash, PurgeImage, PurgeSecondStore},
        replication::{ConfirmSite, GetReplication, ListDifferences, PlanTakeover, SteerReplication, SteerSite},
        repositories::{GetChart, GetDescription, PlanTag, SetDescription, TagImage},
        retention::{
            GetRetention, GetUsage, ListDeletedRepositories, PurgeRepository, Rollback, UndeleteRepository, UndoRun,
        },
        running::{ForgetSource, ListSources},
        storage::GetStorage,
        stores::{GetStores, ListBrokenImages, ReplaceStore, SwitchStore},
        users::{AddUser, ImportUsers, ListUsers, RemoveUser, ResetPassword},
    },
    wire::metadata::{Actor, ActorKind},
};
use http::StatusCode;
use parking_lot::RwLock;
use purge::LayerRelease;
use reply::{is_refusal, reply};
use std::{net::IpAddr, sync::Arc, time::Duration};
use storage::StorageSurvey;
use tokio::{runtime::Handle, sync::Semaphore};

/// Maximum number of concurrent requests of operators, and of users.
const REQUESTS_MAX: usize = 64;

/// Counts a request toward its limit until it is dropped.
type Place = Box<dyn Send>;
/// Longest wait for the leader.
const LEADER_WAIT: Duration = Duration::from_secs(20);

/// Sender of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Asker {
    /// Through the socket of the data directory.
    Socket {
        /// User id of the process.
        uid: Option<u32>,
    },
    /// Through the cluster port.
    Port {
        /// Address of the client.
        from: Option<IpAddr>,
        /// The sha256 of its certificate, hexadecimal.
        certificate: String,
    },
}

impl Asker {
    /// Description of the request for the events that it causes.
    fn request(&self) -> RequestInfo {
        let (name, address) = match self {
            Self::Socket { uid } => (uid.map(|uid| format!("uid {uid}")), None),
            Self::Port { from, certificate } => (Some(format!("sha256:{certificate}")), *from),
        };
        let actor = Actor { kind: ActorKind::Operator.into(), name: name.unwrap_or_default() };
        let address = address.map(|address| address.to_string()).unwrap_or_default();
        RequestInfo { actor: Some(actor), address, ..RequestInfo::default() }
    }
}

/// Sender of a request at any port.
enum Sender {
    Operator(Asker),
    User(Arc<User>),
}

/// Answers all requests of operators.
pub(crate) struct Operators {
    raft: Arc<RaftStore>,
    fencing: Fencing,
    reporter: Reporter,
    access: Arc<Access>,
    desk: Desk,
    images: images::Catalog,
    images_of_users: images::Catalog,
    verifier: Verifier,
    proxy: RwLock<Option<Proxy>>,
    audit: Option<Audit>,
    lifecycle: Lifecycle,
    /// Runtime that answers the requests.
    runtime: Handle,
    places: Arc<Semaphore>,
    /// For callers without a role, who share them fairly.
    places_of_users: Arc<Pool>,
    addresses: Addresses,
    secondary: Arc<SecondaryStore>,
    storage: Arc<StorageSurvey>,
    webhook_sender: Arc<webhooks::Sender>,
    layer_release: LayerRelease,
    slow_parts: overview::SlowParts,
    fleet: Arc<FleetReports>,
}

/// The parts of a node that answer the requests of operators.
pub(crate) struct Parts {
    pub(crate) reporter: Reporter,
    pub(crate) fencing: Fencing,
    pub(crate) access: Arc<Access>,
    pub(crate) desk: Desk,
    pub(crate) verifier: Verifier,
    pub(crate) audit: Option<Audit>,
    pub(crate) lifecycle: Lifecycle,
    /// The public addresses of this node.
    pub(crate) addresses: Addresses,
    pub(crate) secondary: Arc<SecondaryStore>,
    pub(crate) storage: Arc<StorageSurvey>,
    /// Sends the tests of webhooks.
    pub(crate) webhook_sender: Arc<webhooks::Sender>,
}

impl Operators {
    /// Requests will be answered on the runtime of the caller.
    pub(crate) fn new(parts: Parts) -> Arc<Self> {
        let Parts {
            reporter,
            fencing,
            access,
            desk,
            verifier,
            audit,
            lifecycle,
            addresses,
            secondary,
            storage,
            webhook_sender,
        } = parts;
        let places = Arc::new(Semaphore::new(REQUESTS_MAX));
        Arc::new(Self {
            raft: reporter.raft.clone(),
            layer_release: LayerRelease::new(reporter.raft.clone(), desk.registry().clone()),
            fencing,
            reporter,
            access,
            images: images::Catalog::new(desk.registry().clone()),
            images_of_users: images::Catalog::new(desk.registry().clone()),
            desk,
            verifier,
            proxy: RwLock::new(None),
            audit,
            lifecycle,
            runtime: Handle::current(),
            places,
            places_of_users: Pool::new(REQUESTS_MAX as u64),
            addresses,
            secondary,
            storage,
            webhook_sender,
            slow_parts: Default::default(),
            fleet: Arc::default(),
        })
    }

    pub(crate) fn fleet(&self) -> &Arc<FleetReports> {
        &self.fleet
    }

    /// Like [`Reporter::status`], with the stateless nodes.
    pub(crate) async fn status(&self, hash: bool) -> anyhow::Result<Status> {
        Ok(Status { stateless: self.fleet.summary(), ..self.reporter.status(hash).await? })
    }

    /// Answers a request with an HTTP status and JSON, and writes changes to the audit log. Continues if the client disconnects,
    /// so that every change gets its line, and ends when the node drains.
    pub(crate) async fn answer(self: Arc<Self>, from: Asker, json: Bytes) -> (u16, Bytes) {
        let ask: Ask = match serde_json::from_slice(&json) {
            Ok(ask) => ask,
            Err(error) => return unknown(&json, &error),
        };
        let Ok(place) = self.places.clone().try_acquire_owned() else {
            return refusal(StatusCode::SERVICE_UNAVAILABLE, "too many concurrent operator requests; try again later");
        };
        let reply = self.execute(Sender::Operator(from), ask, Box::new(place)).await;
        match reply.and_then(|reply| Ok(reply.into_json()?)) {
            Ok(json) => (StatusCode::OK.as_u16(), json),
            Err(error) => refusal(status_of(&error), &format!("{error:#}")),
        }
    }

    async fn execute(self: Arc<Self>, from: Sender, ask: Ask, place: Place) -> anyhow::Result<Reply> {
        let is_from_user = matches!(from, Sender::User(_));
        let this = self.clone();
        let work = Box::pin(async move {
            let answered = this
                .lifecycle
                .draining()
                .run_until_cancelled(metadata::backup::fail_if_missing(this.run(&from, ask.clone())))
                .await;
            let answered = answered.unwrap_or_else(|| Err(metadata::Error::Stopping.into()));
            let is_in_effect =
                |error: &anyhow::Error| matches!(error.downcast_ref(), Some(metadata::Error::NotBackedUp));
            let status = answered.as_ref().err().filter(|error| !is_in_effect(error)).map_or(StatusCode::OK, status_of);
            if let Some(audit) = &this.audit
                && let Some(line) = audit::line(&from, &ask, status.as_u16())
            {
                audit.write(line).await;
            }
            drop(place);

            // A retry would not help, so this is no temporary failure.
            answered.map_err(|error| if is_in_effect(&error) { Refused(error.to_string()).into() } else { error })
        });

        let answer = {
            let _inside = self.runtime.enter();
            self.lifecycle.spawn(async move {
                if is_from_user {
                    // A user's document can take long to read and compare. It must not hold a thread that serves pulls.
                    tokio::task::spawn_blocking(|| Handle::current().block_on(work)).await
                } else {
                    Ok(work.await)
                }
            })
        };
        answer.await.and_then(|finished| finished).context("the request failed; see the node's log")?
    }

    async fn run(&self, from: &Sender, ask: Ask) -> anyhow::Result<Reply> {
        let desk = match from {
            Sender::Operator(asker) => self.desk.clone().for_request(asker.request()),
            Sender::User(user) if user.has_role_for(ask.operation()) => {
                self.desk.clone().for_request(user.request.clone())
            }
            Sender::User(user) => self.desk.clone().for_user(user.clone()),
        };
        let images = if desk.user().is_some() { &self.images_of_users } else { &self.images };
        let manager = || access::manager(from, &desk);
        match ask {
            Ask::GetCaller(_) => reply::<GetCaller>(desk.who()),
            Ask::GetOwnAccess(_) => reply::<GetOwnAccess>(access::own_access(from)?),
            Ask::GetOverview(_) => reply::<GetOverview>(self.overview(&desk, images).await?),
            Ask::DescribeNamespaces(asked) => {
                reply::<DescribeNamespaces>(self.describe_namespaces(&desk, asked).await?)
            }
            Ask::ListMembers(asked) => reply::<ListMembers>(self.list_members(&desk, &asked.namespace).await?),
            Ask::GetPolicyHistory(asked) => reply::<GetPolicyHistory>(desk.policy_history(asked.text_of).await?),
            Ask::ListNamespaces(_) => reply::<ListNamespaces>(desk.namespaces().await?),
            Ask::GetNamespace(GetNamespace { namespace }) => reply::<GetNamespace>(
                self.management()?.namespace(namespaces::checked(&namespace)?).await.map_err(refused)?,
            ),
            Ask::PlanNamespace(asked) => Ok(Reply::Plan(Box::new(self.plan_namespace(&desk, asked).await?))),
            Ask::ApplyNamespace(asked) => reply::<ApplyNamespace>(self.apply_namespace(&desk, asked).await?),
            Ask::CreateNamespace(asked) => Ok(Reply::Ownership(self.create_namespace(&desk, asked).await?)),
            Ask::TransferNamespace(asked) => Ok(Reply::Ownership(self.transfer_namespace(&desk, asked).await?)),
            Ask::DeleteNamespace(asked) => Ok(Reply::Ownership(self.delete_namespace(&desk, asked).await?)),
            Ask::SetNamespaceQuota(asked) => Ok(Reply::Ownership(self.set_namespace_quota(&desk, asked).await?)),
            Ask::GetActivity(asked) => reply::<GetActivity>(desk.activity(asked).await?),
            Ask::ListWebhooks(asked) => reply::<ListWebhooks>(desk.webhooks(&self.access, &asked.namespace).await?),
            Ask::AddWebhook(asked) => self.add_webhook(&desk, asked).await.and_then(reply::<AddWebhook>),
            Ask::ConfirmWebhook(asked) => desk.confirm_webhook(asked).await.and_then(reply::<ConfirmWebhook>),
            Ask::DeleteWebhook(asked) => desk.delete_webhook(asked).await.and_then(reply::<DeleteWebhook>),
            Ask::TestWebhook(asked) => reply::<TestWebhook>(desk.test_webhook(asked, &self.webhook_sender).await?),
            Ask::PlanTag(asked) => reply::<PlanTag>(desk.plan_tag(asked).await?),
            Ask::TagImage(asked) => reply::<TagImage>(desk.tag(asked).await?.to_string()),
            Ask::GetDescription(asked) => reply::<GetDescription>(desk.description(&asked.repository).await?),
            Ask::SetDescription(asked) => desk.describe(asked).await.and_then(reply::<SetDescription>),
            Ask::GetChart(asked) => reply::<GetChart>(images.chart(&desk, &asked.image).await?),
            Ask::GetStatus(GetStatus { hash: true }) if matches!(from, Sender::User(_)) => {
                Err(Refused("the hash reads the whole state, so it needs the socket of a node".to_owned()).into())
            }
            Ask::GetStatus(GetStatus { hash }) => reply::<GetStatus>(self.status(hash).await?),
            Ask::GetWorkers(_) => reply::<GetWorkers>(self.raft.problems().workers()),
            Ask::GetStorage(asked) => reply::<GetStorage>(self.storage.answer(&asked).await?),
            Ask::CheckPatterns(asked) => reply::<CheckPatterns>(desk.check_patterns(asked.repositories).await?),
            Ask::PurgeImage(asked) => reply::<PurgeImage>(self.purge_image(from, &desk, asked).await?),
            Ask::EmptyTrash(asked) => reply::<EmptyTrash>(self.empty_trash(&desk, asked).await?),
            Ask::PurgeSecondStore(asked) => reply::<PurgeSecondStore>(self.purge_second_store(asked).await?),
            Ask::GetLoad(_) => reply::<GetLoad>(self.raft.load().await),
            Ask::Collect(collect) => reply::<Collect>(desk.collect(collect).await?),
            Ask::GetCollection(_) => reply::<GetCollection>(desk.collection()?),
            Ask::SetCollection(SetCollection { mode, reason }) => {
                reply::<SetCollection>(desk.set_mode(&mode, &reason).await?)
            }
            Ask::Explain(Explain { repository, what }) => {
                reply::<Explain>(desk.why(repository.as_deref(), &what).await?)
            }
            Ask::GetTrash(GetTrash { repository }) => reply::<GetTrash>(desk.trash(&repository).await?),
            Ask::Undelete(Undelete { repository, reference }) => {
                reply::<Undelete>(desk.undelete(&repository, &reference).await?)
            }
            Ask::DeleteRepository(DeleteRepository { name }) => {
                desk.delete_repository(&name).await?;
                reply::<DeleteRepository>(())
            }
            Ask::PurgeRepository(asked) => desk.purge_repository(&asked.name).await.and_then(reply::<PurgeRepository>),
            Ask::UndeleteRepository(asked) => {
                desk.undelete_repository(asked).await.and_then(reply::<UndeleteRepository>)
            }
            Ask::ListDeletedRepositories(asked) => {
                reply::<ListDeletedRepositories>(desk.deleted_repositories(asked.name.as_deref()).await?)
            }
            Ask::ListSources(_) => reply::<ListSources>(desk.running_sources().await?),
            Ask::ForgetSource(asked) => desk.forget_source(&asked.name).await.and_then(reply::<ForgetSource>),
            Ask::DeleteImage(DeleteImage { repository, reference }) => {
                desk.delete(&repository, &reference).await?;
                reply::<DeleteImage>(())
            }
            Ask::ListRepositories(asked) => reply::<ListRepositories>(images.repositories(&desk, asked).await?),
            Ask::ListImages(asked) => reply::<ListImages>(images.images(&desk, asked).await?),
            Ask::Inspect(asked) => reply::<Inspect>(images.inspect(&desk, asked).await?),
            Ask::SearchFindings(asked) => reply::<SearchFindings>(images.rank(&desk, &asked).await?),
            Ask::AcceptTag(AcceptTag { image }) => reply::<AcceptTag>(self.proxy()?.accept(&image).await?.to_string()),
            Ask::Verify(verify) => reply::<Verify>(self.verifier.start(verify)?),
            Ask::GetVerification(_) => reply::<GetVerification>(self.verifier.look()),
            Ask::RemoveNode(RemoveNode { node }) => reply::<RemoveNode>(nodes::remove(&self.raft, &node).await?),
            Ask::ReplaceNode(ReplaceNode { node, by }) => {
                reply::<ReplaceNode>(nodes::replace(&self.raft, &node, by.as_deref()).await?)
            }
            Ask::PromoteNode(PromoteNode { node }) => reply::<PromoteNode>(nodes::promote(&self.raft, &node).await?),
            Ask::TransferLeader(TransferLeader { to }) => {
                reply::<TransferLeader>(nodes::transfer(&self.raft, to.as_deref()).await?)
            }
            Ask::SetVoters(SetVoters { count }) => reply::<SetVoters>(nodes::set_voters(&self.raft, count).await?),
            Ask::UpgradeCluster(UpgradeCluster { dry_run }) => {
                reply::<UpgradeCluster>(upgrade::upgrade(&self.raft, dry_run).await?)
            }
            Ask::GetBackup(_) => reply::<GetBackup>(backup::status(&*self.raft, self.verifier.store()).await?),
            Ask::TakeStore(_) => reply::<TakeStore>(Decided { message: self.fencing.take(&self.raft).await? }),
            Ask::YieldStore(YieldStore { force }) => reply::<YieldStore>(Decided {
                message: self.fencing.give_up(&self.raft, &self.lifecycle, force).await?,
            }),
            Ask::GetStores(_) => reply::<GetStores>(self.secondary.status().await?),
            Ask::SwitchStore(asked) => reply::<SwitchStore>(self.secondary.switch(asked.accept_loss).await?),
            Ask::ReplaceStore(_) => reply::<ReplaceStore>(self.secondary.replace().await?),
            Ask::ListBrokenImages(asked) => {
                self.raft.catch_up().await?;
                let view = self.raft.view()?;
                let page = tokio::task::spawn_blocking(move || broken::page(&view, &asked.cursor, &Default::default()));
                reply::<ListBrokenImages>(page.await?.map_err(|error| match error {
                    crate::registry::Error::Invalid(reason) => Refused(reason.to_owned()).into(),
                    error => anyhow::Error::new(error),
                })?)
            }
            Ask::RetryCertificate(_) => {
                reply::<RetryCertificate>(Decided { message: acme::retry_now(&*self.raft).await? })
            }
            Ask::GetAddresses(_) => reply::<GetAddresses>(self.addresses.clone()),
            Ask::GetProxy(_) => reply::<GetProxy>(self.proxy()?.status().await?),
            Ask::PurgeProxy(PurgeProxy { name }) => {
                reply::<PurgeProxy>(self.proxy()?.purge(name.as_deref(), desk.request()).await?)
            }
            Ask::GetEvents(asked) => reply::<GetEvents>(events::events(&*self.raft, asked).await?),
            Ask::GetPolicy(_) => reply::<GetPolicy>(self.management()?.policy().await.map_err(refused)?),
            Ask::PlanPolicy(PlanPolicy { text }) => {
                Ok(Reply::Plan(Box::new(self.plan_policy(from, &desk, &text).await?)))
            }
            Ask::ApplyPolicy(ApplyPolicy { text, replaces, removes }) => reply::<ApplyPolicy>(
                self.management()?.apply(desk.actor(), &text, replaces, removes).await.map_err(refused)?,
            ),
            Ask::TestAccess(asked) => reply::<TestAccess>(self.access.test(asked).await),
            Ask::CheckAccess(asked) => reply::<CheckAccess>(self.check_access(&desk, asked).await?),
            Ask::ListAccess(asked) => reply::<ListAccess>(self.list_access(&desk, &asked.repository).await?),
            Ask::ListAccounts(asked) => {
                reply::<ListAccounts>(self.management()?.accounts(&asked.text).await.map_err(refused)?)
            }
            Ask::ShowAccount(asked) => {
                reply::<ShowAccount>(self.management()?.account(&asked.account).await.map_err(refused)?)
            }
            Ask::BlockAccount(asked) => reply::<BlockAccount>(self.management()?.block(asked).await.map_err(refused)?),
            Ask::UnblockAccount(asked) => {
                reply::<UnblockAccount>(self.management()?.unblock(&asked.account).await.map_err(refused)?)
            }
            Ask::ReleaseName(asked) => {
                reply::<ReleaseName>(self.management()?.release(&asked.name).await.map_err(refused)?)
            }
            Ask::ListUsers(_) => reply::<ListUsers>(self.management()?.list_users().await.map_err(refused)?),
            Ask::AddUser(asked) => reply::<AddUser>(self.management()?.add_user(asked).await.map_err(refused)?),
            Ask::ResetPassword(asked) => {
                reply::<ResetPassword>(self.management()?.reset_password(asked).await.map_err(refused)?)
            }
            Ask::RemoveUser(asked) => {
                reply::<RemoveUser>(self.management()?.remove_user(asked).await.map_err(refused)?)
            }
            Ask::ImportUsers(asked) => {
                reply::<ImportUsers>(self.management()?.import_users(asked).await.map_err(refused)?)
            }
            Ask::EditRobot(asked) => {
                reply::<EditRobot>(self.robots()?.edit(&manager()?, asked).await.map_err(refused)?)
            }
            Ask::ListExpiringRobots(_) => {
                reply::<ListExpiringRobots>(self.robots()?.expiring(&manager()?).await.map_err(refused)?)
            }
            Ask::CreateRobot(_) | Ask::RotateRobot(_) | Ask::DeleteRobot(_) => {
                match self.change_robot(from, &desk, ask).await? {
                    Some(credentials) => reply::<CreateRobot>(credentials),
                    None => reply::<DeleteRobot>(()),
                }
            }
            Ask::ImportRobot(asked) => reply::<ImportRobot>(self.import_robot(&manager()?, asked).await?),
            Ask::ListRobots(_) => reply::<ListRobots>(self.robots()?.list(&manager()?).await.map_err(refused)?),
            Ask::ListLogins(ListLogins { text }) => {
                reply::<ListLogins>(self.logins()?.list(&text).await.map_err(refused)?)
            }
            Ask::EndLogins(EndLogins { which }) => {
                reply::<EndLogins>(self.logins()?.end(&which).await.map_err(refused)?)
            }
            Ask::Rollback(asked) => {
                desk.rollback(asked).await?;
                reply::<Rollback>(())
            }
            Ask::GetRetention(_) => reply::<GetRetention>(desk.retention().await?),
            Ask::UndoRun(UndoRun { run }) => reply::<UndoRun>(desk.undo(run).await?),
            Ask::GetUsage(GetUsage { path }) => reply::<GetUsage>(desk.usage(path).await?),
            Ask::GetReplication(_) => reply::<GetReplication>(desk.replication().await?),
            Ask::SteerReplication(asked) => reply::<SteerReplication>(desk.steer_replication(asked).await?),
            Ask::SteerSite(asked) => reply::<SteerSite>(desk.steer_site(asked).await?),
            Ask::ConfirmSite(asked) => reply::<ConfirmSite>(desk.confirm_site(&asked.rule).await?),
            Ask::PlanTakeover(asked) => reply::<PlanTakeover>(desk.plan_takeover(&asked.rule).await?),
            Ask::ListDifferences(asked) => reply::<ListDifferences>(desk.differences(asked.rule).await?),
            Ask::GetAdoption(GetAdoption { review: false }) => reply::<GetAdoption>(desk.adoption().await?),
            Ask::GetAdoption(GetAdoption { review: true }) => reply::<GetAdoption>(desk.review_adoption().await?),
            Ask::RunAdoption(RunAdoption { deletes }) => reply::<RunAdoption>(desk.run_adoption(deletes).await?),
            Ask::CommitAdoption(asked) => reply::<CommitAdoption>(desk.commit_adoption(asked).await?),
            Ask::ResolveAdoption(asked) => reply::<ResolveAdoption>(desk.resolve_adoption(asked).await?),
            Ask::GetAuditMarks(_) => {
                self.raft.catch_up().await?;
                reply::<GetAuditMarks>(self.raft.view()?.audit_marks()?)
            }
        }
    }

    pub(crate) fn set_proxy(&self, proxy: Option<Proxy>) {
        *self.proxy.write() = proxy;
    }

    fn proxy(&self) -> Result<Proxy, Refused> {
        let absent =
            || Refused("the configuration of this node has no upstreams: add one to `proxy.upstreams`".to_owned());
        self.proxy.read().clone().ok_or_else(absent)
    }
}

fn status_of(error: &anyhow::Error) -> StatusCode {
    if is_refusal(error) {
        StatusCode::CONFLICT
    } else if error.is::<tokio::task::JoinError>() {
        StatusCode::INTERNAL_SERVER_ERROR
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

/// Answer to a request that is invalid, or that this version does not know.
fn unknown(json: &[u8], error: &serde_json::Error) -> (u16, Bytes) {
    let name =
        serde_json::from_slice::<serde_json::Value>(json).ok().and_then(|json| Some(json["ask"].as_str()?.to_owned()));
    match name.filter(|name| !Ask::NAMES.contains(&name.as_str())) {
        Some(name) => {
            refusal(StatusCode::NOT_IMPLEMENTED, &format!("this node does not know {name:?} yet: upgrade it first"))
        }
        None => refusal(StatusCode::BAD_REQUEST, &format!("invalid request: {error}")),
    }
}

fn refusal(status: StatusCode, reason: &str) -> (u16, Bytes) {
    (status.as_u16(), serde_json::json!({ "error": reason }).to_string().into())
}

/// Answers requests from the cluster port. Holds `operators` weakly, because they own the Raft store that serves the port.
pub(crate) fn at_port(operators: &Arc<Operators>) -> raft::Answerer {
    let operators = Arc::downgrade(operators);
    Arc::new(move |raft::Call { json, from, certificate }| {
        let operators = operators.upgrade();
        Box::pin(async move {
            match operators {
                Some(operators) => operators.answer(Asker::Port { from, certificate }, json).await,
                None => refusal(StatusCode::SERVICE_UNAVAILABLE, "the node is stopping"),
            }
        })
    })
}
